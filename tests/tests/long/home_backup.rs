//! One `backup:` for the home covers an app that is added later, with its photos on a disk under `host:`.

use anyhow::{Result, ensure};
use thermidor_lab::home::Home;
use thermidor_lab::images::record;
use thermidor_lab::{Lab, Radiator};
use thermidor_tests::homes::apps::{APP_TIMEOUT_S, eventually, options_with_stand_ins, write_project_file};
use thermidor_tests::homes::places::{UsbDisk, add_backup, expect, recover, shell, typed, write_words};

const USB: &str = "/run/usb";
const DISK: &str = "/run/media/disk";

const YAML: &str = "home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  notes: { image: 'python:3.11-slim', init: true, command: [ sleep, infinity ], volumes: [ 'notes:/data' ] }
volumes: { notes: { size: 64m } }
";

const ALBUM: &str = "apps:
  album: { compose: apps/album, size: 64m, host: [ /run/media/disk ], backup: { exclude: [ thumbs, /photos/films ] } }
";

const COMPOSE: &str = r#"services:
  web:
    image: python:3.11-slim
    init: true
    command: sleep infinity
    volumes: [ "/run/media/disk:/photos", "data:/data" ]
volumes: { data: {} }
"#;

/// The files on the disk, without those of a restore.
fn files(machine: &Radiator) -> Result<String> {
    shell(machine, &format!("cd {DISK}; find * -type f | sort | xargs"))
}

#[test]
fn a_later_app_is_backed_up_with_its_host_folder_and_recovered() -> Result<()> {
    let name = format!("home-backup-{}", std::process::id());
    let mut home = Home::new(Lab::new(&name, &["salon", "neuf"], options_with_stand_ins()?)?, "salon");
    home.lab.engines_ready()?;
    home.init("maison", "salon", &["--slow=3"])?;
    let usb = UsbDisk::formatted(&home, "usb", "ext4")?;
    let disk = UsbDisk::formatted(&home, "disk", "ext4")?;

    let words = protect_the_home(&home, &usb)?;
    add_the_album(&home, &disk)?;
    restore_by_name(&home)?;
    a_database_is_backed_up_at_one_moment(&home)?;
    no_backup_without_the_disk(&home)?;
    recover_onto_an_empty_disk(&mut home, &usb, &words)
}

/// Returns the file with the words of the kit.
fn protect_the_home(home: &Home, usb: &UsbDisk) -> Result<String> {
    let salon = home.lab.radiator("salon")?;
    let check = || typed(salon, &["status", "--check"], "");

    ensure!(home.apply(&format!("{YAML}backup: {{ to: [ nowhere ] }}\n")).is_err());
    home.apply(YAML)?;
    home.wait(APP_TIMEOUT_S, "the notes to run", |status| status.runs_on("notes").is_some())?;
    eventually("the lack of a backup", || expect(check()?, false, "needs attention: notes has no backup"))?;

    usb.plug(salon, USB)?;
    expect(add_backup(salon, &[USB], "")?, true, "+ backup of notes: volume notes, ")?;
    expect(check()?, false, "needs attention: no recovery kit is printed")?;
    let words = write_words(home)?;
    eventually("a protected home", || expect(check()?, true, ""))?;
    Ok(words)
}

fn add_the_album(home: &Home, disk: &UsbDisk) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    disk.plug(salon, DISK)?;
    let fill =
        "mkdir -p 2026/thumbs films; echo sea >2026/sea; echo s >2026/thumbs/sea; truncate -s 6G films/long";
    shell(salon, &format!("cd {DISK}; {fill}"))?;

    write_project_file(home, "album/compose.yaml", COMPOSE)?;
    let file = salon.dir().join("home.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file)? + ALBUM)?;

    let file = file.display().to_string();
    expect(typed(salon, &["apply", &file], "")?, false, "+ backup of album: /run/media/disk, 6.0 GiB")?;
    expect(typed(salon, &["apply", &file, "--yes"], "")?, true, "Applied")?;
    home.wait(APP_TIMEOUT_S, "the album to run", |status| status.runs_on("album").is_some())?;
    expect(typed(salon, &["backup", "run", "album"], "")?, true, "album at disk: done")?;

    let copy = salon.dir().join("copy").display().to_string();
    expect(typed(salon, &["restore", "album", DISK, "--to", &copy], "")?, true, "")?;
    let copied = shell(salon, &format!("cd {copy}; find . -type f"))?;
    ensure!(copied == "./host@run@media@disk/2026/sea", "{copied}");
    Ok(())
}

fn restore_by_name(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let restore = |args: &[&str], expected| {
        expect(typed(salon, &[&["restore", "album", "--yes"], args].concat(), "")?, true, expected)
    };
    shell(salon, &format!("cd {DISK}; rm -r films 2026/*; echo hill >2026/hill"))?;

    expect(typed(salon, &["restore", "album"], "y\n")?, false, "nothing was changed")?;
    restore(&[], "/run/media/disk stays as it is")?;
    expect(typed(salon, &["restore", "album", "--keep"], "y\n")?, false, "add `--yes`")?;
    restore(&["--keep"], "")?;
    ensure!(files(salon)? == "2026/hill");

    restore(&["/photos/2026"], "1 file is back")?;
    ensure!(files(salon)? == "2026/hill 2026/sea");

    restore(&[DISK, "--replace"], "--undo")?;
    ensure!(files(salon)? == "2026/sea");
    restore(&["--undo"], "")?;
    restore(&["--keep"], "")?;
    ensure!(files(salon)? == "2026/hill 2026/sea");
    ensure!(shell(salon, &format!("ls -A {DISK} | xargs"))? == "2026 lost+found");
    Ok(())
}

/// The app writes the same count to a database and to its log, one after the other. restic reads a large file
/// between them.
fn a_database_is_backed_up_at_one_moment(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let writer = r#"import itertools, os
os.makedirs("/photos/db"); os.chdir("/photos/db")
open("a.db-data", "wb").write(os.urandom(8 << 20))
files = [os.open(name, os.O_CREAT | os.O_WRONLY) for name in ("a.db", "a.db-wal")]
for count in itertools.count():
    for file in files:
        os.pwrite(file, b"SQLite format 3\0%4080d" % count, 0)"#;

    salon.run("docker", &["exec", "-d", "thermidor.maison.album.web", "python3", "-c", writer])?;
    eventually("the database", || shell(salon, &format!("test -s {DISK}/db/a.db-wal")))?;
    expect(typed(salon, &["backup", "run", "album"], "")?, true, "album at disk: done")?;

    let copy = salon.dir().join("moment").display().to_string();
    expect(typed(salon, &["restore", "album", DISK, "--to", &copy], "")?, true, "")?;
    let count = |file: &str| -> Result<u64> {
        Ok(shell(salon, &format!("tail -c 30 {copy}/*/db/{file}"))?.trim().parse()?)
    };
    let main = count("a.db")?;
    let log = count("a.db-wal")?;
    ensure!(main == log || main == log + 1, "the database is at {main}, and its log at {log}");

    eventually("the copy to be removed", || {
        shell(salon, r#"test -z "$(ls "$THERMIDOR_DATA"/backup/copies; grep backup/stage /proc/mounts)""#)
    })?;

    expect(typed(salon, &["restart", "album"], "")?, true, "")?;
    shell(salon, &format!("rm -r {DISK}/db"))?;
    expect(typed(salon, &["backup", "run", "album"], "")?, true, "album at disk: done")
}

fn no_backup_without_the_disk(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    eventually("a backup of all", || {
        expect(typed(salon, &["backup", "run"], "")?, true, "album at disk: done")
    })?;

    shell(salon, &format!("umount --lazy {DISK}"))?;
    expect(typed(salon, &["backup", "run", "album"], "")?, false, "no file system mounted at /run/media/disk")
}

fn recover_onto_an_empty_disk(home: &mut Home, usb: &UsbDisk, words: &str) -> Result<()> {
    let empty = UsbDisk::formatted(home, "empty", "ext4")?;
    let salon = home.lab.radiator("salon")?;
    let neuf = home.lab.radiator("neuf")?;

    shell(salon, &format!("until umount {USB}; do sleep 0.2; done"))?;
    salon.power_off()?;
    usb.plug(neuf, USB)?;
    empty.plug(neuf, DISK)?;

    let contents = || shell(neuf, &format!("find {USB} -type f -printf '%p %s %T@\\n' | sort"));
    let before = contents()?;
    let listen = home.listener("neuf")?;
    let rehearsal = ["recover", "--kit", words, "--from", USB, "--radiator", "salon", "--listen", &listen];
    expect(typed(neuf, &rehearsal, "")?, false, "album would be restored")?;
    ensure!(contents()? == before, "the rehearsal has written to the place");

    ensure!(recover(home, words, USB, "")?.contains("album needs /run/media/disk"));
    eventually("the folder to be accepted", || home.run_here(&["service", "accept-folders", "album"]))?;
    home.wait(APP_TIMEOUT_S, "the album to run again", |status| status.runs_on("album").is_some())?;
    ensure!(files(home.lab.radiator("neuf")?)? == "2026/hill 2026/sea");
    Ok(())
}

#[test]
fn add_waits_for_a_version_that_its_file_changes_too() -> Result<()> {
    let yaml = "home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  diary:
    image: thermidor/record:1
    command: [ sh, -c, 'test -z $$BROKEN && exec sleep infinity' ]
    stop_grace_period: 1s
    volumes: [ 'diary:/data' ]
volumes: { diary: { size: 64m } }
";
    let home = Home::new(thermidor_tests::lab("add-waits", &["salon"], &[record()])?, "salon");
    home.form()?;
    home.apply(yaml)?;
    home.wait(APP_TIMEOUT_S, "the diary to run", |status| status.runs_on("diary").is_some())?;

    let salon = home.lab.radiator("salon")?;
    shell(
        salon,
        "docker commit --change 'ENV BROKEN=1' $(docker create thermidor/record:1) thermidor/record:2",
    )?;
    std::fs::write(salon.dir().join("home.yaml"), yaml.replace("record:1", "record:2"))?;
    UsbDisk::formatted(&home, "usb", "ext4")?.plug(salon, USB)?;
    expect(add_backup(salon, &[USB], "")?, false, "diary went back")
}
