//! Backups that are spread over friends: each holds a share of every pack, and a few of them may be lost. Together they
//! count as one place with the name `spread`, which has a record like a friend.

use crate::backup::BackupFailure;
use crate::name::{HomeName, UnixMs};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The suffix of the name of a vault's folder that holds shares.
pub const FOLDER_SUFFIX: &str = ".spread";

/// How many friends a spread backup may begin with. Later it can do with one fewer.
pub const FRIENDS: RangeInclusive<usize> = 4..=16;
/// How many friends of a new spread backup may be lost.
pub const SPARE: usize = 2;

/// Who holds the shares of a backup, and what the last check found there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadRecord {
    /// How many shares give a pack back. It never changes.
    pub needed: u8,
    pub holders: BTreeMap<HomeName, HolderRecord>,
    /// The number of the newest signed head.
    pub head: Option<u64>,
    /// Heads up to this number are of an earlier backup in the same folder, which was deleted.
    pub void_head: Option<u64>,
    /// How many more of the friends that responded can be lost before some pack is lost. It is negative if some pack
    /// can't be read now.
    #[serde(rename = "bears")]
    pub tolerable_losses: Option<i16>,
    /// When the holders were last checked.
    #[serde(rename = "looked")]
    pub checked_ms: UnixMs,
    /// Whether filling has made way for other tasks, and goes on at once.
    pub is_filling: bool,
}

/// One friend's part in a spread backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderRecord {
    /// Which share of each pack the friend holds.
    pub number: u8,
    /// Whether `spread:` no longer names the friend. It keeps its number, and is still read while others are filled.
    pub is_former: bool,
    /// The number of the last head that the friend got.
    pub head: Option<u64>,
    /// How many files the friend lacked when it last responded.
    #[serde(rename = "lacks")]
    pub missing_files: u64,
    /// Damaged files that are not replaced yet, as `KIND/NAME`; at most [`DOUBTFUL_PACKS_MAX`](crate::backup::DOUBTFUL_PACKS_MAX).
    pub damaged: BTreeSet<String>,
    /// Whether the friend's vault has checked all files since the last damage was found.
    #[serde(default)]
    pub is_checked: bool,
    /// Since when the friend leaves retention challenges unanswered. It counts as lost until it answers them correctly.
    pub unanswered_since: Option<UnixMs>,
    /// Why the friend can't take its shares.
    #[serde(rename = "trouble")]
    pub failure: Option<BackupFailure>,
    /// Whether the friend did not respond at the last check.
    pub is_away: bool,
    /// When the friend was last found to have lost or changed something, and what. This stays after the repair.
    pub fault: Option<(UnixMs, String)>,
}

impl SpreadRecord {
    /// Returns the record for the friends that `spread:` names now. A new friend gets a number that nobody has had, so
    /// the shares of the friend that it replaces stay useful.
    pub fn for_friends(known: Option<&Self>, friends: &[HomeName]) -> Self {
        let needed = u8::try_from(friends.len().saturating_sub(SPARE)).unwrap_or(u8::MAX);
        let mut record = known.cloned().unwrap_or(Self { needed, ..Self::default() });

        // A friend that leaves the list counts as a loss, unless it was away or held nothing.
        for (name, holder) in &mut record.holders {
            let is_former = !friends.contains(name);
            if is_former && !holder.is_former && !holder.is_away && holder.head.is_some() {
                record.tolerable_losses = record.tolerable_losses.map(|losses| losses - 1);
            }
            holder.is_former = is_former;
        }

        for friend in friends {
            if !record.holders.contains_key(friend) {
                let number = record.free_number();
                record.holders.insert(friend.clone(), HolderRecord { number, ..HolderRecord::default() });
            }
        }
        record
    }

    /// Returns the lowest unused share number. After 256 friends, the number of a former friend is used again.
    fn free_number(&self) -> u8 {
        // An unused number (`None`) sorts before a former holder's, and that before a present holder's.
        let usage = |number: &u8| {
            let holders = self.holders.values().filter(|holder| holder.number == *number);
            holders.map(|holder| !holder.is_former).max()
        };
        (0..=u8::MAX).min_by_key(usage).unwrap_or_default()
    }

    /// The holders that `spread:` names.
    pub fn present_holders(&self) -> impl Iterator<Item = (&HomeName, &HolderRecord)> {
        self.holders.iter().filter(|(_, holder)| !holder.is_former)
    }

    /// Whether a holder had all of the backup when it last responded.
    pub fn is_complete(&self, holder: &HolderRecord) -> bool {
        self.head.is_some()
            && holder.head == self.head
            && holder.missing_files == 0
            && holder.damaged.is_empty()
    }

    /// Whether some friend has to be filled, or checked again.
    pub fn needs_filling(&self) -> bool {
        self.present_holders().any(|(_, holder)| !self.is_complete(holder) || holder.failure.is_some())
    }

    /// Returns a text such as "3 of 5 friends are needed, and 2 more may be lost".
    pub fn describe(&self) -> String {
        let layout = format!("{} of {} friends are needed", self.needed, self.present_holders().count());
        match self.tolerable_losses {
            None => layout,
            Some(..0) => format!("{layout}, and a part of the backup can't be read now"),
            Some(0) => format!("{layout}, and no more may be lost"),
            Some(losses) => format!("{layout}, and {losses} more may be lost"),
        }
    }

    /// Returns what is wrong with a holder now, as a text that follows its name.
    pub fn shortcoming(&self, holder: &HolderRecord) -> Option<String> {
        match (&holder.failure, holder.missing_files) {
            (Some(failure), _) => Some(failure.error.clone()),
            _ if holder.unanswered_since.is_some() => Some("has not answered its last spot checks".into()),
            _ if self.head.is_none() || self.is_complete(holder) => None,
            (None, 0) => Some("waits to be filled".into()),
            (None, 1) => Some("lacks 1 file, and is being filled".into()),
            (None, missing) => Some(format!("lacks {missing} files, and is being filled")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn homes(names: &str) -> Vec<HomeName> {
        names.split(' ').map(|name| HomeName::new(name).unwrap()).collect()
    }

    fn numbers(record: &SpreadRecord) -> String {
        let all = record.present_holders().map(|(name, holder)| format!("{name}{}", holder.number));
        all.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn numbers_and_the_needed_count_outlast_every_change_of_the_list() {
        let first = SpreadRecord::for_friends(None, &homes("e d c b a"));
        assert_eq!((first.needed, numbers(&first).as_str()), (3, "a4 b3 c2 d1 e0"));
        assert_eq!(SpreadRecord::for_friends(Some(&first), &homes("a b c d e")), first);
        let replaced = SpreadRecord::for_friends(Some(&first), &homes("e f c b a g"));
        assert_eq!((replaced.needed, numbers(&replaced).as_str()), (3, "a4 b3 c2 e0 f5 g6"));
        let returned = SpreadRecord::for_friends(Some(&replaced), &homes("a b d f"));
        assert_eq!(numbers(&returned), "a4 b3 d1 f5");
    }

    #[test]
    fn a_replaced_friend_is_a_loss_until_the_new_one_is_filled() {
        let mut record = SpreadRecord::for_friends(None, &homes("a b c d e"));
        record.holders.values_mut().for_each(|holder| holder.head = Some(7));
        record.head = Some(7);
        record.tolerable_losses = Some(2);
        assert!(!record.needs_filling());

        let replaced = SpreadRecord::for_friends(Some(&record), &homes("a b c d f"));
        assert!(replaced.needs_filling());
        assert_eq!(replaced.describe(), "3 of 5 friends are needed, and 1 more may be lost");
        assert_eq!(SpreadRecord::for_friends(Some(&replaced), &homes("a b c d f")), replaced);
    }
}
