//! Real databases under a ledger of commits: no restore and no copy leaves one with other commits than those of one time.

use anyhow::{Context, Result, ensure};
use std::io::Write;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use thermidor_lab::Options;
use thermidor_lab::images::Image;
use thermidor_tests::homes::apps::{declare_apps, eventually, in_part, radiator_of, write_project_file};
use thermidor_tests::homes::friends::{FriendHomes, MAISON, form_maison, wait_until_in_sync};
use thermidor_tests::homes::recovery::wait_for_backup;

pub const IMAGE: &str = "thermidor/databases:1";
const APP: &str = "bank";
const DECLARED: &str = "bank: { compose: ./apps/bank, size: 512m, \
    backup: { every: 12h, to: [alpes], drill: never, retry: 5s } }";
/// The commits that the backup has of each database.
const BACKED_UP: u64 = 50;

/// A part of the app, and the number of commits that its database has acknowledged.
struct Ledger<'a> {
    homes: &'a FriendHomes,
    engine: &'static str,
    path: &'static str,
    commits: u64,
}

/// PostgreSQL has the root of its mount to itself. The others lie beside an attachment.
const DATABASES: [(&str, &str); 4] = [
    ("wal", "/data/db.sqlite3"),
    ("delete", "/data/accounts"),
    ("postgres", "/data"),
    ("mariadb", "/data/sql"),
];

/// The options of a lab that has [`IMAGE`].
pub fn options_with_databases() -> Result<Options> {
    let image = Image::with_program(IMAGE, include_str!("database.dockerfile"), include_str!("database.sh"));
    let options = Options::beside(&thermidor_tests::program("thermidor")?);
    Ok(options.with_images_apart("databases", &[image], &|text| eprintln!("{text}"))?)
}

#[test]
fn no_restore_or_copy_combines_a_databases_files_from_two_times() -> Result<()> {
    let homes = FriendHomes::befriend(form_maison("databases", options_with_databases()?)?)?;
    homes.set_terms("alpes", "lend: 160m")?;
    write_project_file(&homes.home, "bank/compose.yaml", &compose_file())?;
    declare_apps(&homes.home, &[DECLARED])?;
    // The first backup begins by itself, perhaps before the databases exist.
    wait_for_backup(&homes.home, homes.home.current_radiator(), APP)?;

    let mut ledgers = DATABASES.map(|(engine, path)| Ledger { homes: &homes, engine, path, commits: 0 });
    for ledger in &mut ledgers {
        ledger.commit("commit", 1)?;
        ledger.commit("crash", BACKED_UP - 1)?;
        if ledger.has_attachment() {
            ledger.run("echo letter > /data/attachment; sync -f /data")?;
        }
    }
    homes.run_ok(&["backup", "run", APP])?;

    for ledger in &mut ledgers {
        ledger.commit("commit", 200)?;
        let advice = ledger.merges_leave_it_alone().context(ledger.engine)?;
        ledger.is_replaced_and_comes_back(&advice).context(ledger.engine)?;
    }
    ledgers.iter().try_for_each(|ledger| ledger.expect(ledger.commits))?;

    let [wal, delete, postgres, mariadb] = &mut ledgers;
    wal.is_saved_with_its_log()?;
    delete.is_saved_with_its_log()?;
    copies_replace_whole_databases(&homes, [wal, delete, postgres, mariadb])?;
    a_power_cut_does_not_stop_a_replacement(postgres)?;
    a_whole_restore_asks_on_a_terminal(&homes)?;
    wal.expect(wal.commits)
}

/// The app's restore in `status`; `null` if there is none.
fn restore(homes: &FriendHomes) -> Result<serde_json::Value> {
    Ok(homes.run_json(&["status", "-o", "json"])?["restores"][0].clone())
}

fn compose_file() -> String {
    let part = |(engine, path): (&str, &str)| {
        let signal = if engine == "postgres" { "SIGINT" } else { "SIGTERM" };
        format!(
            "  {engine}: {{ image: \"{IMAGE}\", stop_signal: {signal}, volumes: [ \"{engine}:/data\" ], \
             environment: {{ ENGINE: {engine}, DB: {path} }} }}\n"
        )
    };
    let volumes = DATABASES.map(|(engine, _)| format!("  {engine}:\n"));
    format!("services:\n{}volumes:\n{}", DATABASES.map(part).concat(), volumes.concat())
}

impl Ledger<'_> {
    fn run(&self, script: &str) -> Result<String> {
        in_part(&self.homes.home, APP, self.engine, script)
    }

    fn has_attachment(&self) -> bool {
        self.path != "/data"
    }

    /// The database as `restore` takes it.
    fn part(&self) -> String {
        format!("{}:{}", self.engine, self.path)
    }

    fn commit(&mut self, how: &str, count: u64) -> Result<()> {
        eventually("its start", || self.run("test -e $DB; database ledger"))?;
        self.run(&format!("database {how} {} {}", self.commits + 1, self.commits + count))?;
        self.commits += count;
        Ok(())
    }

    /// The database is intact, and has exactly the first so many commits.
    fn expect(&self, commits: u64) -> Result<()> {
        let found = eventually("the ledger", || self.run("database ledger"))?;
        ensure!(
            found == format!("{commits} 1 {commits}"),
            "{} has {found} instead of {commits} commits",
            self.engine
        );
        Ok(())
    }

    /// Returns the command that they advise.
    fn merges_leave_it_alone(&mut self) -> Result<String> {
        let Self { homes, engine, .. } = *self;
        let has_attachment = self.has_attachment();
        let (part, folder) = (self.part(), format!("{}:/data", self.engine));
        let advice = format!("thermidor restore {APP} {part} --replace");
        let advises = |said: String| {
            ensure!(said.contains(&format!("`{advice}`")), "no advice: {said}");
            Ok(())
        };
        let merge = |more: &[&str]| {
            in_part(&homes.home, APP, engine, "rm -f /data/attachment")?;
            let args = [&["restore", APP, &folder], more].concat();
            advises(if has_attachment { homes.run_ok(&args)? } else { homes.run_failing(&args)? })
        };

        // At rest SQLite has no log, so the backup's would be taken for a missing file.
        merge(&[])?;
        self.expect(self.commits)?;
        advises(homes.run_failing(&["restore", APP, &part])?)?;

        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    self.commit("commit", 5)?;
                }
                Ok(())
            });
            let merged = merge(&["--deleted-since", "yesterday"]);
            is_done.store(true, Ordering::Relaxed);
            writer.join().expect("the writer ends").and(merged)
        })?;
        self.expect(self.commits)?;
        ensure!(self.run("find /data -name '*.restored-*'")?.is_empty(), "files were put beside its own");
        ensure!(
            !has_attachment || self.run("cat /data/attachment")? == "letter",
            "the attachment is not back"
        );
        Ok(advice)
    }

    fn is_replaced_and_comes_back(&mut self, advice: &str) -> Result<()> {
        // The present log must go aside with its database, and come back with it.
        self.commit("crash", 10)?;
        if self.has_attachment() {
            self.run("echo newer > /data/attachment")?;
        }
        self.homes.run_ok(&Vec::from_iter(advice.split(' ').skip(1)))?;
        self.expect(BACKED_UP)?;
        ensure!(
            !self.has_attachment() || self.run("cat /data/attachment")? == "newer",
            "other data went back"
        );

        self.run(&format!("database crash {0} {0}", BACKED_UP + 1))?;
        self.homes.run_ok(&["restore", APP, "--undo"])?;
        self.expect(self.commits)?;
        self.homes.run_ok(&["restore", APP, "--keep"]).map(drop)
    }

    /// Without its log the backup's database would lack commits, or have half a transaction.
    fn is_saved_with_its_log(&self) -> Result<()> {
        let saved = self.homes.home.lab.radiator(MAISON[0])?.dir().join(format!("saved-{}", self.engine));
        self.homes.run_ok(&["restore", APP, &self.part(), "--to", &saved.to_string_lossy()])?;
        let file = saved.join(APP).join("volumes").join(self.engine).join(&self.path["/data/".len()..]);
        self.homes.run_ok(&["cp", &file.to_string_lossy(), &format!("{APP}/{}:/data/saved", self.engine)])?;
        let found = self.run("DB=/data/saved database ledger")?;
        ensure!(found == format!("{BACKED_UP} 1 {BACKED_UP}"), "the saved {} has {found}", self.engine);
        Ok(())
    }
}

/// Each database is copied out, gets more commits, and is then copied in again.
fn copies_replace_whole_databases(homes: &FriendHomes, mut ledgers: [&mut Ledger<'_>; 4]) -> Result<()> {
    let folder = homes.home.lab.radiator(MAISON[0])?.dir().to_owned();
    let ends = |ledger: &Ledger<'_>| {
        let contents = if matches!(ledger.engine, "postgres" | "mariadb") { "/." } else { "" };
        let here = folder.join(format!("copy-{}", ledger.engine)).to_string_lossy().into_owned();
        (format!("{APP}/{}", ledger.part()), format!("{here}{contents}"), here)
    };
    let while_stopped = |copies: Vec<[String; 2]>| {
        homes.run_ok(&["stop", APP])?;
        for [from, to] in copies {
            homes.run_ok(&["cp", &from, &to])?;
        }
        homes.run_ok(&["start", APP])
    };

    while_stopped(ledgers.iter().map(|it| ends(it)).map(|(in_app, _, here)| [in_app, here]).collect())?;
    for ledger in &mut ledgers {
        ledger.expect(ledger.commits)?;
        ledger.run(&format!("database crash {} {}", ledger.commits + 1, ledger.commits + 300))?;
        let (in_app, copy, _) = ends(ledger);
        let refused = homes.run_failing(&["cp", &copy, &in_app])?;
        ensure!(refused.contains(&format!("`thermidor stop {APP}`")), "{refused}");
    }

    while_stopped(ledgers.iter().map(|it| ends(it)).map(|(in_app, copy, _)| [copy, in_app]).collect())?;
    ledgers.iter().try_for_each(|ledger| ledger.expect(ledger.commits))
}

fn a_power_cut_does_not_stop_a_replacement(ledger: &Ledger<'_>) -> Result<()> {
    let homes = ledger.homes;
    wait_until_in_sync(&homes.home, APP)?;
    let active = radiator_of(&homes.home, APP)?;
    homes.run_ok(&["restore", APP, &ledger.part(), "--replace", "--no-wait"])?;
    homes.wait_for("the download to end", || Ok((restore(homes)?["brings"] == false).then_some(())))?;
    active.power_off()?;
    active.power_on()?;
    homes.wait_for("the swap", || Ok((restore(homes)?["waits_for_a_person"] == true).then_some(())))?;
    ledger.expect(BACKED_UP)?;
    homes.run_ok(&["restore", APP, "--undo"])?;
    ledger.expect(ledger.commits)?;
    homes.run_ok(&["restore", APP, "--keep"]).map(drop)
}

fn a_whole_restore_asks_on_a_terminal(homes: &FriendHomes) -> Result<()> {
    let line = format!("{} restore {APP}", thermidor_tests::program("thermidor")?.display());
    let mut terminal = homes.home.lab.radiator(MAISON[0])?.command("script")?;
    terminal.args(["-qec", &line, "/dev/null"]);
    let mut typing = terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    typing.stdin.take().context("its input")?.write_all(b"n\n")?;
    let said = String::from_utf8(typing.wait_with_output()?.stdout)?;
    ensure!(said.contains("Restore all of bank?") && said.contains("nothing was changed"), "{said}");
    ensure!(restore(homes)?.is_null(), "a restore has begun");
    Ok(())
}
