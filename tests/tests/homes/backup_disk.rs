//! One USB disk serves a home of two radiators, whatever people do with it.

use anyhow::{Result, ensure};
use thermidor_lab::Radiator;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::homes::output::await_output;
use thermidor_tests::homes::places::{UsbDisk, add_backup, expect, recover, shell, typed, write_words};
use thermidor_tests::homes::recovery::{in_notes, json_output};

const USB: &str = "/run/usb";
const YAML: &str = "\
home: maison
radiators: { salon: { heats: room, power: 250 }, bureau: { heats: room, power: 250 } }
services:
  notes:
    image: debian:trixie-slim
    command: [ sleep, infinity ]
    volumes: [ 'notes:/data' ]
    stop_grace_period: 1s
    place: { only: [salon] }
  unborn:
    image: localhost:1/none
    volumes: [ 'unborn:/data' ]
volumes: { notes: { size: 128m }, unborn: { size: 64m } }
";

/// The texts of the problems with backups.
fn problems(home: &Home) -> Result<Vec<String>> {
    let status = json_output(home, "salon", &["status", "-o", "json"])?;
    let all = status["problems"].as_array().into_iter().flatten();
    Ok(all.filter(|it| it["code"] == "backup-at-risk").map(|it| it["text"].to_string()).collect())
}

fn fails_with_one_problem(home: &Home, expected: &str) -> Result<()> {
    expect(typed(home.lab.radiator("salon")?, &["backup", "run"], "")?, false, expected)?;
    let problems = problems(home)?;
    ensure!(matches!(&problems[..], [only] if only.contains(expected)), "{problems:?}");
    Ok(())
}

/// Unmounts the disk. It retries, because a scheduled task may be using the disk.
fn unplug(machine: &Radiator) -> Result<()> {
    shell(machine, &format!("until umount {USB}; do sleep 0.2; done")).map(drop)
}

fn write_notes(home: &Home) -> Result<String> {
    in_notes(
        home,
        "salon",
        "dd if=/dev/urandom of=/data/it bs=1M count=20 conv=fsync 2>/dev/null; sha256sum /data/it",
    )
}

#[test]
fn a_disk_is_moved_swapped_filled_and_given_a_new_kit() -> Result<()> {
    let lab = thermidor_tests::lab("usb", &["salon", "bureau", "neuf"], &home_images())?;
    let mut home = Home::new(lab, "salon");
    home.init("maison", "salon", &["--slow=3"])?;
    home.join("bureau", &[])?;
    home.start_units("bureau", true)?;
    home.apply(YAML)?;
    home.wait(120, "the notes to run", |status| status.runs_on("notes").is_some())?;

    let salon = home.lab.radiator("salon")?;
    let bureau = home.lab.radiator("bureau")?;
    let disk = UsbDisk::formatted(&home, "usb", "ext4")?;
    let other = UsbDisk::formatted(&home, "other", "ext4")?;
    write_notes(&home)?;

    // A plain folder is refused, and a mounted disk is accepted.
    let empty = salon.dir().join("usb");
    std::fs::create_dir(&empty)?;
    expect(add_backup(salon, &[&empty.display().to_string()], "")?, false, "no disk or share is mounted")?;
    ensure!(empty.read_dir()?.count() == 0);
    disk.plug(salon, USB)?;
    expect(add_backup(salon, &[USB], "")?, true, "notes at disk: done: 1 file, 20.0 MiB")?;
    ensure!(problems(&home)?.is_empty(), "{:?}", problems(&home));

    // Another disk at the same mount point is not written to.
    unplug(salon)?;
    other.plug(bureau, USB)?;
    fails_with_one_problem(&home, "its disk is not mounted at /run/usb")?;
    expect(add_backup(bureau, &[USB], "")?, false, "its disk is not mounted")?;
    ensure!(
        [salon, bureau].map(|it| shell(it, &format!("ls {USB}")).ok())
            == ["", "lost+found"].map(|it| Some(it.into()))
    );

    // The right disk works on the other radiator too.
    unplug(bureau)?;
    disk.plug(bureau, USB)?;
    write_notes(&home)?;
    let yaml = std::fs::read_to_string(salon.dir().join("home.yaml"))?;
    home.apply(&yaml.replace("every: 1h", "every: 1h, retry: 1s, drill: never"))?;
    thermidor_lab::command::until(std::time::Duration::from_secs(180), "the next retry", || {
        std::thread::sleep(std::time::Duration::from_millis(500));
        Ok(problems(&home).ok().filter(Vec::is_empty))
    })?;
    expect(typed(salon, &["backup", "check"], "")?, true, "notes at disk: done")?;
    ensure!(!shell(bureau, &format!("ls {USB}/thermidor"))?.contains("unborn"));

    // The disk becomes read-only, and then full.
    shell(bureau, &format!("until mount -o remount,ro {USB}; do sleep 0.2; done"))?;
    fails_with_one_problem(&home, "it is read-only")?;
    shell(bureau, &format!("mount -o remount,rw {USB}; fallocate -l 250M {USB}/films"))?;
    let sum = write_notes(&home)?;
    fails_with_one_problem(&home, "it is full")?;

    let forget = |age| typed(salon, &["backup", "forget", "notes", "--older-than", age, "--yes"], "");
    expect(forget("90d")?, true, "no backup is that old")?;
    expect(forget("1s")?, true, "notes at disk: deleted ")?;
    expect(typed(salon, &["backup", "check"], "")?, true, "done")?;
    ensure!(problems(&home)?.len() == 1 && !home.run_here(&["events"])?.contains(": Backups need attention"));
    shell(bureau, &format!("rm {USB}/films"))?;

    // The recovery kit is replaced.
    home.run_here(&["kit", "replace", "--yes"])?;
    await_output(&home, "salon", &["events"], "the new recovery kit opens the backups at disk")?;
    for subject in ["home-itself", "notes"] {
        expect(typed(salon, &["backup", "run", subject], "")?, true, "at disk: done")?;
    }
    ensure!(
        problems(&home)?.is_empty()
            && shell(
                bureau,
                &format!("find {USB}/thermidor/notes/keys {USB}/thermidor/home-itself/keys -type f | wc -l")
            )? == "2"
    );

    let misspelt = home.apply(&yaml.replace("to: [ disk ]", "to: [ disk, dsik ]"));
    ensure!(misspelt.is_err_and(|e| format!("{e:#}").contains("names dsik, but there is no such place")));

    // The home is lost, and is recovered from the read-only disk.
    let words = write_words(&home)?;
    salon.power_off()?;
    bureau.power_off()?;
    disk.plug(home.lab.radiator("neuf")?, USB)?;
    shell(home.lab.radiator("neuf")?, &format!("mount -o remount,ro {USB}"))?;
    recover(&mut home, &words, USB, "")?;
    home.wait(180, "the notes to run", |status| status.runs_on("notes").is_some())?;
    ensure!(in_notes(&home, "neuf", "sha256sum /data/it")? == sum);
    Ok(())
}

#[test]
fn two_disks_take_turns_at_one_mount_point() -> Result<()> {
    let home = Home::new(thermidor_tests::lab("turns", &["salon"], &home_images())?, "salon");
    home.init("maison", "salon", &["--slow=3"])?;
    home.apply(&YAML.replace(", bureau: { heats: room, power: 250 }", ""))?;
    home.wait(120, "the notes to run", |status| status.runs_on("notes").is_some())?;

    let salon = home.lab.radiator("salon")?;
    let red = UsbDisk::formatted(&home, "red", "ext4")?;
    let blue = UsbDisk::formatted(&home, "blue", "ext4")?;
    let back_up = || typed(salon, &["backup", "run"], "");

    red.plug(salon, USB)?;
    expect(add_backup(salon, &[USB], "")?, true, "notes at disk: done")?;
    let second_disk = [USB, "--takes-turns-with", "disk"];
    expect(add_backup(salon, &second_disk, "")?, false, "put the new disk in its place")?;
    unplug(salon)?;
    blue.plug(salon, USB)?;
    expect(add_backup(salon, &second_disk, "")?, true, "notes at disk2: done")?;

    expect(back_up()?, true, "disk is away, which is no failure")?;
    ensure!(problems(&home)?.is_empty(), "{:?}", problems(&home));
    let list = home.run_here(&["backup", "ls"])?;
    ensure!(list.contains("away") && !list.contains("failing"), "{list}");

    unplug(salon)?;
    expect(back_up()?, false, "plug the disk in and mount it at /run/usb")?;
    red.plug(salon, USB)?;
    expect(back_up()?, true, "disk2 is away, which is no failure")?;
    ensure!(problems(&home)?.is_empty(), "{:?}", problems(&home));
    Ok(())
}
