//! Pure functions that decide which replicas have the right data after bit rot, and record a scrub's findings and
//! progress. The primary's and the secondary's parts are in the crate `thermidor-replication`.

use crate::name::{NodeId, UnixMs};
use crate::replica::EXTENT_BYTES;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many findings are kept by extent. Further findings are only counted.
pub const FINDINGS_MAX: usize = 64;
/// How many of the most recent repairs are kept.
pub const REPAIRS_MAX: usize = 8;

/// Whether an extent still matches its checksum: the hash that all replicas agreed on, valid until the next write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ChecksumState {
    /// There is no checksum, because the extent was written since its last scrub, or was never scrubbed.
    Absent,
    Whole,
    /// The hash differs although nobody wrote the extent: the data has rotted.
    Broken,
}

/// What a replica reads of an extent on its disk, not in the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ExtentScan {
    /// The BLAKE3 of the extent, or `None` if the disk could not read it.
    pub hash: Option<[u8; 32]>,
    pub checksum: ChecksumState,
    /// Whether a resync has copied the extent from another replica, and no comparison has verified it since.
    pub is_copy: bool,
}

/// The result of comparing one extent on all replicas.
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

/// Decides which data is right, from the scans of an extent that all replicas made at one position of the stream.
///
/// Data under a broken checksum is wrong, also on replicas that copied it. Of the rest, data under a whole checksum is
/// right; else what at least two originals have, and more than half of them; else what all readable replicas have. A
/// copy has no vote, since it shares the rot of its source. If the evidence contradicts itself, nothing is decided.
pub fn compare_scans(scans: &BTreeMap<NodeId, ExtentScan>) -> Verdict {
    let hashes_with = |checksum: ChecksumState| {
        scans.values().filter(move |scan| scan.checksum == checksum).filter_map(|scan| scan.hash)
    };
    let rotten: BTreeSet<[u8; 32]> = hashes_with(ChecksumState::Broken).collect();
    let trusted: Vec<[u8; 32]> =
        scans.values().filter_map(|scan| scan.hash).filter(|hash| !rotten.contains(hash)).collect();
    let distinct: BTreeSet<[u8; 32]> = trusted.iter().copied().collect();
    if trusted.len() == scans.len()
        && let Some(hash) = only_hash(&distinct)
    {
        return Verdict::Alike(hash);
    }

    // The checksums are one kind of evidence.
    let whole: BTreeSet<[u8; 32]> =
        hashes_with(ChecksumState::Whole).filter(|hash| !rotten.contains(hash)).collect();

    // The votes of the originals are the other kind.
    let originals = || scans.values().filter(|scan| !scan.is_copy);
    let votes = |hash: &[u8; 32]| originals().filter(|scan| scan.hash == Some(*hash)).count();
    let has_majority = |hash: &&[u8; 32]| votes(hash) > 1 && votes(hash) * 2 > originals().count();
    let by_votes = distinct.iter().find(has_majority).copied().or_else(|| only_hash(&distinct));

    let good = match (only_hash(&whole), by_votes) {
        (Some(by_checksum), Some(by_votes)) if by_checksum != by_votes => None,
        (None, _) if !whole.is_empty() => None,
        (by_checksum, by_votes) => by_checksum.or(by_votes),
    };
    let Some(good) = good else { return Verdict::Undecided };
    let wrong = scans.iter().filter(|(_, scan)| scan.hash != Some(good)).map(|(node, _)| *node).collect();
    Verdict::Wrong { good, wrong }
}

/// Returns the hash of a set that has exactly one.
fn only_hash(hashes: &BTreeSet<[u8; 32]>) -> Option<[u8; 32]> {
    if hashes.len() == 1 { hashes.first().copied() } else { None }
}

/// How fast a volume is scrubbed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Pace {
    /// The interval between the beginnings of two passes.
    pub pass_interval_ms: u64,
    /// How long a volume's first pass waits for its file system and its replicas. It would otherwise only find holes.
    pub first_pass_delay_ms: u64,
    /// The shortest interval between two extents in an automatic pass.
    pub interval_min_ms: u64,
    /// The longest interval between two extents in an automatic pass.
    pub interval_max_ms: u64,
    /// How many extents are scrubbed in parallel in a pass that a person asked for.
    pub concurrency: usize,
    /// The number of extents after which progress is recorded.
    pub record_after_extents: u64,
    /// The time after which progress is recorded, even if fewer extents were scrubbed.
    pub record_interval_ms: u64,
}

impl Default for Pace {
    /// One pass a week, at 1 to 10 MiB/s on each disk.
    fn default() -> Self {
        Self {
            pass_interval_ms: 7 * 24 * 3600 * 1000,
            first_pass_delay_ms: 60_000,
            interval_min_ms: 100,
            interval_max_ms: 1_000,
            concurrency: 4,
            record_after_extents: 4096,
            record_interval_ms: 600_000,
        }
    }
}

impl Pace {
    /// The interval between two extents with which a pass ends halfway to the next one, even if none of the rest is a
    /// hole. The other half is for resyncs, and for times in which the service does not run.
    pub fn interval_ms(&self, record: &ScrubRecord, now_ms: UnixMs) -> u64 {
        let remaining_ms = record.began_ms.saturating_add(self.pass_interval_ms / 2).saturating_sub(now_ms);
        let remaining_extents = record.extents.saturating_sub(record.next).max(1);
        (remaining_ms / remaining_extents).clamp(self.interval_min_ms, self.interval_max_ms)
    }
}

/// An extent on which the replicas still differ.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Finding {
    pub at_ms: UnixMs,
    /// The replicas, in groups that have the same data.
    pub groups: Vec<Vec<NodeId>>,
    /// Replicas whose disk could not read the extent.
    pub unreadable: Vec<NodeId>,
    /// Whether it is unknown which data is right. Otherwise that is known, but the repair did not last.
    pub undecided: bool,
}

impl Finding {
    pub fn new(at_ms: UnixMs, scans: &BTreeMap<NodeId, ExtentScan>, undecided: bool) -> Self {
        let mut groups: BTreeMap<[u8; 32], Vec<NodeId>> = BTreeMap::new();
        let mut unreadable = vec![];
        for (node, scan) in scans {
            match scan.hash {
                Some(hash) => groups.entry(hash).or_default().push(*node),
                None => unreadable.push(*node),
            }
        }
        Self { at_ms, groups: groups.into_values().collect(), unreadable, undecided }
    }

    /// Whether no replica certainly has the whole extent: one replica can't read it, and the others may have copied it
    /// from there.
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

    /// Describes the finding for people. `name` returns a radiator's name.
    pub fn describe(&self, extent: u64, name: impl Fn(NodeId) -> String) -> String {
        let list = |nodes: &[NodeId]| nodes.iter().map(|node| name(*node)).collect::<Vec<_>>().join(" and ");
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
    pub at_ms: UnixMs,
    pub extent: u64,
    /// Replicas with wrong data.
    pub wrong: Vec<NodeId>,
}

impl Repair {
    pub fn describe(&self, name: impl Fn(NodeId) -> String) -> String {
        let wrong: Vec<String> = self.wrong.iter().map(|node| name(*node)).collect();
        repair_text(self.extent, &wrong)
    }
}

/// Describes a repair for people.
pub fn repair_text(extent: u64, radiators: &[String]) -> String {
    format!(
        "{} was wrong on {} and was repaired from another replica",
        offset_text(extent),
        radiators.join(", ")
    )
}

/// Describes an extent's position in the device for people.
pub fn offset_text(extent: u64) -> String {
    format!("MiB {}", (extent * EXTENT_BYTES) >> 20)
}

/// The progress and findings of a volume's scrub. Every replica stores them, so that the next primary can continue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScrubRecord {
    /// The number of the current or last pass, or 0 if none has begun yet.
    pub pass: u64,
    pub running: bool,
    /// Whether a person asked for this pass, which then runs at full speed.
    #[serde(rename = "asked")]
    pub is_requested: bool,
    /// The next extent to scrub.
    pub next: u64,
    /// Number of extents of the volume.
    pub extents: u64,
    /// When the pass began.
    pub began_ms: UnixMs,
    /// When the last complete pass ended, or 0 if there was none.
    pub ended_ms: UnixMs,
    /// Replicas that were compared in the whole pass.
    pub compared: BTreeSet<NodeId>,
    pub repaired: u64,
    pub repaired_ever: u64,
    pub repairs: Vec<Repair>,
    /// Extents on which replicas still differ.
    pub open: BTreeMap<u64, Finding>,
    /// How many differing extents this pass has found beyond those in `open`.
    pub open_more: u64,
}

impl ScrubRecord {
    /// Whether no replicas are known to differ.
    pub fn replicas_match(&self) -> bool {
        self.open.is_empty() && self.open_more == 0
    }

    /// Extents that no replica has completely, with the replicas that lack a part.
    pub fn incomplete_extents(&self) -> BTreeMap<u64, BTreeSet<NodeId>> {
        let lacking = |finding: &Finding| {
            finding.unreadable.iter().chain(finding.groups.iter().flatten()).copied().collect()
        };
        self.open
            .iter()
            .filter(|(_, finding)| finding.is_lost())
            .map(|(extent, finding)| (*extent, lacking(finding)))
            .collect()
    }

    pub fn record_repair(&mut self, repair: Repair) {
        self.repaired += 1;
        self.repaired_ever += 1;
        self.repairs.push(repair);
        let surplus = self.repairs.len().saturating_sub(REPAIRS_MAX);
        self.repairs.drain(..surplus);
    }

    pub fn record_finding(&mut self, extent: u64, finding: Finding) {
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

    fn all(scans: &[(Option<[u8; 32]>, ChecksumState)]) -> BTreeMap<NodeId, ExtentScan> {
        let scans = scans.iter().enumerate();
        scans
            .map(|(index, (hash, checksum))| {
                (index as NodeId + 1, ExtentScan { hash: *hash, checksum: *checksum, is_copy: false })
            })
            .collect()
    }

    fn good(scans: &[(Option<[u8; 32]>, ChecksumState)]) -> Option<[u8; 32]> {
        match compare_scans(&all(scans)) {
            Verdict::Wrong { good, .. } => Some(good),
            _ => None,
        }
    }

    use ChecksumState::{Absent, Broken, Whole};

    #[test]
    fn matching_copies_agree_and_the_majority_of_three_is_right() {
        assert_eq!(compare_scans(&all(&[(Some(A), Absent), (Some(A), Whole)])), Verdict::Alike(A));
        let scans = all(&[(Some(A), Absent), (Some(B), Absent), (Some(A), Absent)]);
        assert_eq!(compare_scans(&scans), Verdict::Wrong { good: A, wrong: [2].into() });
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
            let mut scans = all(&[(Some(A), Absent), (Some(A), Absent), (Some(B), Absent)]);
            scans.iter_mut().for_each(|(node, scan)| scan.is_copy = copies.contains(node));
            compare_scans(&scans)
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
