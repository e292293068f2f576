//! Computes which snapshots are no longer needed and which blobs they free. Nothing is deleted here: the vault does
//! that, after a signed list and the agreed time.

use super::error::ResticError;
use super::output::{AHEAD_MAX, Snapshot, SnapshotId};
use super::proxy::ResticProxy;
use super::repository::Repository;
use super::{Restic, output};
use crate::vault::{BlobKind, BlobName, Head};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::ffi::OsString;
use thermidor_model::backup::Retention;
use thermidor_model::kept_backups::Cutoff;

/// Which snapshots to keep. The periods are counted in days and not in snapshots, so that forged snapshots can't push
/// others out. A period of 0 keeps none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// For how many days all snapshots are kept.
    pub all_days: u32,
    /// For how many days one snapshot per day is kept.
    pub daily_days: u32,
    /// For how many days one snapshot per week is kept.
    pub weekly_days: u32,
    /// For how many days one snapshot per month is kept.
    pub monthly_days: u32,
    /// Keep the last snapshot before each of these too, however old it is.
    pub kept: Vec<Cutoff>,
    /// Keep all snapshots of the home's generations before this one.
    pub all_before_generation: Option<u64>,
    /// The longest gap between two snapshots that counts as time passed, at a place, where no second clock confirms
    /// the time. A longer pause may be a jump of the clock, and makes no snapshot older.
    pub pause_max_ms: Option<u64>,
    /// Keep the keys of the previous recovery kit, because a recovery may still need it.
    pub old_keys: bool,
}

impl RetentionPolicy {
    /// Returns how many days before the newest of `times` a period of `days` begins, if pauses don't count. The times
    /// are in milliseconds.
    fn days_with_pauses(&self, days: u32, times: &BTreeSet<i64>) -> u64 {
        const DAY_MS: u64 = 86_400_000;
        let mut counted = 0;
        let mut paused = 0;
        for (later, earlier) in times.iter().rev().zip(times.iter().rev().skip(1)) {
            if counted >= u64::from(days) * DAY_MS {
                break;
            }

            let gap = later.abs_diff(*earlier);
            if self.is_pause(gap) {
                paused += gap;
            } else {
                counted += gap;
            }
        }
        u64::from(days) + paused.div_ceil(DAY_MS)
    }

    pub(crate) fn is_pause(&self, gap_ms: u64) -> bool {
        self.pause_max_ms.is_some_and(|max_ms| gap_ms > max_ms)
    }
}

impl Default for RetentionPolicy {
    fn default() -> Self {
        Retention::default().into()
    }
}

impl From<Retention> for RetentionPolicy {
    fn from(Retention { all_days, daily_days, weekly_days, monthly_days }: Retention) -> Self {
        Self {
            all_days,
            daily_days,
            weekly_days,
            monthly_days,
            kept: Vec::new(),
            all_before_generation: None,
            pause_max_ms: None,
            old_keys: false,
        }
    }
}

/// How much unused data may stay in packs that are partly used, for all packs together. Beyond that they are packed
/// again.
const UNUSED_MAX: &str = "10%";

/// Snapshots that don't count when the others are selected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IgnoredSnapshots {
    /// Snapshots to delete in any case, for example incomplete ones that a complete one has followed.
    pub delete: BTreeSet<BlobName>,
    /// Snapshots to keep without replacing any other, for example because their time is wrong.
    pub keep: BTreeSet<BlobName>,
}

/// What can be deleted. It has to be signed and announced, and is valid until another snapshot is made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrunePlan {
    pub snapshots: BTreeSet<SnapshotId>,
    /// All blobs to delete, including the snapshots.
    pub blobs: Vec<(BlobKind, BlobName)>,
    /// All snapshots that existed when the plan was computed.
    known: BTreeSet<BlobName>,
}

impl PrunePlan {
    /// Whether the plan is still valid for the vault's present listing. A newer snapshot may need blobs that the plan
    /// deletes; then it has to be computed again.
    pub fn is_valid_for(&self, listed: &Head) -> bool {
        listed.snapshots().is_subset(&self.known)
    }
}

impl Restic {
    /// Returns the snapshots that are too old at `now`, also those that [`kept_snapshots`] spares. Changes nothing.
    pub async fn forget_dry_run(
        &self,
        repository: &Repository,
        keep: &RetentionPolicy,
        now: Timestamp,
    ) -> Result<Vec<Snapshot>, ResticError> {
        let soon = now.checked_add(AHEAD_MAX).map_err(|e| ResticError::Unreadable(e.to_string()))?;
        let all = self.snapshots(repository).await?;
        if let Some(forged) = all.iter().find(|s| s.time > soon) {
            return Err(ResticError::Future(forged.id.to_string()));
        }

        let mut arguments =
            ["forget", "--dry-run", "--json", "--group-by=host,tags"].map(OsString::from).to_vec();
        let periods = [
            ("", keep.all_days),
            ("-daily", keep.daily_days),
            ("-weekly", keep.weekly_days),
            ("-monthly", keep.monthly_days),
        ];
        if periods.iter().all(|(_, days)| *days == 0) {
            return Ok(Vec::new());
        }

        let times = all.iter().map(|snapshot| snapshot.time.as_millisecond()).collect();
        for (suffix, days) in periods.iter().filter(|(_, days)| *days > 0) {
            let days = keep.days_with_pauses(*days, &times);
            arguments.push(format!("--keep-within{suffix}={days}d").into());
        }
        output::parse_forgotten(&self.output(repository, &arguments).await?)
    }

    /// Returns the snapshots that are no longer needed at `now`, when some are ignored. Changes nothing.
    pub async fn expired_snapshots(
        &self,
        repository: &Repository,
        keep: &RetentionPolicy,
        now: Timestamp,
        ignored: &IgnoredSnapshots,
    ) -> Result<BTreeSet<BlobName>, ResticError> {
        let expired = if *ignored == IgnoredSnapshots::default() {
            self.forget_dry_run(repository, keep, now).await?
        } else {
            let hidden =
                ResticProxy::hiding_snapshots(repository, ignored.delete.union(&ignored.keep).copied())
                    .await?;
            self.forget_dry_run(&hidden.repository, keep, now).await?
        };
        expired.iter().map(name_of).chain(ignored.delete.iter().copied().map(Ok)).collect()
    }

    /// Computes what can be deleted with these snapshots, or without any, by letting restic prune the repository
    /// through a proxy that only records deletions. Partly used packs are repacked and sent, at most `repack_max`
    /// bytes. No backup may be made to this repository until the list has been announced.
    pub async fn plan_prune(
        &self,
        repository: &Repository,
        to_delete: &BTreeSet<BlobName>,
        repack_max: Option<u64>,
    ) -> Result<PrunePlan, ResticError> {
        let known = self.snapshots(repository).await?;
        let proxy = ResticProxy::recording_deletions(repository).await?;

        let command: &[&str] = if to_delete.is_empty() { &["prune"] } else { &["forget", "--prune"] };
        let mut arguments: Vec<OsString> = command.iter().map(OsString::from).collect();
        arguments.push(format!("--max-unused={UNUSED_MAX}").into());
        arguments.extend(repack_max.map(|bytes| format!("--max-repack-size={bytes}").into()));
        arguments.extend(to_delete.iter().map(|name| name.to_string().into()));
        self.output(&proxy.repository, &arguments).await?;

        let blobs: Vec<_> = proxy.deleted().into_iter().collect();
        let recorded =
            blobs.iter().filter(|(kind, _)| *kind == BlobKind::Snapshots).map(|(_, name)| *name).collect();
        if *to_delete != recorded {
            return Err(ResticError::Unreadable("it removed other snapshots than requested".into()));
        }

        let snapshots = to_delete.iter().filter_map(|name| SnapshotId::new(&name.to_string())).collect();
        Ok(PrunePlan { snapshots, blobs, known: known.iter().map(name_of).collect::<Result<_, _>>()? })
    }
}

/// Returns the snapshots that stay for these cutoffs: the last complete one before each. If that one is damaged, the
/// last undamaged one stays too. An incomplete one stays if there is no other. `all` has the oldest first.
pub fn kept_snapshots<'a>(
    all: &'a [Snapshot],
    cutoffs: &[Cutoff],
    is_complete: impl Fn(&Snapshot) -> bool,
) -> Vec<&'a Snapshot> {
    let mut kept = Vec::new();
    for cutoff in cutoffs {
        let is_earlier = |snapshot: &&Snapshot| {
            cutoff.is_after(snapshot.order(), snapshot.time.as_millisecond().try_into().unwrap_or_default())
        };
        let mut earlier = all.iter().filter(is_earlier);
        let complete = Vec::from_iter(earlier.clone().filter(|snapshot| is_complete(snapshot)));
        kept.extend(complete.last().copied().or_else(|| earlier.next_back()));
        kept.extend(complete.into_iter().rfind(|snapshot| !snapshot.is_damaged()));
    }
    kept.dedup();
    kept
}

pub(super) fn name_of(snapshot: &Snapshot) -> Result<BlobName, ResticError> {
    BlobName::parse(snapshot.id.as_str())
        .ok_or_else(|| ResticError::Unreadable(format!("snapshot {}", snapshot.id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns snapshots that each have a number as their id, and were made that many seconds after the epoch.
    fn snapshots(excludes: &[&[&str]]) -> Vec<Snapshot> {
        let snapshot = |(number, excludes): (usize, _)| {
            let json = serde_json::json!({
                "id": format!("{number:08}"),
                "time": Timestamp::from_second(number as i64).unwrap().to_string(),
                "hostname": "maison",
                "excludes": excludes,
            });
            serde_json::from_value(json).unwrap()
        };
        excludes.iter().enumerate().map(snapshot).collect()
    }

    #[test]
    fn the_last_complete_snapshot_before_a_cutoff_is_kept_and_a_whole_one_beside_a_damaged_one() {
        let all = snapshots(&[
            &[],
            &["/.thermidor-order/1-1-0"],
            &["/.thermidor-order/1-2-0", output::DAMAGED],
            &["/.thermidor-order/1-3-0"],
            &["/.thermidor-order/2-1-0"],
        ]);
        let kept = |cutoff, incomplete: &[i64]| {
            let kept =
                kept_snapshots(&all, &[cutoff], |snapshot| !incomplete.contains(&snapshot.time.as_second()));
            Vec::from_iter(kept.iter().map(|snapshot| snapshot.time.as_second()))
        };

        assert_eq!(kept(Cutoff::generation(2), &[]), [3]);
        assert_eq!(kept(Cutoff::generation(2), &[3]), [2, 1]);
        assert_eq!(kept(Cutoff::generation(2), &[0, 1, 2, 3]), [3]);
        assert_eq!(kept(Cutoff::generation(1), &[]), [0], "an earlier version has recorded no order");
        assert_eq!(kept(Cutoff::Time(1500), &[]), [1]);
        assert_eq!(kept(Cutoff::Time(0), &[]), [0; 0]);
    }
}
