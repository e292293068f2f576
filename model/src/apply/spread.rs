//! The rules that protect a spread backup, and the events about its friends.

use crate::backup::{BackupRecord, FailureEnds, Subject};
use crate::name::{HomeName, SPREAD, UnixMs};
use crate::spread::HolderRecord;
use crate::state::{State, Weight};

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
        let (subject, _, needed) =
            self.spread_without(friend).into_iter().find(|(_, left, needed)| left + 1 == *needed)?;
        Some(format!(
            "{friend} is one of the last {needed} friends with all shares of {subject}, and that backup needs {needed}. \
             Name other friends in its `spread:` and wait until they are filled; or remove `spread:`, and run `thermidor \
             backup forget {subject} --at {SPREAD}`"
        ))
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
                self.record_event(at, Weight::Mail, &key, text);
            }
        }
    }
}
