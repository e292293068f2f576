//! The real restic against a vault: backup and restore, a refused deletion, a server killed in the middle, a quota.

use crate::fixture::{TIMEOUT, VaultFixture, accept, home, random_bytes, terms};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};
use thermidor_backup::vault::{Caller, Vault, VaultSettings};
use tokio::process::{Child, Command};

const ROLE: &str = "THERMIDOR_VAULT_TEST";
/// A backup of a few tens of megabytes takes seconds.
const RESTIC_TIMEOUT: Duration = Duration::from_secs(180);

/// Arguments of a process under test.
#[derive(Serialize, Deserialize)]
pub struct ServerSettings {
    pub root: PathBuf,
    pub at: SocketAddr,
    /// Bytes per second that it accepts.
    pub up: u64,
}

/// Not a test: the process that other tests start and kill.
#[test]
#[ignore = "other tests start it as a process"]
fn a_vault_as_a_process_of_its_own() {
    let Ok(settings) = std::env::var(ROLE) else { return };
    let settings: ServerSettings = serde_json::from_str(&settings).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let vault = Vault::open(&settings.root, VaultSettings::new(home("alice"))).unwrap();
        let mut terms = terms();
        terms.hours.up = Some(settings.up);
        vault.lend(&home("bob"), terms).unwrap();
        let listener = tokio::net::TcpListener::bind(settings.at).await.unwrap();
        accept(listener, vault, Caller::Proved(home("bob"))).await;
    });
}

/// Starts that process and waits until it serves.
pub async fn start(settings: &ServerSettings) -> Child {
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--ignored", "--exact", "restic::a_vault_as_a_process_of_its_own", "--nocapture"])
        .env(ROLE, serde_json::to_string(settings).unwrap())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    let begun = Instant::now();
    while tokio::net::TcpStream::connect(settings.at).await.is_err() {
        assert!(begun.elapsed() < TIMEOUT, "the vault does not start");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    child
}

/// restic on one of bob's repositories, with a cache of its own below `dir`.
pub fn restic(dir: &Path, at: SocketAddr, below: &str, args: &[&str]) -> Command {
    let repository = dir.join(format!("repository-{}", below.replace('/', "_")));
    std::fs::write(&repository, format!("rest:http://{at}/bob/{below}")).unwrap();
    let mut command = Command::new("restic");
    command
        .args(args)
        .env("RESTIC_REPOSITORY_FILE", repository)
        .env("RESTIC_PASSWORD", "words of bob's own")
        .env("RESTIC_CACHE_DIR", dir.join("cache"))
        .env("RESTIC_PROGRESS_FPS", "0.1")
        .env_remove("RESTIC_REPOSITORY")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

pub async fn run(mut command: Command) -> Output {
    tokio::time::timeout(RESTIC_TIMEOUT, command.output()).await.expect("restic does not end").unwrap()
}

pub async fn run_successfully(command: Command) -> String {
    let shown = format!("{command:?}");
    let done = run(command).await;
    let out = String::from_utf8_lossy(&done.stdout).into_owned();
    assert!(done.status.success(), "{shown}\n{out}\n{}", String::from_utf8_lossy(&done.stderr));
    out
}

/// Creates `megabytes` MB of files to back up, and a folder to restore to.
pub fn mail(dir: &Path, megabytes: u64) -> PathBuf {
    let mail = dir.join("mail");
    std::fs::create_dir_all(mail.join("cur")).unwrap();
    for n in 0..megabytes {
        std::fs::write(mail.join(format!("cur/{n}")), random_bytes(n, 1 << 20)).unwrap();
    }
    mail
}

pub fn assert_same_files(one: &Path, other: &Path) {
    let names = |dir: &Path| {
        let entries = std::fs::read_dir(dir.join("cur")).unwrap();
        let mut names: Vec<_> = entries.map(|e| e.unwrap().file_name()).collect();
        names.sort();
        names
    };
    assert_eq!(names(one), names(other));
    for name in names(one) {
        let read = |dir: &Path| std::fs::read(dir.join("cur").join(&name)).unwrap();
        assert!(read(one) == read(other), "{name:?} differs");
    }
}

/// Where restic puts a folder that it restores below `to`.
pub fn restored(to: &Path, folder: &Path) -> PathBuf {
    to.join(folder.strip_prefix("/").unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn init_backup_check_restore_and_a_refused_prune() {
    let fixture = VaultFixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let mail = mail(dir.path(), 12);
    let to = |args: &[&str]| restic(dir.path(), fixture.at, "mail/", args);

    run_successfully(to(&["init"])).await;
    let again = run(to(&["init"])).await;
    assert!(!again.status.success(), "a repository was created twice");

    run_successfully(to(&["backup", mail.to_str().unwrap()])).await;
    std::fs::write(mail.join("cur/new"), random_bytes(99, 1 << 20)).unwrap();
    run_successfully(to(&["backup", mail.to_str().unwrap()])).await;
    run_successfully(to(&["check", "--read-data"])).await;

    let out = dir.path().join("out");
    run_successfully(to(&["restore", "latest", "--target", out.to_str().unwrap()])).await;
    assert_same_files(&mail, &restored(&out, &mail));

    // The folder has restic's own layout, so it can be read without a server.
    let local = fixture.folder("repo/mail");
    let mut beside = to(&["check", "--no-lock"]);
    beside.env("RESTIC_REPOSITORY", &local).env_remove("RESTIC_REPOSITORY_FILE");
    run_successfully(beside).await;

    // restic repeats a refused deletion for a long time: it is stopped once it has reported the refusal.
    let before = fixture.vault.usage(&home("bob")).unwrap();
    let mut prune = to(&["forget", "--keep-last", "1", "--prune"]);
    prune.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut prune = prune.spawn().unwrap();
    wait_for_output(&mut prune, "403").await;
    prune.kill().await.unwrap();

    run_successfully(to(&["unlock"])).await;
    let snapshots: Vec<serde_json::Value> =
        serde_json::from_str(&run_successfully(to(&["snapshots", "--json"])).await).unwrap();
    assert_eq!(snapshots.len(), 2);
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap().used, before.used);
    run_successfully(to(&["check", "--read-data"])).await;
}

/// Waits until a program has printed something to standard error.
async fn wait_for_output(child: &mut Child, what: &str) {
    use tokio::io::AsyncReadExt;
    let mut errors = child.stderr.take().unwrap();
    let mut all = String::new();

    let listen = async {
        let mut chunk = [0; 4096];
        while !all.contains(what) {
            let count = errors.read(&mut chunk).await.unwrap();
            assert_ne!(count, 0, "it ended without {what}: {all}");
            all += &String::from_utf8_lossy(&chunk[..count]);
        }
    };

    tokio::time::timeout(TIMEOUT, listen).await.unwrap_or_else(|_| panic!("it never says {what}"));
    // The program must not block because nobody reads the rest.
    tokio::spawn(async move { tokio::io::copy(&mut errors, &mut tokio::io::sink()).await });
}

fn packs(root: &Path) -> usize {
    let Ok(prefixes) = std::fs::read_dir(root.join("friends/bob/repo/data")) else { return 0 };
    prefixes.map(|p| std::fs::read_dir(p.unwrap().path()).unwrap().count()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_continues_after_the_vault_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("vault");
    let at = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut settings = ServerSettings { root: root.clone(), at, up: 8 << 20 };
    let mut vault = start(&settings).await;
    let mail = mail(dir.path(), 60);
    let to = |args: &[&str]| restic(dir.path(), at, "", args);

    run_successfully(to(&["init"])).await;
    let mut backup = to(&["backup", mail.to_str().unwrap()]);
    backup.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut backup = backup.spawn().unwrap();

    // The vault is killed twice in the middle of an upload.
    let tmp = root.join("friends/bob/tmp");
    let begun = Instant::now();
    let largest_upload =
        || std::fs::read_dir(&tmp).unwrap().filter_map(|e| e.ok()?.metadata().ok()).map(|m| m.len()).max();
    let mut hits = 0;
    for _ in 0..2 {
        while largest_upload() < Some(1 << 20) {
            assert!(begun.elapsed() < RESTIC_TIMEOUT, "no backup is under way");
            assert!(backup.try_wait().unwrap().is_none(), "the backup is already done");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        vault.kill().await.unwrap();
        hits += usize::from(largest_upload().is_some());
        vault = start(&settings).await;
    }
    assert_ne!(hits, 0, "the kill hit no upload");

    settings.up = 1 << 30;
    let done = tokio::time::timeout(RESTIC_TIMEOUT, backup.wait_with_output())
        .await
        .expect("it does not continue")
        .unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));

    vault.kill().await.unwrap();
    let mut vault = start(&settings).await;
    assert_eq!(std::fs::read_dir(&tmp).unwrap().count(), 0);
    run_successfully(to(&["check", "--read-data"])).await;

    // Client and vault are both killed; the next backup continues with what is there.
    std::fs::write(mail.join("cur/new"), random_bytes(500, 20 << 20)).unwrap();
    let mut second = to(&["backup", mail.to_str().unwrap()]).stdout(Stdio::null()).spawn().unwrap();
    let before = packs(&root);
    while packs(&root) == before && second.try_wait().unwrap().is_none() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    second.kill().await.unwrap();
    vault.kill().await.unwrap();
    let _vault = start(&settings).await;

    run_successfully(to(&["unlock"])).await;
    run_successfully(to(&["backup", mail.to_str().unwrap()])).await;
    run_successfully(to(&["check", "--read-data"])).await;
    let out = dir.path().join("out");
    run_successfully(to(&["restore", "latest", "--target", out.to_str().unwrap()])).await;
    assert_same_files(&mail, &restored(&out, &mail));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_reached_in_the_middle_of_a_backup() {
    let mut small = terms();
    small.quota = 20 << 20;
    let fixture = VaultFixture::with(small, |_| {}).await;
    let dir = tempfile::tempdir().unwrap();
    let mail = mail(dir.path(), 4);
    let to = |args: &[&str]| restic(dir.path(), fixture.at, "", args);
    run_successfully(to(&["init"])).await;
    run_successfully(to(&["backup", mail.to_str().unwrap()])).await;

    for n in 100..140 {
        std::fs::write(mail.join(format!("cur/{n}")), random_bytes(n, 1 << 20)).unwrap();
    }
    let mut backup = to(&["backup", mail.to_str().unwrap()]);
    backup.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut backup = backup.spawn().unwrap();
    wait_for_output(&mut backup, "507").await;
    assert!(fixture.vault.usage(&home("bob")).unwrap().used <= 20 << 20);

    // Existing snapshots can be restored meanwhile, with locks.
    let out = dir.path().join("out");
    run_successfully(to(&["restore", "latest", "--target", out.to_str().unwrap()])).await;
    assert_eq!(std::fs::read_dir(restored(&out, &mail).join("cur")).unwrap().count(), 4);

    // The quota is raised: the waiting backup continues automatically.
    fixture.vault.lend(&home("bob"), terms()).unwrap();
    let done =
        tokio::time::timeout(RESTIC_TIMEOUT, backup.wait()).await.expect("it does not continue").unwrap();
    if !done.success() {
        // Later versions than 0.18.0 give up at once.
        assert!(crate::restic_process::restic(dir.path()).await.version() >= (0, 18));
        run_successfully(to(&["backup", mail.to_str().unwrap()])).await;
    }

    run_successfully(to(&["check", "--read-data"])).await;
    fixture.assert_no_temporary_files().await;
}
