//! Reads the files of an image, through a container that is never started.

use super::app::seed::{ArchiveChunks, CHUNKS_MAX};
use super::image_owners::ImageOwners;
use super::{Engine, EngineError, ImageSource, retry_while};
use bollard::models::ContainerCreateBody;
use bollard::query_parameters::CreateContainerOptionsBuilder;
use serde::de::IgnoredAny;
use serde_json::json;
use std::collections::HashMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use tokio::sync::mpsc;

const PODMAN_CREATE_PATH: &str = "/v4.0.0/libpod/containers/create";

impl Engine {
    /// Returns the text of a file in an image of this service, which must be on this machine.
    pub async fn file_of_image(
        &self,
        service: &ServiceName,
        image: &ImageSource,
        path: &str,
    ) -> Result<String, EngineError> {
        let image = self.local_name(image).await?;
        let container = format!("{}_file", self.container(service));
        let what = format!("read {path} of {image}");
        // Without labels the container is not taken for one of the service.
        self.create_unstarted(&container, HashMap::new(), &image, &what).await?;

        let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
        let (downloaded, text) = tokio::join!(
            self.download(&container, &what, Path::new(path), sender),
            blocking(move || first_file(ArchiveChunks::new(receiver)))
        );
        self.remove_named(&container, &container, true).await?;

        let text = match downloaded {
            Err(e) if e.is_status(404) => Err(io::ErrorKind::NotFound.into()),
            Err(e) => return Err(e),
            Ok(()) => text,
        };
        text.map_err(|source| EngineError::Files { what: format!("can't {what}"), source })
    }

    /// Creates a container from which the files of an image can be read.
    pub(super) async fn create_unstarted(
        &self,
        name: &str,
        labels: HashMap<String, String>,
        image: &str,
        what: &str,
    ) -> Result<(), EngineError> {
        // A busy engine may still be creating the container of an earlier try, which has the name but can't be removed
        // yet. After the limit that counts as a failed start, so that a service can leave an engine that stays stuck.
        let create = || self.replace_unstarted(name, labels.clone(), image, what);
        retry_while(EngineError::is_name_in_use, self.config.limits.action, create).await
    }

    async fn replace_unstarted(
        &self,
        name: &str,
        labels: HashMap<String, String>,
        image: &str,
        what: &str,
    ) -> Result<(), EngineError> {
        // A daemon that was killed may have left a container of this name.
        self.remove_named(name, name, true).await?;

        let entrypoint = vec!["/never-started".to_owned()];
        if self.is_podman().await? {
            // Podman fills the volumes that an image declares only at a start. Until then they would hide its files.
            let body = json!({
                "name": name,
                "image": image,
                "entrypoint": entrypoint,
                "labels": labels,
                "image_volume_mode": "ignore",
                "netns": { "nsmode": "none" },
            });
            return self.post::<IgnoredAny>(what, PODMAN_CREATE_PATH, &body).await.map(drop);
        }

        let body = ContainerCreateBody {
            image: Some(image.to_owned()),
            entrypoint: Some(entrypoint),
            labels: Some(labels),
            ..Default::default()
        };
        let client = self.client().await?;
        let options = CreateContainerOptionsBuilder::default().name(name).build();
        self.call(what, self.config.limits.action, client.create_container(Some(options), body))
            .await
            .map(drop)
    }

    /// Returns the owners that are missing from the archive of a folder in an unstarted container. Only Podman's
    /// archives lack them.
    pub(super) async fn missing_owners(
        &self,
        container: &str,
        folder: &Path,
        what: &str,
    ) -> Result<ImageOwners, EngineError> {
        if !self.is_podman().await? {
            return Ok(ImageOwners::default());
        }

        // Removing the container unmounts it.
        let mount = format!("/v4.0.0/libpod/containers/{container}/mount");
        let root = self.post::<PathBuf>(what, &mount, &json!({})).await?;
        let folder = folder.to_owned();
        let owners = blocking(move || ImageOwners::read(&root, &folder)).await;
        owners.map_err(|source| EngineError::Files { what: format!("can't {what}"), source })
    }
}

fn first_file(archive: impl Read) -> io::Result<String> {
    let mut archive = tar::Archive::new(archive);
    let mut text = String::new();
    archive.entries()?.next().ok_or(io::ErrorKind::UnexpectedEof)??.read_to_string(&mut text)?;
    Ok(text)
}
