//! Handles a home's signed statements: verifies them, records them before anything else happens, and carries out the
//! deletions that are due. Every step can be repeated after a crash.

use super::blob::{BlobKind, BlobName, Item};
use super::blob_store::BlobStore;
use super::error::Refusal;
use super::friend_space::{AnnouncedKit, FriendSpace};
use super::kit_announcement::Announcement;
use super::pending_deletions::{
    DeletionList, DeletionSize, LIST_MAX, LastStatement, PendingDeletions, check_deletion_limits,
};
use super::quota::is_shown;
use super::request_path::{Folder, View};
use super::signed_statement::{SignedStatement, Statement, StatementBody};
use super::statement_error::StatementError;
use std::collections::BTreeSet;
use std::io;
use thermidor_model::name::HomeName;

/// A head is stored beside the quota, so its length is limited to this many bytes for each stored file, plus
/// `HEAD_BYTES_BASE`.
const HEAD_BYTES_PER_FILE: u64 = 80;
const HEAD_BYTES_BASE: u64 = 16 << 10;

impl FriendSpace {
    /// Accepts a deletion list or a cancellation. `now` is a Unix time; it and `uptime` are in milliseconds.
    pub fn accept_deletions(
        &self,
        signed: SignedStatement,
        vault: &HomeName,
        now: u64,
        uptime: u64,
    ) -> Result<(), Refusal> {
        let _turn = self.turn.lock();
        let statement = self.verify(&signed, vault)?;
        let folder = folder_of(&statement)?;
        let last = self.check_number(&signed, &statement)?;

        match &statement.says {
            StatementBody::Delete(named) => {
                let is_retry = self.state().waiting.lists.contains_key(&statement.number);
                if is_retry {
                    return Ok(());
                }

                // The lock is held until the blobs are hidden: a backup that begins meanwhile must not find them.
                let _nothing_arrives = self.arrivals.write();
                let list = self.build_list(&statement, &folder, named, signed, now)?;
                self.save_last(last)?;
                self.disk.write_record(&list.record_name(), &to_json(&list)?)?;

                let blobs = list.blobs.len();
                let bytes = list.bytes();
                let number = list.number;
                let mut state = self.state();
                let state = &mut *state;
                state.waiting.add(list, &mut state.books);
                state.waiting.since.insert(number, uptime);
                tracing::warn!(friend = %self.friend, %folder, number, blobs, bytes, "accepted a deletion list");
            }
            StatementBody::Cancel(number) => {
                self.save_last(last)?;
                let record = self.state().waiting.lists.get(number).map(DeletionList::record_name);
                if let Some(record) = record {
                    self.disk.remove_record(&record)?;
                    let mut state = self.state();
                    let state = &mut *state;
                    state.waiting.cancel(*number, &mut state.books);
                    tracing::warn!(friend = %self.friend, number, "cancelled a deletion list");
                }
            }
            StatementBody::Head(_) | StatementBody::Mine { .. } | StatementBody::Kit { .. } => {
                return Err(StatementError::Misplaced.into());
            }
        }
        Ok(())
    }

    /// Stores the signed head of a repository.
    pub fn accept_head(
        &self,
        signed: SignedStatement,
        folder: &Folder,
        vault: &HomeName,
    ) -> Result<(), Refusal> {
        let _turn = self.turn.lock();
        let statement = self.verify(&signed, vault)?;
        let StatementBody::Head(head) = &statement.says else { return Err(StatementError::Misplaced.into()) };
        if folder_of(&statement)? != *folder {
            return Err(StatementError::Misplaced.into());
        }
        if !self.disk.has_repository(folder) {
            return Err(Refusal::NotFound);
        }

        let books = self.state().books.clone();
        let longest = HEAD_BYTES_BASE + (books.files + books.waiting_files) * HEAD_BYTES_PER_FILE;
        if signed.statement.len() as u64 > longest {
            return Err(StatementError::HeadTooLong.into());
        }

        let last = self.check_number(&signed, &statement)?;
        self.save_last(last)?;
        // The first head of a new kit makes its keys visible in every view of the past.
        if self.is_by_another_kit(folder)? {
            let keys = head.blobs.get(&BlobKind::Keys).cloned().unwrap_or_default();
            self.disk.write_record(&past_keys_record(folder), &to_json(&keys)?)?;
            let mut state = self.state();
            state.past_keys.retain(|item| item.folder != *folder);
            state.past_keys.extend(keys_of(folder, keys));
        }
        Ok(self.disk.write_record(&head_record(folder), &to_json(&signed)?)?)
    }

    /// Whether the last stored head was signed with an earlier kit than the one that is confirmed now.
    fn is_by_another_kit(&self, folder: &Folder) -> Result<bool, Refusal> {
        let Some(kept) = self.disk.read_record(&head_record(folder))? else { return Ok(false) };
        let kept: SignedStatement = serde_json::from_slice(&kept).map_err(io::Error::other)?;
        Ok(self.terms().key.ok_or(StatementError::NoKey)?.verify(&kept).is_err())
    }

    /// The last stored head, signed.
    pub fn head(&self, folder: &Folder) -> Result<Vec<u8>, Refusal> {
        self.disk.read_record(&head_record(folder))?.ok_or(Refusal::NotFound)
    }

    /// Stores the claim that the confirmed generation of the home is the only one, to be shown to an earlier
    /// generation. It repeats what a person here has confirmed, so it can be sent at any time and needs no number.
    pub fn accept_generation_claim(&self, signed: &SignedStatement, vault: &HomeName) -> Result<(), Refusal> {
        let _turn = self.turn.lock();
        let statement = self.verify(signed, vault)?;
        if !matches!(statement.says, StatementBody::Mine { .. }) || folder_of(&statement)? != Folder::ROOT {
            return Err(StatementError::Misplaced.into());
        }
        Ok(self.disk.write_record(GENERATION_RECORD, &to_json(signed)?)?)
    }

    /// Returns the stored claim about the generation.
    pub fn generation(&self) -> Result<Vec<u8>, Refusal> {
        self.disk.read_record(GENERATION_RECORD)?.ok_or(Refusal::NotFound)
    }

    /// Accepts the announcement that the home's kit was replaced. The announcement is only a claim until a person here
    /// has confirmed it. It is kept in memory only, since the home repeats it.
    pub fn accept_new_kit(&self, announcement: &Announcement, vault: &HomeName) -> Result<(), Refusal> {
        let statement = self.verify(&announcement.old, vault)?;
        if folder_of(&statement)? != Folder::ROOT {
            return Err(StatementError::Misplaced.into());
        }

        let new = announcement
            .new_keys(&statement)
            .map_err(StatementError::from)?
            .ok_or(StatementError::Misplaced)?;
        self.state().announced_kit = self.terms().key.map(|by| AnnouncedKit { by, new });
        tracing::warn!(friend = %self.friend, "new recovery kit announced: compare the words with the friend");
        Ok(())
    }

    /// All deletion lists that wait, as JSON.
    pub fn deletion_lists_json(&self) -> Result<Vec<u8>, Refusal> {
        Ok(to_json(&self.state().waiting.lists.values().collect::<Vec<_>>())?)
    }

    /// Cancels the deletion of a blob that was sent again.
    pub fn cancel_deletion(&self, item: &Item) -> Result<(), Refusal> {
        if self.state().waiting.since(item).is_none() {
            return Ok(());
        }

        let _turn = self.turn.lock();
        let Some(mut list) = self.state().waiting.list_of(item).cloned() else { return Ok(()) };

        // The blob may have been deleted since it was compared.
        let size = self.disk.file_info(item)?.ok_or(Refusal::NotFound)?.size;
        // The blob must fit into the quota again. That is tried on copies, which reserve nothing.
        let allowed = self.terms().allowance(item.kind());
        let mut state = self.state();
        state.books.clone().reserve(size, false, allowed.bytes)?;
        state.books.clone().reserve_file(false, allowed.files)?;
        drop(state);

        // The list is replaced by one without this blob.
        list.blobs.retain(|(kind, name, _)| item.blob != Some((*kind, *name)));
        self.disk.write_record(&list.record_name(), &to_json(&list)?)?;
        state = self.state();
        let state = &mut *state;
        state.waiting.cancel(list.number, &mut state.books);
        state.waiting.add(list, &mut state.books);
        Ok(())
    }

    /// Counts the waiting up to an uptime in milliseconds and carries out what is due. Returns the lists that are
    /// done.
    pub fn run_due_deletions(&self, uptime: u64) -> io::Result<Vec<DeletionList>> {
        let _turn = self.turn.lock();
        let keep = self.terms().keep;

        let to_save = self.state().waiting.advance(uptime);
        let (due, waiting): (Vec<DeletionList>, Vec<DeletionList>) =
            self.state().waiting.lists.values().cloned().partition(|list| list.is_due(keep));
        for list in waiting.iter().filter(|list| to_save.contains(&list.number)) {
            self.disk.write_record(&list.record_name(), &to_json(list)?)?;
        }

        for list in &due {
            for (item, size) in list.items() {
                self.disk.remove(&item)?;
                let mut state = self.state();
                let state = &mut *state;
                state.waiting.record_deleted(&item, size, &mut state.books);
            }

            if let Some(folder) = list.repository()
                && list.abandons
            {
                self.remove_if_empty(&folder)?;
            }
            self.disk.remove_record(&list.record_name())?;
            self.state().waiting.lists.remove(&list.number);
            tracing::warn!(friend = %self.friend, number = list.number, blobs = list.blobs.len(), "deleted a list");
        }
        Ok(due)
    }

    /// Whether a key remains in the repository after the blobs in `gone` are deleted.
    fn keeps_a_key(&self, folder: &Folder, gone: &[(BlobKind, BlobName, u64)]) -> io::Result<bool> {
        let mut remains = false;
        self.disk.list(folder, BlobKind::Keys, &mut |name, _| {
            let item = Item { folder: folder.clone(), blob: Some((BlobKind::Keys, name)) };
            let is_deleted = gone.iter().any(|(kind, blob, _)| *kind == BlobKind::Keys && *blob == name);
            remains |= !is_deleted && self.state().waiting.since(&item).is_none();
            Ok(())
        })?;
        Ok(remains)
    }

    fn verify(&self, signed: &SignedStatement, vault: &HomeName) -> Result<Statement, StatementError> {
        let terms = self.terms();
        let statement = terms.key.ok_or(StatementError::NoKey)?.verify(signed)?;

        if statement.home != self.friend || statement.vault != *vault {
            let home = statement.home.to_string();
            let vault = statement.vault.to_string();
            return Err(StatementError::Elsewhere { home, vault });
        }
        if statement.generation != terms.generation {
            return Err(StatementError::Generation {
                given: statement.generation,
                believed: terms.generation,
            });
        }
        Ok(statement)
    }

    /// Accepts a new statement, or a retry of the last one, whose response may have been lost.
    fn check_number(
        &self,
        signed: &SignedStatement,
        statement: &Statement,
    ) -> Result<LastStatement, StatementError> {
        let hash = *blake3::hash(signed.statement.as_bytes()).as_bytes();
        let given = LastStatement { number: statement.number, hash };
        let last = self.state().waiting.last;
        if given.number > last.number || given == last {
            return Ok(given);
        }
        Err(StatementError::Stale { given: given.number, last: last.number })
    }

    fn save_last(&self, last: LastStatement) -> Result<(), Refusal> {
        self.disk.write_record(PendingDeletions::LAST, &to_json(&last)?)?;
        self.state().waiting.last = last;
        Ok(())
    }

    /// Checks a deletion statement against the repository and the agreed limits, and returns the list that is to wait.
    fn build_list(
        &self,
        statement: &Statement,
        folder: &Folder,
        named: &[(BlobKind, BlobName)],
        signed: SignedStatement,
        now: u64,
    ) -> Result<DeletionList, Refusal> {
        if named.len() > LIST_MAX {
            return Err(StatementError::TooMany.into());
        }
        if named.iter().any(|(kind, _)| *kind == BlobKind::Locks) {
            return Err(StatementError::Locks.into());
        }
        if !self.state().waiting.has_room_for(&signed) {
            return Err(StatementError::ListsWaiting.into());
        }
        if let Some(scope) = &statement.scope
            && self.live_blobs(folder)?.fingerprint() != scope.listing
        {
            return Err(StatementError::Changed.into());
        }

        let abandons = statement.scope.as_ref().is_some_and(|scope| scope.abandons);
        let named: BTreeSet<_> = named.iter().copied().collect();
        // Blobs that are missing, or that wait already, are left out.
        let mut size = DeletionSize::default();
        let mut blobs = Vec::new();
        for (kind, name) in named {
            let item = Item { folder: folder.clone(), blob: Some((kind, name)) };
            let Some(info) = self.disk.file_info(&item)? else { continue };
            if self.state().waiting.since(&item).is_some() {
                continue;
            }
            size.bytes += info.size;
            size.snapshots += u64::from(kind == BlobKind::Snapshots && !abandons);
            blobs.push((kind, name, info.size));
        }
        if blobs.is_empty() {
            return Err(StatementError::Nothing.into());
        }

        // The list must leave a snapshot and a key.
        self.disk.list(folder, BlobKind::Snapshots, &mut |name, info| {
            let item = Item { folder: folder.clone(), blob: Some((BlobKind::Snapshots, name)) };
            let hidden = self.state().waiting.since(&item);
            size.snapshots_all += u64::from(is_shown(info.arrived, hidden, View::Live));
            Ok(())
        })?;
        if blobs.iter().any(|(kind, _, _)| *kind == BlobKind::Keys) && !self.keeps_a_key(folder, &blobs)? {
            return Err(StatementError::EveryKey.into());
        }

        let mut state = self.state();
        check_deletion_limits(size, &state.books, &self.terms())?;
        let announced = state.books.next_arrival_time(now);
        let folder = folder.as_str().to_owned();
        let version = DeletionList::VERSION;
        let number = statement.number;
        Ok(DeletionList { version, number, announced, waited: 0, folder, blobs, signed, abandons })
    }
}

fn folder_of(statement: &Statement) -> Result<Folder, StatementError> {
    if statement.folder.is_empty() {
        return Ok(Folder::ROOT);
    }
    Folder::new(&statement.folder).ok_or(StatementError::Misplaced)
}

/// The name of the record that holds the claim about the generation.
const GENERATION_RECORD: &str = "generation";

fn head_record(folder: &Folder) -> String {
    format!("head-{folder}")
}

fn past_keys_record(folder: &Folder) -> String {
    format!("past-keys-{folder}")
}

/// Removes what is recorded about a repository.
pub(super) fn remove_records(disk: &BlobStore, folder: &Folder) -> io::Result<()> {
    disk.remove_record(&head_record(folder))?;
    disk.remove_record(&past_keys_record(folder))
}

/// The keys of a folder that every view of the past contains although they arrived later.
pub(super) fn past_keys(disk: &BlobStore, folder: &Folder) -> io::Result<impl Iterator<Item = Item> + use<>> {
    let record = disk.read_record(&past_keys_record(folder))?;
    let keys = match record {
        Some(record) => serde_json::from_slice(&record)?,
        None => BTreeSet::new(),
    };
    Ok(keys_of(folder, keys))
}

fn keys_of(folder: &Folder, keys: BTreeSet<BlobName>) -> impl Iterator<Item = Item> + use<> {
    let folder = folder.clone();
    keys.into_iter().map(move |name| Item { folder: folder.clone(), blob: Some((BlobKind::Keys, name)) })
}

fn to_json(value: &impl serde::Serialize) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(value)?)
}
