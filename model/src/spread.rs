//! Backups that are spread over friends: each holds a share of every pack, and a few of them may be lost. Together they
//! count as one place with the name `spread`, which has a record like a friend.

use crate::backup::BackupFailure;
use crate::name::{HomeName, UnixMs};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Ends the name of a vault's folder that holds shares.
pub const FOLDER_SUFFIX: &str = ".spread";
/// How many friends a spread backup may begin with. Later it can do with one fewer.
pub const FRIENDS: RangeInclusive<usize> = 4..=16;
/// How many friends of a new spread backup may be lost.
pub const SPARE: usize = 2;

/// Who holds the shares of a backup, and what was seen there at the last look.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadRecord {
    /// How many shares give a pack back. It never changes.
    pub needed: u8,
    pub holders: BTreeMap<HomeName, HolderRecord>,
    /// The number of the newest signed head.
    pub head: Option<u64>,
    /// Heads up to this number are of an earlier backup in the same folder, which was deleted.
    pub void_head: Option<u64>,
    /// How many more of the friends that answered can be lost before some pack is. Negative: one can't be read now.
    pub bears: Option<i16>,
    pub looked: UnixMs,
    /// Filling has made way for other tasks, and goes on at once.
    pub is_filling: bool,
}

/// One friend's part in a spread backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderRecord {
    /// Which share of each pack it holds.
    pub number: u8,
    /// `spread:` no longer names it. It keeps its number, and is still read while others are filled.
    pub is_former: bool,
    /// The number of the last head that it got.
    pub head: Option<u64>,
    /// How many files it lacked when it last answered.
    pub lacks: u64,
    /// Damaged files that are not replaced yet, as `KIND/NAME`; at most [`DOUBTS_MAX`](crate::backup::DOUBTS_MAX).
    pub damaged: BTreeSet<String>,
    /// Its vault has checked all files since the last damage was found.
    #[serde(default)]
    pub is_checked: bool,
    /// Since when it leaves retention challenges unanswered. It counts as lost until it answers them rightly.
    pub unanswered_since: Option<UnixMs>,
    /// Why it can't take its shares.
    pub trouble: Option<BackupFailure>,
    /// Whether it did not answer at the last look.
    pub is_away: bool,
    /// When it was last found to have lost or changed something, and what. This stays after the repair.
    pub fault: Option<(UnixMs, String)>,
}

impl SpreadRecord {
    /// The record for the friends that `spread:` names now. A new friend gets a number that nobody has had, so the shares
    /// of the one that it replaces stay useful.
    pub fn for_friends(known: Option<&Self>, friends: &[HomeName]) -> Self {
        let needed = u8::try_from(friends.len().saturating_sub(SPARE)).unwrap_or(u8::MAX);
        let mut record = known.cloned().unwrap_or(Self { needed, ..Self::default() });
        for (name, holder) in &mut record.holders {
            let is_former = !friends.contains(name);
            if is_former && !holder.is_former && !holder.is_away && holder.head.is_some() {
                record.bears = record.bears.map(|bears| bears - 1);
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

    /// After 256 friends, the number of a former one is used again.
    fn free_number(&self) -> u8 {
        let claim = |number: &u8| {
            self.holders.values().filter(|holder| holder.number == *number).map(|h| !h.is_former).max()
        };
        (0..=u8::MAX).min_by_key(claim).unwrap_or_default()
    }

    /// The holders that `spread:` names.
    pub fn present_holders(&self) -> impl Iterator<Item = (&HomeName, &HolderRecord)> {
        self.holders.iter().filter(|(_, holder)| !holder.is_former)
    }

    /// Whether a holder had all of the backup when it last answered.
    pub fn is_complete(&self, holder: &HolderRecord) -> bool {
        self.head.is_some() && holder.head == self.head && holder.lacks == 0 && holder.damaged.is_empty()
    }

    /// Whether some friend has to be filled, or looked at again.
    pub fn needs_filling(&self) -> bool {
        self.present_holders().any(|(_, holder)| !self.is_complete(holder) || holder.trouble.is_some())
    }

    /// `3 of 5 friends are needed, and 2 more may be lost`.
    pub fn describe(&self) -> String {
        let layout = format!("{} of {} friends are needed", self.needed, self.present_holders().count());
        match self.bears {
            None => layout,
            Some(..0) => format!("{layout}, and a part of the backup can't be read now"),
            Some(0) => format!("{layout}, and no more may be lost"),

            Some(bears) => format!("{layout}, and {bears} more may be lost"),
        }
    }

    /// What is wrong with a holder now, as words that follow its name.
    pub fn shortcoming(&self, holder: &HolderRecord) -> Option<String> {
        match (&holder.trouble, holder.lacks) {
            (Some(trouble), _) => Some(trouble.why.clone()),
            _ if holder.unanswered_since.is_some() => Some("has not answered its last spot checks".into()),
            _ if self.head.is_none() || self.is_complete(holder) => None,
            (None, 0) => Some("waits to be filled".into()),
            (None, 1) => Some("lacks 1 file, and is being filled".into()),
            (None, lacks) => Some(format!("lacks {lacks} files, and is being filled")),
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
        (record.head, record.bears) = (Some(7), Some(2));
        assert!(!record.needs_filling());
        let replaced = SpreadRecord::for_friends(Some(&record), &homes("a b c d f"));
        assert!(replaced.needs_filling());
        assert_eq!(replaced.describe(), "3 of 5 friends are needed, and 1 more may be lost");
        assert_eq!(SpreadRecord::for_friends(Some(&replaced), &homes("a b c d f")), replaced);
    }
}
