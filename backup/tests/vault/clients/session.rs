//! One real client with bob's mail, a vault, and a recorder between them.

use super::recorder::Recorder;
use crate::fixture::{VaultFixture, send_request, terms};
use crate::restic::{assert_same_files, mail, run, run_successfully};
use crate::restic_process::{KEY, until};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use tempfile::TempDir;
use thermidor_backup::vault::BlobName;
use tokio::process::Command;

/// The repository's path in the vault.
pub const MAIL: &str = "bob/mail";

/// The key file of an empty repository for `KEY`. Its scrypt cost is low, because with the cost that `init` chooses
/// each command takes half a second.
const KEY_FILE: &[u8] = include_bytes!("key.json");
pub const CONFIG: &[u8] = include_bytes!("config");

pub struct Session {
    pub vault: VaultFixture,
    pub recorder: Recorder,
    pub dir: TempDir,
    pub mail: PathBuf,
    pub is_rustic: bool,
    program: String,
}

/// Creates the empty repository.
pub async fn create(at: SocketAddr) {
    let key = format!("keys/{}", BlobName::of(KEY_FILE));
    for (name, content) in [("?create=true", &b""[..]), (key.as_str(), KEY_FILE), ("config", CONFIG)] {
        let path = format!("/{MAIL}/{name}");
        assert_eq!(send_request(at, "POST", &path, &[], content).await.status, 200);
    }
}

impl Session {
    /// Starts a session with an empty repository. `client` is a name that `scripts/program` knows.
    pub async fn new(client: &str) -> Self {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/program");
        let output = Command::new(script).arg(client).output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let program = String::from_utf8(output.stdout).unwrap().trim_end().to_owned();

        let vault = VaultFixture::with(terms(), |settings| settings.io_timeout *= 10).await;
        create(vault.at).await;
        let recorder = Recorder::before(vault.at).await;
        let dir = tempfile::tempdir().unwrap();
        Self { vault, recorder, mail: mail(dir.path(), 3), dir, is_rustic: client == "rustic", program }
    }

    /// Starts a session whose repository has one backup.
    pub async fn backed_up(client: &str) -> Self {
        let session = Self::new(client).await;
        session.succeeds(&["backup", "."]).await;
        session
    }

    /// The address of a repository, through the recorder.
    pub fn url(&self, path: &str) -> String {
        format!("rest:http://{}/{path}/", self.recorder.at)
    }

    /// A command without a cache, so that all it needs comes from the vault. The recorder starts anew.
    pub fn command(&self, url: &str, args: &[&str]) -> Command {
        self.recorder.clear();
        let prefix = if self.is_rustic { "RUSTIC" } else { "RESTIC" };
        let mut command = Command::new(&self.program);
        command
            .args(args)
            .arg("--no-cache")
            .current_dir(&self.mail)
            .env_clear()
            .env("HOME", self.dir.path())
            .env(format!("{prefix}_REPOSITORY"), url)
            .env(format!("{prefix}_PASSWORD"), KEY)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    pub async fn succeeds(&self, args: &[&str]) -> String {
        run_successfully(self.command(&self.url(MAIL), args)).await
    }

    pub async fn fails(&self, url: &str, args: &[&str]) {
        let done = run(self.command(url, args)).await;
        assert!(!done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&done.stdout));
    }

    /// Runs a command until the vault has refused a request with this status. Some clients would repeat it for minutes,
    /// and restic 0.18 reports success after a refused deletion.
    pub async fn is_refused(&self, args: &[&str], method: &str, part: &str, status: u16) {
        let mut command = self.command(&self.url(MAIL), args);
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        until("the refusal", || self.recorder.statuses(method, part).contains(&status)).await;
        child.kill().await.unwrap();
    }

    /// Restores the newest snapshot and compares it with the mail.
    pub async fn restores(&self, url: &str) {
        let target = tempfile::tempdir_in(self.dir.path()).unwrap();
        let mut command = self.command(url, &["restore", "latest"]);
        if !self.is_rustic {
            command.arg("--target");
        }
        command.arg(target.path());
        run_successfully(command).await;
        assert_same_files(&self.mail, target.path());
    }

    /// The files in a folder of the repository on the vault's disk, at any depth.
    pub fn stored(&self, folder: &str) -> Vec<PathBuf> {
        let mut files = Vec::new();
        let mut folders = vec![self.vault.folder("repo/mail").join(folder)];
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() { folders.push(path) } else { files.push(path) }
            }
        }
        files
    }
}
