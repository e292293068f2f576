//! The rules that protect a spread backup, and the events about its friends.

use crate::backup::{BackupRecord, FailureEnds, Subject};
use crate::event::BackupEvent;
use crate::name::{HomeName, UnixMs};
use crate::refusal::FriendRefusal;
use crate::state::State;

impl State {
    /// Whether this name stands for spread backups, so that no friend can have it.
    pub(super) fn is_name_of_spread(&self, name: &HomeName) -> bool {
        let declared = self.spec().into_iter().flat_map(|spec| spec.services.values());
        let is_used = declared.filter_map(|service| service.backup.as_ref()).any(|b| !b.spread.is_empty())
            || self.backups.keys().any(|subject| self.recorded_spread(subject).is_some());
        self.is_spread(name) && is_used
    }

    /// Returns the refusal to remove a friend if a spread backup would be lost with it.
    pub(super) fn removal_refusal(&self, friend: &HomeName) -> Option<FriendRefusal> {
        let (subject, record) = self.backups.keys().find_map(|subject| {
            let record = self.recorded_spread(subject)?;
            let holder = record.holders.get(friend).filter(|holder| holder.head.is_some())?;
            // A friend that is away may be gone for good. It stays only if too few were left even with all others back.
            let is_needed = if holder.is_away {
                record.is_complete(holder)
                    && self.complete_besides(record, friend).count() < record.needed.into()
            } else {
                self.dependable_besides(record, friend) < record.needed.into()
            };
            is_needed.then_some((subject, record))
        })?;

        Some(FriendRefusal::LastHolder {
            friend: friend.clone(),
            subject: subject.clone(),
            needed: record.needed,
            others: self.dependable_besides(record, friend),
        })
    }

    /// Follows the deletion of a spread backup: its heads become void, and it no longer needs an old kit.
    pub(super) fn record_forgotten_spread(
        &mut self,
        at: UnixMs,
        subject: &Subject,
        was: &BackupRecord,
        record: &BackupRecord,
    ) {
        let head = |record: &BackupRecord| record.spread.as_ref()?.head;
        if let Some(last) = head(was)
            && head(record).is_none()
        {
            let folder = self.backup_folder(subject).to_owned();
            if let Some(change) = &mut self.kit_change {
                change.opens.remove(&folder);
            }
            // Heads are numbered by the clock, and an interrupted task may have signed one that is not recorded.
            self.void_heads.insert(folder, last.max(at));
        }
        self.drop_unused_old_kit(at);
    }

    /// Records the friends that were just found to have lost or changed something.
    pub(super) fn record_lost_shares(
        &mut self,
        at: UnixMs,
        subject: &Subject,
        was: &BackupRecord,
        record: &BackupRecord,
    ) {
        for (friend, holder) in record.spread.iter().flat_map(|spread| spread.present_holders()) {
            let Some((_, error)) = &holder.fault else { continue };
            let before = was.spread.as_ref().and_then(|spread| spread.holders.get(friend));
            let before = before.cloned().unwrap_or_default();

            // A friend that does not let itself be repaired is found out again at each attempt.
            let is_known = before.failure.is_some_and(|failure| failure.ends == FailureEnds::ByAPerson);
            if holder.fault != before.fault && !is_known {
                self.record(
                    at,
                    BackupEvent::SharesLost {
                        subject: subject.clone(),
                        friend: friend.clone(),
                        error: error.clone(),
                    },
                );
            }
        }
    }
}
