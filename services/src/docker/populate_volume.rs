//! Fills an empty volume from the image before the first start, owners included, as Docker does with named volumes.
//! Without this, a service whose image runs as another user could not write there.

use super::image_owners::ImageOwners;
use super::inspect::Inspected;
use super::{BindMount, Engine, EngineError, retry_while};
use bollard::models::ContainerCreateBody;
use bollard::query_parameters::{CreateContainerOptionsBuilder, DownloadFromContainerOptionsBuilder};
use bytes::Bytes;
use futures::StreamExt;
use serde::de::IgnoredAny;
use serde_json::json;
use std::collections::HashMap;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};
use thermidor_host::threads::blocking;

/// A marker that lies in the volume while it is being filled; a fill that was interrupted starts again.
const FILLING_MARKER: &str = ".thermidor-filling";

/// The size of the largest folder that is copied from an image.
const SEED_BYTES_MAX: usize = 256 << 20;

const PODMAN_CREATE_PATH: &str = "/v4.0.0/libpod/containers/create";

/// Whether a volume is empty, or its fill was interrupted.
pub(super) fn is_empty(folder: &Path) -> Result<bool, EngineError> {
    let failed = |e| cant_fill(folder, e);
    let mut only_lost_and_found = true;
    for entry in fs::read_dir(folder).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if name == FILLING_MARKER {
            return Ok(true);
        }
        only_lost_and_found &= name == "lost+found";
    }
    Ok(only_lost_and_found)
}

impl Engine {
    /// Fills a volume through a temporary container that gets these labels and a name derived from `container`.
    pub(super) async fn seed(
        &self,
        container: &str,
        labels: HashMap<String, String>,
        inspected: &Inspected,
        bind: &BindMount,
    ) -> Result<(), EngineError> {
        let archive = self.folder_of_image(container, labels, &inspected.image, &bind.path).await?;
        let Some((archive, owners)) = archive else { return Ok(()) };

        let folder = bind.source();
        let filled = tokio::task::spawn_blocking(move || fill(&folder, &archive, &owners)).await;
        let filled = filled.unwrap_or_else(|e| Err(io::Error::other(e)));
        filled.map_err(|e| cant_fill(&bind.source(), e))?;
        tracing::info!(container, path = %bind.path, "filled the empty volume from the image");
        Ok(())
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

    /// Returns a tar of the folder as the image contains it, or `None` if the image has no such folder.
    pub(super) async fn folder_of_image(
        &self,
        container: &str,
        labels: HashMap<String, String>,
        image: &str,
        path: &str,
    ) -> Result<Option<(Vec<u8>, ImageOwners)>, EngineError> {
        let client = self.client().await?;
        let limit = self.config.limits.action;
        let name = format!("{container}_seed");
        let what = format!("read {path} of the image of {container}");
        self.create_unstarted(&name, labels, image, &what).await?;

        let options = DownloadFromContainerOptionsBuilder::default().path(path).build();
        let mut chunks = client.download_from_container(&name, Some(options));
        let collect = async {
            let mut all = Vec::new();
            while let Some(chunk) = chunks.next().await {
                let chunk: Bytes = chunk?;
                if all.len() + chunk.len() > SEED_BYTES_MAX {
                    return Err(
                        io::Error::other(format!("it is larger than {} MiB", SEED_BYTES_MAX >> 20)).into()
                    );
                }
                all.extend_from_slice(&chunk);
            }
            Ok(all)
        };
        let archive = self.call(&what, limit, collect).await;

        let owners = self.missing_owners(&name, Path::new(path), &what).await;
        self.remove_named(&name, &name, true).await?;
        match archive {
            Ok(archive) => Ok(Some((archive, owners?))),
            Err(e) if e.is_status(404) => Ok(None),
            Err(e) => Err(e),
        }
    }
}

/// Unpacks the tar's single top folder into `folder`, whose own owner and mode follow it.
fn fill(folder: &Path, archive: &[u8], owners: &ImageOwners) -> io::Result<()> {
    let marker = folder.join(FILLING_MARKER);
    fs::write(&marker, b"")?;

    let mut archive = tar::Archive::new(archive);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(true);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let below: PathBuf = path.components().skip_while(|c| *c == Component::CurDir).skip(1).collect();
        if below.components().any(|c| !matches!(c, Component::Normal(_))) {
            return Err(io::Error::other(format!(
                "a path in the image leads outside the volume: {}",
                path.display()
            )));
        }

        if below.as_os_str().is_empty() {
            copy_owner_and_mode(entry.header(), folder)?;
        } else {
            entry.unpack(folder.join(below))?;
        }
    }

    owners.apply_to(folder)?;
    rustix::fs::syncfs(fs::File::open(folder)?)?;
    fs::remove_file(&marker)
}

fn copy_owner_and_mode(header: &tar::Header, folder: &Path) -> io::Result<()> {
    let uid = header.uid()?;
    let gid = header.gid()?;
    let mode = header.mode()?;
    let id = |n: u64| u32::try_from(n).map_err(io::Error::other);
    std::os::unix::fs::chown(folder, Some(id(uid)?), Some(id(gid)?))?;
    fs::set_permissions(folder, std::os::unix::fs::PermissionsExt::from_mode(mode))
}
pub(super) fn cant_fill(folder: &Path, source: io::Error) -> EngineError {
    EngineError::Files { what: format!("can't fill {} from the image", folder.display()), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(names: &[&str]) -> Vec<u8> {
        let mut tar = tar::Builder::new(Vec::new());
        for name in names {
            let mut header = tar::Header::new_gnu();
            let is_folder = name.ends_with('/');
            header.set_entry_type(if is_folder {
                tar::EntryType::Directory
            } else {
                tar::EntryType::Regular
            });
            header.set_mode(if is_folder { 0o750 } else { 0o640 });
            header.set_uid(u64::from(rustix::process::getuid().as_raw()));
            header.set_gid(u64::from(rustix::process::getgid().as_raw()));
            header.set_size(0);
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_cksum();
            tar.append(&header, io::empty()).unwrap();
        }
        tar.into_inner().unwrap()
    }

    #[test]
    fn an_empty_volume_is_filled_once_and_an_interrupted_fill_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("lost+found")).unwrap();
        assert!(is_empty(dir.path()).unwrap());

        fs::write(dir.path().join(FILLING_MARKER), b"").unwrap();
        fs::write(dir.path().join("half"), b"").unwrap();
        assert!(is_empty(dir.path()).unwrap(), "interrupted");

        fill(dir.path(), &archive(&["DATA/", "DATA/a/", "DATA/a/b"]), &ImageOwners::default()).unwrap();
        assert!(dir.path().join("a/b").is_file());
        assert!(!is_empty(dir.path()).unwrap());
        use std::os::unix::fs::PermissionsExt;
        assert_eq!(fs::metadata(dir.path()).unwrap().permissions().mode() & 0o777, 0o750);
    }

    #[test]
    fn an_archive_with_paths_outside_of_the_volume_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let error =
            fill(dir.path(), &archive(&["DATA/", "DATA/../../evil"]), &ImageOwners::default()).unwrap_err();
        assert!(error.to_string().contains("leads outside"), "{error}");
        assert!(!dir.path().parent().unwrap().join("evil").exists());
    }
}
