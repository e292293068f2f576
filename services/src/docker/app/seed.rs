//! Fills an empty folder of a volume from a part's image, owners included, as Docker does with named volumes. Without
//! this, a program that runs as another user could not write there. The files are unpacked as they arrive.

use super::folders::plain;
use super::label::FoundPart;
use super::plan::{AppPlan, display_name, short_hash};
use crate::docker::filling::{Filling, cant_fill};
use crate::docker::subpath::create_below;
use crate::docker::{BindMount, Engine, EngineError};
use bollard::query_parameters::DownloadFromContainerOptionsBuilder;
use bytes::{Buf, Bytes};
use futures::StreamExt;
use std::collections::HashMap;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use thermidor_host::threads::blocking;
use thermidor_model::spec::APP_RECORDS;
use tokio::sync::mpsc;

/// The folder among the records that has a mark for each folder that was looked up in an image. So a folder that
/// stays empty delays only the first start.
const MARKS: &str = "from-images";

/// How many chunks of an archive may wait to be unpacked.
pub(in crate::docker) const CHUNKS_MAX: usize = 16;
/// How many links in an image are followed to a folder.
const LINKS_MAX: usize = 8;

/// The filling of one folder from an image.
#[derive(Clone)]
pub(super) struct Seeding {
    bind: BindMount,
    /// The name of its mark. The volumes of a service have only that service's files, so they get none.
    mark: Option<String>,
}

/// What an image has at a path.
#[derive(Debug, PartialEq)]
pub(super) enum InImage {
    /// A folder, with the path at which it is unpacked.
    Folder(PathBuf),
    Link(PathBuf),
    NoFolder,
}

impl Seeding {
    pub(super) fn new(bind: &BindMount, image: &str, has_records: bool) -> Self {
        let mark = has_records.then(|| short_hash(&(image, &bind.path, &bind.subpath)));
        Self { bind: bind.clone(), mark }
    }

    fn mark_path(&self) -> Option<PathBuf> {
        Some(self.bind.host.join(APP_RECORDS).join(MARKS).join(self.mark.as_ref()?))
    }

    pub(super) fn is_due(&self) -> io::Result<bool> {
        let is_marked = self.mark_path().map_or(Ok(false), |mark| mark.try_exists())?;
        Ok(!is_marked && Filling::is_due(&self.bind)?)
    }

    /// Unpacks an archive that has one entry at its top.
    pub(super) fn unpack(&self, archive: impl Read) -> io::Result<(Filling, InImage)> {
        let filling = Filling::begin(&self.bind)?;
        let mut archive = tar::Archive::new(archive);
        archive.set_preserve_permissions(true);
        archive.set_preserve_ownerships(true);
        archive.unpack(filling.staging())?;

        let found = match fs::read_dir(filling.staging())?.next().transpose()? {
            Some(top) if top.file_type()?.is_dir() => InImage::Folder(top.path()),
            Some(top) if top.file_type()?.is_symlink() => InImage::Link(fs::read_link(top.path())?),
            _ => InImage::NoFolder,
        };
        Ok((filling, found))
    }

    pub(super) fn finish(&self, (filling, found): (Filling, InImage)) -> io::Result<()> {
        match found {
            InImage::Folder(top) => filling.finish(Some(&top))?,
            InImage::Link(_) | InImage::NoFolder => filling.finish(None)?,
        }

        let Some(mark) = self.mark_path() else { return Ok(()) };
        create_below(&self.bind.host, &Path::new(APP_RECORDS).join(MARKS))?;
        fs::write(mark, "")
    }

    fn failed(&self, source: io::Error) -> EngineError {
        cant_fill(&self.bind, source)
    }
}

/// Reads the chunks of a download, on a thread that may block.
pub(in crate::docker) struct ArchiveChunks {
    receiver: mpsc::Receiver<Bytes>,
    current: Bytes,
}

impl ArchiveChunks {
    pub(in crate::docker) fn new(receiver: mpsc::Receiver<Bytes>) -> Self {
        Self { receiver, current: Bytes::new() }
    }
}

impl Read for ArchiveChunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(next) = self.receiver.blocking_recv() else { return Ok(0) };
            self.current = next;
        }
        let length = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

impl Engine {
    /// Fills a folder that a part mounts, if that is due. No part that mounts it may run.
    pub(super) async fn seed_part(
        &self,
        plan: &AppPlan,
        part: &FoundPart,
        bind: &BindMount,
    ) -> Result<(), EngineError> {
        let image = plan.parts.get(&part.name).map(|planned| planned.container.image.name());
        let seeding = Seeding::new(bind, &image.unwrap_or_default(), plan.volume.is_some());
        let checked = seeding.clone();
        if !blocking(move || checked.is_due()).await.map_err(|e| seeding.failed(e))? {
            return Ok(());
        }

        let name = format!("{}_seed", self.container(&plan.service));
        let what = format!("read {} of the image of {}", bind.path, display_name(&plan.service, &part.name));
        let labels = if self.is_trial { self.trial_labels() } else { HashMap::new() };
        self.create_unstarted(&name, labels, &part.inspected.image, &what).await?;
        let found = self.unpack_folder(&name, &what, &seeding).await;
        self.remove_named(&name, &name, true).await?;
        let found = found?;

        let finished = seeding.clone();
        blocking(move || finished.finish(found)).await.map_err(|e| seeding.failed(e))
    }

    async fn unpack_folder(
        &self,
        container: &str,
        what: &str,
        seeding: &Seeding,
    ) -> Result<(Filling, InImage), EngineError> {
        let mut path = Path::new("/").join(plain(&seeding.bind.path));
        for _ in 0..LINKS_MAX {
            let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
            let archive = ArchiveChunks::new(receiver);
            let unpacking = seeding.clone();
            let (downloaded, unpacked) = tokio::join!(
                self.download(container, what, &path, sender),
                blocking(move || unpacking.unpack(archive))
            );
            match downloaded {
                Err(e) if e.is_status(404) => {}
                downloaded => downloaded?,
            }

            let (filling, found) = unpacked.map_err(|e| seeding.failed(e))?;
            match &found {
                InImage::Link(target) => {
                    path.pop();
                    path = Path::new("/").join(plain(&path.join(target).to_string_lossy()));
                }
                InImage::Folder(copy) => {
                    let owners = self.missing_owners(container, &path, what).await?;
                    let copy = copy.clone();
                    blocking(move || owners.apply_to(&copy)).await.map_err(|e| seeding.failed(e))?;
                    return Ok((filling, found));
                }
                InImage::NoFolder => return Ok((filling, found)),
            }
        }
        Err(seeding.failed(io::Error::other("its path has too many links")))
    }

    pub(in crate::docker) async fn download(
        &self,
        container: &str,
        what: &str,
        path: &Path,
        sender: mpsc::Sender<Bytes>,
    ) -> Result<(), EngineError> {
        let client = self.client().await?;
        let options = DownloadFromContainerOptionsBuilder::default().path(&path.to_string_lossy()).build();
        let mut archive = client.download_from_container(container, Some(options));
        loop {
            let next = async { archive.next().await.transpose() };
            let Some(chunk) = self.call(what, self.config.limits.action, next).await? else { return Ok(()) };
            // The reader has reached the archive's end, or it reports its own error.
            if sender.send(chunk).await.is_err() {
                return Ok(());
            }
        }
    }
}
