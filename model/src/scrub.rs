//! Bit rot: decides which replicas have the right data, and records findings and progress. Pure functions; the
//! primary's and the secondary's parts are in the crate `thermidor-replication`.

use crate::name::{NodeId, UnixMs};
use crate::replica::EXTENT_BYTES;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Findings that are kept by extent; more are only counted.
pub const FINDINGS_MAX: usize = 64;
/// Most recent repairs that are kept.
pub const REPAIRS_MAX: usize = 8;

/// Whether an extent still matches its checksum: the hash that all replicas agreed on, valid until the next write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ChecksumState {
    /// No checksum: the extent was written since, or never scrubbed.
    Absent,
    Whole,
    /// The hash differs although nobody wrote the extent: the data has rotted.
    Broken,
}

/// What a replica reads of an extent on its disk, not in the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ExtentScan {
    /// BLAKE3; `None`: the disk could not read the extent.
    pub hash: Option<[u8; 32]>,
    pub checksum: ChecksumState,
    /// A resync has copied it from another replica, and no comparison has verified it since.
    pub is_copy: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// All replicas have the same data.
    Alike([u8; 32]),
    /// Some replicas have wrong data.
    Wrong {
        /// BLAKE3 of the right data.
        good: [u8; 32],
        wrong: BTreeSet<NodeId>,
    },
    Undecided,
}

/// Decides from what all replicas found of an extent at one position of the stream.
///
/// Data under a broken checksum is wrong, also on replicas that copied it. Of the rest, data under a whole checksum is right;
/// else what at least two originals have, and more than half of them; else what all readable ones have. A copy has no vote,
/// since it shares the rot of its source. If the evidence contradicts itself, nothing is decided.
pub fn compare_scans(found: &BTreeMap<NodeId, ExtentScan>) -> Verdict {
    let held = |found: &ExtentScan, checksum| found.hash.filter(|_| found.checksum == checksum);
    let rotten: BTreeSet<[u8; 32]> = found.values().filter_map(|f| held(f, ChecksumState::Broken)).collect();
    let trusted: Vec<[u8; 32]> =
        found.values().filter_map(|f| f.hash).filter(|hash| !rotten.contains(hash)).collect();
    let values: BTreeSet<[u8; 32]> = trusted.iter().copied().collect();
    let only = |values: &BTreeSet<[u8; 32]>| values.first().copied().filter(|_| values.len() == 1);
    if trusted.len() == found.len()
        && let Some(hash) = only(&values)
    {
        return Verdict::Alike(hash);
    }
    let sealed =
        found.values().filter_map(|f| held(f, ChecksumState::Whole)).filter(|hash| !rotten.contains(hash));
    let sealed: BTreeSet<[u8; 32]> = sealed.collect();
    let originals = || found.values().filter(|f| !f.is_copy);
    let votes = |hash: &[u8; 32]| originals().filter(|f| f.hash == Some(*hash)).count();
    let most = |hash: &&[u8; 32]| votes(hash) > 1 && votes(hash) * 2 > originals().count();
    let by_number = values.iter().find(most).copied().or_else(|| only(&values));
    let good = match (only(&sealed), by_number) {
        (Some(sealed), Some(most)) if sealed != most => None,
        (None, _) if !sealed.is_empty() => None,
        (sealed, most) => sealed.or(most),
    };
    let Some(good) = good else { return Verdict::Undecided };
    let wrong = found.iter().filter(|(_, f)| f.hash != Some(good)).map(|(node, _)| *node).collect();
    Verdict::Wrong { good, wrong }
}

/// How fast a volume is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Pace {
    /// Interval between the beginnings of two passes, ms.
    pub pass_every_ms: u64,
    /// A volume's first pass waits so long for its file system and its replicas, or it would only find holes, ms.
    pub first_pass_delay_ms: u64,
    /// The shortest interval between two extents in an automatic pass, ms.
    pub interval_min_ms: u64,
    /// The longest one, ms.
    pub interval_max_ms: u64,
    /// Extents scrubbed in parallel in a pass that a person asked for.
    pub at_once: usize,
    /// Progress is recorded after so many extents ...
    pub note_extents: u64,
    /// ... or so long, ms.
    pub note_ms: u64,
}

impl Default for Pace {
    /// One pass a week, at 1 to 10 MiB/s on each disk.
    fn default() -> Self {
        Self {
            pass_every_ms: 7 * 24 * 3600 * 1000,
            first_pass_delay_ms: 60_000,
            interval_min_ms: 100,
            interval_max_ms: 1_000,
            at_once: 4,
            note_extents: 4096,
            note_ms: 600_000,
        }
    }
}

impl Pace {
    /// The interval between two extents with which a pass ends halfway to the next one, even if none of the rest is a
    /// hole. The other half is for resyncs, and for times in which the service does not run.
    pub fn interval_ms(&self, record: &ScrubRecord, now_ms: UnixMs) -> u64 {
        let left_ms = record.began_ms.saturating_add(self.pass_every_ms / 2).saturating_sub(now_ms);
        let left_extents = record.extents.saturating_sub(record.next).max(1);
        (left_ms / left_extents).clamp(self.interval_min_ms, self.interval_max_ms)
    }
}

/// An extent on which the replicas still differ.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Finding {
    pub at_ms: UnixMs,
    /// Replicas with the same data, group by group.
    pub groups: Vec<Vec<NodeId>>,
    /// Replicas whose disk could not read the extent.
    pub unreadable: Vec<NodeId>,
    /// Whether it is unknown which data is right. Otherwise that is known, but the repair did not last.
    pub undecided: bool,
}

impl Finding {
    pub fn new(at_ms: UnixMs, found: &BTreeMap<NodeId, ExtentScan>, undecided: bool) -> Self {
        let mut groups: BTreeMap<[u8; 32], Vec<NodeId>> = BTreeMap::new();
        let mut unreadable = vec![];
        for (node, found) in found {
            match found.hash {
                Some(hash) => groups.entry(hash).or_default().push(*node),
                None => unreadable.push(*node),
            }
        }
        Self { at_ms, groups: groups.into_values().collect(), unreadable, undecided }
    }

    /// Whether no replica certainly has the whole extent: one can't read it, and the others may have copied it from
    /// that one.
    fn is_lost(&self) -> bool {
        self.undecided && !self.unreadable.is_empty() && self.groups.len() < 2
    }

    /// What a person can do, beginning in lower case, if there is a step for this finding in particular.
    pub fn hint(&self) -> Option<&'static str> {
        self.is_lost().then_some(
            "add a radiator or replace that disk. Remove the file and bring it back from a backup: `thermidor restore \
             SERVICE --path VOLUME/FILE`",
        )
    }

    /// For people; `name` returns a radiator's name.
    pub fn describe(&self, extent: u64, name: impl Fn(NodeId) -> String) -> String {
        let list = |nodes: &[NodeId]| nodes.iter().map(|n| name(*n)).collect::<Vec<_>>().join(" and ");
        if self.is_lost() {
            return format!(
                "{} can't be read on {}, and no other radiator surely has it: the file that lies there gives an error, \
                 everything else goes on",
                offset_text(extent),
                list(&self.unreadable)
            );
        }
        let mut parts: Vec<String> = self.groups.iter().map(|group| list(group)).collect();
        if !self.unreadable.is_empty() {
            parts.push(format!("{} (can't be read)", list(&self.unreadable)));
        }
        let parts = match &parts[..] {
            [one] => format!("{one}: it changed without being written"),
            _ => format!("differs: {}", parts.join(" against ")),
        };
        let end = if self.undecided {
            "nobody can tell which is right, nothing was changed"
        } else {
            "the repair did not last"
        };
        format!("{} {parts}; {end}", offset_text(extent))
    }
}

/// A successful repair.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Repair {
    /// When, Unix ms.
    pub at_ms: UnixMs,
    pub extent: u64,
    /// Replicas with wrong data.
    pub wrong: Vec<NodeId>,
}

impl Repair {
    pub fn describe(&self, name: impl Fn(NodeId) -> String) -> String {
        let wrong: Vec<String> = self.wrong.iter().map(|n| name(*n)).collect();
        repair_text(self.extent, &wrong)
    }
}

/// A repair, for people.
pub fn repair_text(extent: u64, radiators: &[String]) -> String {
    format!(
        "{} was wrong on {} and was repaired from another replica",
        offset_text(extent),
        radiators.join(", ")
    )
}

/// An extent's position in the device, for people.
pub fn offset_text(extent: u64) -> String {
    format!("MiB {}", (extent * EXTENT_BYTES) >> 20)
}

/// Progress and findings of the search. Every replica stores it, so that the next primary can continue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScrubRecord {
    /// Number of the current or last pass; 0: none has begun yet.
    pub pass: u64,
    pub running: bool,
    /// A person asked for this pass: it runs at full speed.
    pub asked: bool,
    /// The next extent to scrub.
    pub next: u64,
    /// Number of extents of the volume.
    pub extents: u64,
    /// Beginning of the pass, Unix ms.
    pub began_ms: UnixMs,
    /// End of the last complete pass, Unix ms; 0: there was none.
    pub ended_ms: UnixMs,
    /// Replicas that were compared in the whole pass.
    pub compared: BTreeSet<NodeId>,
    pub repaired: u64,
    pub repaired_ever: u64,
    pub repairs: Vec<Repair>,
    /// Extents on which replicas still differ.
    pub open: BTreeMap<u64, Finding>,
    /// Number of further such extents in this pass.
    pub open_more: u64,
}

impl ScrubRecord {
    /// Whether no replicas are known to differ.
    pub fn replicas_match(&self) -> bool {
        self.open.is_empty() && self.open_more == 0
    }

    /// Extents that no replica has completely, with the replicas that lack a part.
    pub fn incomplete_extents(&self) -> BTreeMap<u64, BTreeSet<NodeId>> {
        let lacking = |f: &Finding| f.unreadable.iter().chain(f.groups.iter().flatten()).copied().collect();
        self.open.iter().filter(|(_, f)| f.is_lost()).map(|(extent, f)| (*extent, lacking(f))).collect()
    }

    pub fn note_repair(&mut self, repair: Repair) {
        self.repaired += 1;
        self.repaired_ever += 1;
        self.repairs.push(repair);
        let surplus = self.repairs.len().saturating_sub(REPAIRS_MAX);
        self.repairs.drain(..surplus);
    }

    pub fn note_finding(&mut self, extent: u64, finding: Finding) {
        if self.open.len() < FINDINGS_MAX || self.open.contains_key(&extent) {
            self.open.insert(extent, finding);
        } else {
            self.open_more += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: [u8; 32] = [1; 32];
    const B: [u8; 32] = [2; 32];
    const C: [u8; 32] = [3; 32];

    fn all(found: &[(Option<[u8; 32]>, ChecksumState)]) -> BTreeMap<NodeId, ExtentScan> {
        let found = found.iter().enumerate();
        found
            .map(|(at, (hash, checksum))| {
                (at as NodeId + 1, ExtentScan { hash: *hash, checksum: *checksum, is_copy: false })
            })
            .collect()
    }

    fn good(found: &[(Option<[u8; 32]>, ChecksumState)]) -> Option<[u8; 32]> {
        match compare_scans(&all(found)) {
            Verdict::Wrong { good, .. } => Some(good),
            _ => None,
        }
    }

    use ChecksumState::{Absent, Broken, Whole};

    #[test]
    fn matching_copies_agree_and_the_majority_of_three_is_right() {
        assert_eq!(compare_scans(&all(&[(Some(A), Absent), (Some(A), Whole)])), Verdict::Alike(A));
        let found = all(&[(Some(A), Absent), (Some(B), Absent), (Some(A), Absent)]);
        assert_eq!(compare_scans(&found), Verdict::Wrong { good: A, wrong: [2].into() });
        assert_eq!(good(&[(Some(A), Absent), (Some(B), Absent), (Some(C), Absent)]), None);
        assert_eq!(good(&[(Some(A), Absent), (Some(A), Absent), (Some(B), Absent), (Some(B), Absent)]), None);
    }

    #[test]
    fn two_different_copies_are_undecided_unless_one_is_unreadable_or_a_checksum_decides() {
        assert_eq!(compare_scans(&all(&[(Some(A), Absent), (Some(B), Absent)])), Verdict::Undecided);
        assert_eq!(good(&[(Some(A), Absent), (None, Absent)]), Some(A));
        assert_eq!(good(&[(Some(A), Absent), (Some(B), Broken)]), Some(A));
        assert_eq!(good(&[(Some(A), Whole), (Some(B), Absent)]), Some(A));
        assert_eq!(compare_scans(&all(&[(None, Absent), (None, Absent)])), Verdict::Undecided);
        assert_eq!(good(&[(Some(A), Absent), (Some(B), Absent), (None, Absent)]), None);
    }

    #[test]
    fn copies_of_rotten_data_do_not_win_by_majority() {
        assert_eq!(good(&[(Some(A), Broken), (Some(A), Absent), (Some(B), Whole)]), Some(B));
        assert_eq!(good(&[(Some(A), Broken), (Some(A), Absent), (Some(B), Absent)]), Some(B));
        assert_eq!(compare_scans(&all(&[(Some(A), Broken), (Some(A), Absent)])), Verdict::Undecided);
        assert_eq!(
            compare_scans(&all(&[(Some(A), Broken)])),
            Verdict::Undecided,
            "a lone replica can't be repaired"
        );
    }

    #[test]
    fn a_copy_has_no_vote() {
        let with_copies = |copies: &[NodeId]| {
            let mut found = all(&[(Some(A), Absent), (Some(A), Absent), (Some(B), Absent)]);
            found.iter_mut().for_each(|(node, scan)| scan.is_copy = copies.contains(node));
            compare_scans(&found)
        };
        assert_eq!(with_copies(&[3]), Verdict::Wrong { good: A, wrong: [3].into() });
        for copies in [&[2][..], &[1, 2], &[2, 3]] {
            assert_eq!(with_copies(copies), Verdict::Undecided, "{copies:?}");
        }
    }

    #[test]
    fn contradictory_evidence_decides_nothing() {
        assert_eq!(good(&[(Some(A), Absent), (Some(A), Absent), (Some(B), Whole)]), None);
        assert_eq!(good(&[(Some(A), Whole), (Some(B), Whole)]), None);
    }

    #[test]
    fn a_finding_names_the_radiators_and_the_place() {
        let name = |node: NodeId| ["salon", "bureau", "cave"][node as usize - 1].to_string();
        let finding = Finding::new(0, &all(&[(Some(A), Absent), (Some(B), Absent), (None, Absent)]), true);
        assert_eq!(
            finding.describe(17, name),
            "MiB 17 differs: salon against bureau against cave (can't be read); \
             nobody can tell which is right, nothing was changed"
        );
        let repair = Repair { at_ms: 0, extent: 3, wrong: vec![2] };
        assert_eq!(repair.describe(name), "MiB 3 was wrong on bureau and was repaired from another replica");
    }
}
