//! The repair of a damaged inode, beside e2fsck alone on the plain folder's disk.

use super::photo_library::{PHOTOS, PhotoLibrary};
use super::{HouseholdReport, MIB};
use crate::volumes::rounds::{in_turn, rounds};
use crate::volumes::slow_disk::write_back;
use crate::volumes::tool::tool;
use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};
use thermidor_host::disk_space::DiskSpace;
use thermidor_volume::health::{Checked, FullCheck};
use thermidor_volume::image::header::DATA_OFFSET;

pub const PAUSE: &str = "repair_pause";
pub const ROOM: &str = "repair_room";

const E2FSCK: &str = "e2fsck with an undo file";
/// The exit code of e2fsck after a repair.
const ERRORS_CORRECTED: i32 = 1;

#[derive(Debug, Clone, Copy, Default)]
struct RepairCost {
    /// From the unmount until the file system is mounted again.
    pause_s: f64,
    /// What is kept to undo the repair.
    room_mib: f64,
}

pub fn measure(library: &PhotoLibrary, report: &mut HouseholdReport) -> Result<()> {
    for round in rounds()? {
        let mut costs = [RepairCost::default(); 2];
        for side in in_turn(round, [0, 1]) {
            let mount = &library.mounts()[side];
            let photo = mount.join(PHOTOS).join("0");
            // This invalidates the checksum over its inode, by which the damage would pass for bit rot on every replica.
            File::open(&photo)?.set_modified(SystemTime::now())?;
            write_back(mount)?;

            costs[side] = if side == 0 { repair_volume(library)? } else { repair_folder(library)? };
            let links = photo.metadata()?.nlink();
            ensure!(links == 1, "the first photo still has {links} links in {}", mount.display());
        }

        let [ours, theirs] = costs;
        println!("  round {round}, a repair: {ours:.2?}, e2fsck {theirs:.2?}");
        report.add(&library.size.figure(PAUSE), ours.pause_s, Some((E2FSCK, theirs.pause_s)), None);
        report.add(&library.size.figure(ROOM), ours.room_mib, Some((E2FSCK, theirs.room_mib)), None);
    }
    Ok(())
}

/// Writes a wrong count of links into file systems that are not mounted. Returns how long that took, since it is no part
/// of a pause.
fn damage_first_photo(devices: &[String]) -> Result<Duration> {
    let began = Instant::now();
    // All replicas must stay equal, whatever times debugfs records.
    let now = format!("E2FSPROGS_FAKE_TIME={}", jiff::Timestamp::now().as_second());
    let request = format!("set_inode_field /{PHOTOS}/0 links_count 7");
    for device in devices {
        tool("env", &[&now, "debugfs", "-w", "-R", &request, device])?;
    }
    Ok(began.elapsed())
}

fn repair_volume(library: &PhotoLibrary) -> Result<RepairCost> {
    let home = &library.home;
    let active = home.active()?;
    let disk = &library.replica_disks[active as usize - 1];
    write_back(&disk.mount())?;
    let used_before = DiskSpace::of(&disk.mount())?.used;
    home.call(active, async |control| control.full_check(FullCheck { accept_loss: false }).await)?;

    let in_image = |image: &PathBuf| format!("{}?offset={DATA_OFFSET}", image.display());
    let devices: Vec<_> = home.images().iter().map(in_image).collect();

    let began = Instant::now();
    home.detach()?;
    let damage_time = damage_first_photo(&devices)?;
    home.promote(active, None)?;
    let pause_s = began.elapsed().saturating_sub(damage_time).as_secs_f64();

    write_back(&disk.mount())?;
    let room_bytes = DiskSpace::of(&disk.mount())?.used.saturating_sub(used_before);
    let health = home.status()?.health;
    ensure!(health.checked == Some(Checked::Repaired) && health.given_up.is_empty(), "no repair: {health:?}");
    let snapshot = health.snapshots.last().context("the repair can't be undone")?;
    home.call(active, async |control| control.remove_snapshot(snapshot.clone()).await)?;
    Ok(RepairCost { pause_s, room_mib: room_bytes as f64 / MIB as f64 })
}

fn repair_folder(library: &PhotoLibrary) -> Result<RepairCost> {
    let disk = &library.folder_disk;
    let undo = library.root.join("undo");

    let began = Instant::now();
    disk.detach()?;
    let damage_time = damage_first_photo(&[disk.device().display().to_string()])?;
    let checked = Command::new("e2fsck").args(["-f", "-y", "-z"]).arg(&undo).arg(disk.device()).output()?;
    disk.attach()?;
    let pause_s = began.elapsed().saturating_sub(damage_time).as_secs_f64();

    ensure!(checked.status.code() == Some(ERRORS_CORRECTED), "e2fsck has repaired nothing: {checked:?}");
    let room_mib = undo.metadata()?.len() as f64 / MIB as f64;
    std::fs::remove_file(&undo)?;
    Ok(RepairCost { pause_s, room_mib })
}
