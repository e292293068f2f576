//! A replica that was away catches up over a link of 1 Gbit/s, and rsync updates a copy of the plain folder over the same.

use super::photo_library::{PHOTO_BYTES, PHOTOS, PhotoLibrary};
use super::{HouseholdReport, MIB};
use crate::processes::ChildProcess;
use crate::volumes::home::{STANDBY, address};
use crate::volumes::link::{GigabitLimit, cut_connections, wait_for_listener};
use crate::volumes::rounds::{in_turn, rounds};
use crate::volumes::slow_disk::{SlowDisk, write_back};
use crate::volumes::tool::tool;
use anyhow::{Context, Result, anyhow, ensure};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use thermidor_model::replica::ResyncMode;

pub const CUT: &str = "catch_up_cut";
pub const SCATTERED_SENT: &str = "catch_up_scattered_sent";
pub const SCATTERED_TIME: &str = "catch_up_scattered_time";

const RSYNC: &str = "rsync";
const RSYNC_PORT: u16 = 47_115;

/// A catch-up is cut so often, after equal shares of what was missed.
const CUTS: u64 = 8;
const CUT_POLL_INTERVAL: Duration = Duration::from_millis(10);

const BLOCKS: u64 = 400;
const BLOCK_BYTES: u64 = 4096;
/// This is more than the active remembers, so that it can't simply repeat the writes that follow.
const REWRITTEN_MIB: u64 = 20;

/// rsync's daemon at the standby's address, with a disk of its own.
struct RsyncTarget {
    _daemon: ChildProcess,
    disk: SlowDisk,
}

impl RsyncTarget {
    fn start(library: &PhotoLibrary) -> Result<Self> {
        let disk = SlowDisk::make(&library.root.join(RSYNC), 2 * library.bytes() + 1024 * MIB)?;
        let listen = SocketAddr::new(address(STANDBY), RSYNC_PORT);
        let config = library.root.join("rsyncd.conf");
        let settings = format!(
            "address = {}\nport = {RSYNC_PORT}\nreverse lookup = no\nuid = 0\ngid = 0\n\
             [copy]\npath = {}\nread only = no\n",
            listen.ip(),
            disk.mount().display()
        );
        fs::write(&config, settings)?;

        let arguments = ["--daemon", "--no-detach", "--config", &config.to_string_lossy()];
        let daemon = ChildProcess::start_peer(RSYNC, &arguments, &library.root.join("rsync.log"))?;
        wait_for_listener(listen)?;
        Ok(Self { _daemon: daemon, disk })
    }

    /// Makes the copy equal to the plain folder, and durable. One write-back at the end is faster than `--fsync`.
    fn update(&self, library: &PhotoLibrary) -> Result<()> {
        let from = library.folder_disk.mount().join(PHOTOS);
        let to = format!("rsync://{}:{RSYNC_PORT}/copy", address(STANDBY));
        // A negative window compares nanoseconds, since a photo may change twice in a second.
        tool(RSYNC, &["--archive", "--inplace", "--modify-window=-1", &from.to_string_lossy(), &to])?;
        write_back(&self.disk.mount())
    }
}

/// Imports the photos while the standby is away. Each side then catches up through cuts.
pub fn import_and_cut(library: &mut PhotoLibrary, report: &mut HouseholdReport) -> Result<()> {
    library.home.lose(STANDBY)?;
    library.import()?;
    let missed_bytes = library.bytes();
    let ours = sent_through_cuts(missed_bytes, || library.home.time_sync(STANDBY).map(drop))?;

    let rsync = RsyncTarget::start(library)?;
    let theirs = sent_through_cuts(missed_bytes, || {
        // Each cut ends one run.
        (0..CUTS).fold(rsync.update(library), |outcome, _| outcome.or_else(|_| rsync.update(library)))
    })?;
    library.check_photos(&rsync.disk.mount())?;

    report.add(&library.size.figure(CUT), ours, Some((RSYNC, theirs)), None);
    Ok(())
}

/// Returns what was sent, as a multiple of what was missed.
fn sent_through_cuts(missed_bytes: u64, catch_up: impl FnOnce() -> Result<()>) -> Result<f64> {
    let link = GigabitLimit::to(address(STANDBY))?;
    let is_over = AtomicBool::new(false);
    let cut_repeatedly = || -> Result<u64> {
        let mut cuts = 0;
        while cuts < CUTS && !is_over.load(Ordering::Relaxed) {
            let is_due = link.sent_bytes()? >= (cuts + 1) * missed_bytes / (CUTS + 1);
            if is_due && cut_connections(address(STANDBY))? {
                cuts += 1;
            }
            std::thread::sleep(CUT_POLL_INTERVAL);
        }
        Ok(cuts)
    };

    let cuts = std::thread::scope(|scope| {
        let cutter = scope.spawn(cut_repeatedly);
        let outcome = catch_up();
        is_over.store(true, Ordering::Relaxed);
        outcome?;
        cutter.join().map_err(|_| anyhow!("the thread that cuts has panicked"))?
    })?;

    let sent = link.sent_bytes()? as f64 / missed_bytes as f64;
    println!("  {cuts} cuts: {sent:.3} times what was missed");
    // A short catch-up may end before its last cuts.
    ensure!(cuts >= CUTS / 2, "only {cuts} of {CUTS} cuts have met a connection");
    Ok(sent)
}

pub fn measure_scattered(library: &mut PhotoLibrary, report: &mut HouseholdReport) -> Result<()> {
    let rsync = RsyncTarget::start(library)?;
    rsync.update(library)?;

    for round in rounds()? {
        library.home.lose(STANDBY)?;
        change_blocks(library, round as u64)?;

        let mut seconds = [0.0; 2];
        let mut sent_mib = [0.0; 2];
        for side in in_turn(round, [0, 1]) {
            let link = GigabitLimit::to(address(STANDBY))?;
            let began = Instant::now();
            let time = if side == 0 {
                library.home.time_sync(STANDBY)?
            } else {
                rsync.update(library)?;
                began.elapsed()
            };
            seconds[side] = time.as_secs_f64();
            sent_mib[side] = link.sent_bytes()? as f64 / MIB as f64;
        }

        let resync = library.home.status()?.replicas.get(&STANDBY).and_then(|replica| replica.resync);
        let grade = resync.context("the standby had no resync")?.grade;
        ensure!(grade == ResyncMode::Map, "the standby has caught up by {grade:?}");
        println!(
            "  round {round}, scattered blocks, Thermidor and rsync: {seconds:.2?} s, {sent_mib:.1?} MiB"
        );

        report.add(&library.size.figure(SCATTERED_SENT), sent_mib[0], Some((RSYNC, sent_mib[1])), None);
        report.add(&library.size.figure(SCATTERED_TIME), seconds[0], Some((RSYNC, seconds[1])), None);
    }
    library.check_photos(&rsync.disk.mount())
}

/// Overwrites blocks at equal distances on both sides. Each round has other blocks, so that none hides an earlier loss.
fn change_blocks(library: &PhotoLibrary, round: u64) -> Result<()> {
    let rewritten = File::create(library.mount.join("rewritten"))?;
    let chunk = vec![round as u8; MIB as usize / 4];
    for _ in 0..4 * REWRITTEN_MIB {
        rewritten.write_all_at(&chunk, 0)?;
        rewritten.sync_data()?;
    }

    let distance = library.bytes() / BLOCKS / BLOCK_BYTES * BLOCK_BYTES;
    let mut block = [0; BLOCK_BYTES as usize];
    for number in 0..BLOCKS {
        let at = (number * distance + round * BLOCK_BYTES) % library.bytes();
        rand::fill(&mut block[..]);
        for mount in library.mounts() {
            let photo = mount.join(PHOTOS).join((at / PHOTO_BYTES).to_string());
            File::options().write(true).open(photo)?.write_all_at(&block, at % PHOTO_BYTES)?;
        }
    }
    library.write_back()
}
