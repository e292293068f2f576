//! The rules that protect a spread backup, and the events about its friends.

use crate::backup::{BackupRecord, FailureEnds, Subject};
use crate::name::{HomeName, SPREAD, UnixMs};
use crate::spread::HolderRecord;
use crate::state::{State, Turn, Weight};

impl State {
    /// Why no friend can have this name.
    pub(super) fn spread_name_refusal(&self, name: &HomeName) -> Option<String> {
        let declared = self.spec().into_iter().flat_map(|spec| spec.services.values());
        let is_used = declared.filter_map(|service| service.backup.as_ref()).any(|b| !b.spread.is_empty())
            || self.backups.keys().any(|subject| self.recorded_spread(subject).is_some());
        (self.is_spread(name) && is_used).then(|| {
            format!("`{SPREAD}` means this home's spread backups: pair again, and give that home another name with `--as NAME`")
        })
    }

    /// Why a friend can't be removed: a spread backup would be lost with it.
    pub fn removal_refusal(&self, friend: &HomeName) -> Option<String> {
        let (subject, record) = self.backups.keys().find_map(|subject| {
            let record = self.recorded_spread(subject)?;
            let holder = record.holders.get(friend).filter(|holder| holder.head.is_some())?;
            // One that is away may be gone for good. It stays only if too few were left even with all others back.
            let is_needed = match holder.is_away {
                true => {
                    record.is_complete(holder)
                        && self.complete_besides(record, friend).count() < record.needed.into()
                }
                false => self.dependable_besides(record, friend) < record.needed.into(),
            };
            is_needed.then_some((subject, record))
        })?;
        Some(format!(
            "{friend} is one of the last friends with shares of {subject}: that backup needs {}, and of the others only {} \
             answer and have all of theirs. Name other friends in its `spread:` and wait until they are filled; or give the \
             backup up: remove `spread:`, and run `thermidor backup forget {subject} --at {SPREAD}`",
            record.needed,
            self.dependable_besides(record, friend)
        ))
    }

    /// When a spread backup is deleted, its heads become void, and it no longer needs an old kit.
    pub(super) fn note_forgotten_spread(
        &mut self,
        at: UnixMs,
        subject: &Subject,
        was: &BackupRecord,
        record: &BackupRecord,
    ) {
        let head = |record: &BackupRecord| record.spread.as_ref()?.head;
        if let (Some(last), None) = (head(was), head(record)) {
            let folder = self.backup_folder(subject).to_owned();
            if let Some(change) = &mut self.kit_change {
                change.opens.remove(&folder);
            }
            // Heads are numbered by the clock, and an interrupted task may have signed one that is not recorded.
            self.void_heads.insert(folder, last.max(at));
        }
        self.drop_unused_old_kit(at);
    }

    /// Mails about a friend that has lost or changed something, or needs a person to take its shares.
    pub(super) fn tell_about_holders(
        &mut self,
        at: UnixMs,
        subject: &Subject,
        was: &BackupRecord,
        record: &BackupRecord,
    ) {
        let needs_person =
            |holder: &HolderRecord| holder.trouble.clone().filter(|t| t.passes == FailureEnds::ByAPerson);
        for (friend, holder) in record.spread.iter().flat_map(|spread| spread.present_holders()) {
            let before = was.spread.as_ref().and_then(|spread| spread.holders.get(friend));
            let before = before.cloned().unwrap_or_default();
            let key = format!("shares/{subject}/{friend}");
            // A friend that does not let itself be repaired is found out again at each attempt.
            let is_known = needs_person(&before).is_some();
            if let Some((_, what)) =
                holder.fault.as_ref().filter(|_| holder.fault != before.fault && !is_known)
            {
                let text = format!(
                    "{friend} has not kept its part of the backup of {subject}: it {what}. The other friends make up for \
                     that. If it happens again, put another friend in its place in `spread:`"
                );
                self.record_event(at, Weight::Mail, &key, text);
            }
            if let Some(trouble) = needs_person(holder).filter(|_| !is_known) {
                let text = format!("{friend} takes no shares of {subject}: it {}", trouble.why);
                self.record_turn(at, Weight::Mail, &key, text, Some(Turn::Failure));
            }
        }
    }
}
