//! A radiator misses the summer, and then has to go on alone. Its database must come back with every commit that
//! was backed up, and must not run on the spring's data meanwhile.

use super::database_restores::{IMAGE, options_with_databases};
use anyhow::{Context, Result, ensure};
use rustix::thread::{CapabilitySet, capabilities};
use std::time::Duration;
use thermidor_lab::Lab;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::output::await_output;
use thermidor_tests::homes::places::{UsbDisk, add_backup, expect, shell, typed};

/// Each start prints the season of the data that it finds.
const COMMAND: &str = r#"[ sh, -c, 'printf "found "; cat /data/season; exec database serve' ]"#;
const MOUNTED: &str = "/run/disk";
const TIMEOUT: Duration = Duration::from_secs(240);

const SPRING_COMMITS: u64 = 5;
const SUMMER_COMMITS: u64 = 29;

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
    fn begin(test: &str, engine: &str, names: &[&'static str]) -> Result<Self> {
        let lab = Lab::new(&format!("{test}-{}", std::process::id()), names, options_with_databases()?)?;
        let mut home = Home::new(lab, names[0]);
        home.form_with(&["--slow=3"])?;

        let radiators =
            String::from_iter(names.iter().map(|it| format!("  {it}: {{ heats: room, power: 250 }}\n")));
        home.apply(&format!(
            "home: maison\nradiators:\n{radiators}services:\n  db:\n    image: {IMAGE}\n    command: {COMMAND}\n    \
             environment: {{ ENGINE: {engine}, DB: /data/db }}\n    volumes: [ \"rows:/data\" ]\n\
             volumes:\n  rows: {{ size: 256m, replicas: 2 }}\n"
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
        summer.commit("spring", SPRING_COMMITS)?;
        let active = summer.home.lab.radiator(&summer.active)?;
        summer.disk.plug(active, MOUNTED)?;
        expect(add_backup(active, &[MOUNTED], "")?, true, "db at disk: done")?;
        Ok(summer)
    }

    fn run(&self, args: &[&str]) -> Result<(bool, String)> {
        typed(self.home.lab.radiator(self.home.current_radiator())?, args, "")
    }

    fn in_db(&self, on: &str, script: &str) -> Result<String> {
        shell(self.home.lab.radiator(on)?, &format!("docker exec thermidor.maison.db sh -ec '{script}'"))
    }

    fn commit(&mut self, season: &str, count: u64) -> Result<()> {
        eventually("the database", || self.in_db(&self.active, "test -e $DB; database ledger"))?;
        self.in_db(
            &self.active,
            &format!("database commit {} {}", self.committed + 1, self.committed + count),
        )?;
        self.committed += count;

        // With a rollback journal, SQLite does not sync the deletion that ends its last commit.
        self.in_db(&self.active, &format!("echo {season} > /data/season; sync -f /data"))?;
        Ok(())
    }

    /// Waits until the standby's database answers. It must be sound, and have the commits 1 to `count` and no other.
    fn expect_commits(&self, count: u64) -> Result<()> {
        let ledger = until(TIMEOUT, "the database", || {
            std::thread::sleep(Duration::from_millis(500));
            Ok(self.in_db(&self.standby, "database ledger").ok())
        })?;
        ensure!(ledger == format!("{count} 1 {count}"), "it has {ledger} instead of {count} commits");
        Ok(())
    }

    /// The active radiator goes on alone and makes a backup. Then it dies, and the standby is switched on.
    fn pass(&mut self) -> Result<()> {
        self.home.lab.radiator(&self.standby)?.power_off()?;
        until(TIMEOUT, "the standby to be left behind", || {
            Ok(in_sync(&self.home).ok().filter(|holders| !holders.contains(&self.standby)))
        })?;
        self.commit("summer", SUMMER_COMMITS)?;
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

    fn await_status(&self, text: &str) -> Result<String> {
        await_output(&self.home, &self.standby, &["status"], text)
    }

    /// Waits for the question about the disk, which is still at the dead radiator.
    fn await_question(&self) -> Result<()> {
        let status = self.await_status("disk may have a newer backup")?;
        ensure!(status.contains("thermidor restore db --cancel"), "{status}");
        ensure!(self.in_db(&self.standby, "true").is_err(), "it runs on the spring's data");
        Ok(())
    }

    fn plug_in(&self) -> Result<()> {
        self.disk.plug(self.home.lab.radiator(&self.standby)?, MOUNTED)
    }

    /// The dead radiator is repaired and joins again. Returns whether its old image was kept.
    fn join_again(&self) -> Result<bool> {
        let returned = self.home.lab.radiator(&self.active)?;
        returned.power_on()?;
        self.await_status("which is on again")?;
        returned.engine_ready()?;
        self.home.run_on(&self.active, &["join", self.home.run_here(&["invite"])?.trim()])?;

        until(TIMEOUT, "its new replica", || {
            Ok(in_sync(&self.home).ok().filter(|holders| holders.contains(&self.active)))
        })?;
        Ok(returned.paths()?.data.join("volumes/former.1/rows/image").try_exists()?)
    }

    /// The home restores the summer's commits by itself, and has never started the database on those of the spring.
    fn await_the_summer(&self) -> Result<()> {
        self.expect_commits(self.committed)?;

        let starts = shell(self.home.lab.radiator(&self.standby)?, "docker logs thermidor.maison.db")?;
        ensure!(starts.contains("found summer") && !starts.contains("found spring"), "{starts}");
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
    let mut summer = Summer::begin("summer-rescue", "postgres", &["salon", "bureau"])?;
    summer.home.run_here(&["off", &summer.standby, "--power-off", "--yes"])?;
    summer.pass()?;
    summer.plug_in()?;
    summer.rescue()?;
    summer.await_the_summer()?;

    // The rescued home can back up, although it knew neither the disk's head nor its backups.
    expect(summer.run(&["backup", "run"])?, true, "db at disk: done")?;
    expect(summer.run(&["backup", "ls", "db"])?, true, "before the rescue")?;

    expect(summer.run(&["restore", "db", "--yes", "--undo"])?, true, "the files from before the restore")?;
    summer.expect_commits(SPRING_COMMITS)?;
    expect(summer.run(&["restore", "db", "--yes", "--undo"])?, true, "the restored files")?;
    summer.expect_commits(summer.committed)?;

    ensure!(summer.join_again()?, "the image with the summer's writes was overwritten");
    summer.await_status("former.1/rows may have data that the home lacks").map(drop)
}

#[test]
fn a_promotion_restores_the_newer_backup() -> Result<()> {
    let mut summer = Summer::begin("summer-promote", "mariadb", &["salon", "bureau", "cave"])?;
    summer.pass()?;
    until(TIMEOUT, "the promotion", || {
        std::thread::sleep(Duration::from_secs(2));
        Ok(summer.home.run_here(&["volume", "promote", "rows", &summer.standby, "--accept-loss"]).ok())
    })?;
    summer.await_question()?;
    summer.plug_in()?;
    summer.await_the_summer()
}

#[test]
fn a_person_chooses_between_a_replica_and_a_backup_that_both_have_commits_of_their_own() -> Result<()> {
    let mut summer = Summer::begin("summer-both", "wal", &["salon", "bureau"])?;
    summer.pass()?;
    summer.rescue()?;
    summer.await_question()?;
    expect(summer.run(&["restore", "db", "--yes", "--cancel"])?, true, "starts on its replica")?;
    summer.expect_commits(SPRING_COMMITS)?;
    summer.in_db(&summer.standby, &format!("database commit {0} {0}", SPRING_COMMITS + 1))?;

    // The daemon is stopped first, so that it makes no backup of the spring's line.
    let standby = summer.home.lab.radiator(&summer.standby)?;
    standby.unit("run", |unit| unit.down())??;
    summer.plug_in()?;
    summer.rescue()?;

    let status = summer.await_status("both have writes of their own")?;
    let (_, rest) = status.split_once("thermidor restore db --snapshot ").context("the command")?;
    expect(summer.run(&["restore", "db", "--yes", "--snapshot", &rest[..8]])?, true, "the restored files")?;
    summer.expect_commits(summer.committed)?;
    expect(summer.run(&["restore", "db", "--yes", "--undo"])?, true, "the files from before the restore")?;
    summer.expect_commits(SPRING_COMMITS + 1)
}

/// The replica's files leave no room for the backup's. The rescued home reports that, and waits.
fn rescued_without_room(test: &str) -> Result<Summer> {
    let mut summer = Summer::begin(test, "wal", &["salon", "bureau"])?;
    summer.in_db(&summer.active, "head -c 130m /dev/urandom > /data/photos; sync -f /data")?;
    summer.pass()?;
    summer.plug_in()?;
    summer.rescue()?;

    let status = summer.await_status("has no room for both")?;
    ensure!(
        status.contains("Raise its `size`") && status.contains("thermidor restore db --cancel"),
        "{status}"
    );
    ensure!(summer.in_db(&summer.standby, "true").is_err(), "it runs on the spring's data");
    Ok(summer)
}

#[test]
fn without_room_for_the_newer_backup_a_person_can_enlarge_the_volume() -> Result<()> {
    let summer = rescued_without_room("summer-grow")?;
    let declared = summer.home.run_here(&["home-yaml"])?;
    summer.home.apply(&declared.replace("size: 256m", "size: 512m"))?;
    if capabilities(None)?.effective.contains(CapabilitySet::SYS_RESOURCE) {
        return summer.await_the_summer();
    }

    // Without that capability, everything but the file system grows.
    summer.await_status("resize2fs needs CAP_SYS_RESOURCE")?;
    ensure!(summer.in_db(&summer.standby, "true").is_err(), "it runs on the spring's data");
    Ok(())
}

#[test]
fn without_room_for_the_newer_backup_a_person_can_choose_the_replica() -> Result<()> {
    let summer = rescued_without_room("summer-full")?;
    expect(summer.run(&["restore", "db", "--yes", "--cancel"])?, true, "starts on its replica")?;
    summer.expect_commits(SPRING_COMMITS)?;
    expect(summer.run(&["backup", "ls", "db"])?, true, "before the rescue").map(drop)
}

#[test]
fn a_replica_that_was_in_sync_moments_ago_does_not_wait_for_the_disk() -> Result<()> {
    let mut summer = Summer::begin("summer-none", "delete", &["salon", "bureau"])?;
    summer.commit("spring", 3)?;
    summer.home.lab.radiator(&summer.active)?.power_off()?;
    summer.home.switch_to(&summer.standby);
    summer.rescue()?;
    summer.expect_commits(summer.committed)?;

    // The other radiator has nothing newer, so nobody is asked about its image.
    ensure!(!summer.join_again()?, "its old image was kept");
    let status = summer.run(&["status"])?.1;
    ensure!(!status.contains("former.1"), "{status}");
    summer.expect_commits(summer.committed)
}
