//! What a log costs the disks. This needs a whole home, because it is the daemon's timer that writes a volume back.

use super::{FOLDER, HouseholdReport, RowSize};
use crate::backup::files::flush;
use crate::figures::quantile;
use crate::group::BenchEnvironment;
use anyhow::{Result, ensure};
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_lab::disk::mount_script;
use thermidor_tests::disk_counters::DiskCounters;
use thermidor_tests::homes::apps::{declare_apps, radiator_of, wait_for_address_at, wait_until_whole};
use thermidor_tests::homes::uploads::{PLAIN_APP, form_with_disks};
use thermidor_volume::loop_device::VolumePaths;

pub const LOG_LINE: &str = "log_line";
pub const LINE: &[u8] = &[b'x'; 100];

const LINES_PER_S: u64 = 10;
/// The kernel writes a folder's files back every 30 to 35 s, so this covers two of its periods.
const WINDOW_S: u64 = 70;
/// The lines that a log has beforehand, which fill more than two blocks.
const EARLIER_LINES: usize = 100;
const FOLDER_DISK_MIB: u64 = 1024;

pub fn measure(environment: &BenchEnvironment, report: &mut HouseholdReport) -> Result<()> {
    let sizes: Vec<_> = RowSize::BOTH.into_iter().filter(|size| report.wants(LOG_LINE, *size)).collect();
    if sizes.is_empty() {
        return Ok(());
    }

    let home = form_with_disks("bench-log", &environment.thermidor)?;
    declare_apps(&home, &[&PLAIN_APP.entry("uploads", "size: 512m")])?;
    wait_until_whole(&home, PLAIN_APP.name)?;
    wait_for_address_at(&home, PLAIN_APP.name)?;
    // This replaces a new volume's first comparison, which would store its checksums meanwhile.
    home.run_here(&["volume", "check", PLAIN_APP.name])?;
    let active = radiator_of(&home, PLAIN_APP.name)?;
    let volume = VolumePaths { dir: active.paths()?.volume(PLAIN_APP.name) }.mount();
    let replicas = home.lab.radiators().iter().map(|radiator| Ok(radiator.paths()?.data));
    let replicas = replicas.collect::<Result<Vec<_>>>()?;

    let folder = active.dir().join("folder");
    std::fs::create_dir(&folder)?;
    active.run("sh", &["-ec", &mount_script(&folder.with_extension("disk"), FOLDER_DISK_MIB, &folder)])?;
    let folder = active.host_path(&folder)?;

    let disks = [&replicas[..], std::slice::from_ref(&folder)].concat();
    for size in sizes {
        let lines_per_s = size.of(LINES_PER_S);
        let paths = [&volume, &folder].map(|folder| folder.join(format!("log-{lines_per_s}")));
        let mut logs = paths.iter().map(|path| begin_log(path)).collect::<Result<Vec<_>>>()?;

        // The kernel would otherwise write back the home's setup within the window.
        [&volume].into_iter().chain(&disks).try_for_each(|disk| flush(disk))?;
        let before = disks.iter().map(|disk| DiskCounters::of(disk)).collect::<Result<Vec<_>>>()?;
        append_lines(&mut logs, lines_per_s)?;

        let mut kib_per_line = Vec::new();
        for (disk, before) in disks.iter().zip(before) {
            let written_bytes = DiskCounters::of(disk)?.since(before).written_bytes;
            kib_per_line.push(written_bytes as f64 / 1024.0 / (lines_per_s * WINDOW_S) as f64);
        }
        let expected = LINE.repeat(EARLIER_LINES + (lines_per_s * WINDOW_S) as usize);
        for path in &paths {
            ensure!(std::fs::read(path)? == expected, "{} lacks lines", path.display());
        }

        environment.log(format!(
            "{lines_per_s} lines/s, KiB each on the replicas and in the folder: {kib_per_line:.2?}"
        ));
        let (ours, theirs) = kib_per_line.split_at(replicas.len());
        report.add(&size.figure(LOG_LINE), quantile(ours, 0.5), Some((FOLDER, theirs[0])), None);
    }
    wait_until_whole(&home, PLAIN_APP.name)
}

/// A log is months old. A new file would have a replica fill the hole after it, once, with more than the window's lines.
fn begin_log(path: &Path) -> Result<File> {
    let mut log = File::create(path)?;
    for _ in 0..EARLIER_LINES {
        log.write_all(LINE)?;
        log.sync_all()?;
    }
    Ok(log)
}

/// Appends lines to each log, without fsync.
fn append_lines(logs: &mut [File], lines_per_s: u64) -> Result<()> {
    let began = Instant::now();
    for number in 1..=lines_per_s * WINDOW_S {
        logs.iter_mut().try_for_each(|log| log.write_all(LINE))?;
        std::thread::sleep(
            Duration::from_millis(1000 * number / lines_per_s).saturating_sub(began.elapsed()),
        );
    }
    Ok(())
}
