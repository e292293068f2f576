//! Both ends of a database's way into a volume.

use super::container_paths::{PartView, joined};
use super::copy_in::CopyTally;
use super::database_copy::{DatabaseCopy, DatabaseRefusal, has_begun, put_in_place};
use super::requests::UnexpectedResponse;
use super::upload::{Upload, UploadOutcome};
use super::volume_end::folder_like_parent;
use crate::attributes::RawPath;
use crate::live_orders::{DatabasePlacement, LiveOrder, LiveResponse, PlacingTerms};
use crate::sender::Destination;
use crate::source::{OpenSource, SourceEntry, WalkStep};
use anyhow::bail;
use std::cell::Cell;
use std::ffi::OsStr;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use thermidor_backup::volume_files::OpenFolder;

/// The folder, within that of an upload, that has the database's files until they are complete.
pub(super) const HIDDEN: &str = "database";

impl DatabaseCopy {
    /// Fails if it would replace a database while the app runs, which would go on with the former log.
    pub(super) fn ensure_unused(&self, connection: &mut dyn Destination) -> anyhow::Result<()> {
        if !self.is_there {
            return Ok(());
        }
        match LiveOrder::IsStopped.send(connection, &[])? {
            LiveResponse::IsStopped(true) => Ok(()),
            LiveResponse::IsStopped(false) => bail!(self.app_runs()),
            _ => bail!(UnexpectedResponse),
        }
    }

    fn app_runs(&self) -> DatabaseRefusal {
        DatabaseRefusal::AppRuns { path: self.destination_path(), engine: self.engine() }
    }

    /// Sends the database from the folder that has the `source`.
    pub(super) fn upload(
        &self,
        connection: &mut dyn Destination,
        view: &PartView,
        source: &OpenSource<'_>,
        keeps_owners: bool,
        tally: &mut CopyTally,
    ) -> anyhow::Result<()> {
        let files = Cell::new(0);
        let bytes = Cell::new(0);
        let is_torn = Cell::new(false);
        let mut count = |entry: &SourceEntry, outcome| {
            match outcome {
                UploadOutcome::Placed if !entry.about.is_dir() => {
                    files.set(files.get() + 1);
                    bytes.set(bytes.get() + entry.about.len());
                }
                // A server's socket is no part of its data.
                UploadOutcome::Placed | UploadOutcome::Special => {}
                UploadOutcome::Changing | UploadOutcome::InTheWay => is_torn.set(true),
            }
            Ok(())
        };

        Upload::run(connection, source, &mut count, |upload| {
            let hidden = upload.folder().join(HIDDEN);
            let read = self.read_at_rest(&mut source.parent(), |_, state| {
                for (number, (member, _)) in state.members.iter().enumerate() {
                    source.walk_sibling(member, &mut |step| {
                        let (WalkStep::Enter(entry, _) | WalkStep::Other(entry)) = step else {
                            return Ok(());
                        };
                        let to = joined(&hidden.join(number.to_string()), &entry.at);
                        upload.add(entry, &to, PlacingTerms { keeps_owner: true, ..PlacingTerms::default() })
                    })?;
                }
                upload.flush()?;
                Ok(!is_torn.get())
            })?;

            let Some(state) = read else {
                tally.changing.add(&source.parent_path().join(self.source_path()));
                return Ok(());
            };

            // What is not in the volume can't be in the way.
            let replaced =
                self.replaced.iter().filter_map(|path| view.place(path).ok()).map(RawPath::of).collect();
            let places = state.members.iter().map(|(_, path)| view.place(path).map(RawPath::of));
            let places = places.collect::<Result<_, _>>()?;
            if !upload.place_database(DatabasePlacement { replaced, places, keeps_owners })? {
                bail!(self.app_runs());
            }
            tally.files += files.get();
            tally.bytes += bytes.get();
            Ok(())
        })
    }
}

/// Puts a database from the folder of its upload into the volume. Returns `false` if it would replace files of an app that
/// is not stopped.
pub(super) fn place_database(
    root: &OpenFolder,
    upload: &OpenFolder,
    placement: &DatabasePlacement,
    is_stopped: bool,
) -> anyhow::Result<bool> {
    let paths = |all: &[RawPath]| -> Vec<PathBuf> { all.iter().map(|path| path.as_path().into()).collect() };
    let replaced = paths(&placement.replaced);
    let places = paths(&placement.places);
    let hidden = upload.existing_folder(HIDDEN)?;

    if !has_begun(&hidden)? {
        let mut present = None;
        for path in replaced.iter().chain(&places) {
            present = present.or(metadata_at(root, path)?);
        }
        if present.is_some() && !is_stopped {
            return Ok(false);
        }

        // As any copied file, it gets the owner of what it replaces, or of its folder unless that is root.
        let above = places.last().and_then(|anchor| anchor.parent()).unwrap_or(Path::new(""));
        let folder = folder_like_parent(root, above)?.as_file().metadata()?;
        let model = present.or((folder.uid() != 0).then_some(folder));
        if let Some(model) = model
            && !placement.keeps_owners
        {
            for number in 0..places.len() {
                chown_recursively(&hidden, number.to_string().as_ref(), (model.uid(), model.gid()))?;
            }
        }
    }

    put_in_place(root, &hidden, &replaced, &places)?;
    Ok(true)
}

fn metadata_at(root: &OpenFolder, path: &Path) -> io::Result<Option<std::fs::Metadata>> {
    match root.hold(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        held => Ok(Some(held?.metadata)),
    }
}

/// Changes the owner of an entry and of everything in it.
fn chown_recursively(folder: &OpenFolder, name: &OsStr, (user, group): (u32, u32)) -> io::Result<()> {
    if folder.metadata(name)?.is_none() {
        return Ok(());
    }
    std::os::unix::fs::lchown(folder.entry(name), Some(user), Some(group))?;
    let Some(inside) = folder.folder(name)? else { return Ok(()) };
    inside.names()?.iter().try_for_each(|name| chown_recursively(&inside, name, (user, group)))
}
