//! A backup and a restore with each target: a friend's vault and a disk as Thermidor uses them, and plain restic with a folder or
//! with rest-server.

use super::{files, home};
use crate::processes::{ChildProcess, free_port};
use crate::vault;
use crate::vault::{ALICE, BOB, Vault};
use anyhow::{Context, Result, bail, ensure};
use std::ffi::OsStr;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;
use thermidor_model::name::HomeName;

pub const REST_SERVER: &str = "restic to rest-server";
const PASSWORD: &str = "of the bench";

/// The time and memory that one command took.
#[derive(Debug, Clone, Copy)]
pub struct StepCost {
    pub seconds: f64,
    /// Processor time of the command and its children, without the server's.
    pub cpu_s: f64,
    /// Peak memory: of restic, or of Thermidor's own process where that fetches the files.
    pub peak_mib: f64,
}

impl fmt::Display for StepCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} s, {:.2} s of a core, {:.0} MiB", self.seconds, self.cpu_s, self.peak_mib)
    }
}

/// One backup into a new repository, and its restore.
#[derive(Debug, Clone, Copy)]
pub struct RoundTrip {
    pub backup: StepCost,
    pub restore: StepCost,
    /// Peak memory of the server; 0 for a folder.
    pub server_mib: f64,
}

impl fmt::Display for RoundTrip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "backup {}; restore {}", self.backup, self.restore)
    }
}

/// The folders of a round trip.
pub struct TripFolders<'a> {
    pub source: &'a Path,
    /// An empty folder for everything else.
    pub place: &'a Path,
}

/// A rest-server on loopback, without TLS and passwords.
pub struct RestServer {
    process: ChildProcess,
    pub url: String,
}

impl TripFolders<'_> {
    fn restored(&self) -> PathBuf {
        self.place.join("restored")
    }

    pub fn vault_root(&self) -> PathBuf {
        self.place.join("vault")
    }

    pub fn repository_in_vault(&self) -> PathBuf {
        self.vault_root().join(format!("data/friends/{BOB}/repo/{}", home::SERVICE))
    }

    fn plain_repository(&self) -> PathBuf {
        self.place.join("repository")
    }

    /// Fails unless the restored files have this fingerprint.
    pub fn ensure_restored(&self, wanted: blake3::Hash) -> Result<()> {
        ensure!(files::fingerprint(&self.restored())? == wanted, "the restored files differ");
        Ok(())
    }

    /// Builds a command that runs under GNU time, which records its processor time and the peak memory of its largest
    /// process.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("time");
        command.args(["--format=%M %U %S", "--output"]).arg(self.place.join("usage")).arg(program);
        command.stdin(Stdio::null());
        command
    }

    /// Runs a command from [`Self::command`], and returns its cost and output. The time includes a final flush.
    fn timed(&self, command: &mut Command) -> Result<(StepCost, String)> {
        files::flush(self.place)?;
        let begun = Instant::now();
        let output = command.output().context("start GNU time")?;
        files::flush(self.place)?;
        let seconds = begun.elapsed().as_secs_f64();
        ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));

        let usage = std::fs::read_to_string(self.place.join("usage"))?;
        let numbers: Vec<f64> = usage.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        let [kib, user_s, system_s] = numbers[..] else { bail!("GNU time has printed `{usage}`") };
        let cost = StepCost { seconds, cpu_s: user_s + system_s, peak_mib: kib / 1024.0 };
        Ok((cost, String::from_utf8(output.stdout)?))
    }

    /// Runs a step of the `home` module against a vault.
    pub fn home_step(&self, step: &str, vault: SocketAddr) -> Result<StepCost> {
        Ok(self.step_to(step, &vault.to_string())?.0)
    }

    /// Runs a step of the `home` module. Returns its cost, and the peak memory of Thermidor's own process.
    fn step_to(&self, step: &str, to: &str) -> Result<(StepCost, f64)> {
        let is_restore = step == "restore";
        let files = if is_restore { self.restored() } else { self.source.to_owned() };
        let mut command = self.command(std::env::current_exe()?);
        command.args([home::COMMAND, step]).arg(to).arg(self.place.join("home")).arg(files);
        let (cost, own_mib) = self.timed(&mut command)?;
        let own_mib = own_mib.trim().parse()?;
        Ok((if is_restore { StepCost { peak_mib: own_mib, ..cost } } else { cost }, own_mib))
    }

    /// Makes a round trip to a disk, for which Thermidor's own process is the server.
    pub fn with_disk(&self) -> Result<RoundTrip> {
        let disk = std::path::absolute(self.place.join("disk"))?.display().to_string();
        self.step_to("init", &disk)?;
        let (backup, server_mib) = self.step_to("backup", &disk)?;
        let (restore, _) = self.step_to("restore", &disk)?;
        Ok(RoundTrip { backup, restore, server_mib })
    }

    /// Starts a vault with an empty repository.
    pub fn new_vault(&self) -> Result<Vault> {
        let vault = Vault::start(&self.vault_root())?;
        self.home_step("init", vault.at)?;
        Ok(vault)
    }

    /// Makes a round trip to a vault, which is left running with the backup.
    pub fn with_vault(&self) -> Result<(RoundTrip, Vault)> {
        let vault = self.new_vault()?;
        let backup = self.home_step("backup", vault.at)?;
        let restore = self.home_step("restore", vault.at)?;
        let server_mib = vault::peak_mib(vault.process.id())?;
        Ok((RoundTrip { backup, restore, server_mib }, vault))
    }

    /// The seconds that plain restic takes for a backup into a folder, and for reading 32 MiB back as Thermidor's proof does.
    pub fn checked_backup_to_folder(&self) -> Result<f64> {
        let repository = self.plain_repository().display().to_string();
        let backup = self.first_plain_backup(&repository)?;
        Ok(backup.seconds + self.restic(&repository, &["check", "--read-data-subset=32M"])?.seconds)
    }

    /// Makes a round trip to a rest-server, which is left running with the backup.
    pub fn with_rest_server(&self, program: &Path) -> Result<(RoundTrip, RestServer)> {
        std::fs::create_dir(self.plain_repository())?;
        let server = self.start_rest_server(program)?;
        let backup = self.first_plain_backup(&server.url)?;
        let target = self.restored().display().to_string();
        let restore = self.restic(&server.url, &["restore", "latest", "--target", &target])?;
        let server_mib = vault::peak_mib(server.process.id())?;
        Ok((RoundTrip { backup, restore, server_mib }, server))
    }

    /// Gives plain restic copies of the vault's repository and of Thermidor's cache, with a key of its own making.
    pub fn rest_server_with_copy(&self, program: &Path) -> Result<RestServer> {
        for (from, to) in [
            (self.repository_in_vault(), self.plain_repository()),
            (self.place.join("home/cache-Backup"), self.place.join("cache")),
        ] {
            self.timed(self.command("cp").arg("-a").args([from, to]))?;
        }

        let new_password = self.place.join("password");
        std::fs::write(&new_password, PASSWORD)?;
        let old_password = vault::bobs_kit()?.repository(&HomeName::new(ALICE)?)?;
        let mut command = self.restic_command(&self.plain_repository().display().to_string());
        command.args(["key", "passwd", "--new-password-file"]).arg(new_password);
        self.timed(command.env("RESTIC_PASSWORD", old_password.expose()))?;

        self.start_rest_server(program)
    }

    fn start_rest_server(&self, program: &Path) -> Result<RestServer> {
        let at = free_port()?;
        let listen = at.to_string();
        let folder = self.plain_repository().display().to_string();
        let args = ["--append-only", "--no-auth", "--listen", &listen, "--path", &folder];
        let process = ChildProcess::start(program, args, &[], &self.place.join("log"))?;
        vault::wait_for_listener(at)?;
        Ok(RestServer { process, url: format!("rest:http://{at}/") })
    }

    fn first_plain_backup(&self, repository: &str) -> Result<StepCost> {
        self.restic(repository, &["init", "--repository-version", "2"])?;
        self.plain_backup(repository)
    }

    /// Backs up with the host name of Thermidor's backups, so that restic takes one of them as the parent.
    pub fn plain_backup(&self, repository: &str) -> Result<StepCost> {
        self.restic(repository, &["backup", "--host", BOB, "."])
    }

    pub fn restic(&self, repository: &str, args: &[&str]) -> Result<StepCost> {
        let mut command = self.restic_command(repository);
        // A restore has nothing of what the backup has cached.
        if args[0] == "restore" {
            command.env("RESTIC_CACHE_DIR", self.place.join("empty-cache"));
        }
        Ok(self.timed(command.args(args))?.0)
    }

    fn restic_command(&self, repository: &str) -> Command {
        let mut command = self.command("restic");
        command
            .current_dir(self.source)
            .env("RESTIC_REPOSITORY", repository)
            .env("RESTIC_PASSWORD", PASSWORD)
            .env("RESTIC_CACHE_DIR", self.place.join("cache"))
            .env("TMPDIR", self.place);
        command
    }
}
