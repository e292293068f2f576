//! Inspects images, and decides whether this machine can run one.

use super::{Engine, EngineError, ImageSource};
use serde::Deserialize;
use serde_json::{Value, json};
use std::env::consts::ARCH;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// How many images are remembered at most.
const REMEMBERED_MAX: usize = 256;

/// Where the kernel lists the emulators that it starts for programs of other processors.
const EMULATORS: &str = "/proc/sys/fs/binfmt_misc";

/// What Docker calls its driver if containerd keeps the images, and that program's usual folder.
const CONTAINERD_STORE: &str = "io.containerd.snapshotter.v1";
const CONTAINERD_ROOT: &str = "/var/lib/containerd";

/// An image as the engine describes it. Only the fields that are used are parsed: for an image whose layers containerd
/// had unpacked before, Docker 28 sends a response that its client library rejects.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct InspectedImage {
    pub id: String,
    pub repo_tags: Option<Vec<String>>,
    pub repo_digests: Option<Vec<String>>,
    pub architecture: String,
    pub config: Value,
    #[serde(rename = "RootFS")]
    pub root: Value,
    pub size: i64,
}

/// What never changes about the image with an id.
#[derive(Debug)]
pub(super) struct ImageFacts {
    /// The architecture as registries name it, such as `amd64`. It is empty if it is unknown.
    pub architecture: String,
    /// Its variables, volumes, ports and command.
    pub config: Value,
    pub identity: Option<String>,
    /// The processor of its program, which is read only if `architecture` is not that of this machine.
    pub processor: OnceCell<Option<&'static str>>,
}

impl InspectedImage {
    /// The hashes of its layers. If there are none, the engine can at most run the image, and exports none of its
    /// files.
    pub(super) fn layers(&self) -> Vec<String> {
        let layers = self.root["Layers"].as_array().into_iter().flatten();
        layers.filter_map(Value::as_str).map(String::from).collect()
    }

    /// A hash of its files and its main settings. Unlike the id, it is the same in each of Docker's image stores.
    pub(super) fn identity(&self) -> Option<String> {
        let setting = |key: &str| {
            Some(&self.config[key]).filter(|value| ![Value::Null, json!(""), json!([])].contains(value))
        };
        let layers = self.layers();
        let settings = ["Env", "Entrypoint", "Cmd", "User", "WorkingDir"].map(setting);
        let hash = blake3::hash(json!([layers, settings]).to_string().as_bytes());
        (!layers.is_empty()).then(|| hash.to_hex().to_string())
    }
}

impl Engine {
    /// Inspects an image, given by a name or its id.
    pub(super) async fn inspect_image(&self, image: &str) -> Result<InspectedImage, EngineError> {
        self.get(&format!("inspect image {image}"), &format!("/images/{image}/json")).await
    }

    /// Roughly the size of an image's archive, or 0 if the image is not on this machine.
    pub async fn image_bytes(&self, image: &str) -> Result<u64, EngineError> {
        Ok(self.find_image(image).await?.map_or(0, |(_, found)| u64::try_from(found.size).unwrap_or(0)))
    }

    /// The facts of an image, given by a name or its id. For an id the engine is asked only once.
    pub(super) async fn image_facts(&self, image: &str) -> Result<Arc<ImageFacts>, EngineError> {
        if let Some(known) = self.images.lock().get(image) {
            return Ok(known.clone());
        }
        let found = self.inspect_image(image).await?;
        if let Some(known) = self.images.lock().get(&found.id) {
            return Ok(known.clone());
        }

        let identity = found.identity();
        let InspectedImage { id, architecture, config, root, .. } = found;
        let facts = Arc::new(if root == json!({}) {
            self.facts_from_container(&id).await?
        } else {
            ImageFacts { architecture, config, identity, processor: OnceCell::new() }
        });

        let mut known = self.images.lock();
        if known.len() >= REMEMBERED_MAX {
            known.clear();
        }
        known.insert(id, facts.clone());
        Ok(facts)
    }

    /// Reads an image's settings from a container, which gets those that the engine leaves out when it describes the
    /// image. Without them, data in the image's own volumes would not be replicated.
    async fn facts_from_container(&self, id: &str) -> Result<ImageFacts, EngineError> {
        let what = format!("read the settings of image {id}");
        let body = json!({ "Image": id, "Entrypoint": ["none"], "HostConfig": { "NetworkMode": "none" } });
        let name = format!("thermidor-inspect.{}", id.trim_start_matches("sha256:"));
        let _image_lock = self.lock_of_image(&name).lock_owned().await;

        // An interrupted attempt may have left the container.
        self.remove_named(&name, &name, true).await?;
        self.post::<Value>(&what, &format!("/containers/create?name={name}"), &body).await?;
        let found: Result<Value, _> = self.get(&what, &format!("/containers/{name}/json")).await;
        self.remove_named(&name, &name, true).await?;

        let mut found = found?;
        let architecture = found["ImageManifestDescriptor"]["platform"]["architecture"].as_str();
        let architecture = architecture.unwrap_or_default().to_owned();
        Ok(ImageFacts {
            architecture,
            config: found["Config"].take(),
            identity: None,
            processor: OnceCell::new(),
        })
    }

    /// The folders in which the engine keeps images and containers.
    pub async fn image_folders(&self) -> Result<Vec<PathBuf>, EngineError> {
        let facts = self.facts().await?;
        let mut folders = vec![facts.docker_root_dir.clone()];
        if facts.driver_status.iter().flatten().flatten().any(|value| value == CONTAINERD_STORE) {
            folders.push(CONTAINERD_ROOT.into());
        }
        Ok(folders)
    }

    /// What radiators compare to find out whether they have the same image, or `None` if the engine does not say.
    pub async fn image_identity(&self, id: &str) -> Result<Option<String>, EngineError> {
        Ok(self.image_facts(id).await?.identity.clone())
    }

    /// Fails with [`EngineError::Unfit`] if the image with this name or id is for another processor. An engine
    /// downloads such an image and creates its container, which then ends at each start. Labels can be wrong, so the
    /// image's program has to confirm the mismatch.
    pub(super) async fn check_processor(&self, image: &str, source: &ImageSource) -> Result<(), EngineError> {
        // What is built here is for this processor, and `platform:` asks for another one on purpose.
        let ImageSource::Pull { reference, platform: None, .. } = source else { return Ok(()) };

        let facts = self.image_facts(image).await?;
        let ImageFacts { architecture, config, processor, .. } = &*facts;
        let fits = |architecture| can_run(architecture, ARCH, Path::new(EMULATORS));
        let read_processor = || self.processor_of_program(image, config);
        if fits(architecture) || processor.get_or_try_init(read_processor).await?.is_none_or(fits) {
            return Ok(());
        }

        Err(EngineError::Unfit(format!(
            "the image {reference} is for {architecture}, and this radiator's processor is {ARCH}. Use an image for \
             that too. Or, if another radiator can run it, name this one under `place: {{ never: [ … ] }}`"
        )))
    }
}

/// Whether this machine can run programs of an architecture. `own` is Rust's name for this machine's processor, which
/// is also qemu's name for it.
fn can_run(architecture: &str, own: &str, emulators: &Path) -> bool {
    let needed = match architecture {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        "386" => "i386",
        other => other,
    };
    let is_native = needed == own || matches!((needed, own), ("i386", "x86_64") | ("arm", "aarch64"));
    let is_emulated =
        || ["rosetta".to_owned(), format!("qemu-{needed}")].iter().any(|name| emulators.join(name).exists());
    is_native || ["", "unknown"].contains(&architecture) || is_emulated()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_of_another_processor_runs_only_with_an_emulator() {
        let emulators = tempfile::tempdir().unwrap();
        let on_a_pi = |architecture| can_run(architecture, "aarch64", emulators.path());
        assert_eq!(["arm64", "arm", "", "amd64"].map(on_a_pi), [true, true, true, false]);
        std::fs::write(emulators.path().join("qemu-x86_64"), "enabled").unwrap();
        assert!(on_a_pi("amd64"));
    }

    #[test]
    fn an_image_has_one_identity_in_both_stores_and_none_without_layers() {
        let identity =
            |response: Value| serde_json::from_value::<InspectedImage>(response).unwrap().identity();
        let root = json!({ "Type": "layers", "Layers": ["sha256:a"] });
        let classic =
            json!({ "Id": "sha256:1", "RootFS": root, "Config": { "Cmd": ["a"], "User": "", "Env": null } });
        let containerd = json!({ "Id": "sha256:2", "RootFS": root, "Config": { "Cmd": ["a"] } });
        assert_eq!(identity(classic).unwrap(), identity(containerd.clone()).unwrap());
        assert_ne!(identity(containerd), identity(json!({ "RootFS": root, "Config": { "Cmd": ["b"] } })));
        assert_eq!(
            identity(json!({ "Id": "sha256:3", "RootFS": {}, "Config": {}, "Architecture": "" })),
            None
        );
    }
}
