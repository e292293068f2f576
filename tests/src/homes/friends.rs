//! The home maison with two radiators, and the homes of two friends that keep its backups. For tests of faults between
//! them: networks, quotas, disks, absent friends.

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::thread::{Scope, ScopedJoinHandle, sleep};
use std::time::Duration;
use thermidor_api::backups::BackupLine;
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::{Lab, Options, Radiator};

/// Maison's radiators; commands are run on the first.
pub const MAISON: [&str; 2] = ["salon", "bureau"];
/// Each friend with its radiator.
pub const FRIENDS: [(&str, &str); 2] = [("alpes", "chalet"), ("plaine", "ferme")];
/// The service that is backed up.
pub const NOTES: &str = "notes";
/// The default terms of a friend.
pub const DEFAULT_TERMS: &str = "lend: 64m";

/// How long automatic actions may take. A friend that was away is contacted again after `RETRY_DELAY`.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long maison waits before it repeats a backup after a temporary failure.
const RETRY_DELAY: &str = "5s";
/// The backup interval in tests that start backups by command.
pub const LONG_INTERVAL: &str = "12h";
/// How long one command may take. Friends are slow here.
const COMMAND_TIMEOUT_S: u64 = 240;
/// The exit code of `timeout` when it has ended a command.
const TIMED_OUT: i32 = 124;

pub struct FriendHomes {
    /// Maison; commands are run on its first radiator.
    pub home: Home,
    /// Each friend's radiators; its vault is active on the first.
    radiators: BTreeMap<&'static str, Vec<&'static str>>,
}

/// The result of a command.
pub struct CommandResult {
    pub done: bool,
    pub text: String,
}

/// Founds maison in a new lab, without a home.yaml.
pub fn form_maison(test: &str, options: Options) -> Result<Home> {
    let name = format!("{test}-{}", std::process::id());
    let home = Home::new(Lab::new(&name, &MAISON, options)?, MAISON[0]);
    home.form()?;
    Ok(home)
}

/// Waits until a service of maison runs, and both radiators have its data.
pub fn wait_until_in_sync(home: &Home, service: &str) -> Result<()> {
    let is_up = |s: &Status| s.runs_on(service).is_some() && MAISON.iter().all(|r| s.in_sync(r));
    home.wait(120, &format!("{service} to run, in sync on both radiators"), is_up).map(drop)
}

/// The beginning of maison's home.yaml: its name and its radiators.
pub fn radiators_yaml() -> String {
    let radiators = MAISON.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
    format!("home: maison\nradiators:\n{radiators}")
}

/// A home.yaml without its lines `backup: { ... }`, for the time before the friends that they name are paired.
pub fn without_backups(yaml: &str) -> String {
    yaml.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("backup: {")).collect()
}

fn maison_yaml(interval: &str) -> String {
    let radiators = radiators_yaml();
    let friends = FRIENDS.map(|(name, _)| name).join(", ");
    format!(
        "{radiators}services:\n  {NOTES}:\n    image: debian:trixie-slim\n    command: [ sleep, infinity ]\n    \
         volumes: [ \"{NOTES}:/data\" ]\n    stop_grace_period: 1s\n    \
         backup: {{ every: {interval}, to: [{friends}], drill: never, retry: {RETRY_DELAY} }}\nvolumes: {{ {NOTES}: {{ size: 128m }} }}\n"
    )
}

fn friend_yaml(friend: &str, radiators: &[&Radiator], terms: &str) -> String {
    let all =
        |of: &dyn Fn(&Radiator) -> String| radiators.iter().map(|r| of(r)).collect::<Vec<_>>().join(", ");
    let names = all(&|r| format!("{}: {{ heats: room, power: 250 }}", r.name()));
    let addresses = all(&|r| format!("\"{}\"", r.address()));
    format!(
        "home: {friend}\nradiators: {{ {names} }}\nservices:\n  vault:\n    recipe: vault\n    \
         settings: {{ addresses: [{addresses}], {DEFAULT_TERMS}, friends: {{ maison: {{ {terms} }} }} }}\n    \
         volumes: [ \"vault:/srv/vault\" ]\nvolumes: {{ vault: {{ size: 256m }} }}\n"
    )
}

impl FriendHomes {
    /// Forms the homes, makes them friends, gives maison data (eight files of 1 MiB, which fit into one pack), and
    /// backs it up to both friends.
    pub fn new(test: &str) -> Result<Self> {
        let options =
            Options::beside(&crate::program("thermidor")?).with_images(&[], &|text| eprintln!("{text}"))?;
        let home = form_maison(test, options)?;
        home.apply(&without_backups(&maison_yaml(LONG_INTERVAL)))?;
        wait_until_in_sync(&home, NOTES)?;

        let homes = Self::befriend(home)?;
        homes.home.apply(&maison_yaml(LONG_INTERVAL))?;

        for number in 1..=8 {
            homes.write(&number.to_string(), 1)?;
        }
        homes.run_ok(&["backup", "run"])?;
        Ok(homes)
    }

    /// Founds the friends' homes in maison's lab, and makes them its friends.
    pub fn befriend(mut home: Home) -> Result<Self> {
        for (friend, radiator) in FRIENDS {
            home.lab.add(radiator)?.engine_ready()?;
            let yaml = friend_yaml(friend, &[home.lab.radiator(radiator)?], DEFAULT_TERMS);
            home.create_and_apply(friend, radiator, &yaml, "vault")?;
        }
        home.switch_to(MAISON[0]);

        let radiators = FRIENDS.map(|(friend, radiator)| (friend, vec![radiator]));
        let homes = Self { home, radiators: radiators.into() };
        for (friend, _) in FRIENDS {
            homes.pair_with(friend)?;
        }
        Ok(homes)
    }

    /// Makes maison and a friend's home friends, and waits until the friend's vault accepts maison.
    pub fn pair_with(&self, friend: &str) -> Result<()> {
        self.home.befriend(self.radiators_of(friend)?[0], MAISON[0], "maison")?;
        self.wait_until_accepted(friend)
    }

    /// Waits until the friend's vault accepts maison.
    pub fn wait_until_accepted(&self, friend: &str) -> Result<()> {
        self.home.wait_for_friend(WAIT_TIMEOUT.as_secs(), MAISON[0], friend)
    }

    /// The friend's radiators; its vault is active on the first.
    fn radiators_of(&self, friend: &str) -> Result<&[&'static str]> {
        let found = self.radiators.get(friend).map(Vec::as_slice);
        found.with_context(|| format!("{friend} is no friend here"))
    }

    /// The friend's radiator on which its vault is active.
    pub fn radiator(&self, friend: &str) -> Result<&Radiator> {
        Ok(self.home.lab.radiator(self.radiators_of(friend)?[0])?)
    }

    /// Adds a second radiator with a replica of the vault, and a witness, to the friend's home. Maison gets both
    /// addresses.
    pub fn add_second_radiator(
        &mut self,
        friend: &'static str,
        second: &'static str,
        witness: &str,
    ) -> Result<()> {
        let first = self.radiators_of(friend)?[0];
        self.home.lab.add(second)?.engine_ready()?;
        self.home.lab.add_witness(witness)?;

        self.home.switch_to(first);
        self.home.join(second, &[])?;
        self.home.start_units(second, true)?;
        self.home.join(witness, &["--witness"])?;
        self.home.start_units(witness, false)?;

        let both = [self.home.lab.radiator(first)?, self.home.lab.radiator(second)?];
        self.home.apply(&friend_yaml(friend, &both, DEFAULT_TERMS))?;
        let addresses = both.map(|radiator| radiator.address().to_string());
        self.home.wait(120, "the vault on both, and three voters", |s| {
            s.runs_on("vault") == Some(first) && s.voters() == 3 && s.in_sync(first) && s.in_sync(second)
        })?;

        self.home.switch_to(MAISON[0]);
        self.run_ok(&["friend", "readdress", friend, &addresses[0], &addresses[1]])?;
        self.radiators.insert(friend, vec![first, second]);
        Ok(())
    }

    /// Waits until the friend's vault is active on the second radiator, which becomes the first in our list.
    pub fn wait_for_failover(&mut self, friend: &'static str) -> Result<()> {
        let [first, second] = self.radiators_of(friend)? else { bail!("{friend} has one radiator") };
        let first = *first;
        let second = *second;

        self.home.switch_to(second);
        let failover = self.home.wait(60, "the vault to fail over", |s| s.runs_on("vault") == Some(second));
        self.home.switch_to(MAISON[0]);
        failover?;
        self.radiators.insert(friend, vec![second, first]);
        Ok(())
    }

    /// Calls `check` until it returns a value; errors are treated as "not yet".
    pub fn wait_for<T>(&self, what: &str, mut check: impl FnMut() -> Result<Option<T>>) -> Result<T> {
        let mut last = None;
        let found = until(WAIT_TIMEOUT, what, || match check() {
            Ok(Some(value)) => Ok(Some(value)),
            not_yet => {
                last = not_yet.err();
                sleep(Duration::from_millis(100));
                Ok(None)
            }
        });
        found.with_context(|| last.map_or_else(|| "nothing failed".into(), |e| format!("{e:#}")))
    }

    /// Runs a command on maison's first radiator. An error if the command had to be killed after its time limit.
    pub fn run(&self, args: &[&str]) -> Result<CommandResult> {
        self.run_on(MAISON[0], args)
    }

    fn run_on(&self, radiator: &str, args: &[&str]) -> Result<CommandResult> {
        let output = self.home.lab.radiator(radiator)?.thermidor(args, COMMAND_TIMEOUT_S)?;
        let text =
            format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        println!("  {radiator}# thermidor {}\n{}", args.join(" "), text.trim_end());

        if output.status.code() == Some(TIMED_OUT) {
            bail!("`thermidor {}` was not done in {COMMAND_TIMEOUT_S} s: {text}", args.join(" "));
        }
        Ok(CommandResult { done: output.status.success(), text })
    }

    /// Like [`Self::run`], for a command that must succeed.
    pub fn run_ok(&self, args: &[&str]) -> Result<String> {
        let CommandResult { done, text } = self.run(args)?;
        ensure!(done, "`thermidor {}`: {text}", args.join(" "));
        Ok(text)
    }

    /// Like [`Self::run`], for a command that must fail.
    pub fn run_failing(&self, args: &[&str]) -> Result<String> {
        let CommandResult { done, text } = self.run(args)?;
        ensure!(!done, "`thermidor {}` was not refused: {text}", args.join(" "));
        Ok(text)
    }

    /// The JSON output of a command on maison's first radiator.
    pub fn run_json(&self, args: &[&str]) -> Result<Value> {
        let output = self.home.lab.radiator(MAISON[0])?.thermidor(args, 60)?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        serde_json::from_slice(&output.stdout)
            .with_context(|| format!("`thermidor {}`: {stderr}", args.join(" ")))
    }

    /// The status of the notes' backups at a friend.
    pub fn backup_line(&self, friend: &str) -> Result<BackupLine> {
        let list = self.run_json(&["backup", "ls", "-o", "json"])?;
        let items: Vec<BackupLine> = serde_json::from_value(list["items"].clone())?;
        let found = items.into_iter().find(|line| line.subject == NOTES && line.friend == friend);
        found.with_context(|| format!("`backup ls` has no line of {NOTES} at {friend}'s"))
    }

    /// The warnings of `status`.
    pub fn warnings(&self) -> Result<String> {
        Ok(self.run_json(&["status", "-o", "json"])?["warnings"].to_string())
    }

    /// The restore of the notes in `status`; `null` if there is none.
    pub fn restore(&self) -> Result<Value> {
        let status = self.run_json(&["status", "-o", "json"])?;
        ensure!(status["quorum"] == true, "no quorum");
        let all = status["restores"].as_array().cloned().unwrap_or_default();
        Ok(all.into_iter().find(|restore| restore["service"] == NOTES).unwrap_or_default())
    }

    /// Starts a backup of the notes in the background.
    pub fn back_up<'scope, 'env>(
        &'env self,
        scope: &'scope Scope<'scope, 'env>,
        friend: &'env str,
    ) -> ScopedJoinHandle<'scope, Result<CommandResult>> {
        scope.spawn(move || self.run(&["backup", "run", NOTES, "--to", friend]))
    }

    /// Waits until a friend has received this many bytes of an unfinished upload.
    pub fn wait_for_upload(&self, friend: &str, bytes: u64) -> Result<u64> {
        self.wait_for(&format!("{bytes} bytes of an upload to {friend}"), || {
            Ok(Some(self.unfinished_upload_bytes(friend)?).filter(|received| *received >= bytes))
        })
    }

    /// Bytes of unfinished uploads in a friend's vault.
    pub fn unfinished_upload_bytes(&self, friend: &str) -> Result<u64> {
        Ok(files(&self.stored_backups(friend)?.join("tmp"))?.iter().map(|(_, bytes)| bytes).sum())
    }

    /// Waits until a friend's vault has no unfinished uploads. A backup of the home's state may be running.
    pub fn wait_for_no_upload(&self, friend: &str) -> Result<()> {
        self.wait_for(&format!("no half upload at {friend}'s"), || {
            Ok((self.unfinished_upload_bytes(friend)? == 0).then_some(()))
        })
    }

    /// Maison's folder in a friend's vault, as a path on this computer.
    pub fn stored_backups(&self, friend: &str) -> Result<PathBuf> {
        Ok(self.vault(friend)?.join("friends/maison"))
    }

    /// The folder of the notes' packs in a friend's vault, as a path on this computer.
    pub fn packs(&self, friend: &str) -> Result<PathBuf> {
        Ok(self.stored_backups(friend)?.join("repo").join(NOTES).join("data"))
    }

    /// The volume of a friend's vault, as a path on this computer.
    pub fn vault(&self, friend: &str) -> Result<PathBuf> {
        Ok(self.radiator(friend)?.paths()?.volume("vault").join("mnt"))
    }

    /// The radiator on which the notes are active.
    pub fn active(&self) -> Result<String> {
        self.radiator_of(NOTES)
    }

    /// Waits until a service of maison runs; returns where.
    fn radiator_of(&self, service: &str) -> Result<String> {
        let status = self.home.wait(120, &format!("{service} to run"), |s| s.runs_on(service).is_some())?;
        status.runs_on(service).map(str::to_owned).context("it runs")
    }

    /// The mounted volume of the notes, as a path on this computer.
    pub fn volume(&self) -> Result<PathBuf> {
        Ok(self.home.lab.radiator(&self.active()?)?.paths()?.volume(NOTES).join("mnt"))
    }

    /// Runs a shell script in the notes' container.
    pub fn in_notes(&self, script: &str) -> Result<String> {
        self.in_service(NOTES, script)
    }

    /// Runs a shell script in the container of any service of maison.
    pub fn in_service(&self, service: &str, script: &str) -> Result<String> {
        let active = self.radiator_of(service)?;
        let container = format!("thermidor.maison.{service}");
        let output =
            self.home.lab.radiator(&active)?.run("docker", &["exec", &container, "sh", "-ec", script])?;
        Ok(output.trim().to_owned())
    }

    /// Writes a file of random data, and syncs it to all replicas.
    pub fn write(&self, name: &str, mib: u64) -> Result<()> {
        self.in_notes(&format!("head -c {} /dev/urandom > /data/{name}; sync -f /data", mib << 20)).map(drop)
    }

    /// The SHA-256 of each of the notes' files.
    pub fn checksums(&self) -> Result<String> {
        self.in_notes(
            "find /data -maxdepth 1 -type f ! -name '.*' ! -name 'filler*' -print0 | sort -z | xargs -0 sha256sum",
        )
    }

    /// Waits until the notes' files have these checksums. Their container may just be starting.
    pub fn wait_for_checksums(&self, sums: &str) -> Result<()> {
        let mut last = String::new();
        let same = self.wait_for("the notes' files as they were", || {
            last = self.checksums()?;
            Ok((last == sums).then_some(()))
        });
        same.with_context(|| format!("{last} instead of {sums}"))
    }

    /// Changes the interval of the notes' backups.
    pub fn set_backup_interval(&self, interval: &str) -> Result<()> {
        let yaml = self.home.lab.radiator(MAISON[0])?.dir().join("home.yaml");
        std::fs::write(&yaml, maison_yaml(interval))?;
        self.run_ok(&["apply", &yaml.to_string_lossy(), "--yes"]).map(drop)
    }

    /// Changes a friend's terms for maison, in the friend's home.yaml, and waits until its vault uses them.
    pub fn set_terms(&self, friend: &str, terms: &str) -> Result<()> {
        let all = self.radiators_of(friend)?.iter().map(|name| self.home.lab.radiator(name));
        let all = all.collect::<Result<Vec<_>, _>>()?;
        let radiator = self.radiator(friend)?;

        let count_reloads = || -> Result<usize> {
            let log = self.run_on(radiator.name(), &["logs", "vault", "--tail", "1000"])?;
            ensure!(log.done, "{}", log.text);
            Ok(log.text.matches("the vault uses its new configuration").count())
        };
        let before = count_reloads()?;

        let yaml = radiator.dir().join("home.yaml");
        std::fs::write(&yaml, friend_yaml(friend, &all, terms))?;
        let output = self.run_on(radiator.name(), &["apply", &yaml.to_string_lossy(), "--yes"])?;
        ensure!(output.done, "{}", output.text);

        self.wait_for(&format!("{friend}'s vault to use the terms `{terms}`"), || {
            Ok((count_reloads()? > before).then_some(()))
        })
    }
}

/// Checks that a friend's vault has no unfinished upload and that each pack's hash equals its name; returns the packs.
pub fn check_packs(homes: &FriendHomes, friend: &str) -> Result<BTreeSet<String>> {
    homes.wait_for_no_upload(friend)?;
    let data = homes.packs(friend)?;
    let packs = files(&data)?;
    ensure!(!packs.is_empty(), "no packs in {}", data.display());

    let whole = packs.into_iter().map(|(path, _)| {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let content = std::fs::read(&path).with_context(|| path.display().to_string())?;
        ensure!(thermidor_backup::vault::BlobName::of(&content).to_string() == name, "{name} is not whole");
        Ok(name)
    });
    whole.collect()
}

/// All regular files in a folder, with their sizes in bytes; empty if the folder does not exist.
pub fn files(dir: &Path) -> Result<Vec<(PathBuf, u64)>> {
    let mut found = Vec::new();
    let mut folders = vec![dir.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries = match std::fs::read_dir(&folder) {
            // The folder may have been removed by a finished upload or restore.
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
            entries => entries.with_context(|| folder.display().to_string())?,
        };
        for entry in entries {
            let path = entry?.path();
            match path.symlink_metadata() {
                Ok(metadata) if metadata.is_dir() => folders.push(path),
                Ok(metadata) if metadata.is_file() => found.push((path, metadata.len())),
                Ok(_) => {}
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
                Err(e) => return Err(e).with_context(|| path.display().to_string()),
            }
        }
    }
    Ok(found)
}

/// A script that fills a folder's file system with files called `filler.N`.
pub fn fill_script(dir: &str) -> String {
    format!(
        "cd '{dir}'; n=0; for size in 64M 8M 1M 64K 4K; do while fallocate -l $size filler.$n 2>/dev/null; do \
         n=$((n+1)); done; done; sync -f ."
    )
}
