//! Real databases under a ledger of commits: no restore and no copy leaves one with other commits than those of one time.

use anyhow::{Context, Result, ensure};
use std::io::Write;
use std::ops::RangeInclusive;
use std::path::Path;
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
/// The commits of each database when the backup begins.
const BEFORE_BACKUP: u64 = 50;

/// A part of the app, and the number of commits that its database has acknowledged.
struct Ledger<'a> {
    homes: &'a FriendHomes,
    engine: &'static str,
    path: &'static str,
    commits: u64,
    /// The numbers of commits that it had while the backup was made.
    backed_up: RangeInclusive<u64>,
}

/// PostgreSQL and Redis have the roots of their mounts to themselves. The others lie beside an attachment.
const DATABASES: [(&str, &str); 5] = [
    ("wal", "/data/db.sqlite3"),
    ("delete", "/data/accounts"),
    ("postgres", "/data"),
    ("mariadb", "/data/sql"),
    ("redis", "/data"),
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

    let mut ledgers =
        DATABASES.map(|(engine, path)| Ledger { homes: &homes, engine, path, commits: 0, backed_up: 0..=0 });
    for ledger in &mut ledgers {
        ledger.commit("commit", 1)?;
        ledger.commit("crash", BEFORE_BACKUP - 1)?;
        if ledger.has_attachment() {
            ledger.run("echo letter > /data/attachment; sync -f /data")?;
        }
    }

    // The servers go on writing. SQLite does not, so that the backup has the logs of its crash.
    let servers = ledgers.iter_mut().filter(|ledger| ledger.is_server());
    under_commits(servers, || homes.run_ok(&["backup", "run", APP]))?;
    for ledger in &mut ledgers {
        ledger.backed_up = BEFORE_BACKUP..=ledger.commits;
    }

    for ledger in &mut ledgers {
        ledger.commit("commit", 200)?;
        let advice = ledger.merges_leave_it_alone().context(ledger.engine)?;
        ledger.is_replaced_and_comes_back(&advice).context(ledger.engine)?;
    }
    ledgers.iter().try_for_each(|ledger| ledger.expect(ledger.commits))?;

    copies_replace_whole_databases(&homes, &ledgers)?;
    let [_, _, postgres, ..] = &ledgers;
    a_power_cut_does_not_stop_a_replacement(postgres)?;
    a_whole_restore_asks_on_a_terminal(&homes)?;
    ledgers.iter().try_for_each(|ledger| ledger.expect(ledger.commits))?;
    a_folder_gets_whole_databases(&homes, &ledgers)
}

/// Runs `work` while these databases get commits.
fn under_commits<'a, 'h: 'a, T>(
    ledgers: impl IntoIterator<Item = &'a mut Ledger<'h>>,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let is_done = &AtomicBool::new(false);
    let write = |ledger: &mut Ledger<'_>| {
        while !is_done.load(Ordering::Relaxed) {
            ledger.commit("commit", 5)?;
        }
        anyhow::Ok(())
    };

    std::thread::scope(|scope| {
        let writers: Vec<_> = ledgers.into_iter().map(|ledger| scope.spawn(move || write(ledger))).collect();
        let outcome = work();
        is_done.store(true, Ordering::Relaxed);
        writers.into_iter().try_for_each(|writer| writer.join().expect("a writer ends")).and(outcome)
    })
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

    fn is_server(&self) -> bool {
        !matches!(self.engine, "wal" | "delete")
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

    /// Checks that the database is intact, and has exactly the first `commits` commits.
    fn expect(&self, commits: u64) -> Result<()> {
        let ledger = eventually("the ledger", || self.run("database ledger"))?;
        ensure!(
            ledger == format!("{commits} 1 {commits}"),
            "{} has {ledger} instead of {commits} commits",
            self.engine
        );
        Ok(())
    }

    /// Checks that the database has the commits of one moment during the backup, and returns their number.
    fn expect_the_backup(&self) -> Result<u64> {
        let ledger = eventually("the ledger", || self.run("database ledger"))?;
        let commits = self.backed_up.clone().find(|commits| ledger == format!("{commits} 1 {commits}"));
        commits
            .with_context(|| format!("{} has {ledger} instead of {:?} commits", self.engine, self.backed_up))
    }

    /// Checks that restores which merge files leave the database alone. Returns the command that they advise.
    fn merges_leave_it_alone(&mut self) -> Result<String> {
        let Self { homes, engine, .. } = *self;
        let has_attachment = self.has_attachment();
        let part = self.part();
        let folder = format!("{}:/data", self.engine);
        let advice = format!("thermidor restore {APP} {part} --replace");
        let advises = |output: String| {
            ensure!(output.contains(&format!("`{advice}`")), "no advice: {output}");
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

        under_commits([&mut *self], || merge(&["--deleted-since", "yesterday"]))?;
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

        let args: Vec<_> = advice.split(' ').skip(1).collect();
        self.homes.run_ok(&args)?;
        let restored = self.expect_the_backup()?;
        ensure!(
            !self.has_attachment() || self.run("cat /data/attachment")? == "newer",
            "other data went back"
        );

        self.run(&format!("database crash {0} {0}", restored + 1))?;
        self.homes.run_ok(&["restore", APP, "--yes", "--undo"])?;
        self.expect(self.commits)?;
        self.homes.run_ok(&["restore", APP, "--yes", "--keep"]).map(drop)
    }

    /// The arguments of a `cp` that puts a file or folder in the place of the database.
    fn copy_in(&self, copy: &Path) -> [String; 2] {
        let contents = if self.is_server() { "/." } else { "" };
        [format!("{}{contents}", copy.display()), format!("{APP}/{}", self.part())]
    }
}

fn copy_while_stopped(homes: &FriendHomes, copies: impl IntoIterator<Item = [String; 2]>) -> Result<()> {
    homes.run_ok(&["stop", APP])?;
    for [from, to] in copies {
        homes.run_ok(&["cp", &from, &to])?;
    }
    homes.run_ok(&["start", APP]).map(drop)
}

/// Each database is copied out, gets more commits, and is then copied in again.
fn copies_replace_whole_databases(homes: &FriendHomes, ledgers: &[Ledger<'_>]) -> Result<()> {
    let folder = homes.home.lab.radiator(MAISON[0])?.dir();
    let copy_of = |ledger: &Ledger<'_>| folder.join(format!("copy-{}", ledger.engine));
    let copy_out = |it: &Ledger<'_>| [format!("{APP}/{}", it.part()), copy_of(it).display().to_string()];
    copy_while_stopped(homes, ledgers.iter().map(copy_out))?;

    for ledger in ledgers {
        ledger.expect(ledger.commits)?;
        ledger.run(&format!("database crash {} {}", ledger.commits + 1, ledger.commits + 300))?;
        let [copy, in_app] = ledger.copy_in(&copy_of(ledger));
        let refused = homes.run_failing(&["cp", &copy, &in_app])?;
        ensure!(refused.contains(&format!("`thermidor stop {APP}`")), "{refused}");
    }

    copy_while_stopped(homes, ledgers.iter().map(|ledger| ledger.copy_in(&copy_of(ledger))))?;
    ledgers.iter().try_for_each(|ledger| ledger.expect(ledger.commits))
}

/// `--to` gets the name of one file. Without its log the database would lack commits, or have half a transaction.
fn a_folder_gets_whole_databases(homes: &FriendHomes, ledgers: &[Ledger<'_>]) -> Result<()> {
    let mut copies = Vec::new();
    for ledger in ledgers {
        let file = match ledger.engine {
            "postgres" => "/global/pg_control",
            "mariadb" => "/bank/commits.ibd",
            "redis" => "/appendonlydir/appendonly.aof.manifest",
            _ => "",
        };
        let saved = homes.home.lab.radiator(MAISON[0])?.dir().join(format!("saved-{}", ledger.engine));
        homes.run_ok(&["restore", APP, &(ledger.part() + file), "--to", &saved.to_string_lossy()])?;
        let below = ledger.path.replacen("/data", ledger.engine, 1);
        copies.push(ledger.copy_in(&saved.join(APP).join("volumes").join(below)));
    }

    copy_while_stopped(homes, copies)?;
    ledgers.iter().try_for_each(|ledger| ledger.expect_the_backup().map(drop))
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

    ledger.expect_the_backup()?;
    homes.run_ok(&["restore", APP, "--yes", "--undo"])?;
    ledger.expect(ledger.commits)?;
    homes.run_ok(&["restore", APP, "--yes", "--keep"]).map(drop)
}

fn a_whole_restore_asks_on_a_terminal(homes: &FriendHomes) -> Result<()> {
    let line = format!("{} restore {APP}", thermidor_tests::program("thermidor")?.display());
    let mut terminal = homes.home.lab.radiator(MAISON[0])?.command("script")?;
    terminal.args(["-qec", &line, "/dev/null"]);

    let mut typing = terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    typing.stdin.take().context("its input")?.write_all(b"n\n")?;
    let output = String::from_utf8(typing.wait_with_output()?.stdout)?;
    ensure!(output.contains("Restore all of bank?") && output.contains("nothing was changed"), "{output}");
    ensure!(restore(homes)?.is_null(), "a restore has begun");
    Ok(())
}
