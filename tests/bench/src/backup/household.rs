//! `household_backups`: backups to a friend's vault at a household's size and at a tenth of it, beside plain restic with
//! rest-server.

use super::files;
use super::targets::{REST_SERVER, TripFolders};
use crate::figures::{Bound, Figure};
use crate::volumes::rounds::{compared, in_turn, rounds};
use crate::{BenchEnvironment, Group};
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use tempfile::TempDir;
use thermidor_host::disk_space::DiskSpace;
use thermidor_tests::programs::pinned_program;
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "household_backups",
    about: "first, unchanged and hourly backups and whole restores at two sizes, compared with restic and rest-server",
    figures: &[
        "backup_files_small_first",
        "backup_files_small_restore",
        "backup_files_small_unchanged",
        "backup_files_large_first",
        "backup_files_large_restore",
        "backup_files_large_unchanged",
        "backup_photos_small_first",
        "backup_photos_small_restore",
        "backup_photos_small_unchanged",
        "backup_photos_large_first",
        "backup_photos_large_restore",
        "backup_photos_large_unchanged",
        "backup_inbox_small_10",
        "backup_inbox_small_100",
        "backup_inbox_large_10",
        "backup_inbox_large_100",
    ],
    chosen_by: Some("THERMIDOR_BENCH_HOUSEHOLD_BACKUPS"),
    run: measure,
};

/// The large sizes; `THERMIDOR_BENCH_PERCENT` scales them.
const FILES: u64 = 200_000;
const MESSAGES: u64 = 50_000;

/// The name of each size in the figures, and the divisor that gives it from the large size.
const SIZES: [(&str, u64); 2] = [("small", 10), ("large", 1)];
const EARLIER_BACKUPS: [u64; 2] = [10, 100];
/// The photos exist as the source, in a repository, and restored.
const PHOTO_COPIES: u64 = 3;

/// The steps of a round, each with its aim.
const STEPS: [(&str, f64); 3] = [("first", 1.0), ("restore", 0.8), ("unchanged", 0.1)];
const NEW_MESSAGE_AIM: f64 = 0.5;

#[derive(Debug, Clone, Copy)]
enum BackupSide {
    Thermidor,
    Restic,
}

const SIDES: [BackupSide; 2] = [BackupSide::Thermidor, BackupSide::Restic];

#[derive(Debug, Clone, Copy)]
enum BackedUpData {
    SmallFiles(u64),
    Photos(u64),
}

struct HouseholdBackups<'a> {
    environment: &'a BenchEnvironment,
    rest_server: PathBuf,
    wanted: Vec<&'static str>,
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let percent: u64 = setting("THERMIDOR_BENCH_PERCENT", 100)?;
    let room_mib = (DiskSpace::of(&environment.scratch)?.free >> 20) / 2 / PHOTO_COPIES;
    let photos_mib = setting("THERMIDOR_BENCH_MIB", room_mib * percent / 100)?.min(room_mib);
    let photos = photos_mib / files::PHOTO_MIB;
    ensure!(percent > 0 && photos >= 10, "THERMIDOR_BENCH_PERCENT or THERMIDOR_BENCH_MIB is too small");

    let rest_server = pinned_program("rest-server")?;
    let bench = HouseholdBackups { environment, rest_server, wanted: GROUP.wanted_figures()? };
    let mut all = Vec::new();
    for (size, divisor) in SIZES {
        let scaled = |count: u64| count * percent / 100 / divisor;
        all.extend(
            bench.round_trips(&format!("backup_files_{size}"), BackedUpData::SmallFiles(scaled(FILES)))?,
        );
        all.extend(
            bench.round_trips(&format!("backup_photos_{size}"), BackedUpData::Photos(photos / divisor))?,
        );
        for earlier in EARLIER_BACKUPS {
            if let Some(name) = bench.wanted_name(&format!("backup_inbox_{size}_{earlier}")) {
                all.push(bench.new_message(name, scaled(MESSAGES), earlier)?);
            }
        }
    }

    for line in all.iter().filter_map(|figure| growth(figure, &all)) {
        environment.log(line);
    }
    Ok(all)
}

impl HouseholdBackups<'_> {
    fn wanted_name(&self, name: &str) -> Option<&'static str> {
        self.wanted.iter().copied().find(|wanted| *wanted == name)
    }

    fn new_folder(&self) -> Result<TempDir> {
        tempfile::tempdir_in(&self.environment.scratch).context("make a folder")
    }

    /// The wanted figures of [`STEPS`] whose names begin with `prefix`.
    fn round_trips(&self, prefix: &str, workload: BackedUpData) -> Result<Vec<Figure>> {
        let names = STEPS.map(|(step, _)| self.wanted_name(&format!("{prefix}_{step}")));
        if names.iter().all(Option::is_none) {
            return Ok(Vec::new());
        }

        let source = self.new_folder()?;
        let volume = source.path().join("volumes/files");
        match workload {
            BackedUpData::SmallFiles(count) => {
                self.environment.log(format!("{count} small files"));
                files::write_small(&volume, count)?;
            }
            BackedUpData::Photos(count) => {
                self.environment.log(format!("{count} photos, {} MiB", count * files::PHOTO_MIB));
                files::write_photos(&volume, count)?;
            }
        }
        let fingerprint = files::fingerprint(source.path())?;

        let mut seconds: [Vec<[f64; 3]>; 2] = Default::default();
        let mut kept = Vec::new();
        for round in rounds()? {
            for side in in_turn(round, SIDES) {
                let place = self.new_folder()?;
                let folders = TripFolders { source: source.path(), place: place.path() };
                seconds[side as usize].push(self.round_trip(side, &folders)?);
                folders.ensure_restored(fingerprint).with_context(|| format!("{side:?}"))?;
                // ext4 without a journal avoids inodes that were just freed, which would slow the next restore down.
                if let BackedUpData::SmallFiles(_) = workload {
                    kept.push(place);
                }
            }
        }

        let mut figures = Vec::new();
        for (step, (name, (_, aim))) in names.into_iter().zip(STEPS).enumerate() {
            let Some(name) = name else { continue };
            let samples = |side: BackupSide| -> Vec<f64> {
                seconds[side as usize].iter().map(|steps| steps[step]).collect()
            };
            let ours = samples(BackupSide::Thermidor);
            let theirs = samples(BackupSide::Restic);
            figures
                .push(compared(name, "s", &ours, REST_SERVER, &theirs)?.with_goal(Bound::RatioAtMost(aim)));
        }
        Ok(figures)
    }

    /// The seconds of each of [`STEPS`].
    fn round_trip(&self, side: BackupSide, folders: &TripFolders<'_>) -> Result<[f64; 3]> {
        let (trip, unchanged) = match side {
            BackupSide::Thermidor => {
                let (trip, vault) = folders.with_vault()?;
                (trip, folders.home_step("unchanged", vault.at)?)
            }
            BackupSide::Restic => {
                let (trip, server) = folders.with_rest_server(&self.rest_server)?;
                (trip, folders.plain_backup(&server.url)?)
            }
        };
        self.environment.log(format!("{side:?}: {trip}; unchanged {unchanged}"));
        Ok([trip.backup.seconds, trip.restore.seconds, unchanged.seconds])
    }

    /// The processor time of a backup with its proof, after one message has arrived in an inbox.
    fn new_message(&self, name: &'static str, messages: u64, earlier: u64) -> Result<Figure> {
        self.environment.log(format!("an inbox of {messages} messages, with {earlier} earlier backups"));
        let source = self.new_folder()?;
        let place = self.new_folder()?;
        let folders = TripFolders { source: source.path(), place: place.path() };
        let inbox = source.path().join("volumes/mail/cur");

        // The inbox grows evenly. That takes half as long as backups of the full one, and halves restic's check too.
        let vault = folders.new_vault()?;
        let count_at = |backup: u64| messages * backup / earlier;
        for backup in 0..earlier {
            files::write_messages(&inbox, count_at(backup)..count_at(backup + 1))?;
            folders.home_step("backup", vault.at)?;
        }
        let server = folders.rest_server_with_copy(&self.rest_server)?;

        let mut cpu_s: [Vec<f64>; 2] = Default::default();
        for (number, round) in (messages..).zip(rounds()?) {
            files::write_messages(&inbox, number..number + 1)?;
            for side in in_turn(round, SIDES) {
                let steps = match side {
                    BackupSide::Thermidor => vec![folders.home_step("backup", vault.at)?],
                    BackupSide::Restic => vec![
                        folders.plain_backup(&server.url)?,
                        folders.restic(&server.url, &["check", "--with-cache"])?,
                    ],
                };
                let costs = Vec::from_iter(steps.iter().map(ToString::to_string));
                self.environment.log(format!("{side:?}: {}", costs.join("; check ")));
                cpu_s[side as usize].push(steps.iter().map(|step| step.cpu_s).sum());
            }
        }

        folders.home_step("restore", vault.at)?;
        folders.ensure_restored(files::fingerprint(source.path())?)?;
        let [ours, theirs] = cpu_s;
        let figure = compared(name, "s of a core", &ours, "restic's backup and check", &theirs)?;
        Ok(figure.with_goal(Bound::RatioAtMost(NEW_MESSAGE_AIM)))
    }
}

/// How much more a figure of the large size costs than its small counterpart, if both were measured.
fn growth(large: &Figure, all: &[Figure]) -> Option<String> {
    let (kind, step) = large.name.split_once("_large_")?;
    let small = all.iter().find(|figure| figure.name == format!("{kind}_small_{step}"))?;
    let ours = large.value / small.value;
    let theirs = large.anchor.as_ref()?.value / small.anchor.as_ref()?.value;
    Some(format!(
        "{}: ten times the size costs {ours:.1} times as much, and restic {theirs:.1} times",
        large.name
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_compares_a_large_figure_with_the_small_one_of_the_same_step() {
        let figure = |name, ours, theirs| compared(name, "s", &[ours], "restic", &[theirs]).unwrap();
        let all = [
            figure("a_small_10", 1.0, 2.0),
            figure("a_large_10", 3.0, 20.0),
            figure("a_large_100", 5.0, 5.0),
        ];
        assert_eq!(
            Vec::from_iter(all.iter().filter_map(|figure| growth(figure, &all))),
            ["a_large_10: ten times the size costs 3.0 times as much, and restic 10.0 times"]
        );
    }
}
