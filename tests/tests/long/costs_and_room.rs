//! Work that the home leaves out: a backup when nothing was written, and a write for which a replica has no room.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use thermidor_api::backups::BackupLine;
use thermidor_host::disk_space::DiskSpace;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::{declare_apps, eventually, in_part, radiator_of, wait_until_whole};
use thermidor_tests::homes::places::{UsbDisk, add_backup, expect, shell, typed};
use thermidor_tests::homes::recovery::json_output;
use thermidor_tests::homes::uploads::{PLAIN_APP, form_with_disks};

const APP: &str = PLAIN_APP.name;
const MIB: u64 = 1 << 20;
/// This is long, because neither the first backup of a day nor the one after a prune is skipped.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(360);

#[test]
fn a_backup_is_skipped_until_the_app_writes_and_a_small_disk_refuses_a_large_write() -> Result<()> {
    let home = form_with_disks("room", &thermidor_tests::program("thermidor")?)?;
    declare_apps(&home, &[&PLAIN_APP.entry("uploads", "size: 1g")])?;
    wait_until_whole(&home, APP)?;
    in_part(&home, APP, "server", "head -c 100M /dev/urandom >/data/film")?;

    let salon = home.lab.radiator("salon")?;
    let disk = UsbDisk::formatted(&home, "usb", "ext4")?;
    disk.plug(salon, "/run/usb")?;
    expect(add_backup(salon, &["/run/usb"], "")?, true, "plain at disk: done")?;

    a_write_without_fsync_ends_the_skipping(&home)?;
    a_standby_without_room_refuses_cp_and_restore(&home)
}

fn a_write_without_fsync_ends_the_skipping(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let hourly = std::fs::read_to_string(salon.dir().join("home.yaml"))?;
    ensure!(hourly.contains("every: 1h"), "{hourly}");
    home.apply(&hourly.replace("every: 1h", "every: 1m"))?;
    let skipped = wait_for_backup(home, "a backup to be skipped", |line| line.proved_ms > line.made_ms)?;

    in_part(home, APP, "server", "echo unsynced >/data/note")?;
    let next = wait_for_backup(home, "the next backup", |line| line.proved_ms > skipped.proved_ms)?;
    ensure!(next.made_ms > skipped.made_ms, "it was skipped: {next:?}");
    home.apply(&hourly)?;

    in_part(home, APP, "server", "rm /data/note")?;
    expect(typed(salon, &["restore", APP, "/data/note", "--yes"], "")?, true, "")?;
    ensure!(in_part(home, APP, "server", "cat /data/note")? == "unsynced");
    Ok(())
}

fn a_standby_without_room_refuses_cp_and_restore(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let active = radiator_of(home, APP)?.name();
    let standby = home.lab.radiators().iter().find(|it| ![active, "salon"].contains(&it.name()));
    let standby = standby.context("a standby")?;

    in_part(home, APP, "server", "rm /data/film")?;

    let data = standby.paths()?.data;
    let filler = std::fs::File::create(data.join("filler"))?;
    let length = DiskSpace::of(&data)?.free - 120 * MIB;
    rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), 0, length)?;
    eventually("the full disk to be reported", || {
        let status = json_output(home, "salon", &["status", "-o", "json"])?;
        let mut radiators = status["radiators"].as_array().into_iter().flatten();
        let line = radiators.find(|it| it["name"] == standby.name()).context("the standby")?;
        ensure!(line["disk_free_bytes"].as_u64().is_some_and(|free| free < 150 * MIB), "{line}");
        Ok(())
    })?;

    let refusal = format!("the disk of {} has", standby.name());
    let file = salon.dir().join("second-film").display().to_string();
    shell(salon, &format!("head -c 100M /dev/urandom >{file}"))?;
    expect(typed(salon, &["cp", &file, &format!("{APP}:/data/")], "")?, false, &refusal)?;
    expect(typed(salon, &["restore", APP, "/data/film", "--yes"], "")?, false, &refusal)?;
    ensure!(in_part(home, APP, "server", "find /data -size +1M")?.is_empty());
    wait_until_whole(home, APP)
}

fn wait_for_backup(home: &Home, what: &str, is_reached: impl Fn(&BackupLine) -> bool) -> Result<BackupLine> {
    let reached = || -> Result<Option<BackupLine>> {
        std::thread::sleep(Duration::from_millis(500));
        let items = json_output(home, "salon", &["backup", "ls", "-o", "json"])?["items"].take();
        let lines: Vec<BackupLine> = serde_json::from_value(items)?;
        Ok(lines.into_iter().find(|line| line.subject == APP && is_reached(line)))
    };
    // The home may not answer for a moment.
    Ok(until(BACKUP_TIMEOUT, what, || Ok(reached().inspect_err(|e| println!("{e:#}")).unwrap_or_default()))?)
}
