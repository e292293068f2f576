//! What the engine says of an image. Only the fields that are used are parsed: for an image whose layers containerd had
//! unpacked before, Docker 28 sends an answer that its client library rejects.

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

/// An image as the engine describes it.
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
    /// As registries name it, such as `amd64`; empty: unknown.
    pub architecture: String,
    /// Its variables, volumes, ports and command.
    pub config: Value,
    pub identity: Option<String>,
    /// The processor of its program, which is read only if `architecture` is not that of this machine.
    pub processor: OnceCell<Option<&'static str>>,
}

impl InspectedImage {
    /// The hashes of its layers. Without any, the engine can run the image at most, and exports none of its files.
    pub(super) fn layers(&self) -> Vec<String> {
        let layers = self.root["Layers"].as_array().into_iter().flatten();
        layers.filter_map(Value::as_str).map(String::from).collect()
    }

    /// A hash of its files and its main settings. Unlike the id, it is the same in each of Docker's image stores.
    pub(super) fn identity(&self) -> Option<String> {
        let setting = |key: &str| {
            Some(&self.config[key]).filter(|value| ![Value::Null, json!(""), json!([])].contains(value))
        };
        let (layers, settings) =
            (self.layers(), ["Env", "Entrypoint", "Cmd", "User", "WorkingDir"].map(setting));
        let hash = blake3::hash(json!([layers, settings]).to_string().as_bytes());
        (!layers.is_empty()).then(|| hash.to_hex().to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_has_one_identity_in_both_stores_and_none_without_layers() {
        let identity = |answer: Value| serde_json::from_value::<InspectedImage>(answer).unwrap().identity();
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
