//! The proof of a backup. Its cost must not grow with the number of earlier backups, so it has three depths:
//!
//! | backup | folders that are checked | files that are read back |
//! |---|---|---|
//! | a routine one | those that have changed | some new ones |
//! | the first of a day, and any other | all of this backup | some older ones too |
//! | the first of a week, unless it is the only one | those of all backups, by `restic check` | random packs |

use super::metered::METERED_SAMPLE;
use super::{DAY_MS, FrozenFiles, JobError, MadeBackup, VaultJob};
use crate::restic::reader::ReadSession;
use crate::restic::{ResticError, SamplingProxy};
use crate::vault::{BlobKind, BlobName, Challenge, Head, Listing};
use rand::seq::SliceRandom;
use thermidor_model::backup::{BackupRecord, FailureEnds};
use thermidor_model::name::UnixMs;

const WEEK_MS: u64 = 7 * DAY_MS;
/// A backup after a longer pause is not routine, because two daily backups can fall on the same day.
const PAUSE_MAX_MS: u64 = DAY_MS / 4;

/// How much `restic check` reads back, in MiB.
const CHECK_MIB: u32 = 32;
/// A backup without new content that adds no more bytes than this leaves no retention challenges.
const TINY_BACKUP_MAX: u64 = 512 << 10;

/// The most that is read back of one kind of file.
#[derive(Clone, Copy)]
pub(super) struct SampleLimit {
    pub files: usize,
    pub bytes: u64,
}

/// The limits of a proof's sample. The "others" are snapshots and index files.
#[derive(Clone, Copy)]
pub(super) struct SampleLimits {
    pub new_packs: SampleLimit,
    pub new_others: SampleLimit,
    pub any_packs: SampleLimit,
    pub any_others: SampleLimit,
}

const SAMPLE: SampleLimits = SampleLimits {
    new_packs: SampleLimit { files: 16, bytes: 32 << 20 },
    new_others: SampleLimit { files: 16, bytes: 8 << 20 },
    any_packs: SampleLimit { files: 32, bytes: 32 << 20 },
    any_others: SampleLimit { files: 32, bytes: 8 << 20 },
};

/// Whether a backup needs only the proof of what it changes.
pub(super) fn is_routine(record: &BackupRecord, files: &FrozenFiles<'_>) -> bool {
    let Some(proven) = record.proven else { return false };
    let is_recent = proven / DAY_MS == files.taken / DAY_MS
        && (1..=PAUSE_MAX_MS).contains(&files.taken.saturating_sub(proven));
    files.is_scheduled
        && record.by == Some(files.by)
        && is_recent
        && is_sound(record)
        && !is_pruned_since(record)
}

/// Whether old backups were deleted since the last one was made.
pub(super) fn is_pruned_since(record: &BackupRecord) -> bool {
    record.tidied.is_some() && record.tidied >= record.made
}

/// Whether the last backup was proved, and nothing has failed since.
pub(super) fn is_sound(record: &BackupRecord) -> bool {
    record.made.is_some() && record.made <= record.proven && record.failure.is_none()
}

/// Whether no backup has been proved yet in the day or week that contains `taken`.
fn is_first_in(period_ms: u64, record: &BackupRecord, taken: UnixMs) -> bool {
    record.proven.is_none_or(|proven| proven / period_ms != taken / period_ms)
}

impl VaultJob<'_> {
    /// Proves the backup that `record` names.
    pub(super) async fn prove_new(
        &self,
        made: MadeBackup,
        taken: UnixMs,
        is_routine: bool,
        record: &mut BackupRecord,
    ) -> Result<(), JobError> {
        let is_metered = self.is_metered().await?;
        // In a new repository the proof of this backup covers all.
        let has_other_backups = made.listing.sizes_of(BlobKind::Snapshots).count() > 1;
        let checks_all = has_other_backups && (!made.is_recorded || is_first_in(WEEK_MS, record, taken));

        // A small sample must not end a failure that a larger one has found.
        let needs_person =
            record.failure.as_ref().is_some_and(|failure| failure.ends == FailureEnds::ByAPerson);
        if needs_person || (checks_all && !is_metered) {
            return self.check_all(record).await;
        }

        let added: Vec<_> =
            made.listing.sizes.keys().copied().filter(|file| is_new(&made.before, file)).collect();
        let added_bytes = added.iter().map(|file| made.listing.sizes[file]).fold(0, u64::saturating_add);
        if is_routine && made.is_unchanged && added_bytes <= TINY_BACKUP_MAX {
            // Challenges about these tiny packs would crowd out those about the files' data.
            self.update_challenge_store(|store| store.forget(&added));
        }

        let proof = SnapshotProof {
            snapshot: made.snapshot,
            proved_snapshot: if is_routine { made.parent } else { None },
            listing: made.listing,
            before: made.before,
            limits: if is_metered { METERED_SAMPLE } else { SAMPLE },
            reads_old_files: if is_metered { is_first_in(DAY_MS, record, taken) } else { !is_routine },
        };

        let repository = self.repository(None)?;
        let index_files = proof.listing.sizes_of(BlobKind::Index).collect();
        // Later backups rely on the index and the folders at the place, so those are downloaded once a day.
        let uses_cache = is_metered || !is_first_in(DAY_MS, record, taken);
        let prove = |session: &mut ReadSession| proof.run(session);
        let read = self.restic.with_proof_session(&repository, index_files, uses_cache, prove).await;
        let checked = read.and_then(|sample| self.record_sample(sample, record));

        if !is_metered {
            return self.record_proof(record, checked).await;
        }

        // Looking for further damage would download everything, so that is left to a repair.
        checked?;
        if checks_all {
            self.restic.check_structure(&repository).await?;
        }
        record.proven = record.made;
        Ok(())
    }

    fn record_sample(&self, sample: SampleResult, record: &mut BackupRecord) -> Result<(), ResticError> {
        match sample {
            SampleResult::Intact(challenges) if challenges.is_empty() => Ok(()),
            SampleResult::Intact(challenges) => {
                let mut random = rand::rng();
                self.update_challenge_store(|store| {
                    for challenge in challenges {
                        store.add(challenge, &mut random);
                    }
                });
                Ok(())
            }
            SampleResult::DamagedPack(name, error) => {
                record.challenges.get_or_insert_default().doubtful.insert(name.to_string());
                Err(error)
            }
        }
    }

    /// Has restic fetch and check the structure of all backups, and read random packs.
    pub(super) async fn check_all(&self, record: &mut BackupRecord) -> Result<(), JobError> {
        let proxy = SamplingProxy::begin(&self.repository(None)?, self.challenge_store()).await?;
        let proxied = proxy.repository();
        let checked = self.unlocking(proxied, || self.restic.check(proxied, CHECK_MIB)).await;
        self.record_proof(record, checked).await?;

        // The packs that were read match their names, so their challenges can be kept.
        self.update_challenge_store(|stored| *stored = proxy.challenge_store());
        Ok(())
    }

    async fn record_proof(
        &self,
        record: &mut BackupRecord,
        checked: Result<(), ResticError>,
    ) -> Result<(), JobError> {
        // Damaged packs are searched only after the first failure, since the vault has to read everything for it.
        if matches!(checked, Err(ResticError::Damaged(_)))
            && record.failure.as_ref().is_none_or(|failure| failure.ends == FailureEnds::ByItself)
            && let Err(e) = self.doubt_damaged_packs(record).await
        {
            tracing::warn!(subject = %self.subject, vault = %self.vault, "can't look for damaged packs: {e}");
        }

        checked?;
        record.proven = record.made;
        Ok(())
    }
}

/// The proof of one snapshot.
struct SnapshotProof {
    snapshot: String,
    /// An earlier snapshot, whose folders need no second check.
    proved_snapshot: Option<String>,
    listing: Listing,
    /// The head before this backup.
    before: Head,
    limits: SampleLimits,
    reads_old_files: bool,
}

enum SampleResult {
    /// Has challenges about the older packs that were read. New packs got theirs when they were sent.
    Intact(Vec<Challenge>),
    DamagedPack(BlobName, ResticError),
}

impl SnapshotProof {
    fn run(self, session: &mut ReadSession) -> Result<SampleResult, ResticError> {
        let Self { snapshot, proved_snapshot, listing, before, limits, reads_old_files } = self;
        let stored = session.files_in_use(listing)?;
        let root = session.root_of(&stored, &snapshot)?;
        let proved_root = proved_snapshot.map(|id| session.root_of(&stored, &id)).transpose()?;
        session.check_folders(root, proved_root)?;

        let packs = [BlobKind::Data];
        let others = [BlobKind::Snapshots, BlobKind::Index];
        let mut sample = draw(&stored, &packs, limits.new_packs, |file| is_new(&before, file));
        sample.extend(draw(&stored, &others, limits.new_others, |file| is_new(&before, file)));
        if reads_old_files {
            let more_packs = draw(&stored, &packs, limits.any_packs, |file| !sample.contains(file));
            let more_others = draw(&stored, &others, limits.any_others, |file| !sample.contains(file));
            sample.extend(more_packs.into_iter().chain(more_others));
        }

        let mut challenges = Vec::new();
        for file @ (kind, name) in sample {
            let is_pack = kind == BlobKind::Data;
            match session.read_back(kind, name, stored.sizes[&file]) {
                Ok(challenge) if is_pack && !is_new(&before, &file) => challenges.push(challenge),
                Ok(_) => {}
                Err(error @ ResticError::Damaged(_)) if is_pack => {
                    return Ok(SampleResult::DamagedPack(name, error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(SampleResult::Intact(challenges))
    }
}

fn is_new(before: &Head, (kind, name): &(BlobKind, BlobName)) -> bool {
    !before.names(*kind).contains(name)
}

/// Draws random files among the wanted ones of these kinds, as many as the limit allows.
fn draw(
    stored: &Listing,
    kinds: &[BlobKind],
    mut remaining: SampleLimit,
    is_wanted: impl Fn(&(BlobKind, BlobName)) -> bool,
) -> Vec<(BlobKind, BlobName)> {
    let candidates = stored.sizes.iter().filter(|(file, _)| kinds.contains(&file.0) && is_wanted(file));
    let mut candidates: Vec<_> = candidates.collect();
    candidates.shuffle(&mut rand::rng());

    let mut drawn = Vec::new();
    for (file, size) in candidates {
        if drawn.len() < remaining.files && *size <= remaining.bytes {
            remaining.bytes -= size;
            drawn.push(*file);
        }
    }
    drawn
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use tokio::sync::watch;

    #[test]
    fn only_a_scheduled_backup_soon_after_a_proof_of_the_same_day_is_routine() {
        let at = |hour: u64| hour * DAY_MS / 24;
        let proved = |hour| {
            let made = Some(at(hour));
            BackupRecord { made, proven: made, by: Some(1), ..BackupRecord::default() }
        };
        let dir = Path::new("");
        let progress = &watch::Sender::default();
        let files = |hour| FrozenFiles {
            dir,
            taken: at(hour),
            order: None,
            by: 1,
            is_scheduled: true,
            progress,
            positions: &[],
            images: &[],
            exclude: &[],
        };

        let sampled: Vec<u64> =
            (1..=72).filter(|&hour| !is_routine(&proved(hour - 1), &files(hour))).collect();
        assert_eq!(sampled, [24, 48, 72]);

        for (case, record, files) in [
            ("the first", BackupRecord::default(), files(2)),
            ("daily", proved(0), files(23)),
            ("the clock went back", proved(3), files(2)),
            ("by hand", proved(1), FrozenFiles { is_scheduled: false, ..files(2) }),
            ("moved", proved(1), FrozenFiles { by: 2, ..files(2) }),
            ("not proved", BackupRecord { made: Some(at(2)), ..proved(1) }, files(3)),
            ("pruned", BackupRecord { tidied: Some(at(2)), ..proved(1) }, files(3)),
            ("failed", proved(1).after_failure(at(2), FailureEnds::ByItself, "away".into()), files(3)),
        ] {
            assert!(!is_routine(&record, &files), "{case}");
        }
    }
}
