//! Gets the files of a stopped container from the engine, if its upper folder is not known. The engine copies single
//! paths only while the container's volumes are there, so the whole container is exported and read as far as necessary.

use super::tree::ensure_room;
use crate::docker::app::seed::{ArchiveChunks, CHUNKS_MAX};
use crate::docker::epoch_file::file_error;
use crate::docker::{Engine, EngineError};
use futures::StreamExt;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{make_dir, remove_dir_if_there};
use thermidor_host::threads::blocking;
use thermidor_model::layer::LayerRules;
use tokio::sync::mpsc;

/// The kind of a change that has deleted its path.
const DELETED: u8 = 2;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LayerChange {
    path: PathBuf,
    kind: u8,
}

impl Engine {
    /// Replaces `folder` with what a container has changed and the rules keep.
    pub(super) async fn export_changes(
        &self,
        id: &str,
        rules: &LayerRules,
        folder: &Path,
    ) -> Result<(), EngineError> {
        let what = format!("read the files of the container {id:.12}");
        let timeout = self.config.limits.image_silence;
        let changes: Option<Vec<LayerChange>> =
            self.get_within(&what, &format!("/containers/{id}/changes"), timeout).await?;
        let kept = changes
            .into_iter()
            .flatten()
            .filter(|change| change.kind != DELETED && rules.keeps(&change.path));
        let wanted: BTreeSet<PathBuf> = kept.map(|change| change.path).collect();

        let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
        let client = self.client().await?;
        let has_wanted = !wanted.is_empty();
        let download = async move {
            if !has_wanted {
                return Ok(());
            }
            let mut archive = client.export_container(id);
            while let Some(chunk) =
                self.call(&what, timeout, async { archive.next().await.transpose() }).await?
            {
                // The reader has all that it wants, or it reports its own error.
                if sender.send(chunk).await.is_err() {
                    break;
                }
            }
            Ok::<(), EngineError>(())
        };

        let to = folder.to_owned();
        let (downloaded, unpacked) =
            tokio::join!(download, blocking(move || unpack(ArchiveChunks::new(receiver), wanted, &to)));
        downloaded?;
        unpacked.map_err(|e| file_error("fill", folder, e))
    }
}

fn unpack(archive: impl Read, mut wanted: BTreeSet<PathBuf>, folder: &Path) -> io::Result<()> {
    remove_dir_if_there(folder)?;
    make_dir(folder)?;
    let mut archive = tar::Archive::new(archive);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(true);

    let mut entries = archive.entries()?;
    while !wanted.is_empty() {
        let Some(mut entry) = entries.next().transpose()? else { break };
        if !wanted.remove(&Path::new("/").join(entry.path()?)) {
            continue;
        }

        let kind = entry.header().entry_type();
        let has_target = entry.link_name()?.is_some_and(|target| folder.join(target).exists());
        if kind.is_file() || kind.is_dir() || kind.is_symlink() || (kind.is_hard_link() && has_target) {
            ensure_room(folder, [entry.size()])?;
            entry.unpack_in(folder)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_changes_are_unpacked_and_the_rest_of_the_image_is_not_read() {
        let mut archive = tar::Builder::new(Vec::new());
        for path in ["app/main.py", "app/data/db"] {
            let mut header = tar::Header::new_gnu();
            header.set_size(4);
            header.set_mode(0o600);
            header.set_uid(rustix::process::getuid().as_raw().into());
            header.set_gid(rustix::process::getgid().as_raw().into());
            archive.append_data(&mut header, path, &b"rows"[..]).unwrap();
        }
        let mut bytes = archive.get_ref().clone();
        bytes.extend([b'x'; 1024]);

        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("files");
        unpack(&bytes[..], [PathBuf::from("/app/data/db")].into(), &folder).unwrap();
        assert_eq!(std::fs::read_to_string(folder.join("app/data/db")).unwrap(), "rows");
        assert!(!folder.join("app/main.py").exists());
    }

    #[test]
    fn a_file_that_does_not_fit_is_not_begun() {
        let mut header = tar::Header::new_gnu();
        header.set_path("film").unwrap();
        header.set_size(1 << 60);
        header.set_cksum();

        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("files");
        let refused = unpack(&header.as_bytes()[..], [PathBuf::from("/film")].into(), &folder).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        assert!(!folder.join("film").exists());
    }
}
