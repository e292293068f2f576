//! `backup`: Thermidor's backup job with a disk, beside plain restic with a folder; and the memory of backups, restores
//! and the vault. [`household`] has the times with a friend's vault.

pub(crate) mod files;
pub mod home;
pub mod household;
mod many_blobs;
mod targets;

use super::figures::{Bound, Figure, quantile};
use super::{BenchEnvironment, Group, vault};
use crate::volumes::rounds::compared;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use targets::{REST_SERVER, RoundTrip, TripFolders};
use thermidor_tests::programs::pinned_program;
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "backup",
    about: "a backup to a disk, compared with plain restic; the memory of backups, restores and the vault",
    figures: &[
        "disk_large",
        "disk_small",
        "disk_rss",
        "backup_restic_rss",
        "restore_fetcher_rss",
        "backup_vault_rss",
        "vault_rss_many_blobs",
    ],
    chosen_by: Some("THERMIDOR_BENCH_BACKUP"),
    run: measure,
};

/// The sizes; `THERMIDOR_BENCH_PERCENT` scales them.
const LARGE_BYTES: u64 = 1 << 30;
const SMALL_FILES: u64 = 200_000;
const BLOBS: u64 = 100_000;

/// How often each target is measured; `THERMIDOR_BENCH_ROUNDS` overrides both.
const LARGE_ROUNDS: usize = 5;
const SMALL_ROUNDS: usize = 1;

const TIME_AIM: Bound = Bound::RatioAtMost(1.2);

/// Shares of a machine with 1 GB, in MiB. The fetcher is part of the daemon.
const RESTIC_MAX_MIB: f64 = 512.0;
const FETCHER_MAX_MIB: f64 = 256.0;
/// The limit for restic and Thermidor together.
const DISK_MAX_MIB: f64 = 256.0;

const CHECKED_FOLDER_BASELINE: &str = "restic to a folder, with check";

/// All rounds with one kind of files.
#[derive(Default)]
struct BackupRounds {
    ours: Vec<RoundTrip>,
    disk: Vec<RoundTrip>,
    /// The seconds of plain restic's backup and check.
    folder_s: Vec<f64>,
    rest_server: Vec<RoundTrip>,
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let percent: u64 = setting("THERMIDOR_BENCH_PERCENT", 100)?;
    let rounds = |otherwise: usize| setting("THERMIDOR_BENCH_ROUNDS", otherwise);
    ensure!(
        percent > 0 && rounds(1)? > 0,
        "THERMIDOR_BENCH_PERCENT and THERMIDOR_BENCH_ROUNDS must not be 0"
    );
    let bytes = LARGE_BYTES * percent / 100;
    let count = SMALL_FILES * percent / 100;
    let blobs = BLOBS * percent / 100;

    let server = pinned_program("rest-server")?;
    let dir = tempfile::tempdir_in(&environment.scratch).context("make a folder")?;
    let large = dir.path().join("large");
    let small = dir.path().join("small");

    let wanted = GROUP.wanted_figures()?;
    let wants = |part: &str| wanted.iter().any(|name| name.contains(part));
    // A peak of memory is taken over both kinds of files.
    let wants_peaks = wanted.iter().any(|name| name.ends_with("_rss"));
    let mut large_rounds = BackupRounds::default();
    let mut small_rounds = BackupRounds::default();
    let mut blobs_mib = None;

    if wants_peaks || wants("_large") {
        environment.log(format!("one file of {} MiB", bytes >> 20));
        files::write_large(&large, bytes)?;
        large_rounds = compare(environment, &large, &server, rounds(LARGE_ROUNDS)?)?;
    }
    if wants_peaks || wants("_small") {
        environment.log(format!("{count} small files"));
        files::write_small(&small, count)?;
        small_rounds = compare(environment, &small, &server, rounds(SMALL_ROUNDS)?)?;
    }
    if wants("_many_blobs") {
        let mib = many_blobs::vault_memory(dir.path(), blobs)?;
        environment.log(format!("{blobs} blobs: the vault took {mib:.1} MiB at most"));
        blobs_mib = Some(mib);
    }

    let mut all = figures(&large_rounds, &small_rounds, blobs_mib)?;
    all.retain(|figure| wanted.contains(&figure.name));
    Ok(all)
}

/// Measures the four targets in turn. Each round begins with a different target.
fn compare(
    environment: &BenchEnvironment,
    source: &Path,
    server: &Path,
    rounds: usize,
) -> Result<BackupRounds> {
    let wanted = files::fingerprint(source)?;
    let mut all = BackupRounds::default();
    for round in 0..rounds {
        for turn in round..round + 4 {
            let place = tempfile::tempdir_in(&environment.scratch).context("make a folder")?;
            let folders = TripFolders { source, place: place.path() };
            let (name, trips, trip) = match turn % 4 {
                0 => {
                    all.folder_s.push(folders.checked_backup_to_folder()?);
                    continue;
                }
                1 => ("Thermidor", &mut all.ours, folders.with_vault()?.0),
                2 => ("Thermidor to a disk", &mut all.disk, folders.with_disk()?),
                _ => (REST_SERVER, &mut all.rest_server, folders.with_rest_server(server)?.0),
            };
            folders.ensure_restored(wanted).context(name)?;
            environment.log(format!("round {}, {name}: {trip}", round + 1));
            trips.push(trip);
        }
    }
    Ok(all)
}

/// The figures of what was measured.
fn figures(large: &BackupRounds, small: &BackupRounds, blobs_mib: Option<f64>) -> Result<Vec<Figure>> {
    // A memory figure is the highest peak of any round with either kind of files.
    let memory = |name: &'static str, anchor: &str, max_mib: f64, peak_of: fn(&RoundTrip) -> f64| {
        let ours: Vec<f64> = large.ours.iter().chain(&small.ours).map(peak_of).collect();
        let theirs: Vec<f64> = large.rest_server.iter().chain(&small.rest_server).map(peak_of).collect();
        Figure::new(name, "MiB", quantile(&ours, 1.0), ours)
            .with_baseline(anchor, quantile(&theirs, 1.0), theirs)
            .with_goal(Bound::AtMost(max_mib))
    };

    let mut all: Vec<Figure> = Vec::new();
    for (name, rounds) in [("disk_large", large), ("disk_small", small)] {
        if !rounds.disk.is_empty() {
            let seconds = Vec::from_iter(rounds.disk.iter().map(|trip| trip.backup.seconds));
            all.push(
                compared(name, "s", &seconds, CHECKED_FOLDER_BASELINE, &rounds.folder_s)?.with_goal(TIME_AIM),
            );
        }
    }

    if !large.ours.is_empty() && !small.ours.is_empty() {
        let both = Vec::from_iter(
            large.disk.iter().chain(&small.disk).map(|trip| trip.backup.peak_mib + trip.server_mib),
        );
        all.extend([
            Figure::new("disk_rss", "MiB", quantile(&both, 1.0), both).with_goal(Bound::AtMost(DISK_MAX_MIB)),
            memory("backup_restic_rss", REST_SERVER, RESTIC_MAX_MIB, |trip| trip.backup.peak_mib),
            memory("restore_fetcher_rss", "restic restore", FETCHER_MAX_MIB, |trip| trip.restore.peak_mib),
            memory("backup_vault_rss", "rest-server", vault::MEMORY_MAX_MIB, |trip| trip.server_mib),
        ]);
    }

    if let Some(mib) = blobs_mib {
        let figure = Figure::new("vault_rss_many_blobs", "MiB", mib, vec![mib]);
        all.push(figure.with_goal(Bound::AtMost(vault::MEMORY_MAX_MIB)));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::targets::StepCost;
    use super::*;

    fn rounds(scale: f64) -> BackupRounds {
        let trips = |factor: f64| {
            let cost = |seconds: f64| StepCost {
                seconds: seconds * factor * scale,
                cpu_s: 0.0,
                peak_mib: factor * scale,
            };
            vec![RoundTrip { backup: cost(2.0), restore: cost(3.0), server_mib: factor }]
        };
        BackupRounds {
            ours: trips(4.0),
            disk: trips(3.0),
            folder_s: vec![2.0 * scale],
            rest_server: trips(2.0),
        }
    }

    #[test]
    fn each_figure_has_its_own_measurement_and_comparison() {
        let all = figures(&rounds(1.0), &rounds(10.0), Some(7.0)).unwrap();
        assert_eq!(all.iter().map(|figure| figure.name).collect::<Vec<_>>(), GROUP.figures);
        let of = |name: &str| all.iter().find(|figure| figure.name == name).map(|f| (f.value, f.ratio()));
        assert_eq!(of("restore_fetcher_rss"), Some((40.0, Some(2.0))));
        assert_eq!([of("disk_small"), of("disk_rss")], [Some((60.0, Some(3.0))), Some((33.0, None))]);

        let large = figures(&rounds(1.0), &BackupRounds::default(), None).unwrap();
        assert_eq!(Vec::from_iter(large.iter().map(|figure| figure.name)), ["disk_large"]);
    }
}
