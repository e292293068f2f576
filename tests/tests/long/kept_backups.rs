//! A volume loses files. Its backups go on at five places, and the last one from before is kept until a person has the
//! files back.

use anyhow::{Context, Result, ensure};
use std::os::unix::fs::FileExt;
use std::process::Command;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::homes::output::await_output;
use thermidor_tests::homes::places::{UsbDisk, add_backup, expect, typed};
use thermidor_tests::homes::recovery::{in_notes, json_output};

const SALON: &str = "salon";
const MIB: u64 = 1 << 20;
const FILES: usize = 40;
const YAML: &str = "\
home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  notes:
    image: debian:trixie-slim
    command: [ sleep, infinity ]
    volumes: [ 'notes:/data' ]
    stop_grace_period: 1s
volumes: { notes: { size: 64m } }
";

/// Runs a command that must succeed, and returns all that it has printed.
fn run(home: &Home, command: &str) -> Result<String> {
    let args = Vec::from_iter(command.trim_start_matches("thermidor ").split(' '));
    let (has_succeeded, printed) = typed(home.lab.radiator(SALON)?, &args, "")?;
    ensure!(has_succeeded, "{printed}");
    Ok(printed)
}

/// Returns the command in `advice` that begins with `start`.
fn advised_command<'a>(advice: &'a str, start: &str) -> Result<&'a str> {
    advice.split('`').find(|words| words.starts_with(start)).with_context(|| format!("{start}: {advice}"))
}

fn count_letters(home: &Home) -> Result<usize> {
    Ok(in_notes(home, SALON, "cat /data/letters/* | wc -l")?.parse()?)
}

/// The places that have a kept backup.
fn places_that_keep(home: &Home) -> Result<Vec<String>> {
    let history = json_output(home, SALON, &["backup", "ls", "notes", "-o", "json"])?;
    let kept = history["items"].as_array().into_iter().flatten().filter(|line| line["kept"].is_array());
    let mut places = Vec::from_iter(kept.filter_map(|line| line["friend"].as_str().map(str::to_owned)));
    places.sort();
    Ok(places)
}

fn five_places_are_served_beside_other_snapshots(home: &Home) -> Result<()> {
    let salon = home.lab.radiator(SALON)?;
    for number in 1..=5 {
        let name = format!("disk{number}");
        let path = format!("/run/usb{number}");
        UsbDisk::formatted(home, &name, "ext4")?.plug(salon, &path)?;
        expect(add_backup(salon, &[&path, "--name", &name], "")?, true, "done")?;
    }

    let yaml = std::fs::read_to_string(salon.dir().join("home.yaml"))?;
    home.apply(&yaml.replace("every: 1h", "every: 1h, drill: never"))?;

    // The last snapshot is what a killed export leaves.
    for name in ["one", "two", "three", "four", "export-1790000000000"] {
        run(home, &format!("volume snapshot notes --name {name}"))?;
    }
    run(home, "volume mount-snapshot notes export-1790000000000")?;
    ensure!(run(home, "backup run notes")?.matches(": done").count() == 5);
    Ok(())
}

/// Destroys a block of the inode table, and lets the kernel find that.
fn damage(home: &Home) -> Result<()> {
    run(home, "stop notes")?;
    await_output(home, SALON, &["explain", "notes"], "notes was stopped by command")?;

    let image = home.lab.radiator(SALON)?.paths()?.volume("notes").join("image");
    let device = format!("{}?offset={MIB}", image.display());
    let place = output(Command::new("debugfs").args(["-R", "imap /letters/20", &device]))?;
    let block = place.split("located at block ").nth(1).and_then(|rest| rest.split(',').next());
    let offset = MIB + 1024 * block.context(place.clone())?.parse::<u64>()?;

    let file = std::fs::File::options().write(true).open(image)?;
    file.write_all_at(&[7; 1024], offset)?;
    Ok(file.sync_all()?)
}

/// Returns the names of the files that the export could not save.
fn export_saves_the_rest(home: &Home) -> Result<Vec<String>> {
    let salon = home.lab.radiator(SALON)?;
    let folder = salon.dir().join("exported");
    let exported = typed(salon, &["export", "notes", &folder.display().to_string()], "")?;
    expect(exported, false, "has all that is readable of notes")?;

    let list = std::fs::read_to_string(folder.join("unreadable-files.txt"))?;
    let lost =
        list.lines().filter_map(|line| Some(line.strip_prefix("data/notes/")?.split(':').next()?.to_owned()));
    let lost = Vec::from_iter(lost);
    ensure!(lost.contains(&"letters/20".to_owned()), "{list}");
    ensure!(folder.join("data/notes/letters").read_dir()?.count() + lost.len() == FILES, "{list}");
    ensure!(!run(home, "volume snapshots notes")?.contains("export-"), "the killed export's snapshot stays");
    Ok(lost)
}

fn the_advice_after_a_repair_works_after_newer_backups(home: &Home, lost: &[String]) -> Result<()> {
    run(home, "start notes")?;
    home.wait(120, "the notes to run", |status| status.runs_on("notes").is_some())?;

    let advice = run(home, "volume repair notes")?;
    ensure!(lost.iter().all(|name| advice.contains(&format!("  {name}\n"))), "{advice}");
    home.wait(120, "the notes to run", |status| status.runs_on("notes").is_some())?;
    ensure!(count_letters(home)? == FILES - lost.len());

    run(home, "backup run notes --to disk1")?;
    run(home, "backup run notes --to disk5")?;
    run(home, "backup forget notes --older-than 1s --yes")?;
    ensure!(places_that_keep(home)? == ["disk1", "disk2", "disk3", "disk4", "disk5"]);
    ensure!(run(home, "backup ls notes")?.contains("kept: the last before the repair of notes"));

    let restore = advised_command(&advice, "thermidor restore")?;
    await_output(home, SALON, &["status"], restore)?;
    await_output(home, SALON, &["events"], restore)?;
    let id = restore.rsplit(' ').next().context("the snapshot")?;
    ensure!(run(home, "restore notes --path notes/letters")?.contains(&format!("`--snapshot {id}`")));
    run(home, restore)?;
    ensure!(count_letters(home)? == FILES);

    run(home, advised_command(&advice, "thermidor backup release")?)?;
    ensure!(places_that_keep(home)?.is_empty());
    ensure!(run(home, "backup forget notes --at disk1 --older-than 1s --yes")?.contains("deleted 1 backup"));
    Ok(())
}

fn the_backup_before_a_shrinking_is_kept(home: &Home) -> Result<()> {
    run(home, "backup run notes --to disk1")?;
    in_notes(home, SALON, "rm /data/letters/[1-3]*")?;
    run(home, "backup run notes --to disk1")?;
    run(home, "backup forget notes --at disk1 --older-than 1s --yes")?;

    let events = await_output(home, SALON, &["events"], "restores the fuller one")?;
    let advice = events.split("contains far less").nth(1).context("the event")?;
    run(home, &format!("{} --path letters", advised_command(advice, "thermidor restore")?))?;
    ensure!(count_letters(home)? == FILES);
    run(home, "backup release notes").map(drop)
}

fn a_kept_backup_with_a_rotten_file_keeps_the_rest(home: &Home) -> Result<()> {
    in_notes(home, SALON, "head -c 300000 /dev/urandom >/data/film")?;
    run(home, "backup run notes --to disk3")?;
    in_notes(home, SALON, "rm /data/film")?;
    run(home, "backup run notes --to disk3")?;

    let salon = home.lab.radiator(SALON)?;
    let rot = "echo rotten | dd of=$(find /run/usb3 -type f -size +200k) bs=1k seek=100 conv=notrunc";
    salon.run("sh", &["-ec", rot])?;
    run(home, "backup repair notes --at disk3 --yes")?;

    let listed = run(home, "backup ls notes")?;
    let line = listed.lines().find(|line| line.contains("damaged, kept")).context(listed.clone())?;
    let id = line.split_whitespace().next().context("its id")?;
    ensure!(run(home, "backup ls")?.contains(&format!("`thermidor backup release notes {id}`")));
    let folder = salon.dir().join("salvaged");
    let (_, printed) =
        typed(salon, &["restore", "notes", "--snapshot", id, "--to", &folder.display().to_string()], "")?;
    ensure!(
        printed.contains("film") && folder.join("notes/letters").read_dir()?.count() == FILES,
        "{printed}"
    );
    run(home, &format!("backup release notes {id}")).map(drop)
}

fn the_backup_before_a_rescue_is_kept_and_named(home: &Home) -> Result<()> {
    let salon = home.lab.radiator(SALON)?;
    salon.unit("run", |unit| unit.down())??;
    run(home, "rescue --others-are-unplugged")?;
    salon.unit("run", |unit| unit.up())?;
    home.wait(120, "the notes to run", |status| status.runs_on("notes").is_some())?;

    run(home, "backup run notes --to disk2")?;
    run(home, "backup forget notes --at disk2 --older-than 1s --yes")?;
    ensure!(places_that_keep(home)?.contains(&"disk2".to_owned()));

    let events = await_output(home, SALON, &["events"], "from before the rescue")?;
    let advice = events.split("from before the rescue").nth(1).context("the event")?;
    run(home, advised_command(advice, "thermidor backup release")?)?;
    ensure!(places_that_keep(home)?.is_empty());
    Ok(())
}

#[test]
fn the_last_backup_before_a_repair_a_shrinking_or_a_rescue_is_kept_until_it_is_released() -> Result<()> {
    let home = Home::new(thermidor_tests::lab("kept", &[SALON], &home_images())?, SALON);
    home.init("maison", SALON, &["--slow=3"])?;
    home.apply(YAML)?;
    home.wait(120, "the notes to run", |status| status.runs_on("notes").is_some())?;
    in_notes(
        &home,
        SALON,
        &format!("mkdir /data/letters; for n in $(seq {FILES}); do echo $n >/data/letters/$n; done"),
    )?;

    five_places_are_served_beside_other_snapshots(&home)?;
    damage(&home)?;
    let lost = export_saves_the_rest(&home)?;
    the_advice_after_a_repair_works_after_newer_backups(&home, &lost)?;
    the_backup_before_a_shrinking_is_kept(&home)?;
    a_kept_backup_with_a_rotten_file_keeps_the_rest(&home)?;
    the_backup_before_a_rescue_is_kept_and_named(&home)
}
