//! The comparison of replicas: how much it reads, and whether the weekly one keeps its pace beside an app that logs.

use super::log_lines::LINE;
use super::photo_library::PhotoLibrary;
use super::{HouseholdReport, MIB};
use crate::volumes::slow_disk::write_back;
use anyhow::{Result, ensure};
use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};
use thermidor_model::replica::EXTENT_BYTES;
use thermidor_model::scrub::{Pace, ScrubRecord};

pub const READ: &str = "comparison_read";
pub const DAYS: &str = "comparison_days";
pub const DAYS_2TB: &str = "comparison_days_2tb";

const FULL_VOLUME_BYTES: u64 = 2_000_000_000_000;
/// The app logs, and is written back, as often as the daemon's timer does at most.
const LOG_INTERVAL: Duration = Duration::from_millis(500);
const LOG_LINES: usize = 20;
const SECONDS_PER_DAY: f64 = 24.0 * 3600.0;

/// Counts what a standby's disk reads in a whole pass.
pub fn measure_reads(library: &PhotoLibrary, report: &mut HouseholdReport) -> Result<()> {
    let before = library.standby_disk().counters()?;
    let began = Instant::now();
    library.home.compare_replicas()?;
    let seconds = began.elapsed().as_secs_f64();

    let read_mib = library.standby_disk().counters()?.since(before).read_bytes as f64 / MIB as f64;
    println!("  a comparison has read {read_mib:.0} MiB in {seconds:.2} s");
    let photos_mib = (library.bytes() / MIB) as f64;
    report.add(&library.size.figure(READ), read_mib, Some(("the photos", photos_mib)), None);
    Ok(())
}

/// Gives the volume the pace of a full volume of 2 TB, and projects the length of such a pass from what a disk reads.
pub fn measure_pace(library: &mut PhotoLibrary, report: &mut HouseholdReport) -> Result<()> {
    let full_volume = ScrubRecord { extents: FULL_VOLUME_BYTES / EXTENT_BYTES, ..ScrubRecord::default() };
    library.home.restart_comparing(Pace::default().interval_ms(&full_volume, 0))?;
    let mut log = File::create(library.mount.join("log"))?;

    let before = library.standby_disk().counters()?;
    let began = Instant::now();
    for _ in 0..LOG_LINES {
        log.write_all(LINE)?;
        write_back(&library.mount)?;
        std::thread::sleep(LOG_INTERVAL);
    }
    let read_bytes = library.standby_disk().counters()?.since(before).read_bytes;
    let bytes_per_s = read_bytes as f64 / began.elapsed().as_secs_f64();

    ensure!(read_bytes > 0, "the comparison has not begun");
    report.add(DAYS_2TB, FULL_VOLUME_BYTES as f64 / bytes_per_s / SECONDS_PER_DAY, None, None);
    Ok(())
}
