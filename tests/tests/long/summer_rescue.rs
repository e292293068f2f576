//! A radiator misses the summer, and then has to go on alone. Its database must come back with every commit that was backed
//! up, and must not run on the spring's data meanwhile.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use thermidor_lab::Lab;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::images::Image;
use thermidor_tests::homes::output::await_output;
use thermidor_tests::homes::places::{UsbDisk, add_backup, expect, shell, typed};

const IMAGE: &str = "thermidor/commits:1";
/// Each start is recorded with the number of commits that it has found.
const PROGRAM: &str =
    "sqlite3 /data/db 'PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS commits (n PRIMARY KEY)'
echo \"found $(sqlite3 /data/db 'SELECT count(*) FROM commits')\"
trap exit TERM
sleep infinity & wait
";
const MOUNTED: &str = "/run/disk";
const PATIENCE: Duration = Duration::from_secs(240);
const IN_SPRING: u64 = 5;
const IN_SUMMER: u64 = 29;

/// A home with a database, and the ledger of its commits.
struct Summer {
    home: Home,
    disk: UsbDisk,
    /// The radiator with the database, and the one with its other replica.
    active: String,
    standby: String,
    committed: u64,
}

impl Summer {
    /// The spring's commits are on two radiators, and in a backup on a disk at the active one.
    fn begin(test: &str, names: &[&'static str]) -> Result<Self> {
        let image =
            Image::with_program(IMAGE, include_str!("database_under_load/ledger.dockerfile"), PROGRAM);
        let lab =
            Lab::new(&format!("{test}-{}", std::process::id()), names, thermidor_tests::options(&[image])?)?;
        let mut home = Home::new(lab, names[0]);
        home.form_with(&["--slow=3"])?;
        let radiators =
            String::from_iter(names.iter().map(|it| format!("  {it}: {{ heats: room, power: 250 }}\n")));
        home.apply(&format!(
            "home: maison\nradiators:\n{radiators}services:\n  db:\n    image: {IMAGE}\n    volumes: [ \"rows:/data\" ]\n\
             volumes:\n  rows: {{ size: 64m, replicas: 2 }}\n"
        ))?;

        let status = home.wait(180, "the database on a voter, with two replicas", |status| {
            status.runs_on("db").and_then(|name| status.member(name)).is_some_and(|it| it.votes)
                && in_sync(&home).is_ok_and(|holders| holders.len() == 2)
        })?;
        let active = status.runs_on("db").context("the active")?.to_owned();
        let standby = in_sync(&home)?.into_iter().find(|name| *name != active).context("the standby")?;
        home.switch_to(&active);

        let disk = UsbDisk::formatted(&home, "usb", "ext4")?;
        let mut summer = Self { home, disk, active, standby, committed: 0 };
        summer.commit(IN_SPRING)?;
        let active = summer.home.lab.radiator(&summer.active)?;
        summer.disk.plug(active, MOUNTED)?;
        expect(add_backup(active, &[MOUNTED], "")?, true, "db at disk: done")?;
        Ok(summer)
    }

    fn run(&self, args: &[&str]) -> Result<(bool, String)> {
        typed(self.home.lab.radiator(self.home.current_radiator())?, args, "")
    }

    fn sql(&self, on: &str, statements: &str) -> Result<String> {
        let script = format!("docker exec thermidor.maison.db sqlite3 -bail /data/db '{statements}'");
        shell(self.home.lab.radiator(on)?, &script)
    }

    fn commit(&mut self, count: u64) -> Result<()> {
        self.await_commits(&self.active, self.committed)?;
        for _ in 0..count {
            self.sql(&self.active, &format!("INSERT INTO commits VALUES ({})", self.committed + 1))?;
            self.committed += 1;
        }
        Ok(())
    }

    /// Waits until the database is sound, and has the commits 1 to `count` and no other.
    fn await_commits(&self, on: &str, count: u64) -> Result<()> {
        let query = "PRAGMA integrity_check; SELECT count(*), coalesce(max(n), 0) FROM commits";
        Ok(until(PATIENCE, &format!("{count} commits on {on}"), || {
            std::thread::sleep(Duration::from_millis(500));
            Ok(self.sql(on, query).ok().filter(|found| *found == format!("ok\n{count}|{count}")).map(drop))
        })?)
    }

    /// The active radiator goes on alone and makes a backup. Then it dies, and the standby is switched on.
    fn pass(&mut self) -> Result<()> {
        self.home.lab.radiator(&self.standby)?.power_off()?;
        until(PATIENCE, "the standby to be left behind", || {
            Ok(in_sync(&self.home).ok().filter(|holders| !holders.contains(&self.standby)))
        })?;
        self.commit(IN_SUMMER)?;
        expect(self.run(&["backup", "run", "db"])?, true, "done")?;

        self.home.lab.radiator(&self.active)?.power_off()?;
        self.home.lab.radiator(&self.standby)?.power_on()?;
        self.home.lab.radiator(&self.standby)?.engine_ready()?;
        self.home.switch_to(&self.standby);
        Ok(())
    }

    fn rescue(&self) -> Result<()> {
        let standby = self.home.lab.radiator(&self.standby)?;
        standby.unit("run", |unit| unit.down())??;
        expect(self.run(&["rescue", "--others-are-unplugged"])?, true, "Before it starts db")?;
        Ok(standby.unit("run", |unit| unit.up())?)
    }

    fn await_status(&self, words: &str) -> Result<String> {
        await_output(&self.home, &self.standby, &["status"], words)
    }

    /// Waits for the question about the disk, which is still at the dead radiator.
    fn await_question(&self) -> Result<()> {
        let status = self.await_status("disk may have a newer backup")?;
        ensure!(status.contains("thermidor restore db --cancel"), "{status}");
        ensure!(self.sql(&self.standby, "SELECT 1").is_err(), "it runs on the spring's data");
        Ok(())
    }

    /// Plugs the disk in, after which the home restores the summer's commits by itself.
    fn plug_in_and_await_the_summer(&self) -> Result<()> {
        let standby = self.home.lab.radiator(&self.standby)?;
        self.disk.plug(standby, MOUNTED)?;
        self.await_commits(&self.standby, self.committed)?;

        let starts = shell(standby, "docker logs thermidor.maison.db")?;
        let has_found = |count: u64| starts.lines().any(|line| line == format!("found {count}"));
        ensure!(has_found(self.committed) && !has_found(IN_SPRING), "{starts}");
        self.await_status("restore --undo").map(drop)
    }
}

/// The radiators whose replicas are in sync.
fn in_sync(home: &Home) -> Result<Vec<String>> {
    let shown: serde_json::Value =
        serde_json::from_str(&home.run_here(&["volume", "show", "rows", "-o", "json"])?)?;
    let replicas = shown["items"][0]["replicas"].as_array().context("replicas")?;
    let current = replicas.iter().filter(|replica| replica["in_sync"] == true);
    Ok(current.filter_map(|replica| Some(replica["radiator"].as_str()?.to_owned())).collect())
}

#[test]
fn a_rescue_after_the_summer_restores_the_newer_backup_and_sets_the_replica_aside() -> Result<()> {
    let mut summer = Summer::begin("summer-rescue", &["salon", "bureau"])?;
    summer.home.run_here(&["off", &summer.standby, "--power-off"])?;
    summer.pass()?;
    summer.rescue()?;
    summer.await_question()?;
    summer.plug_in_and_await_the_summer()?;

    // The rescued home can back up, although it knew neither the disk's head nor its backups.
    expect(summer.run(&["backup", "run"])?, true, "db at disk: done")?;
    expect(summer.run(&["restore", "db", "--undo"])?, true, "the files from before the restore")?;
    summer.await_commits(&summer.standby, IN_SPRING)?;
    expect(summer.run(&["restore", "db", "--undo"])?, true, "the restored files")?;
    summer.await_commits(&summer.standby, summer.committed)
}

#[test]
fn a_promotion_restores_the_newer_backup() -> Result<()> {
    let mut summer = Summer::begin("summer-promote", &["salon", "bureau", "cave"])?;
    summer.pass()?;
    until(PATIENCE, "the promotion", || {
        std::thread::sleep(Duration::from_secs(2));
        Ok(summer.home.run_here(&["volume", "promote", "rows", &summer.standby, "--accept-loss"]).ok())
    })?;
    summer.await_question()?;
    summer.plug_in_and_await_the_summer()
}

#[test]
fn a_person_chooses_between_a_replica_and_a_backup_that_both_have_commits_of_their_own() -> Result<()> {
    let mut summer = Summer::begin("summer-both", &["salon", "bureau"])?;
    summer.pass()?;
    summer.rescue()?;
    summer.await_question()?;
    expect(summer.run(&["restore", "db", "--cancel"])?, true, "its data is unchanged")?;
    summer.await_commits(&summer.standby, IN_SPRING)?;
    summer.sql(&summer.standby, &format!("INSERT INTO commits VALUES ({})", IN_SPRING + 1))?;

    // The daemon is stopped first, so that it makes no backup of the spring's line.
    let standby = summer.home.lab.radiator(&summer.standby)?;
    standby.unit("run", |unit| unit.down())??;
    summer.disk.plug(standby, MOUNTED)?;
    summer.rescue()?;
    let status = summer.await_status("both have writes of their own")?;
    let (_, rest) = status.split_once("thermidor restore db --snapshot ").context("the command")?;
    expect(summer.run(&["restore", "db", "--snapshot", &rest[..8]])?, true, "the restored files")?;
    summer.await_commits(&summer.standby, summer.committed)?;
    expect(summer.run(&["restore", "db", "--undo"])?, true, "the files from before the restore")?;
    summer.await_commits(&summer.standby, IN_SPRING + 1)
}

#[test]
fn a_replica_that_was_in_sync_moments_ago_does_not_wait_for_the_disk() -> Result<()> {
    let mut summer = Summer::begin("summer-none", &["salon", "bureau"])?;
    summer.commit(3)?;
    summer.home.lab.radiator(&summer.active)?.power_off()?;
    summer.home.switch_to(&summer.standby);
    summer.rescue()?;
    summer.await_commits(&summer.standby, summer.committed)
}
