//! Two SQLite databases are backed up while they are written. After a restore both open, and are of one moment.

use anyhow::{Context, Result, bail, ensure};
use thermidor_lab::images::Image;
use thermidor_tests::homes::friends::{FriendHomes, form_maison, radiators_yaml};
use thermidor_tests::homes::recovery::wait_for_backup;

const IMAGE: &str = "thermidor/ledger:1";
const REPLICATED: &str = "size: 64m";
const FOLDER: &str = "replication: none";

/// A service that runs `ledger.sh`.
struct Ledger {
    name: &'static str,
    /// The keys of its volumes. The first database is in the first one, the second in the last.
    volumes: &'static [&'static str],
    /// Its `while:`, if it declares one.
    mode: Option<&'static str>,
    /// Without fsync it writes far more often, and only a pause or a stop gives one moment. With `FULL` SQLite does not
    /// flush the removal of its journal, so a snapshot may take back the last transaction, as a pulled plug would.
    synchronous: &'static str,
}

const LEDGERS: [Ledger; 4] = [
    Ledger { name: "single", volumes: &[REPLICATED], mode: None, synchronous: "EXTRA" },
    Ledger { name: "replicas", volumes: &[REPLICATED, REPLICATED], mode: None, synchronous: "OFF" },
    Ledger { name: "folders", volumes: &[FOLDER, FOLDER], mode: Some("paused"), synchronous: "OFF" },
    Ledger { name: "mixed", volumes: &[REPLICATED, FOLDER], mode: Some("stopped"), synchronous: "OFF" },
];

#[test]
fn databases_that_were_written_during_their_backup_open_and_are_of_one_moment() -> Result<()> {
    let dockerfile = include_str!("ledger.dockerfile");
    let image = Image::with_program(IMAGE, dockerfile, include_str!("ledger.sh"));
    let homes = FriendHomes::befriend(form_maison("database", thermidor_tests::options(&[image])?)?)?;
    LEDGERS.iter().try_for_each(|ledger| ledger.back_up_and_restore(&homes).context(ledger.name))
}

impl Ledger {
    fn home_yaml(&self) -> String {
        let Self { name, volumes, mode, synchronous } = self;
        let mounts: Vec<_> = (0..volumes.len()).map(|n| format!("\"{name}-{n}:/v{n}\"")).collect();
        let declared: Vec<_> =
            volumes.iter().enumerate().map(|(n, keys)| format!("{name}-{n}: {{ {keys} }}")).collect();
        let mounts = mounts.join(", ");
        let declared = declared.join(", ");
        let last = volumes.len() - 1;
        let mode = mode.map(|mode| format!(", while: {mode}")).unwrap_or_default();

        format!(
            "{}services:\n  {name}:\n    image: {IMAGE}\n    volumes: [ {mounts} ]\n    \
             environment: {{ FIRST: /v0/first.db, SECOND: /v{last}/second.db, SYNCHRONOUS: \"{synchronous}\" }}\n    \
             backup: {{ every: 12h, to: [alpes], drill: never, retry: 5s{mode} }}\nvolumes: {{ {declared} }}\n",
            radiators_yaml()
        )
    }

    /// Runs a shell script in its container.
    fn run(&self, homes: &FriendHomes, script: &str) -> Result<String> {
        homes.in_service(self.name, script)
    }

    /// Waits until the first database has more than `than` transactions, and returns their number.
    fn wait_for_more(&self, homes: &FriendHomes, than: u64) -> Result<u64> {
        let count = "test -e /tmp/opened; sqlite3 -cmd '.timeout 20000' \"$FIRST\" 'SELECT n FROM counter'";
        homes.wait_for(&format!("more than {than} transactions"), || {
            Ok(Some(self.run(homes, count)?.parse::<u64>()?).filter(|now| *now > than))
        })
    }

    fn back_up_and_restore(&self, homes: &FriendHomes) -> Result<()> {
        let home = &homes.home;
        let name = self.name;
        home.apply(&self.home_yaml())?;
        // The first backup begins by itself, perhaps before the databases exist.
        wait_for_backup(home, home.current_radiator(), name)?;

        let before = self.wait_for_more(homes, 100)?;
        homes.run_ok(&["backup", "run", name])?;
        let after = self.wait_for_more(homes, before)?;
        // The service writes again, and so has more than the backup.
        self.wait_for_more(homes, after)?;

        self.run(homes, "rm /tmp/opened")?;
        homes.run_ok(&["restore", name, "--yes"])?;
        let opened = homes.wait_for("its next start", || self.run(homes, "cat /tmp/opened").map(Some))?;

        let ["ok", "0", first, "ok", "0", second] = opened.lines().collect::<Vec<_>>()[..] else {
            bail!("a database is damaged, or its money has changed: {opened}");
        };
        let first = first.parse::<u64>()?;
        let second = second.parse::<u64>()?;
        println!("{name}: {first} and {second} transactions; {before} before the backup, {after} after it");
        ensure!(
            (second..=second + 1).contains(&first),
            "not of one moment: {first} and {second} transactions"
        );
        ensure!((before..=after).contains(&first), "{first} transactions instead of {before} to {after}");

        homes.run_ok(&["restore", name, "--yes", "--keep"]).map(drop)
    }
}
