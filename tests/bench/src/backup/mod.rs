//! `backup`: Thermidor's backup job and restore with a friend's vault, beside plain restic with a folder and with
//! rest-server; the memory of all of them; and what a backup with nothing changed transfers.

pub(crate) mod files;
pub mod home;
mod later;
mod targets;

use super::figures::{Bound, Figure, quantile};
use super::{BenchEnvironment, Group, vault};
use anyhow::{Context, Result, ensure};
use later::UnchangedBackup;
use std::path::Path;
use targets::{RoundTrip, TripFolders};
use thermidor_tests::programs::pinned_program;
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "backup",
    about: "backup and restore with a friend's vault and with a disk, compared with plain restic and rest-server; their memory",
    figures: &[
        "backup_large",
        "backup_large_rest_server",
        "backup_large_proved",
        "restore_large",
        "restore_large_rest_server",
        "disk_large",
        "backup_small",
        "backup_small_rest_server",
        "backup_small_proved",
        "restore_small",
        "restore_small_rest_server",
        "disk_small",
        "disk_rss",
        "backup_restic_rss",
        "restore_fetcher_rss",
        "backup_vault_rss",
        "vault_rss_many_blobs",
        "unchanged_sent",
        "unchanged_received",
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
const UNCHANGED_MAX_KIB: f64 = 1024.0;
/// Shares of a machine with 1 GB, in MiB. The fetcher is part of the daemon.
const RESTIC_MAX_MIB: f64 = 512.0;
const FETCHER_MAX_MIB: f64 = 256.0;
/// Of restic and Thermidor together.
const DISK_MAX_MIB: f64 = 256.0;

const FOLDER: &str = "restic to a folder";
const CHECKED: &str = "restic to a folder, with check";
const REST_SERVER: &str = "restic to rest-server";

/// All rounds with one kind of files.
#[derive(Default)]
struct BackupRounds {
    ours: Vec<RoundTrip>,
    disk: Vec<RoundTrip>,
    folder: Vec<RoundTrip>,
    rest_server: Vec<RoundTrip>,
    /// After the first round.
    unchanged: Option<UnchangedBackup>,
}

fn measure(ground: &BenchEnvironment) -> Result<Vec<Figure>> {
    let percent: u64 = setting("THERMIDOR_BENCH_PERCENT", 100)?;
    let rounds = |otherwise: usize| setting("THERMIDOR_BENCH_ROUNDS", otherwise);
    ensure!(
        percent > 0 && rounds(1)? > 0,
        "THERMIDOR_BENCH_PERCENT and THERMIDOR_BENCH_ROUNDS must not be 0"
    );
    let [bytes, count, blobs] = [LARGE_BYTES, SMALL_FILES, BLOBS].map(|size| size * percent / 100);
    let server = pinned_program("rest-server")?;
    let dir = tempfile::tempdir_in(&ground.scratch).context("make a folder")?;
    let (large, small) = (dir.path().join("large"), dir.path().join("small"));

    let wanted = GROUP.wanted_figures()?;
    let wants = |part: &str| wanted.iter().any(|name| name.contains(part));
    // Peaks of memory are those of both kinds of files.
    let wants_peaks = wanted.iter().any(|name| name.ends_with("_rss"));
    let (mut of_large, mut of_small, mut blobs_mib) =
        (BackupRounds::default(), BackupRounds::default(), None);
    if wants_peaks || wants("_large") {
        ground.log(format!("one file of {} MiB", bytes >> 20));
        files::write_large(&large, bytes)?;
        of_large = compare(ground, &large, &server, rounds(LARGE_ROUNDS)?)?;
    }
    if wants_peaks || wants("_small") || wants("unchanged_") {
        ground.log(format!("{count} small files"));
        files::write_small(&small, count)?;
        of_small = compare(ground, &small, &server, rounds(SMALL_ROUNDS)?)?;
    }
    if wants("_many_blobs") {
        let mib = later::vault_memory(dir.path(), blobs)?;
        ground.log(format!("{blobs} blobs: the vault took {mib:.1} MiB at most"));
        blobs_mib = Some(mib);
    }
    let mut all = figures(&of_large, &of_small, blobs_mib);
    all.retain(|figure| wanted.contains(&figure.name));
    Ok(all)
}

/// Measures the four targets in turn; another one is the first in each round.
fn compare(ground: &BenchEnvironment, source: &Path, server: &Path, rounds: usize) -> Result<BackupRounds> {
    let (wanted, mut all) = (files::fingerprint(source)?, BackupRounds::default());
    for round in 0..rounds {
        for turn in round..round + 4 {
            let place = tempfile::tempdir_in(&ground.scratch).context("make a folder")?;
            let folders = TripFolders { source, place: place.path() };
            let (name, trips, trip) = match turn % 4 {
                0 => (FOLDER, &mut all.folder, folders.with_folder()?),
                1 => {
                    let (trip, vault) = folders.with_vault()?;
                    if round == 0 {
                        let again = later::unchanged(&folders, &vault)?;
                        ground.log(format!(
                            "with nothing changed: {} bytes sent, {} received, {:.1} s",
                            again.sent, again.received, again.seconds
                        ));
                        all.unchanged = Some(again);
                    }
                    ("Thermidor", &mut all.ours, trip)
                }
                2 => ("Thermidor to a disk", &mut all.disk, folders.with_disk()?),
                _ => (REST_SERVER, &mut all.rest_server, folders.with_rest_server(server)?),
            };
            ensure!(files::fingerprint(&folders.restored())? == wanted, "{name}: the restored files differ");
            let RoundTrip { backup, proved_s, restore, .. } = trip;
            ground.log(format!(
                "round {}, {name}: backup {:.1} s, {:.0} MiB; proved after {proved_s:.1} s; restore {:.1} s, {:.0} MiB",
                round + 1,
                backup.seconds,
                backup.peak_mib,
                restore.seconds,
                restore.peak_mib,
            ));
            trips.push(trip);
        }
    }
    Ok(all)
}

/// The six figures of time for one kind of files: medians.
fn times(names: &[&'static str], all: &BackupRounds) -> [Figure; 6] {
    let [disk, plain] =
        [&all.disk, &all.folder].map(|trips| Vec::from_iter(trips.iter().map(|trip| trip.proved_s)));
    let figure = |name: &'static str, anchor: &str, theirs: &[RoundTrip], of: fn(&RoundTrip) -> f64| {
        let (ours, theirs): (Vec<f64>, Vec<f64>) =
            (all.ours.iter().map(of).collect(), theirs.iter().map(of).collect());
        Figure::new(name, "s", quantile(&ours, 0.5), ours).with_baseline(
            anchor,
            quantile(&theirs, 0.5),
            theirs,
        )
    };
    [
        figure(names[0], FOLDER, &all.folder, |trip| trip.backup.seconds),
        figure(names[1], REST_SERVER, &all.rest_server, |trip| trip.backup.seconds).with_goal(TIME_AIM),
        figure(names[2], CHECKED, &all.folder, |trip| trip.proved_s),
        figure(names[3], FOLDER, &all.folder, |trip| trip.restore.seconds),
        figure(names[4], REST_SERVER, &all.rest_server, |trip| trip.restore.seconds).with_goal(TIME_AIM),
        Figure::new(names[5], "s", quantile(&disk, 0.5), disk)
            .with_baseline(CHECKED, quantile(&plain, 0.5), plain)
            .with_goal(TIME_AIM),
    ]
}

/// The figures of what was measured.
fn figures(large: &BackupRounds, small: &BackupRounds, blobs_mib: Option<f64>) -> Vec<Figure> {
    // The most of any round with either kind of files.
    let memory = |name: &'static str, anchor: &str, most: f64, of: fn(&RoundTrip) -> f64| {
        let ours: Vec<f64> = large.ours.iter().chain(&small.ours).map(of).collect();
        let theirs: Vec<f64> = large.rest_server.iter().chain(&small.rest_server).map(of).collect();
        Figure::new(name, "MiB", quantile(&ours, 1.0), ours)
            .with_baseline(anchor, quantile(&theirs, 1.0), theirs)
            .with_goal(Bound::AtMost(most))
    };
    let single =
        |name: &'static str, unit: &'static str, value: f64| Figure::new(name, unit, value, vec![value]);
    let mut all: Vec<Figure> = Vec::new();
    for (names, rounds) in [(&GROUP.figures[..6], large), (&GROUP.figures[6..12], small)] {
        if !rounds.ours.is_empty() {
            all.extend(times(names, rounds));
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
        all.push(single("vault_rss_many_blobs", "MiB", mib).with_goal(Bound::AtMost(vault::MEMORY_MAX_MIB)));
    }
    if let Some(unchanged) = small.unchanged {
        all.extend([
            single("unchanged_sent", "KiB", unchanged.sent as f64 / 1024.0),
            single("unchanged_received", "KiB", unchanged.received as f64 / 1024.0)
                .with_goal(Bound::AtMost(UNCHANGED_MAX_KIB)),
        ]);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::targets::StepCost;
    use super::*;

    fn rounds(scale: f64) -> BackupRounds {
        let trips = |factor: f64| {
            let cost =
                |seconds: f64| StepCost { seconds: seconds * factor * scale, peak_mib: factor * scale };
            let proved_s = cost(2.0).seconds;
            vec![RoundTrip { backup: cost(1.0), proved_s, restore: cost(3.0), server_mib: factor }]
        };
        let unchanged = Some(UnchangedBackup { sent: 1024, received: 2048, seconds: 1.0 });
        BackupRounds {
            ours: trips(4.0),
            disk: trips(3.0),
            folder: trips(1.0),
            rest_server: trips(2.0),
            unchanged,
        }
    }

    #[test]
    fn each_figure_has_its_own_measurement_and_comparison() {
        let all = figures(&rounds(1.0), &rounds(10.0), Some(7.0));
        assert_eq!(all.iter().map(|figure| figure.name).collect::<Vec<_>>(), GROUP.figures);
        let of = |name: &str| all.iter().find(|figure| figure.name == name).map(|f| (f.value, f.ratio()));
        assert_eq!(of("backup_large"), Some((4.0, Some(4.0))));
        assert_eq!(of("backup_small_proved"), Some((80.0, Some(4.0))));
        assert_eq!(of("restore_small_rest_server"), Some((120.0, Some(2.0))));
        assert_eq!(of("restore_fetcher_rss"), Some((40.0, Some(2.0))));
        assert_eq!([of("disk_small"), of("disk_rss")], [Some((60.0, Some(3.0))), Some((33.0, None))]);
        assert_eq!(of("unchanged_received"), Some((2.0, None)));
        let large = figures(&rounds(1.0), &BackupRounds::default(), None);
        let names: Vec<&str> = large.iter().map(|figure| figure.name).collect();
        assert_eq!(names, GROUP.figures_named("backup_large,restore_large,disk_large").unwrap());
    }
}
