//! Failover of a volume: the active's volume process is killed (-9) during deliveries. Measures the time until the
//! volume is mounted on the next radiator, and checks that every acknowledged message is there.

use super::home::{NODES, VolumeHome};
use super::load::{deliver_until, missing, wait_until};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long mail is delivered before the kill.
const KILL_DELAY: Duration = Duration::from_millis(400);
/// How long a deliverer may take to get an error from the dead device.
const ERROR_TIMEOUT: Duration = Duration::from_secs(10);

/// Kills the active process `times` times, at first that of radiator 1 with the volume mounted at `mount`. Returns the
/// failover times in s.
pub fn run(home: &mut VolumeHome, mut mount: PathBuf, times: usize, log: &dyn Fn(&str)) -> Result<Vec<f64>> {
    let mut samples = Vec::new();
    for time in 0..times {
        let active = NODES[time % NODES.len()];
        let next = NODES[(time + 1) % NODES.len()];
        let (taken, new_mount) = fail_over(home, &mount, active, next, time)?;
        log(&format!("failover {} of {times}: {:.3} s", time + 1, taken.as_secs_f64()));
        samples.push(taken.as_secs_f64());
        mount = new_mount;
        home.launch(active)?;
        home.until_in_sync()?;
    }
    Ok(samples)
}

/// Causes one failover. Returns its time and the new mount point.
fn fail_over(
    home: &mut VolumeHome,
    mount: &Path,
    active: u64,
    next: u64,
    time: usize,
) -> Result<(Duration, PathBuf)> {
    let dir = mount.join("takeover");
    let is_over = AtomicBool::new(false);
    let (taken, new_mount, acknowledged) = std::thread::scope(|scope| -> Result<_> {
        let delivering =
            scope.spawn(|| deliver_until(&dir, &format!("run{time}"), &|| is_over.load(Ordering::Relaxed)));
        std::thread::sleep(KILL_DELAY);

        let killed = home.kill9(active);
        let began = Instant::now();
        let promoted = killed.and_then(|()| home.promote(next, Some(active)));
        let taken = began.elapsed();

        // Every deliverer must get an error when the dead device ends. One without an error would have written to
        // nowhere.
        let failed = wait_until(ERROR_TIMEOUT, || delivering.is_finished());
        is_over.store(true, Ordering::Relaxed);
        let (acknowledged, error) =
            delivering.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        let new_mount = promoted?;
        ensure!(failed && error.is_some(), "the deliverers did not notice that the device is gone");
        Ok((taken, new_mount, acknowledged))
    })?;

    ensure!(!acknowledged.is_empty(), "nothing was delivered before the kill");
    let moved = |path: &PathBuf| -> Result<PathBuf> { Ok(new_mount.join(path.strip_prefix(mount)?)) };
    let moved_paths = acknowledged.iter().map(moved).collect::<Result<Vec<_>>>()?;
    let lost = missing(&moved_paths);
    ensure!(
        lost.is_empty(),
        "{} of {} messages are lost, such as {:?}",
        lost.len(),
        moved_paths.len(),
        lost[0]
    );

    let dir = new_mount.join("takeover");
    fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))?;
    Ok((taken, new_mount))
}
