//! Finds and sends what has changed in a folder since the last `apply`. The volume has a record of each entry as it was
//! sent, so three versions are compared: that one, this machine's and the app's. Record and plan are files with a line
//! for each entry, in the order of the walk, so neither is ever in memory.

use super::copy_out::read_file;
use super::edited_databases::{EditedDatabase, EditedDatabases};
use super::followed::{FolderBeginning, FollowedFolder};
use super::requests::{UnexpectedResponse, entry_at, volume_facts};
use super::upload::{Upload, UploadOutcome};
use super::writers::WrittenFiles;
use crate::archive::FileArchive;
use crate::attributes::{FileAttributes, FileTime, RawPath};
use crate::delivery::hash_of;
use crate::entry_version::{EntryVersion, modified};
use crate::live_orders::{ENTRIES_MAX, LiveOrder, LiveResponse, PlacingTerms};
use crate::sender::Destination;
use crate::some_paths::SomePaths;
use crate::source::{DataSource, OpenSource, SourceEntry, WalkStep};
use anyhow::{Context as _, bail, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};
use thermidor_model::apply::CONTEXT_MAX_BYTES;
use thermidor_model::spec::APP_RECORDS;

#[derive(Serialize, Deserialize)]
struct SentEntry {
    path: RawPath,
    version: EntryVersion,
    /// Whether the entry was missing at the last `apply`. It is remembered, so that another copy of the folder does
    /// not send it again.
    is_gone: bool,
    /// The mode that it had here when it was sent.
    #[serde(default)]
    mode: Option<u32>,
    #[serde(skip)]
    mode_now: u32,
}

#[derive(Serialize, Deserialize)]
struct PlannedEntry {
    sent: SentEntry,
    edit: Option<PlannedEdit>,
}

#[derive(Serialize, Deserialize)]
struct PlannedEdit {
    here: EntryVersion,
    in_app: EntryVersion,
    is_conflict: bool,
    mode: u32,
}

#[derive(Debug, Default)]
pub struct EditSummary {
    pub added: SomePaths,
    pub changed: SomePaths,
    /// The files whose version in the app is not the one that was sent, or whose version here is older than that.
    pub conflicts: SomePaths,
    /// Whether a file in conflict is binary. Then a program has used the folder, whose files only make sense together.
    pub has_diverged: bool,
    /// The databases that were edited here and are not sent, because the app uses them or they have several files.
    /// `cp` copies a database as a whole.
    pub databases: SomePaths,
    /// The entries that were deleted here. They stay in the app.
    pub deleted: SomePaths,
    /// The files that are open for writing here, and are left for the next `apply`.
    pub busy: SomePaths,
    pub bytes: u64,
    /// By how much the app's files grow, and the room for that.
    pub growth_bytes: u64,
    pub free_bytes: u64,
}

pub struct FolderEdits {
    pub folder: FollowedFolder,
    pub summary: EditSummary,
    plan: File,
    scratch: PathBuf,
    /// Whether the record must be rewritten even if nothing is sent.
    is_record_stale: bool,
    /// For a settings file in conflict: the hash by which deliveries know this machine's version.
    settings_hash: Option<String>,
    databases: EditedDatabases,
    /// The paths of the databases that are not sent.
    withheld: HashSet<PathBuf>,
}

fn record_place(folder: &FollowedFolder) -> PathBuf {
    let name = blake3::hash(folder.source.at.as_bytes()).to_hex();
    Path::new(APP_RECORDS).join(format!("sent-1-{}.jsonl", &name[..32]))
}

fn lines<T: DeserializeOwned>(mut file: &File) -> anyhow::Result<impl Iterator<Item = anyhow::Result<T>>> {
    file.rewind()?;
    let parse = |text: String| serde_json::from_str(&text).context("the record of what was sent is damaged");
    Ok(BufReader::new(file).lines().map(move |text| parse(text?)))
}

fn write_line(to: &mut impl Write, value: &impl Serialize) -> anyhow::Result<()> {
    serde_json::to_writer(&mut *to, value)?;
    Ok(to.write_all(b"\n")?)
}

fn version_here(open: &OpenSource<'_>, entry: &SourceEntry) -> anyhow::Result<EntryVersion> {
    Ok(match open.hold(entry)? {
        Some(held) if held.metadata.is_dir() => EntryVersion::Folder,
        Some(held) if held.metadata.is_file() => {
            EntryVersion::of_file(&held).with_context(|| open.unreadable(entry))?
        }
        _ => open.link_target(entry)?.map(RawPath::of).map_or(EntryVersion::Absent, EntryVersion::Link),
    })
}

impl FolderEdits {
    /// Plans the edits of a folder, and changes nothing. `scratch` is a folder on a disk.
    pub fn find(
        connection: &mut dyn Destination,
        folder: FollowedFolder,
        scratch: &Path,
        written: &WrittenFiles,
    ) -> anyhow::Result<Self> {
        let (free_bytes, filled) = volume_facts(connection)?;
        let record = tempfile::tempfile_in(scratch)?;
        let place = record_place(&folder);
        let sent_until = match (folder.beginning, entry_at(connection, &place)?) {
            (FolderBeginning::CopiedAt(time), _) => Some(time),
            (FolderBeginning::Delivered, _) => None,
            (_, Some(entry)) => {
                ensure!(
                    read_file(connection, &place, &entry, &record)?,
                    "another `apply` is sending its files"
                );
                None
            }
            (FolderBeginning::Copied, None) => Some(filled.unwrap_or((i64::MAX, 0))),
            (FolderBeginning::Empty, None) => None,
        };

        let source = folder.source.clone();
        let summary = EditSummary { free_bytes, ..EditSummary::default() };
        let plan = tempfile::tempfile_in(scratch)?;
        let mut edits = Self {
            folder,
            summary,
            plan,
            scratch: scratch.into(),
            is_record_stale: sent_until.is_some(),
            settings_hash: None,
            databases: EditedDatabases::default(),
            withheld: HashSet::new(),
        };

        let open = source.open()?;
        if edits.folder.beginning == FolderBeginning::Delivered {
            edits.plan_settings_file(connection, &open)?;
            return Ok(edits);
        }

        edits.plan_folder(connection, &open, &record, sent_until, written)?;
        Ok(edits)
    }

    /// Compares the folder with the record. Entries that were not modified after `sent_until` count as sent.
    fn plan_folder(
        &mut self,
        connection: &mut dyn Destination,
        open: &OpenSource<'_>,
        record: &File,
        sent_until: Option<FileTime>,
        written: &WrittenFiles,
    ) -> anyhow::Result<()> {
        // The record is in the order of the walk, so a recorded entry that the walk passes is absent here.
        let mut recorded = lines::<SentEntry>(record)?.peekable();
        let mut batch = Vec::new();
        open.walk(&mut |step| {
            let (WalkStep::Enter(entry, _) | WalkStep::Other(entry)) = step else { return Ok(()) };
            let mut sent = SentEntry {
                path: RawPath::of(&entry.at),
                version: EntryVersion::Absent,
                is_gone: false,
                mode: None,
                mode_now: 0,
            };
            while let Some(next) =
                recorded.next_if(|it| !it.as_ref().is_ok_and(|it| it.path.as_path() > entry.at))
            {
                match next? {
                    next if next.path == sent.path => sent = next,
                    next => self.add(connection, &mut batch, next, EntryVersion::Absent)?,
                }
            }

            let is_copied = sent_until.is_some_and(|until| modified(&entry.about) <= until);
            let here = if sent.version.describes(&entry.about) {
                sent.version.clone()
            } else if !is_copied && entry.about.is_file() && written.contains(&open.shown(entry))? {
                self.summary.busy.add(&self.folder.shown(&entry.at));
                sent.version.clone()
            } else {
                version_here(open, entry)?
            };

            sent.mode_now = FileAttributes::plain(&entry.about).mode;
            if is_copied {
                sent.version = here.clone();
                sent.mode = Some(sent.mode_now);
            }
            self.add(connection, &mut batch, sent, here)
        })?;

        recorded.try_for_each(|rest| self.add(connection, &mut batch, rest?, EntryVersion::Absent))?;
        self.plan_batch(connection, &mut batch)
    }

    fn plan_settings_file(
        &mut self,
        connection: &mut dyn Destination,
        open: &OpenSource<'_>,
    ) -> anyhow::Result<()> {
        let at = Path::new(&self.folder.source.at);
        let Some(entry) = open.entry(at)? else { return Ok(()) };
        let here = version_here(open, &entry)?;
        let archive = FileArchive::read(&self.folder.source, CONTEXT_MAX_BYTES, &mut Vec::new())?;
        let Some(file) = archive.and_then(|mut archive| archive.0.remove(at)) else { return Ok(()) };

        let path = RawPath::of(at);
        let hash = hash_of(&file.body)?;
        let mode_now = file.attributes.mode;
        let order = LiveOrder::Conflict { path: path.clone(), source: hash.clone() };
        let LiveResponse::Conflict(conflict) = order.send(connection, &[])? else {
            bail!(UnexpectedResponse)
        };
        let Some((in_app, mode)) = conflict else { return Ok(()) };

        self.summary.conflicts.add(&self.folder.shown(at));
        self.summary.bytes = here.size();
        self.settings_hash = Some(hash);
        let sent = SentEntry { path, version: EntryVersion::Absent, is_gone: false, mode, mode_now };
        let edit = Some(PlannedEdit { here, in_app, is_conflict: true, mode: mode_now });
        write_line(&mut self.plan, &PlannedEntry { sent, edit })
    }

    fn add(
        &mut self,
        connection: &mut dyn Destination,
        batch: &mut Vec<(SentEntry, Option<EntryVersion>)>,
        mut sent: SentEntry,
        here: EntryVersion,
    ) -> anyhow::Result<()> {
        let is_left_out =
            || self.folder.source.left_out.iter().any(|other| sent.path.as_path().starts_with(other));
        let is_gone = here == EntryVersion::Absent;
        if is_gone && (sent.is_gone || sent.version == here || is_left_out()) {
            batch.push((sent, None));
        } else if here.is_same(&sent.version) {
            self.is_record_stale |= sent.is_gone || sent.version != here;
            sent.version = here;
            sent.is_gone = false;
            batch.push((sent, None));
        } else {
            batch.push((sent, Some(here)));
        }

        if batch.len() == ENTRIES_MAX { self.plan_batch(connection, batch) } else { Ok(()) }
    }

    /// Asks for the app's versions of those entries that have changed here.
    fn plan_batch(
        &mut self,
        connection: &mut dyn Destination,
        batch: &mut Vec<(SentEntry, Option<EntryVersion>)>,
    ) -> anyhow::Result<()> {
        let paths: Vec<_> =
            batch.iter().filter(|(_, here)| here.is_some()).map(|(sent, _)| sent.path.clone()).collect();
        let mut in_app = if paths.is_empty() {
            Vec::new().into_iter()
        } else {
            match LiveOrder::Versions(paths).send(connection, &[])? {
                LiveResponse::Versions(all) => all.into_iter(),
                _ => bail!(UnexpectedResponse),
            }
        };

        let source = self.folder.source.clone();
        let open = source.open()?;
        let mut text = Vec::new();
        for (mut sent, here) in batch.drain(..) {
            let edit = match here {
                Some(here) => {
                    self.decide(connection, &open, &mut sent, here, in_app.next().ok_or(UnexpectedResponse)?)?
                }
                None => None,
            };
            write_line(&mut text, &PlannedEntry { sent, edit })?;
        }
        Ok(self.plan.write_all(&text)?)
    }

    fn decide(
        &mut self,
        connection: &mut dyn Destination,
        open: &OpenSource<'_>,
        sent: &mut SentEntry,
        here: EntryVersion,
        in_app: EntryVersion,
    ) -> anyhow::Result<Option<PlannedEdit>> {
        let shown = self.folder.shown(sent.path.as_path());
        let summary = &mut self.summary;
        let is_new = in_app == EntryVersion::Absent;
        sent.is_gone = here == EntryVersion::Absent;
        if sent.is_gone {
            if !is_new {
                summary.deleted.add(&shown);
            }
            self.is_record_stale = true;
            return Ok(None);
        }

        // Nothing is sent if the app has this version, or has consumed a file that has only got a new time here.
        if here.is_same(&in_app) || (is_new && here.resembles(&sent.version)) {
            sent.version = here;
            self.is_record_stale = true;
            return Ok(None);
        }
        let is_conflict = !is_new && (!in_app.is_same(&sent.version) || here.is_older_than(&sent.version));

        // The app runs, so the only database that an edit can replace is a single file that it never writes to.
        let top = Path::new(&self.folder.source.at);
        if let Some(EditedDatabase { path, is_single_file }) =
            self.databases.around(connection, open, top, sent.path.as_path())?
            && (is_conflict || !is_single_file)
        {
            if self.withheld.insert(path.clone()) {
                summary.databases.add(&self.folder.shown(&path));
            }
            return Ok(None);
        }

        match (is_conflict, is_new) {
            (true, _) => summary.conflicts.add(&shown),
            (false, true) => summary.added.add(&shown),
            (false, false) => summary.changed.add(&shown),
        }
        summary.has_diverged |= is_conflict && (here.is_binary() || in_app.is_binary());
        summary.bytes += here.size();
        summary.growth_bytes += here.size().saturating_sub(in_app.size());
        Ok(Some(PlannedEdit { here, in_app, is_conflict, mode: sent.mode_now }))
    }

    /// Whether [`Self::send`] would change the app's files.
    pub fn sends_files(&self, overwrites: bool) -> bool {
        let EditSummary { added, changed, conflicts, has_diverged, .. } = &self.summary;
        (overwrites && !conflicts.is_empty()) || (!has_diverged && added.count + changed.count > 0)
    }

    /// Sends the edits and records them. Returns those that stay behind because either side has changed since [`Self::find`].
    pub fn send(&self, connection: &mut dyn Destination, overwrites: bool) -> anyhow::Result<SomePaths> {
        let mut missed = SomePaths::default();
        if !self.sends_files(overwrites) && !self.is_record_stale {
            return Ok(missed);
        }

        let is_due = |edit: &PlannedEdit| overwrites || !(edit.is_conflict || self.summary.has_diverged);
        let open = self.folder.source.open()?;
        let mut outdated = HashSet::new();
        let mut unplaced = HashSet::new();
        let mut reached = PathBuf::new();
        let mut record_outcome = |entry: &SourceEntry, outcome| {
            match outcome {
                UploadOutcome::Placed => reached.clone_from(&entry.at),
                _ => _ = unplaced.insert(entry.at.clone()),
            }
            Ok(())
        };

        let uploaded = Upload::run(connection, &open, &mut record_outcome, |upload| {
            for planned in lines::<PlannedEntry>(&self.plan)? {
                let PlannedEntry { sent, edit } = planned?;
                let Some(edit) = edit.filter(is_due) else { continue };
                let at = sent.path.as_path();
                let is_mounted = at == Path::new(&self.folder.source.at);
                // Without a record, only an executable's mode counts as intended.
                let inherits_mode = sent.mode.map_or(edit.mode & 0o111 == 0, |mode| mode == edit.mode);
                match open.entry(at)?.filter(|it| !it.about.is_file() || edit.here.describes(&it.about)) {
                    Some(entry) => upload.add(
                        &entry,
                        at,
                        PlacingTerms {
                            expected: Some(edit.in_app),
                            keeps_owner: false,
                            inherits_mode,
                            is_mounted,
                        },
                    )?,
                    None => _ = outdated.insert(at.to_owned()),
                }
            }
            Ok(())
        });

        // The record is written after a failure too, because the app may consume what has arrived.
        let recorded = self.record(connection, |at, edit| {
            let is_missed = outdated.contains(at) || unplaced.contains(at);
            if is_missed {
                missed.add(&self.folder.shown(at));
            }
            is_due(edit) && !is_missed && at <= reached
        });
        uploaded?;
        recorded?;
        Ok(missed)
    }

    fn record(
        &self,
        connection: &mut dyn Destination,
        mut has_arrived: impl FnMut(&Path, &PlannedEdit) -> bool,
    ) -> anyhow::Result<()> {
        let file = tempfile::NamedTempFile::new_in(&self.scratch)?;
        let mut record = BufWriter::new(file.as_file());
        for planned in lines::<PlannedEntry>(&self.plan)? {
            let PlannedEntry { mut sent, edit } = planned?;
            if let Some(edit) = edit.filter(|edit| has_arrived(sent.path.as_path(), edit)) {
                if let Some(source) = self.settings_hash.clone() {
                    LiveOrder::Resolve { path: sent.path.clone(), source }.send(connection, &[])?;
                }
                sent.version = edit.here;
                sent.mode = Some(edit.mode);
            }
            if sent.version != EntryVersion::Absent {
                write_line(&mut record, &sent)?;
            }
        }

        if self.settings_hash.is_some() {
            return Ok(());
        }

        record.flush()?;
        let source =
            DataSource { at: String::new(), origin: file.path().into(), left_out: Default::default() };
        let open = source.open()?;
        let unrecorded = "can't record what was sent";
        let entry = open.entry(Path::new(""))?.context(unrecorded)?;
        let mut check =
            |_: &SourceEntry, outcome| (outcome == UploadOutcome::Placed).then_some(()).context(unrecorded);
        Upload::run(connection, &open, &mut check, |upload| {
            upload.add(&entry, &record_place(&self.folder), PlacingTerms::default())
        })
    }
}
