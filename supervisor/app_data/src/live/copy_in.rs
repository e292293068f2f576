//! `thermidor cp` into an app, and the emptying of an inbox.

use super::app_tree::AppTree;
use super::container_paths::{PartView, joined};
use super::database_copy::{CopyEnd, DatabaseCopies};
use super::requests::{entry_at, volume_facts};
use super::upload::{Upload, UploadOutcome};
use super::writers::open_for_writing;
use crate::entry_version::EntryVersion;
use crate::live_orders::{ListedKind, PlacingTerms};
use crate::sender::Destination;
use crate::some_paths::SomePaths;
use crate::source::{DataSource, OpenSource, SourceEntry, WalkStep};
use anyhow::{Context as _, bail, ensure};
use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use thermidor_api::format::bytes;
use thermidor_host::advised::Advised;

/// A file is taken from an inbox once it has not changed for this many seconds.
pub const QUIET_S: i64 = 30;

/// The extensions that programs give a file until it is complete.
const UNFINISHED: [&str; 5] = ["tmp", "part", "partial", "filepart", "crdownload"];

/// What a `cp` has done.
#[derive(Debug, Default)]
pub struct CopyTally {
    pub files: u64,
    pub bytes: u64,
    /// The files that were not copied, because they changed meanwhile.
    pub changing: SomePaths,
    /// The files that were not moved, because the app still has files of these names.
    pub in_the_way: SomePaths,
    /// The databases that were not moved, because an inbox delivers file by file.
    pub databases: SomePaths,
    /// Sockets, pipes, devices, links that lead out of a copy, and mounts that are not in the volume.
    pub skipped: SomePaths,
}

/// The two paths of a `cp`, as they were typed.
pub struct CopyEnds<'a> {
    pub from: &'a Path,
    pub to: &'a Path,
    pub keeps_owners: bool,
}

impl CopyEnds<'_> {
    /// The name that the copy gets inside the destination; empty if it becomes the destination. `is_to_folder` is `None`
    /// if that does not exist.
    pub(super) fn name_inside(
        &self,
        is_from_folder: bool,
        is_to_folder: Option<bool>,
    ) -> anyhow::Result<&Path> {
        let ends_with =
            |path: &Path, end: &str| path.as_os_str().as_encoded_bytes().ends_with(end.as_bytes());
        let to = self.to.display();
        let must_be_folder = ends_with(self.to, "/") || ends_with(self.to, "/.");
        match is_to_folder {
            Some(true) if is_from_folder && ends_with(self.from, "/.") => Ok(Path::new("")),
            Some(true) => Ok(Path::new(self.from.file_name().unwrap_or_default())),
            Some(false) if is_from_folder || must_be_folder => bail!("{to} is not a folder"),
            None if must_be_folder && !is_from_folder => bail!("there is no folder {to}"),
            _ => Ok(Path::new("")),
        }
    }
}

/// What is to be copied from this machine.
pub struct Outgoing {
    source: DataSource,
    /// The rule of an inbox: a file must not have changed since this Unix time, nor be among these open files.
    inbox: Option<(i64, HashSet<PathBuf>)>,
    pub entries: u64,
    pub bytes: u64,
    /// Files of an inbox that may not be complete.
    pub unfinished: SomePaths,
}

impl Outgoing {
    /// With `quiet_since` it is an inbox: only its complete files are taken, and they are deleted here afterwards.
    pub fn of(origin: &Path, quiet_since: Option<i64>) -> anyhow::Result<Self> {
        let source =
            DataSource { at: String::new(), origin: origin.to_owned(), left_out: Default::default() };
        let open = source.open()?;
        let inbox =
            quiet_since.map(|since| open_for_writing(origin).map(|open| (since, open))).transpose()?;
        let mut outgoing =
            Self { source: source.clone(), inbox, entries: 0, bytes: 0, unfinished: SomePaths::default() };

        open.walk(&mut |step| {
            let (WalkStep::Enter(entry, _) | WalkStep::Other(entry)) = step else { return Ok(()) };
            if outgoing.takes(&open, entry) {
                outgoing.entries += 1;
                outgoing.bytes += if entry.about.is_file() { open.data_bytes(entry)? } else { 0 };
            } else if entry.about.is_file() && !is_hidden(&entry.at) {
                outgoing.unfinished.add(&open.shown(entry));
            }
            Ok(())
        })?;
        Ok(outgoing)
    }

    fn takes(&self, open: &OpenSource<'_>, entry: &SourceEntry) -> bool {
        self.inbox.as_ref().is_none_or(|(quiet_since, written)| {
            entry.about.is_file()
                && entry.about.len() > 0
                && entry.about.ctime() < *quiet_since
                && !is_hidden(&entry.at)
                && !UNFINISHED
                    .iter()
                    .any(|end| entry.at.extension().is_some_and(|it| it.eq_ignore_ascii_case(end)))
                && !written.contains(&open.shown(entry))
        })
    }

    pub fn send(
        &self,
        connection: &mut dyn Destination,
        view: &PartView,
        ends: &CopyEnds<'_>,
    ) -> anyhow::Result<CopyTally> {
        let (target, is_new) = self.target(connection, view, ends)?;
        let (free_bytes, _) = volume_facts(connection)?;
        // Files that replace others free their space batch by batch.
        ensure!(
            self.bytes <= free_bytes || (!is_new && ends.from.is_dir()),
            Advised::new(
                format!("that is {}, and its volume has {} free", bytes(self.bytes), bytes(free_bytes)),
                "raise its `size:` in home.yaml"
            )
        );

        let open = self.source.open()?;
        let mut tally = CopyTally::default();

        let source = CopyEnd { tree: &mut open.parent(), path: &open.below_parent(Path::new(""))? };
        let destination = CopyEnd { tree: &mut AppTree { connection, view: Some(view) }, path: &target };
        let databases = DatabaseCopies::plan(source, ends.from.is_dir(), destination, Path::new(""))?;
        let is_inbox = self.inbox.is_some();
        if !is_inbox {
            databases.iter().try_for_each(|database| database.ensure_unused(connection))?;
        }
        let is_in_database = |entry: &SourceEntry| {
            let database = databases.around(&open.below_parent(&entry.at)?);
            anyhow::Ok(database.is_some_and(|database| !(is_inbox && database.is_plain_file())))
        };

        let mut count = |entry: &SourceEntry, outcome| self.record_outcome(&open, entry, outcome, &mut tally);
        Upload::run(connection, &open, &mut count, |upload| {
            open.walk(&mut |step| match step {
                WalkStep::Enter(entry, _) | WalkStep::Other(entry)
                    if self.takes(&open, entry) && !is_in_database(entry)? =>
                {
                    let path = joined(&target, &entry.at);
                    let place = view.place(&path)?;
                    let terms = PlacingTerms {
                        expected: self.inbox.is_some().then_some(EntryVersion::Absent),
                        keeps_owner: ends.keeps_owners,
                        inherits_mode: false,
                        is_mounted: view.is_mounted_file(&place) || view.is_mount_point(&path),
                    };
                    upload.add(entry, &place, terms)
                }
                _ => Ok(()),
            })
        })?;

        for database in databases.iter() {
            if !is_inbox {
                database.upload(connection, view, &open, ends.keeps_owners, &mut tally)?;
            } else if !database.is_plain_file() {
                tally.databases.add(&open.parent_path().join(database.source_path()));
            }
        }
        Ok(tally)
    }

    /// Counts an uploaded entry, and deletes a file from the inbox once the app has it.
    fn record_outcome(
        &self,
        open: &OpenSource<'_>,
        entry: &SourceEntry,
        outcome: UploadOutcome,
        tally: &mut CopyTally,
    ) -> anyhow::Result<()> {
        match outcome {
            UploadOutcome::Placed if entry.about.is_dir() => {}
            UploadOutcome::Placed => {
                tally.files += 1;
                tally.bytes += entry.about.len();
                if self.inbox.is_some() {
                    let undeleted = || format!("can't delete {:?}, which the app has now", open.shown(entry));
                    open.delete_if_unchanged(entry).with_context(undeleted)?;
                }
            }
            UploadOutcome::InTheWay => tally.in_the_way.add(&open.shown(entry)),
            UploadOutcome::Changing => tally.changing.add(&open.shown(entry)),
            UploadOutcome::Special => tally.skipped.add(&open.shown(entry)),
        }
        Ok(())
    }

    /// The path that the source gets in the container, and whether nothing is there yet.
    fn target(
        &self,
        connection: &mut dyn Destination,
        view: &PartView,
        ends: &CopyEnds<'_>,
    ) -> anyhow::Result<(PathBuf, bool)> {
        let mut is_folder = |path: &Path| {
            let place = view.place(path)?;
            match entry_at(connection, &place)?.map(|entry| entry.kind) {
                Some(ListedKind::Link(to)) => {
                    bail!(Advised::new(
                        format!("{} is a link to {:?}", path.display(), to.as_path()),
                        "give the real path"
                    ))
                }
                Some(kind) => Ok(Some(kind == ListedKind::Folder)),
                // The app's first start would create it.
                None => Ok(view.is_mount_point(path).then(|| !view.is_mounted_file(&place))),
            }
        };

        let to = super::container_paths::rooted(ends.to);
        let is_to_folder = is_folder(&to)?;
        if let Some(above) = to.parent()
            && is_to_folder.is_none()
        {
            ensure!(is_folder(above)? == Some(true), "there is no folder {}", above.display());
        }

        let target = joined(&to, ends.name_inside(ends.from.is_dir(), is_to_folder)?);
        let is_new = entry_at(connection, &view.place(&target)?)?.is_none();
        Ok((target, is_new))
    }
}

fn is_hidden(path: &Path) -> bool {
    path.iter().any(|name| name.as_encoded_bytes().starts_with(b"."))
}
