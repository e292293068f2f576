//! Versions of images. A tag such as `nextcloud:30` means another version each time the image is published, and its
//! registry keeps each one under a digest. An image that the radiators build has a mark instead.

use super::container_spec::{with_digest, without_tag};
use super::{ContainerStatus, Engine, EngineError, ImageSource, PREVIOUS_IMAGE};
use bollard::query_parameters::{ListContainersOptionsBuilder, RemoveImageOptions};
use std::collections::HashMap;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_model::ServiceName;

/// How long a registry may take to say whether it has a version.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The beginning of a tag that stands for a digest.
const DIGEST_TAG: &str = ":thermidor-sha256-";

/// For how many images a digest is remembered at most.
const DIGESTS_MAX: usize = 256;

impl Engine {
    /// Whether a container has the version of its image that the home runs.
    pub(super) async fn has_planned_image(&self, found: &ContainerStatus, image: &ImageSource) -> bool {
        // Earlier versions have left containers of images that this processor can't run.
        if !found.running
            && matches!(self.check_processor(&found.image, image).await, Err(EngineError::Unfit(_)))
        {
            return false;
        }

        match (image, image.version()) {
            (_, None) => found.image_version != PREVIOUS_IMAGE,
            (_, Some(version)) if found.image_version == version => true,
            // The container was created before a version was agreed on, and may have that version.
            (ImageSource::Pull { .. }, Some(digest)) => self.has_digest(&found.image, digest).await,
            (ImageSource::Build { .. }, Some(_)) => false,
        }
    }

    /// Whether an image on this machine has this digest. If the engine does not respond, the image counts as having it,
    /// because no container should be replaced for that.
    async fn has_digest(&self, image: &str, digest: &str) -> bool {
        // Engines that keep images in containerd use the digest as the image's id.
        if image == digest || self.digests.lock().get(image).is_some_and(|known| known == digest) {
            return true;
        }

        let names = match self.names_with_digests(image).await {
            Ok(names) => names,
            Err(e) => return !e.is_status(404),
        };
        if !names.iter().any(|name| name.split_once('@').is_some_and(|(_, own)| own == digest)) {
            return false;
        }

        let mut known = self.digests.lock();
        if known.len() >= DIGESTS_MAX {
            known.clear();
        }
        known.insert(image.to_owned(), digest.to_owned());
        true
    }

    /// Names of an image such as `nextcloud@sha256:...`. The image is given by its name or its id.
    pub(super) async fn names_with_digests(&self, image: &str) -> Result<Vec<String>, EngineError> {
        let found = self.inspect_image(image).await?;
        let tags = found.repo_tags.unwrap_or_default().into_iter().filter(|tag| tag.contains(DIGEST_TAG));
        let handed_on = tags.map(|tag| tag.replace(DIGEST_TAG, "@sha256:"));
        Ok(found.repo_digests.unwrap_or_default().into_iter().chain(handed_on).collect())
    }

    /// The names of an image that mean the same version on a radiator with another processor, even before the home has
    /// agreed on a version. The image is given by its id.
    pub(super) async fn version_names(
        &self,
        id: &str,
        source: &ImageSource,
    ) -> Result<Vec<String>, EngineError> {
        let name = source.reference();
        if matches!(source, ImageSource::Build { .. }) || name.contains('@') {
            return Ok(vec![name]);
        }
        // A tag alone may mean another image tomorrow.
        let digests = digests_in(&self.names_with_digests(id).await?, &name);
        Ok(digests.iter().map(|digest| with_digest(&name, digest)).collect())
    }

    /// The digest under which an image was pulled, here or by the radiator that handed it on. Returns `None` if it was
    /// not pulled, or only its registry can tell. The image is given by its id.
    pub async fn pulled_digest(&self, id: &str, source: &ImageSource) -> Result<Option<String>, EngineError> {
        let ImageSource::Pull { reference, .. } = source else { return Ok(None) };
        // Podman lists a digest even for what was built or loaded here. So does containerd, where that digest is the
        // image's id.
        if self.is_podman().await? {
            return Ok(None);
        }

        let mut digests = digests_in(&self.names_with_digests(id).await?, reference);
        digests.retain(|digest| digest != id);
        // The registry may have deleted some of the digests, and a radiator of another architecture has no other
        // source.
        let confirmed = if digests.len() > 1 { self.registry_digest(id, source).await? } else { None };
        Ok(confirmed.or(digests.into_iter().next()))
    }

    /// The digest under which its registry has an image that is on this machine. Returns `None` if the image was built
    /// or loaded here, or the registry does not respond. The image is given by its name or its id; `source` names the
    /// registry.
    pub async fn registry_digest(
        &self,
        image: &str,
        source: &ImageSource,
    ) -> Result<Option<String>, EngineError> {
        let ImageSource::Pull { reference, platform, .. } = source else { return Ok(None) };
        for digest in digests_in(&self.names_with_digests(image).await?, reference) {
            // Some engines give a digest also to what was built or loaded here, so the registry is asked. Everything
            // else is here, so this downloads nothing.
            let name = with_digest(reference, &digest);
            match tokio::time::timeout(REGISTRY_TIMEOUT, self.pull(&name, platform.as_deref())).await {
                Ok(Ok(())) => return Ok(Some(digest)),
                Ok(Err(e)) if e.is_temporary() => return Err(e),
                Ok(Err(e)) => tracing::debug!(image = %name, "its registry does not have it: {e}"),
                Err(_) => tracing::debug!(image = %name, "its registry does not answer"),
            }
        }
        Ok(None)
    }

    /// Gets the newest version of an image onto this machine: pulled, or built again. Returns that version.
    pub async fn get_newest(&self, image: &ImageSource) -> Result<String, EngineError> {
        match image {
            ImageSource::Pull { reference, platform, .. } => {
                let name = ImageSource::pull(reference).reference();
                {
                    let _one_at_a_time = self.building.lock().await;
                    self.pull(&name, platform.as_deref()).await?;
                }
                let digest = self.registry_digest(&name, image).await?;
                digest.ok_or_else(|| EngineError::Image {
                    image: name,
                    reason: "its registry did not confirm the version that was pulled".into(),
                })
            }
            ImageSource::Build { .. } => {
                let mark = (unix_ms() / 1000).to_string();
                self.ensure_image(&image.clone().at_version(Some(mark.clone()))).await?;
                Ok(mark)
            }
        }
    }

    /// The version that the tag of an image means now, if that is another one. Docker downloads nothing for this.
    pub async fn newer_version(&self, image: &ImageSource) -> Result<Option<String>, EngineError> {
        let client = self.client().await?;
        let name = ImageSource::pull(image.name()).reference();
        let login = self.registries.login(&name).await;
        self.registries.check(&name, Instant::now())?;

        let lookup = client.inspect_registry_image(&name, login);
        let newest = match self.call(&format!("look up {name}"), REGISTRY_TIMEOUT, lookup).await {
            Ok(found) => found.descriptor.digest,
            Err(e) if e.is_temporary() => return Err(e),
            // Podman can't look an image up, and a pull explains a registry's refusal.
            Err(_) => None,
        };
        let newest = match newest {
            Some(digest) => digest,
            None => self.get_newest(image).await?,
        };

        // One image may have several digests: its own, and those of lists for all processors.
        let is_same = match self.find_image(&image.reference()).await? {
            Some((local, _)) => self.has_digest(&local, &newest).await,
            None => false,
        };
        let is_newer = !is_same && image.version() != Some(newest.as_str());
        Ok(is_newer.then_some(newest))
    }

    /// Removes the image of a container that was replaced by one in another version, unless something still uses it.
    pub(super) fn remove_replaced_image(&self, replaced: ContainerStatus) {
        if self.registries.supply.get().is_some_and(|supply| supply.may_go_back(&replaced.service)) {
            return;
        }
        let engine = self.clone();
        // This may take long, and the service can start meanwhile.
        tokio::spawn(async move {
            if let Err(e) = engine.remove_image(&replaced.service, &replaced.image).await {
                tracing::debug!(service = %replaced.service, "its replaced image stays: {e}");
            }
        });
    }

    async fn remove_image(&self, service: &ServiceName, image: &str) -> Result<(), EngineError> {
        // Two versions may differ only for other processors.
        if self.find(service).await?.is_none_or(|found| found.parts.values().any(|part| part.image == image))
        {
            return Ok(());
        }
        self.remove_unused_image(image).await
    }

    /// Removes an image, given by a name or its id, unless a container has it.
    pub async fn remove_unused_image(&self, image: &str) -> Result<(), EngineError> {
        let Some((_, found)) = self.find_image(image).await? else { return Ok(()) };
        let id = found.id;

        let client = self.client().await?;
        let what = format!("remove image {image}");
        let filters = HashMap::from([("ancestor", vec![id.as_str()])]);
        let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        let list = || client.list_containers(Some(options.clone()));
        if !self.query_containers(&what, self.config.limits.query, list).await?.is_empty() {
            return Ok(());
        }

        // The engine refuses to remove an image with several tags by its id, and removes it with its last tag.
        let tags = found.repo_tags.unwrap_or_default().into_iter().filter(|tag| tag.contains(DIGEST_TAG));
        for name in tags.chain([id]) {
            let removed = client.remove_image(&name, None::<RemoveImageOptions>, None);
            match self.call(&what, self.config.limits.action, removed).await {
                Err(e) if !e.is_status(404) => return Err(e),
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether a container has a health check that has no result yet.
    pub async fn awaits_health_check(&self, container: &str) -> Result<bool, EngineError> {
        let health = self.inspect_named(container).await?.and_then(|inspected| inspected.state.health);
        Ok(health.is_some_and(|health| health.status.as_deref() == Some("starting")))
    }
}

/// The tag that stands for `NAME@DIGEST` on an image that was handed on, or `None` for any other name.
pub(super) fn tag_for_digest(name: &str) -> Option<String> {
    let (_, digest) = name.split_once("@sha256:")?;
    Some(format!("{}{DIGEST_TAG}{digest}", without_tag(name)))
}

/// The digests among an image's names that are of the same repository as `reference`.
pub(super) fn digests_in(names: &[String], reference: &str) -> Vec<String> {
    let wanted = short_name(without_tag(reference));
    let digest = |name: &String| {
        let (repository, digest) = name.split_once('@')?;
        (short_name(repository) == wanted).then(|| digest.to_owned())
    };
    names.iter().filter_map(digest).collect()
}

/// A repository's name as Docker shows it; Podman shows the whole one.
fn short_name(repository: &str) -> &str {
    let name = repository.strip_prefix("docker.io/").unwrap_or(repository);
    name.strip_prefix("library/").unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::EngineConfig;
    use crate::docker::container_spec::tests::plan;
    use crate::docker::inspect::Inspected;
    use crate::docker::{AppPlan, ContainerSpec};
    use crate::recipe::mail::mail_image;
    use parking_lot::Mutex;
    use std::io::{BufRead, BufReader, Read, Write};
    use std::os::unix::net::UnixListener;
    use std::path::Path;
    use std::sync::Arc;
    use thermidor_model::telemetry::Readiness;

    const API: (u16, &str) = (200, r#"{"ApiVersion":"1.41"}"#);

    /// Starts a stand-in for an engine. `respond` gets the first lines of all requests so far, and returns a status and
    /// a body for the last one.
    fn stand_in(
        dir: &Path,
        respond: fn(&[String]) -> (u16, &'static str),
    ) -> (Engine, Arc<Mutex<Vec<String>>>) {
        let config = EngineConfig { socket: dir.join("engine"), ..EngineConfig::new("maison", dir) };
        let listener = UnixListener::bind(&config.socket).unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = requests.clone();

        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut reader = BufReader::new(&stream);
                let mut head = Vec::new();
                loop {
                    let mut line = String::new();
                    if reader.read_line(&mut line).unwrap_or(0) == 0 || line == "\r\n" {
                        break;
                    }
                    head.push(line.to_ascii_lowercase());
                }

                let length = head.iter().find_map(|line| line.strip_prefix("content-length:"));
                let length = length.map_or(0, |length| length.trim().parse().unwrap());
                std::io::copy(&mut reader.take(length), &mut std::io::sink()).ok();

                let mut seen = seen.lock();
                seen.extend(head.into_iter().next());
                let (status, body) = respond(&seen);
                let length = body.len();
                let response = format!(
                    "HTTP/1.1 {status} -\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
                );
                (&stream).write_all(response.as_bytes()).ok();
            }
        });
        (Engine::new(config).unwrap(), requests)
    }

    fn is_for(requests: &[String], path: &str) -> bool {
        requests.last().is_some_and(|line| line.contains(path))
    }

    #[test]
    fn only_digests_of_the_images_own_repository_count() {
        let names = ["nextcloud@sha256:a", "docker.io/library/nextcloud@sha256:b", "me/nextcloud@sha256:c"];
        let names = names.map(String::from);
        assert_eq!(digests_in(&names, "nextcloud:30"), ["sha256:a", "sha256:b"]);
        assert_eq!(digests_in(&names, "me/nextcloud:30@sha256:c"), ["sha256:c"]);
        assert_eq!(digests_in(&names, "docker.io/me/nextcloud"), ["sha256:c"]);
        assert_eq!(digests_in(&names, "host:5000/nextcloud"), Vec::<String>::new());
    }

    #[tokio::test]
    async fn a_container_of_another_version_is_not_current() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, _) = stand_in(dir.path(), |requests| match requests {
            all if is_for(all, "/version") => API,
            all if is_for(all, "/images/sha256:1/json") => {
                (200, r#"{"Id":"sha256:1","RepoDigests":["docker.io/library/notes@sha256:a"]}"#)
            }
            _ => (404, "{}"),
        });
        let at = |version: Option<&str>| {
            let image = ImageSource::pull("notes:1").at_version(version.map(String::from));
            ContainerSpec { image, ..plan() }
        };
        let found = ContainerStatus {
            plan_hash: at(None).hash(),
            image: "sha256:1".into(),
            ..engine.container_status(plan().service, &Inspected::default())
        };

        assert!(engine.has_planned_image(&found, &at(None).image).await, "none is agreed");
        assert!(
            engine.has_planned_image(&found, &at(Some("sha256:a")).image).await,
            "agreed on after it was created"
        );
        assert!(!engine.has_planned_image(&found, &at(Some("sha256:b")).image).await);
        let newer = ContainerStatus { image_version: "sha256:b".into(), ..found.clone() };
        assert!(engine.has_planned_image(&newer, &at(Some("sha256:b")).image).await);

        let config = EngineConfig { socket: dir.path().join("none"), ..EngineConfig::new("x", dir.path()) };
        let silent = Engine::new(config).unwrap();
        assert!(silent.has_planned_image(&found, &at(Some("sha256:b")).image).await, "nobody knows");

        let built = |version: &str| {
            let image = mail_image().at_version(Some(version.into()));
            ContainerSpec { image, ..plan() }
        };
        let found = ContainerStatus { plan_hash: built("7").hash(), image_version: "7".into(), ..found };
        assert!(engine.has_planned_image(&found, &built("7").image).await);
        assert!(!engine.has_planned_image(&found, &built("8").image).await);

        let back = ContainerStatus { image_version: PREVIOUS_IMAGE.into(), ..found.clone() };
        assert!(engine.has_planned_image(&back, &built(PREVIOUS_IMAGE).image).await);
        assert!(!engine.has_planned_image(&back, &mail_image()).await);
        let first = built(thermidor_model::update::FIRST_BUILD);
        assert!(!engine.has_planned_image(&found, &first.image).await, "the home has gone back");
        assert!(
            engine
                .has_planned_image(&ContainerStatus { image_version: String::new(), ..found }, &first.image)
                .await
        );
        assert_eq!(first.image.reference(), mail_image().reference());
    }

    fn archive_of_a_foreign_program() -> &'static str {
        let program = b"\x7fELF for no processor";
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(program.len() as u64);
        archive.append_data(&mut header, "sh", &program[..]).unwrap();
        String::from_utf8(archive.into_inner().unwrap()).unwrap().leak()
    }

    #[tokio::test]
    async fn a_container_for_another_processor_is_not_current() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, _) = stand_in(dir.path(), |requests| match requests {
            all if is_for(all, "/version") => API,
            all if is_for(all, "/containers/create") => (201, r#"{"Id":"1","Warnings":[]}"#),
            all if is_for(all, "/archive") => (200, archive_of_a_foreign_program()),
            _ => (200, r#"{"Id":"sha256:1","Architecture":"unheard-of"}"#),
        });

        let plan = ContainerSpec { image: ImageSource::pull("notes:1"), ..plan() };
        let found = ContainerStatus {
            plan_hash: plan.hash(),
            image: "sha256:1".into(),
            ..engine.container_status(plan.service.clone(), &Inspected::default())
        };
        assert!(!engine.has_planned_image(&found, &plan.image).await);
    }

    #[tokio::test]
    async fn an_image_version_missing_at_its_registry_is_reported_with_a_remedy() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, requests) = stand_in(dir.path(), |requests| match requests {
            all if is_for(all, "/version") => API,
            all if is_for(all, "/containers/json") => (200, "[]"),
            _ => (404, r#"{"message":"manifest unknown"}"#),
        });

        let image = ImageSource::pull("notes:1").at_version(Some("sha256:abc".into()));
        let ready = engine.prepare(&AppPlan::of_service(ContainerSpec { image, ..plan() })).await;
        let Readiness::Failed(failure) = ready else { panic!("{ready:?}") };
        let message = failure.text;
        assert!(message.contains("notes:1") && message.contains("manifest unknown"), "{message}");
        assert!(
            message.contains("`thermidor update`") && message.contains("`thermidor apply --pull`"),
            "{message}"
        );

        let sent = requests.lock().clone();
        assert!(sent.iter().any(|line| line.contains("fromimage=notes%40sha256%3aabc")), "{sent:?}");
    }

    #[tokio::test]
    async fn an_image_that_was_handed_on_is_known_by_the_tag_for_its_digest() {
        const TAGGED: &str = r#"{"Id":"sha256:1","RepoTags":["notes:thermidor-sha256-a"]}"#;
        let dir = tempfile::tempdir().unwrap();
        let (engine, _) = stand_in(dir.path(), |requests| match requests {
            all if is_for(all, "/version") => API,
            all if is_for(all, "/images/notes:thermidor-sha256-a/") || is_for(all, "/images/sha256:1/") => {
                (200, TAGGED)
            }
            all if is_for(all, "/distribution/notes:1/") => {
                (200, r#"{"Descriptor":{"digest":"sha256:a"},"Platforms":[]}"#)
            }
            _ => (404, "{}"),
        });

        let at = |digest: &str| ImageSource::pull("notes:1").at_version(Some(digest.into()));
        assert_eq!(engine.local_name(&at("sha256:a")).await.unwrap(), "notes:thermidor-sha256-a");
        assert!(engine.has_digest("sha256:1", "sha256:a").await);
        assert!(!engine.has_image(&at("sha256:b")).await.unwrap());
        assert_eq!(engine.newer_version(&at("sha256:a")).await.unwrap(), None);
        assert_eq!(engine.newer_version(&at("sha256:b")).await.unwrap().as_deref(), Some("sha256:a"));
    }

    #[tokio::test]
    async fn a_digest_that_a_loaded_image_may_have_too_is_no_proof_of_a_pull() {
        const PODMAN: (u16, &str) =
            (200, r#"{"ApiVersion":"1.41","Components":[{"Name":"Podman Engine","Version":"4"}]}"#);
        const PULLED: (u16, &str) = (200, r#"{"RepoDigests":["notes@sha256:a"]}"#);
        let dir = tempfile::tempdir().unwrap();
        let notes = ImageSource::pull("notes:1");
        let (docker, _) = stand_in(dir.path(), |all| if is_for(all, "/version") { API } else { PULLED });
        assert_eq!(docker.pulled_digest("sha256:1", &notes).await.unwrap().as_deref(), Some("sha256:a"));
        assert_eq!(docker.pulled_digest("sha256:a", &notes).await.unwrap(), None, "kept in containerd");

        let dir = tempfile::tempdir().unwrap();
        let (podman, _) = stand_in(dir.path(), |all| if is_for(all, "/version") { PODMAN } else { PULLED });
        assert_eq!(podman.pulled_digest("sha256:1", &notes).await.unwrap(), None);
    }

    #[tokio::test]
    async fn of_several_digests_the_one_that_the_registry_still_has_is_taken() {
        const PULLED: (u16, &str) =
            (200, r#"{"RepoDigests":["notes@sha256:a","notes@sha256:b","gone@sha256:c","gone@sha256:d"]}"#);
        let dir = tempfile::tempdir().unwrap();
        let (engine, _) = stand_in(dir.path(), |requests| match requests {
            all if is_for(all, "/version") => API,
            all if is_for(all, "/images/sha256:1/") => PULLED,
            all if is_for(all, "fromimage=notes%40sha256%3ab") => (200, "{}\n"),
            _ => (404, r#"{"message":"manifest unknown"}"#),
        });
        for (name, digest) in [("notes:1", "sha256:b"), ("gone:1", "sha256:c")] {
            let found = engine.pulled_digest("sha256:1", &ImageSource::pull(name)).await.unwrap();
            assert_eq!(found.as_deref(), Some(digest));
        }
    }

    #[tokio::test]
    async fn a_built_image_is_built_again_without_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, requests) = stand_in(dir.path(), |requests| match requests {
            all if is_for(all, "/version") => API,
            all if is_for(all, "/build?") => (200, "{\"stream\":\"Step 1\"}\n"),
            all if all.iter().any(|line| line.contains("/build?")) => (200, r#"{"Id":"sha256:1"}"#),
            _ => (404, "{}"),
        });

        let version = engine.get_newest(&mail_image()).await.unwrap();
        let sent = requests.lock().clone();
        let build = sent.iter().find(|line| line.contains("/build?")).unwrap();
        for option in ["nocache=true", "pull=true", &format!("-{version}&")] {
            assert!(build.contains(option), "{option}: {build}");
        }
    }

    #[tokio::test]
    async fn packages_are_as_old_as_the_step_that_installed_them() {
        const HISTORY: &str = r#"[
            {"Id":"c","Created":900,"CreatedBy":"COPY main.cf","Tags":null,"Size":0,"Comment":""},
            {"Id":"b","Created":20,"CreatedBy":"sh -c apt-get install -y postfix","Tags":null,"Size":0,"Comment":""},
            {"Id":"a","Created":10,"CreatedBy":"","Tags":null,"Size":0,"Comment":""}]"#;
        let dir = tempfile::tempdir().unwrap();
        let (engine, _) = stand_in(dir.path(), |requests| match requests {
            all if is_for(all, "/version") => API,
            all if is_for(all, "/images/sha256:1/history") => (200, HISTORY),
            _ => (404, "{}"),
        });
        assert_eq!(engine.packages_installed_ms("sha256:1").await.unwrap(), Some(20_000));
    }

    #[tokio::test]
    async fn a_pulled_image_has_the_name_of_its_version_before_that_is_agreed() {
        const PULLED: (u16, &str) = (200, r#"{"RepoDigests":["docker.io/library/notes@sha256:a"]}"#);
        let dir = tempfile::tempdir().unwrap();
        let (engine, _) = stand_in(dir.path(), |all| if is_for(all, "/version") { API } else { PULLED });
        for version in [None, Some("sha256:a".to_owned())] {
            let notes = ImageSource::pull("notes:1").at_version(version);
            assert_eq!(engine.version_names("sha256:1", &notes).await.unwrap(), ["notes@sha256:a"]);
        }
    }
}
