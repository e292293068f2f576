//! A backup and a restore with each target: a friend's vault and a disk as Thermidor uses them, and plain restic with a folder or
//! with rest-server.

use super::{files, home};
use crate::processes::{ChildProcess, free_port};
use crate::vault;
use crate::vault::Vault;
use anyhow::{Context, Result, ensure};
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

/// What one command took.
#[derive(Debug, Clone, Copy)]
pub struct StepCost {
    pub seconds: f64,
    /// Peak memory: of restic, or of Thermidor's own process where that fetches the files.
    pub peak_mib: f64,
}

/// One backup into a new repository, and its restore.
#[derive(Debug, Clone, Copy)]
pub struct RoundTrip {
    pub backup: StepCost,
    /// The seconds of the backup and of reading 32 MiB back. Thermidor's backup includes that.
    pub proved_s: f64,
    pub restore: StepCost,
    /// Peak memory of the server; 0 for a folder.
    pub server_mib: f64,
}

/// The folders of a round trip.
pub struct TripFolders<'a> {
    pub source: &'a Path,
    /// An empty folder for everything else.
    pub place: &'a Path,
}

impl TripFolders<'_> {
    pub fn restored(&self) -> PathBuf {
        self.place.join("restored")
    }

    /// A command under GNU time, which notes the peak memory of the largest of its processes.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("time");
        command.args(["--format=%M", "--output"]).arg(self.place.join("peak")).arg(program);
        command.stdin(Stdio::null());
        command
    }

    /// Runs such a command and returns its output too. The time ends when the disk has all that it has written.
    fn timed(&self, command: &mut Command) -> Result<(StepCost, String)> {
        files::flush(self.place)?;
        let begun = Instant::now();
        let done = command.output().context("start GNU time")?;
        files::flush(self.place)?;
        let seconds = begun.elapsed().as_secs_f64();
        ensure!(done.status.success(), "{command:?}: {}", String::from_utf8_lossy(&done.stderr));
        let kib: f64 = std::fs::read_to_string(self.place.join("peak"))?.trim().parse()?;
        Ok((StepCost { seconds, peak_mib: kib / 1024.0 }, String::from_utf8(done.stdout)?))
    }

    /// A step of `home`.
    pub fn home_step(&self, step: &str, vault: SocketAddr) -> Result<StepCost> {
        Ok(self.step_to(step, &vault.to_string())?.0)
    }

    /// Also returns the peak memory of Thermidor's own process.
    fn step_to(&self, step: &str, to: &str) -> Result<(StepCost, f64)> {
        let is_restore = step == "restore";
        let files = if is_restore { self.restored() } else { self.source.to_owned() };
        let mut command = self.command(std::env::current_exe()?);
        command.args([home::COMMAND, step]).arg(to).arg(self.place.join("home")).arg(files);
        let (cost, own_mib) = self.timed(&mut command)?;
        let own_mib = own_mib.trim().parse()?;
        Ok((if is_restore { StepCost { peak_mib: own_mib, ..cost } } else { cost }, own_mib))
    }

    /// Thermidor's own process is the server.
    pub fn with_disk(&self) -> Result<RoundTrip> {
        let disk = std::path::absolute(self.place.join("disk"))?.display().to_string();
        self.step_to("init", &disk)?;
        let ((backup, server_mib), (restore, _)) =
            (self.step_to("backup", &disk)?, self.step_to("restore", &disk)?);
        Ok(RoundTrip { backup, proved_s: backup.seconds, restore, server_mib })
    }

    /// The vault is left running with the backup.
    pub fn with_vault(&self) -> Result<(RoundTrip, Vault)> {
        let vault = Vault::start(&self.place.join("vault"))?;
        self.home_step("init", vault.at)?;
        let (backup, restore) = (self.home_step("backup", vault.at)?, self.home_step("restore", vault.at)?);
        let server_mib = vault::peak_mib(vault.process.id())?;
        Ok((RoundTrip { backup, proved_s: backup.seconds, restore, server_mib }, vault))
    }

    pub fn with_folder(&self) -> Result<RoundTrip> {
        self.with_plain_restic(&self.place.join("repository").display().to_string())
    }

    /// On loopback, without TLS and passwords.
    pub fn with_rest_server(&self, program: &Path) -> Result<RoundTrip> {
        let (at, folder) = (free_port()?, self.place.join("repository"));
        std::fs::create_dir(&folder)?;
        let (folder, listen) = (folder.display().to_string(), at.to_string());
        let args = ["--append-only", "--no-auth", "--listen", &listen, "--path", &folder];
        let server = ChildProcess::start(program, args, &[], &self.place.join("log"))?;
        vault::wait_for_listener(at)?;
        let trip = self.with_plain_restic(&format!("rest:http://{at}/"))?;
        Ok(RoundTrip { server_mib: vault::peak_mib(server.id())?, ..trip })
    }

    fn with_plain_restic(&self, repository: &str) -> Result<RoundTrip> {
        let restic = |args: &[&str]| -> Result<StepCost> {
            let mut command = self.command("restic");
            command
                .args(args)
                .current_dir(self.source)
                .env("RESTIC_REPOSITORY", repository)
                .env("RESTIC_PASSWORD", "of the bench")
                // A restore has nothing of what the backup has cached.
                .env("RESTIC_CACHE_DIR", self.place.join(format!("cache-{}", args[0])))
                .env("TMPDIR", self.place);
            Ok(self.timed(&mut command)?.0)
        };
        restic(&["init", "--repository-version", "2"])?;
        let backup = restic(&["backup", "."])?;
        let proved_s = backup.seconds + restic(&["check", "--read-data-subset=32M"])?.seconds;
        let restore = restic(&["restore", "latest", "--target", &self.restored().display().to_string()])?;
        Ok(RoundTrip { backup, proved_s, restore, server_mib: 0.0 })
    }
}
