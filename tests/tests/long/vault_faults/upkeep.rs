//! What a person does to keep backups in order: repairs them, declares how a service is held for them, and deletes
//! those of a service that is gone.

use anyhow::{Context, Result, ensure};
use std::os::unix::fs::FileExt;
use thermidor_tests::homes::friends::{FriendHomes, LONG_INTERVAL, MAISON, NOTES, files};

pub fn rotten_pack(homes: &FriendHomes) -> Result<()> {
    let (pack, _) =
        files(&homes.packs("plaine")?)?.into_iter().max_by_key(|(_, size)| *size).context("no pack")?;
    let whole = std::fs::read(&pack)?;
    let file = std::fs::File::options().write(true).open(&pack)?;
    file.write_all_at(b"rotten bytes", 100)?;

    homes.run_failing(&["backup", "check", NOTES, "--from", "plaine"])?;
    let warnings = homes.warnings()?;
    ensure!(warnings.contains("`thermidor backup repair notes --at plaine`"), "{warnings}");

    homes.run_ok(&["backup", "repair", NOTES, "--at", "plaine", "--yes"])?;
    let line = homes.backup_line("plaine")?;
    ensure!(line.failure.is_none() && line.proved_ms >= line.made_ms, "{line:?}");
    let events = homes.run_ok(&["events"])?;
    ensure!(
        events.contains(
            "damaged files: 1; backups that lack some files: 0; backups of which nothing is left: 0"
        ),
        "{events}"
    );

    // The pack stays on the disk for two weeks, and later steps expect every pack there to be whole.
    Ok(file.write_all_at(&whole, 0)?)
}

/// Adds a line to each volume in turn without fsync, and a last one to each when it is stopped.
const WRITER: &str = "trap 'for v in /v/*; do echo stopped >> $$v/log; done; exit' TERM; \
                      while :; do for v in /v/*; do echo line >> $$v/log; done; sleep 0.02; done";

/// Applies a home.yaml with the notes and a new service. Returns its name.
fn declare_wiki(homes: &FriendHomes, volumes: [(&str, &str); 2], mode: &str) -> Result<String> {
    homes.set_backup_interval(LONG_INTERVAL)?;
    let file = homes.home.lab.radiator(MAISON[0])?.dir().join("home.yaml");
    let mounts = volumes.map(|(name, _)| format!("\"{name}:/v/{name}\"")).join(", ");
    let declared = volumes.map(|(name, keys)| format!("{name}: {{ {keys} }}")).join(", ");
    let name = format!("wiki-{}", volumes[0].0);
    let wiki = format!(
        "  {name}:\n    image: debian:trixie-slim\n    command: [ sh, -c, \"{WRITER}\" ]\n    volumes: [ {mounts} ]\n    \
         backup: {{ every: 12h, to: [alpes], drill: never, retry: 5s, while: {mode} }}\nvolumes: {{ {declared}, "
    );

    std::fs::write(&file, std::fs::read_to_string(&file)?.replace("\nvolumes: { ", &format!("\n{wiki}")))?;
    homes.run_ok(&["apply", &file.to_string_lossy(), "--yes"])?;
    Ok(name)
}

/// Backs a new service up while it writes, and returns its name and the logs of its volumes in that backup.
fn backed_up_logs(
    homes: &FriendHomes,
    volumes: [(&str, &str); 2],
    mode: &str,
) -> Result<(String, Vec<String>)> {
    let name = declare_wiki(homes, volumes, mode)?;
    let length = || -> Result<u64> {
        let status = homes.home.wait(120, "the wiki to run", |s| s.runs_on(&name).is_some())?;
        let active = homes.home.lab.radiator(status.runs_on(&name).context("it runs")?)?;
        Ok(active.paths()?.volume(volumes[1].0).join("mnt/log").metadata()?.len())
    };
    let before = homes.wait_for("the wiki to write", || Ok(Some(length()?).filter(|length| *length > 0)))?;

    // Its volumes may still be on their way to the standby.
    homes
        .wait_for("a backup of the wiki", || Ok(homes.run(&["backup", "run", &name])?.done.then_some(())))?;
    let to = homes.home.lab.radiator(MAISON[0])?.dir().join(&name);
    homes.run_ok(&["restore", &name, "--to", &to.to_string_lossy()])?;
    let logs = volumes.iter().map(|(volume, _)| std::fs::read_to_string(to.join(volume).join("log")));
    let logs = logs.collect::<Result<Vec<_>, _>>()?;

    let captured = logs[1].len() as u64;
    ensure!(captured >= before, "{captured} bytes of {before} that were written before the backup");
    homes.wait_for("the wiki to go on", || Ok((length()? > captured).then_some(())))?;
    Ok((name, logs))
}

pub fn service_of_several_volumes(homes: &FriendHomes) -> Result<()> {
    let (_, logs) = backed_up_logs(homes, [("a", "size: 16m"), ("b", "size: 16m")], "stopped")?;
    ensure!(logs.iter().all(|log| log.ends_with("stopped\n")), "{logs:?}");

    let (name, logs) = backed_up_logs(homes, [("c", "size: 16m"), ("d", "replication: none")], "paused")?;
    let lines: Vec<_> = logs.iter().map(|log| log.lines().count()).collect();
    ensure!(lines[0].abs_diff(lines[1]) <= 1 && !logs.concat().contains("stopped"), "{lines:?} lines");

    let refused = homes.run_failing(&["backup", "forget", &name, "--yes"])?;
    ensure!(refused.contains("is still backed up to alpes"), "{refused}");
    homes.set_backup_interval(LONG_INTERVAL)?;
    let unconfirmed = homes.run_failing(&["backup", "forget", &name])?;
    ensure!(
        unconfirmed.contains("No other place or friend has a backup")
            && unconfirmed.contains("nothing was changed"),
        "{unconfirmed}"
    );

    let done = homes.run_ok(&["backup", "forget", &name, "--yes"])?;
    ensure!(done.contains(&format!("{name} at alpes: deleted")), "{done}");
    let to = homes.home.lab.radiator(MAISON[0])?.dir().join("forgotten");
    homes.run_failing(&["restore", &name, "--to", &to.to_string_lossy()]).map(drop)
}
