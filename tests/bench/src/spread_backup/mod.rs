//! `spread`: a backup that is spread over five vaults, beside Tahoe-LAFS with five storage servers, and its restore over slow
//! lines beside that from one copy.

pub mod home;
mod tahoe;

use super::backup::files;
use super::figures::{Bound, Figure};
use super::vault::{ALICE, Vault};
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result, ensure};
use home::OwnCost;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;
use thermidor_tests::homes::friends::files as files_below;
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "spread",
    about: "a backup spread over five friends, compared with Tahoe-LAFS and with one copy",
    figures: &[
        "spread_stored",
        "spread_backup_per_cpu",
        "spread_backup_per_cpu_own",
        "spread_restore_per_cpu",
        "spread_backup_rss",
        "spread_backup_rss_own",
        "spread_restore_rss",
        "spread_restore_slow_lines",
    ],
    chosen_by: None,
    run: measure,
};

/// The sizes; `THERMIDOR_BENCH_PERCENT` scales them.
const BYTES: u64 = 1 << 30;
const SLOW_BYTES: u64 = 256 << 20;
/// What each vault sends over a slow line, in bytes a second.
const SLOW_LINE: u64 = 2 << 20;
const FRIENDS: [&str; 5] = [ALICE, "plaine", "lac", "port", "colline"];
const TAHOE: &str = "Tahoe-LAFS";

/// What a step has cost the home.
struct HomeCost {
    seconds: f64,
    own: OwnCost,
    /// The peak of the largest process, which is restic or the home's own.
    largest_mib: f64,
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let percent: u64 = setting("THERMIDOR_BENCH_PERCENT", 100)?;
    ensure!(percent > 0, "THERMIDOR_BENCH_PERCENT must not be 0");
    let bytes = BYTES * percent / 100;
    let slow_bytes = SLOW_BYTES * percent / 100;

    let dir = tempfile::tempdir_in(&environment.scratch).context("make a folder")?;
    let source = dir.path().join("large");
    let slow_source = dir.path().join("slow");
    files::write_large(&source, bytes)?;
    files::write_large(&slow_source, slow_bytes)?;

    environment.log(format!("one file of {} MiB, spread over five vaults", bytes >> 20));
    let (backup, restore, stored) = round_trip(environment, &source, &FRIENDS, None)?;

    environment.log("the same file with Tahoe-LAFS");
    let theirs =
        tahoe::round_trip(tempfile::tempdir_in(&environment.scratch)?.path(), &source.join("large"))?;

    environment.log(format!("{} MiB over lines of 2 MiB/s, from five vaults and from one", slow_bytes >> 20));
    let speed = |friends| {
        let (_, restore, _) = round_trip(environment, &slow_source, friends, Some(SLOW_LINE))?;
        anyhow::Ok(slow_bytes as f64 / f64::from(1 << 20) / restore.seconds)
    };
    let from_five = speed(&FRIENDS)?;
    let from_one = speed(&FRIENDS[..1])?;

    let beside = |name, unit, ours: f64, anchor, theirs: f64, aim| {
        Figure::new(name, unit, ours, vec![ours]).with_baseline(anchor, theirs, vec![theirs]).with_goal(aim)
    };
    let per_cpu = |name, ours_s: f64, theirs_s: f64| {
        let megabytes = bytes as f64 / 1e6;
        beside(name, "MB/s", megabytes / ours_s, TAHOE, megabytes / theirs_s, Bound::RatioAtLeast(4.0))
    };
    let memory = |name, ours| beside(name, "MiB", ours, TAHOE, theirs.peak_mib, Bound::RatioAtMost(1.0));
    let times = |stored: u64| stored as f64 / bytes as f64;
    Ok(vec![
        beside("spread_stored", "x", times(stored), TAHOE, times(theirs.stored), Bound::AtMost(1.70)),
        per_cpu("spread_backup_per_cpu", backup.own.cpu_s + backup.own.restic_cpu_s, theirs.up_cpu_s),
        per_cpu("spread_backup_per_cpu_own", backup.own.cpu_s, theirs.up_cpu_s),
        per_cpu("spread_restore_per_cpu", restore.own.cpu_s + restore.own.restic_cpu_s, theirs.down_cpu_s),
        memory("spread_backup_rss", backup.own.peak_mib + backup.largest_mib),
        memory("spread_backup_rss_own", backup.own.peak_mib),
        memory("spread_restore_rss", restore.largest_mib),
        beside(
            "spread_restore_slow_lines",
            "MiB/s",
            from_five,
            "one copy",
            from_one,
            Bound::RatioAtLeast(2.5),
        ),
    ])
}

/// Backs a folder up to new vaults, and restores it; a single friend gets a copy. Returns the costs of both, and the bytes
/// that the vaults store. `line` limits what each sends during the restore.
fn round_trip(
    environment: &BenchEnvironment,
    source: &Path,
    friends: &[&str],
    line: Option<u64>,
) -> Result<(HomeCost, HomeCost, u64)> {
    let dir = tempfile::tempdir_in(&environment.scratch).context("make a folder")?;
    let place = dir.path();
    let restored = dir.path().join("restored");
    let step = |step, files: &Path, line| {
        let start = |friend: &&str| Vault::start_as(&place.join("vaults").join(friend), friend, line);
        let vaults = friends.iter().map(start).collect::<Result<Vec<_>>>()?;
        let mut command = Command::new("time");
        command.args(["--format=%M", "--output"]).arg(place.join("peak")).arg(std::env::current_exe()?);
        command.args([home::COMMAND, step]).arg(place.join("home")).arg(files);
        command.args(vaults.iter().map(|vault| vault.at.to_string())).stdin(Stdio::null());

        let begun = Instant::now();
        let output = command.output().context("start GNU time")?;
        let seconds = begun.elapsed().as_secs_f64();
        ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));

        let kib: f64 = std::fs::read_to_string(place.join("peak"))?.trim().parse()?;
        let own: OwnCost = serde_json::from_slice(&output.stdout)?;
        environment.log(format!(
            "{step}: {seconds:.1} s; processor: {:.1} s, and {:.1} s for restic",
            own.cpu_s, own.restic_cpu_s
        ));
        Ok(HomeCost { seconds, own, largest_mib: kib / 1024.0 })
    };

    let backup = step("backup", source, None)?;
    let restore = step("restore", &restored, line)?;
    ensure!(files::fingerprint(&restored)? == files::fingerprint(source)?, "the restored files differ");
    let stored = files_below(&place.join("vaults"))?.into_iter().filter(|(path, _)| !path.ends_with("log"));
    Ok((backup, restore, stored.map(|(_, bytes)| bytes).sum()))
}
