//! Fills an empty folder of an app's volume from a part's image, owners included, as Docker does with volumes. The
//! files are unpacked among Thermidor's records as they arrive, and then take the folder's place with one rename.

use super::folders::{VolumeEntry, plain, subpath};
use super::label::FoundPart;
use super::plan::{AppPlan, short_hash};
use crate::docker::populate_volume::cant_fill;
use crate::docker::subpath::create_below;
use crate::docker::{BindMount, Engine, EngineError};
use bollard::query_parameters::DownloadFromContainerOptionsBuilder;
use bytes::{Buf, Bytes};
use futures::StreamExt;
use rustix::fs::{CWD, FileType, renameat, syncfs};
use std::collections::HashMap;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::remove_dir_if_there;
use thermidor_host::threads::blocking;
use thermidor_model::spec::APP_RECORDS;
use tokio::sync::mpsc;

/// The folder among the records that has a mark for each folder that was looked up in an image. So a folder that
/// stays empty delays only the first start.
const MARKS: &str = "from-images";
/// The folder among the records into which an archive is unpacked.
const UNPACKED: &str = "from-image.new";

/// How many chunks of an archive may wait to be unpacked.
pub(in crate::docker) const CHUNKS_MAX: usize = 16;
/// How many links in an image are followed to a folder.
const LINKS_MAX: usize = 8;

/// The filling of one folder.
#[derive(Clone)]
pub(super) struct Seeding {
    bind: BindMount,
    mark: PathBuf,
    unpacked: PathBuf,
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
    pub(super) fn new(bind: &BindMount, image: &str) -> Self {
        let records = bind.host.join(APP_RECORDS);
        let mark = records.join(MARKS).join(short_hash(&(image, &bind.path, &bind.subpath)));
        Self { bind: bind.clone(), mark, unpacked: records.join(UNPACKED) }
    }

    pub(super) fn is_due(&self) -> io::Result<bool> {
        if self.mark.try_exists()? {
            return Ok(false);
        }
        match VolumeEntry::at(&self.bind.host, subpath(&self.bind))?.kind()? {
            Some(FileType::Directory) => Ok(fs::read_dir(self.bind.source())?.next().is_none()),
            kind => Ok(kind.is_none()),
        }
    }

    /// Unpacks an archive that has one entry at its top.
    pub(super) fn unpack(&self, archive: impl Read) -> io::Result<InImage> {
        create_below(&self.bind.host, &Path::new(APP_RECORDS).join(MARKS))?;
        self.discard()?;

        let mut archive = tar::Archive::new(archive);
        archive.set_preserve_permissions(true);
        archive.set_preserve_ownerships(true);
        archive.unpack(&self.unpacked)?;

        let Some(top) = fs::read_dir(&self.unpacked)?.next().transpose()? else {
            return Ok(InImage::NoFolder);
        };
        Ok(match top.file_type()? {
            kind if kind.is_dir() => InImage::Folder(top.path()),
            kind if kind.is_symlink() => InImage::Link(fs::read_link(top.path())?),
            _ => InImage::NoFolder,
        })
    }

    pub(super) fn finish(&self, found: &InImage) -> io::Result<()> {
        if let InImage::Folder(top) = found {
            let entry = VolumeEntry::at(&self.bind.host, subpath(&self.bind))?;
            syncfs(&entry.folder)?;
            // This fails if the folder is no longer empty.
            renameat(CWD, top.as_path(), &entry.folder, entry.name)?;
        }
        self.discard()?;
        fs::write(&self.mark, "")
    }

    fn discard(&self) -> io::Result<()> {
        remove_dir_if_there(&self.unpacked).map(drop)
    }

    fn failed(&self, source: io::Error) -> EngineError {
        cant_fill(&self.bind.source(), source)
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
    /// Fills a folder that a part mounts, if that is due. No part may run: it would keep the folder that is replaced.
    pub(super) async fn seed_part(
        &self,
        plan: &AppPlan,
        part: &FoundPart,
        bind: &BindMount,
    ) -> Result<(), EngineError> {
        let image = plan.parts.get(&part.name).map(|planned| planned.container.image.name());
        let seeding = Seeding::new(bind, &image.unwrap_or_default());
        let checked = seeding.clone();
        if !blocking(move || checked.is_due()).await.map_err(|e| seeding.failed(e))? {
            return Ok(());
        }

        let name = format!("{}_seed", self.container(&plan.service));
        let what = format!("read {} of the image of {}/{}", bind.path, plan.service, part.name);
        let labels = if self.is_trial { self.trial_labels() } else { HashMap::new() };
        self.create_unstarted(&name, labels, &part.inspected.image, &what).await?;
        let found = self.unpack_folder(&name, &what, &seeding).await;
        self.remove_named(&name, &name, true).await?;
        let found = found?;

        let finished = seeding.clone();
        blocking(move || finished.finish(&found)).await.map_err(|e| seeding.failed(e))
    }

    async fn unpack_folder(
        &self,
        container: &str,
        what: &str,
        seeding: &Seeding,
    ) -> Result<InImage, EngineError> {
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

            match unpacked.map_err(|e| seeding.failed(e))? {
                InImage::Link(target) => {
                    path.pop();
                    path = Path::new("/").join(plain(&path.join(target).to_string_lossy()));
                }
                InImage::Folder(copy) => {
                    let owners = self.missing_owners(container, &path, what).await?;
                    let given = blocking(move || -> io::Result<InImage> {
                        owners.apply_to(&copy)?;
                        Ok(InImage::Folder(copy))
                    });
                    return given.await.map_err(|e| seeding.failed(e));
                }
                InImage::NoFolder => return Ok(InImage::NoFolder),
            }
        }
        Err(seeding.failed(io::Error::other("its path has too many links")))
    }

    async fn download(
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
