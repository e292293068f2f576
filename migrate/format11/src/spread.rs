//! Backups that are spread over friends: each holds a share of every pack, and a few of them may be lost. Together they
//! count as one place with the name `spread`, which has a record like a friend.

use crate::backup::BackupFailure;
use crate::name::{HomeName, UnixMs};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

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
    /// Damaged files that are not replaced yet, as `KIND/NAME`; at most `DOUBTS_MAX`.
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
    /// The holders that `spread:` names.
    pub fn present_holders(&self) -> impl Iterator<Item = (&HomeName, &HolderRecord)> {
        self.holders.iter().filter(|(_, holder)| !holder.is_former)
    }

    /// Whether a holder had all of the backup when it last answered.
    pub fn is_complete(&self, holder: &HolderRecord) -> bool {
        self.head.is_some() && holder.head == self.head && holder.lacks == 0 && holder.damaged.is_empty()
    }
}
