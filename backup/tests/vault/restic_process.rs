//! restic as a supervised process: the real one with a connection that fails, and programs that behave worse than
//! restic would.

use crate::fixture::{TIMEOUT, VaultFixture, home, random_bytes, terms};
use crate::lossy_link::LossyLink;
use crate::restic::mail;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use thermidor_backup::restic::{
    Backup, Progress, Repository, Restic, ResticError, ResticSettings, ResticTimeouts, Restore,
    SamplingProxy, Secret, SnapshotId, Source,
};
use thermidor_backup::vault::Folder;
use thermidor_backup::vault::challenge_store::ChallengeStore;
use tokio::sync::watch;

pub const KEY: &str = "words of bob's own";

/// The timeout for a run that a limit of a few seconds should end. The limits of `settings` are longer.
const RUN_TIMEOUT: Duration = Duration::from_secs(55);

async fn within_timeout<T>(run: impl Future<Output = T>) -> T {
    tokio::time::timeout(RUN_TIMEOUT, run).await.expect("restic was not ended")
}

pub fn repository(at: SocketAddr) -> Repository {
    Repository {
        at,
        home: home("bob"),
        folder: Folder::new("mail").unwrap(),
        password: None,
        key: Secret::new(KEY),
        as_of: None,
    }
}

pub fn settings(dir: &Path) -> ResticSettings {
    let mut settings = ResticSettings::new(dir.join("cache"));
    let s = Duration::from_secs;
    settings.timeouts = ResticTimeouts { silence: s(60), retrying: s(60), computing: s(180) };
    settings
}

pub async fn restic(dir: &Path) -> Restic {
    Restic::find(settings(dir)).await.unwrap()
}

pub fn source(dir: &Path) -> Source {
    Source {
        dir: dir.to_owned(),
        home: home("bob"),
        tag: "mail".into(),
        parent: None,
        order: None,
        positions: Vec::new(),
        images: Vec::new(),
        exclude: Vec::new(),
    }
}

pub async fn backup(restic: &Restic, repository: &Repository, dir: &Path) -> Result<Backup, ResticError> {
    restic.backup(repository, &source(dir), &watch::Sender::default()).await
}

fn restore(snapshot: &SnapshotId, target: &Path) -> Restore {
    Restore { snapshot: snapshot.clone(), target: target.to_owned(), only: None, verify: true }
}

/// Every file, folder and link below a path: permissions, owner, time and content.
fn entries_below(dir: &Path) -> Vec<(PathBuf, u32, u32, i64, Vec<u8>)> {
    let mut all = Vec::new();
    let mut folders = vec![dir.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            let metadata = path.symlink_metadata().unwrap();
            let content = if metadata.is_symlink() {
                std::fs::read_link(&path).unwrap().into_os_string().into_encoded_bytes()
            } else if metadata.is_dir() {
                folders.push(path.clone());
                Vec::new()
            } else {
                std::fs::read(&path).unwrap()
            };

            let name = path.strip_prefix(dir).unwrap().to_owned();
            all.push((name, metadata.mode(), metadata.uid(), metadata.mtime(), content));
        }
    }

    all.sort();
    all
}

/// Processes that use a cache, found by their environment.
pub fn processes(dir: &Path) -> Vec<u32> {
    let mark = format!("RESTIC_CACHE_DIR={}", dir.join("cache").display());
    let all = std::fs::read_dir("/proc").unwrap().filter_map(|e| e.ok()?.file_name().to_str()?.parse().ok());
    all.filter(|pid: &u32| {
        let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environment.split(|b| *b == 0).any(|one| one == mark.as_bytes())
    })
    .collect()
}

pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < TIMEOUT, "{what}: never");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn error_text(done: Result<impl std::fmt::Debug, ResticError>) -> String {
    done.expect_err("it went well").to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_files_equal_the_backed_up_ones() {
    let fixture = VaultFixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let restic = restic(dir.path()).await;
    let bobs = repository(fixture.at);
    let mail = mail(dir.path(), 8);
    std::fs::create_dir(mail.join("[odd] *")).unwrap();
    std::fs::write(mail.join("[odd] */a?b\\c"), "odd").unwrap();
    std::fs::write(mail.join("o"), "not odd").unwrap();
    std::os::unix::fs::symlink("cur/1", mail.join("link")).unwrap();
    std::fs::set_permissions(mail.join("cur/2"), std::fs::Permissions::from_mode(0o640)).unwrap();
    std::os::unix::fs::chown(mail.join("cur/3"), Some(5000), Some(5000)).unwrap();

    assert!(matches!(restic.snapshots(&bobs).await, Err(ResticError::Missing)));
    restic.init(&bobs).await.unwrap();
    assert!(matches!(restic.init(&bobs).await, Err(ResticError::Exists)));
    assert_eq!(restic.snapshots(&bobs).await.unwrap(), []);

    let progress = watch::Sender::new(Progress::default());
    let made = restic.backup(&bobs, &source(&mail), &progress).await.unwrap();
    assert!(made.bytes > 8 << 20 && made.added > 8 << 20, "{made:?}");
    let snapshots = restic.snapshots(&bobs).await.unwrap();
    assert_eq!(snapshots.len(), 1);
    assert!(snapshots[0].id.as_str().starts_with(made.snapshot.as_str()));
    assert_eq!((snapshots[0].hostname.as_str(), &snapshots[0].tags[..]), ("bob", &["mail".to_owned()][..]));
    restic.check(&bobs, 5).await.unwrap();

    let out = dir.path().join("out");
    restic.restore(&bobs, &restore(&snapshots[0].id, &out)).await.unwrap();
    assert!(entries_below(&out) == entries_below(&mail), "restored files differ");

    let some = dir.path().join("some");
    let only = Restore { only: Some("[odd] */a?b\\c".into()), ..restore(&made.snapshot, &some) };
    restic.restore(&bobs, &only).await.unwrap();
    assert_eq!(std::fs::read_to_string(some.join("[odd] */a?b\\c")).unwrap(), "odd");
    assert!(!some.join("cur/1").exists() && !some.join("o").exists());

    let none = restore(&SnapshotId::new("0123456789").unwrap(), &some);
    assert!(matches!(restic.restore(&bobs, &none).await, Err(ResticError::NoSnapshot)));
    let orphan = Source { parent: SnapshotId::new(&"c".repeat(64)), ..source(&mail) };
    assert!(matches!(restic.backup(&bobs, &orphan, &progress).await, Err(ResticError::NoSnapshot)));

    // The same files in another place, as on another radiator: with the parent's name restic reads nothing again.
    let moved = dir.path().join("elsewhere");
    std::fs::rename(&mail, &moved).unwrap();
    let second = Source { parent: Some(made.snapshot.clone()), ..source(&moved) };
    let again = restic.backup(&bobs, &second, &progress).await.unwrap();
    assert!(again.bytes == made.bytes && again.added < 100_000, "{again:?}");

    // A view from before the next backup does not show it, and is read-only.
    fixture.advance_clock(Duration::from_secs(3600));
    std::fs::write(moved.join("later"), "x").unwrap();
    backup(&restic, &bobs, &moved).await.unwrap();
    let mut past = bobs.clone();
    past.as_of = Some(crate::fixture::START_MS / 1000 + 60);
    assert_eq!(restic.snapshots(&past).await.unwrap().len(), 2);
    assert_eq!(restic.snapshots(&bobs).await.unwrap().len(), 3);
    let reason = error_text(backup(&restic, &past, &moved).await);
    assert!(reason.contains("refuses"), "{reason}");
    fixture.assert_no_temporary_files().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_errors_are_explained() {
    let fixture = VaultFixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let restic = restic(dir.path()).await;
    let bobs = repository(fixture.at);
    let mail = mail(dir.path(), 1);

    let other = Repository { home: home("carol"), ..bobs.clone() };
    assert!(matches!(restic.init(&other).await, Err(ResticError::Credentials)));
    restic.init(&bobs).await.unwrap();
    backup(&restic, &bobs, &mail).await.unwrap();

    let other = Repository { key: Secret::new("another kit"), ..bobs.clone() };
    let reason = error_text(restic.snapshots(&other).await);
    assert!(reason.contains("another password"), "{reason}");
    let other = Repository { home: home("carol"), ..bobs.clone() };
    let reason = error_text(restic.snapshots(&other).await);
    assert!(reason.contains("credentials"), "{reason}");

    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let reason = error_text(restic.snapshots(&repository(nobody)).await);
    assert!(reason.contains("can't be reached") && reason.contains("connection refused"), "{reason}");

    // The content of a pack has changed on the vault's disk.
    let data = fixture.folder("repo/mail/data");
    let packs = std::fs::read_dir(data).unwrap().flat_map(|d| std::fs::read_dir(d.unwrap().path()).unwrap());
    let pack = packs.map(|e| e.unwrap().path()).max_by_key(|p| p.metadata().unwrap().len()).unwrap();
    let mut content = std::fs::read(&pack).unwrap();
    content[1000] ^= 1;
    std::fs::write(&pack, content).unwrap();

    assert!(matches!(restic.check(&bobs, 0).await, Ok(())));
    let reason = error_text(restic.check(&bobs, 100).await);
    assert!(reason.contains("damaged") && reason.to_lowercase().contains("pack"), "{reason}");
    std::fs::remove_file(&pack).unwrap();
    let reason = error_text(restic.check(&bobs, 0).await);
    assert!(reason.contains("damaged") && reason.to_lowercase().contains("pack"), "{reason}");

    let mut absent = settings(dir.path());
    absent.program = "no-such-restic".into();
    assert!(matches!(Restic::find(absent).await, Err(ResticError::NotInstalled)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_vault_ends_a_backup_at_once() {
    let mut small = terms();
    small.quota = 10 << 20;
    let fixture = VaultFixture::with(small, |_| {}).await;
    let dir = tempfile::tempdir().unwrap();
    let restic = restic(dir.path()).await;
    let bobs = repository(fixture.at);
    let mail = mail(dir.path(), 40);
    restic.init(&bobs).await.unwrap();

    let done = within_timeout(backup(&restic, &bobs, &mail)).await;
    assert!(matches!(done, Err(ResticError::NoRoom)), "{done:?}");
    until("restic ends", || processes(dir.path()).is_empty()).await;

    // It removed its lock. With more space the next one succeeds.
    assert_eq!(std::fs::read_dir(fixture.folder("repo/mail/locks")).unwrap().count(), 0);
    fixture.vault.lend(&home("bob"), terms()).unwrap();
    backup(&restic, &bobs, &mail).await.unwrap();
    restic.check(&bobs, 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vault_outside_of_its_hours_reports_that() {
    let fixture = VaultFixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let restic = restic(dir.path()).await;
    let bobs = repository(fixture.at);
    let mail = mail(dir.path(), 1);
    restic.init(&bobs).await.unwrap();

    let mut quiet = terms();
    quiet.hours.windows = vec![thermidor_backup::vault::Window { from: 0, to: 1 }];
    fixture.vault.lend(&home("bob"), quiet).unwrap();
    let done = backup(&restic, &bobs, &mail).await;
    assert!(matches!(done, Err(ResticError::NotNow)), "{done:?}");
    assert_eq!(restic.snapshots(&bobs).await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_survives_a_broken_connection() {
    let fixture = VaultFixture::new().await;
    let link = LossyLink::to(fixture.at).await;
    let dir = tempfile::tempdir().unwrap();
    let restic = restic(dir.path()).await;
    let bobs = repository(link.at);
    let mail = mail(dir.path(), 30);
    restic.init(&bobs).await.unwrap();

    link.fail_after(5 << 20, true);
    let (work, sent_at_repair) = tokio::join!(backup(&restic, &bobs, &mail), async {
        until("the cut", || link.hits() > 2).await;
        link.repair();
        link.sent()
    });
    let made = work.unwrap();
    assert!(sent_at_repair < 30 << 20, "it was cut after the end");

    restic.check(&bobs, 100).await.unwrap();
    let out = dir.path().join("out");
    restic.restore(&bobs, &restore(&made.snapshot, &out)).await.unwrap();
    assert!(entries_below(&out) == entries_below(&mail), "restored files differ");
    fixture.assert_no_temporary_files().await;

    // Cut for good: given up within the time limit, and the vault keeps nothing incomplete.
    let mut hasty = settings(dir.path());
    hasty.timeouts.retrying = Duration::from_secs(3);
    let hasty = Restic::find(hasty).await.unwrap();
    std::fs::write(mail.join("cur/new"), random_bytes(99, 20 << 20)).unwrap();
    link.fail_after(5 << 20, true);
    let reason = error_text(within_timeout(backup(&hasty, &bobs, &mail)).await);
    assert!(reason.contains("can't be reached"), "{reason}");

    link.repair();
    fixture.assert_no_temporary_files().await;
    // It could not remove its lock; but its owner is dead.
    restic.unlock(&bobs).await.unwrap();
    backup(&restic, &bobs, &mail).await.unwrap();
    restic.check(&bobs, 10).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_server_causes_a_timeout_and_leaves_no_processes() {
    // A vault that gave up on the upload first would answer, and restic would try again.
    let fixture = VaultFixture::with(terms(), |settings| settings.io_timeout = 2 * RUN_TIMEOUT).await;
    let link = LossyLink::to(fixture.at).await;
    let dir = tempfile::tempdir().unwrap();
    let mut hasty = settings(dir.path());
    let silence = Duration::from_secs(3);
    hasty.timeouts.silence = silence;
    let hasty = Restic::find(hasty).await.unwrap();
    let patient = restic(dir.path()).await;
    let bobs = repository(link.at);
    let mail = mail(dir.path(), 40);
    patient.init(&bobs).await.unwrap();

    for after in [0, 300, 3 << 20] {
        link.fail_after(after, false);
        let done = within_timeout(backup(&hasty, &bobs, &mail)).await;
        assert!(matches!(done, Err(ResticError::Stuck(limit)) if limit == silence), "{after}: {done:?}");
        until("the kernel has ended all of them", || processes(dir.path()).is_empty()).await;
        link.repair();
    }

    backup(&patient, &bobs, &mail).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_continues_after_restic_was_killed_or_cancelled() {
    let fixture = VaultFixture::new().await;
    let link = LossyLink::to(fixture.at).await;
    let dir = tempfile::tempdir().unwrap();
    let restic = Arc::new(restic(dir.path()).await);
    let bobs = repository(link.at);
    let mail = mail(dir.path(), 40);
    restic.init(&bobs).await.unwrap();

    link.fail_after(8 << 20, false);
    let task = tokio::spawn({
        let restic = restic.clone();
        let bobs = bobs.clone();
        let mail = mail.clone();
        async move { backup(&restic, &bobs, &mail).await }
    });

    until("8 MiB are sent", || link.hits() > 0).await;
    for pid in processes(dir.path()) {
        let pid = rustix::process::Pid::from_raw(pid as i32).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    }
    let done = task.await.unwrap();
    assert!(matches!(done, Err(ResticError::Killed(9))), "{done:?}");

    // The future is dropped, since nobody needs the result.
    let task = tokio::spawn({
        let restic = restic.clone();
        let bobs = bobs.clone();
        let mail = mail.clone();
        async move { backup(&restic, &bobs, &mail).await }
    });
    until("it runs", || !processes(dir.path()).is_empty()).await;
    task.abort();
    until("it is gone", || processes(dir.path()).is_empty()).await;

    link.repair();
    restic.unlock(&bobs).await.unwrap();
    let made = backup(&restic, &bobs, &mail).await.unwrap();
    restic.check(&bobs, 100).await.unwrap();
    let out = dir.path().join("out");
    restic.restore(&bobs, &restore(&made.snapshot, &out)).await.unwrap();
    assert!(entries_below(&out) == entries_below(&mail), "restored files differ");
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_of_running_processes_are_respected_and_stale_ones_removed() {
    let fixture = VaultFixture::new().await;
    let link = LossyLink::to(fixture.at).await;
    let dir = tempfile::tempdir().unwrap();
    let restic = Arc::new(restic(dir.path()).await);
    let bobs = repository(fixture.at);
    let mail = mail(dir.path(), 20);
    restic.init(&bobs).await.unwrap();

    link.fail_after(4 << 20, false);
    let slow = tokio::spawn({
        let restic = restic.clone();
        let mail = mail.clone();
        let at = link.at;
        async move { backup(&restic, &repository(at), &mail).await }
    });
    until("the backup is under way", || link.hits() > 0).await;

    restic.unlock(&bobs).await.unwrap();
    let done = restic.check(&bobs, 0).await;
    let reason = error_text(done);
    assert!(reason.contains("locked"), "{reason}");

    // Another backup does not have to wait.
    backup(&restic, &bobs, &mail).await.unwrap();
    slow.abort();
    until("it is gone", || processes(dir.path()).is_empty()).await;
    restic.unlock(&bobs).await.unwrap();
    restic.check(&bobs, 0).await.unwrap();
}

/// Keeps everything that is logged.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_appears_in_command_lines_logs_or_errors() {
    let log = Log::default();
    let kept = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing_subscriber::filter::LevelFilter::TRACE)
        .with_writer(move || kept.clone())
        .finish();
    // The only test of this binary that captures the log of all threads.
    tracing::subscriber::set_global_default(subscriber).unwrap();

    let fixture = VaultFixture::new().await;
    let link = LossyLink::to(fixture.at).await;
    let dir = tempfile::tempdir().unwrap();
    let mut hasty = settings(dir.path());
    hasty.timeouts.retrying = Duration::from_secs(2);
    let restic = Arc::new(Restic::find(hasty).await.unwrap());
    let bobs = repository(link.at);
    let mail = mail(dir.path(), 20);
    restic.init(&bobs).await.unwrap();

    // As in a backup job, restic goes through the local proxy, which has a password.
    let proxy = SamplingProxy::begin(&bobs, ChallengeStore::default()).await.unwrap();
    let bobs = proxy.repository().clone();
    let password = bobs.password.as_ref().unwrap().expose();

    link.fail_after(1 << 20, false);
    let task = tokio::spawn({
        let restic = restic.clone();
        let bobs = bobs.clone();
        let mail = mail.clone();
        async move { backup(&restic, &bobs, &mail).await }
    });
    until("it runs", || link.hits() > 0).await;

    let all = processes(dir.path());
    assert!(!all.is_empty());
    for pid in all {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        assert!(line.contains("restic backup") && !line.contains(password) && !line.contains(KEY), "{line}");
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        let nice =
            stat.rsplit_once(')').unwrap().1.split_whitespace().nth(16).unwrap().parse::<i32>().unwrap();
        assert!(nice >= 10, "it has no low priority: {nice}");
        assert_eq!(std::fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).unwrap(), "1000\n");
    }

    // Collect every kind of text that might hold a secret.
    link.fail_after(0, true);
    let mut output = vec![error_text(task.await.unwrap())];
    let wrong = Repository { key: Secret::new("wrong-words"), at: fixture.at, ..bobs.clone() };
    output.push(error_text(restic.snapshots(&wrong).await));
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    output.push(error_text(restic.snapshots(&Repository { at: nobody, ..bobs.clone() }).await));
    output.push(format!("{bobs:?} {restic:?}"));
    output.push(String::from_utf8(log.0.lock().unwrap().clone()).unwrap());
    let output = output.join("\n");

    assert!(output.contains("restic tries again"), "no log: {output}");
    let credentials = BASE64_STANDARD.encode(format!("bob:{password}"));
    for secret in [password, KEY, "wrong-words", credentials.as_str()] {
        assert!(!output.contains(secret), "{secret} in {output}");
    }
}

/// Writes a fake restic that runs `script`, and returns its path.
pub fn program(dir: &Path, script: &str) -> PathBuf {
    let path = dir.join("fake-restic");
    let version = r#"if [ "$1" = version ]; then echo "restic 0.14.0 compiled with go"; exit; fi"#;
    std::fs::write(&path, format!("#!/bin/sh\n{version}\n{script}\n")).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path
}

#[tokio::test(flavor = "multi_thread")]
async fn misbehaving_child_processes_are_ended_too() {
    let dir = tempfile::tempdir().unwrap();
    let at = "127.0.0.1:9".parse().unwrap();
    let mut hasty = settings(dir.path());
    hasty.timeouts.silence = Duration::from_millis(500);

    // This program ignores signals, and has children that hold its pipes.
    hasty.program =
        program(dir.path(), "trap '' INT TERM; sleep 600 & sleep 600 & while :; do sleep 1; done");
    let restic = Restic::find(hasty.clone()).await.unwrap();
    let done = restic.snapshots(&repository(at)).await;
    assert!(matches!(done, Err(ResticError::Stuck(_))), "{done:?}");
    // It was killed; a busy machine takes a moment to remove processes that nobody waits for.
    until("the kernel has ended all of them", || processes(dir.path()).is_empty()).await;

    // This program reports without end that nothing succeeds.
    let status = r#"{"message_type":"status","total_files":1,"files_done":0,"total_bytes":9,"bytes_done":3}"#;
    hasty.program = program(dir.path(), &format!("while sleep 0.05; do echo '{status}'; done"));
    let restic = Restic::find(hasty.clone()).await.unwrap();
    let done = backup(&restic, &repository(at), dir.path()).await;
    assert!(matches!(done, Err(ResticError::Stuck(_))), "{done:?}");

    // This program only computes, for too long.
    hasty.timeouts.computing = Duration::from_secs(2);
    hasty.program = program(dir.path(), "while :; do :; done");
    let restic = Restic::find(hasty.clone()).await.unwrap();
    let done = within_timeout(restic.check(&repository(at), 0)).await;
    assert!(matches!(done, Err(ResticError::TooLong(_) | ResticError::Stuck(_))), "{done:?}");

    // This program ends and leaves a child with its pipes.
    hasty.timeouts = settings(dir.path()).timeouts;
    hasty.program = program(dir.path(), "sleep 30 & echo '[]'");
    let restic = Restic::find(hasty.clone()).await.unwrap();
    assert_eq!(restic.snapshots(&repository(at)).await.unwrap(), []);

    // This program could not read some files.
    let summary = r#"{"message_type":"summary","data_added":1,"total_files_processed":1,"total_bytes_processed":1,"snapshot_id":"c172cae9"}"#;
    let error = r#"{"message_type":"error","error":{"Op":"open"},"during":"archival","item":"/etc/passwd"}"#;
    hasty.program = program(dir.path(), &format!("echo '{error}' >&2; echo '{summary}'; exit 3"));
    let restic = Restic::find(hasty.clone()).await.unwrap();
    let reason = error_text(backup(&restic, &repository(at), dir.path()).await);
    assert!(reason.contains("c172cae9 is incomplete: 1 files") && reason.contains("/etc/passwd"), "{reason}");

    // This program is too old.
    std::fs::write(&hasty.program, "#!/bin/sh\necho restic 0.13.1 compiled with go").unwrap();
    let reason = error_text(Restic::find(hasty).await);
    assert!(reason.contains("0.13 is too old"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_local_disk_is_distinguished_from_a_full_vault() {
    let fixture = VaultFixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let restic = restic(dir.path()).await;
    let bobs = repository(fixture.at);
    let mail = mail(dir.path(), 10);
    restic.init(&bobs).await.unwrap();
    let made = backup(&restic, &bobs, &mail).await.unwrap();

    let small = dir.path().join("small");
    std::fs::create_dir(&small).unwrap();
    let _small = crate::faults::SmallDisk::new(&small);
    let done = restic.restore(&bobs, &restore(&made.snapshot, &small.join("out"))).await;
    assert!(matches!(done, Err(ResticError::DiskFull)), "{done:?}");

    std::fs::remove_dir_all(small.join("out")).unwrap();
    let mut tight = settings(dir.path());
    tight.cache = small.join("cache");
    let tight = Restic::find(tight).await.unwrap();
    std::fs::write(mail.join("new"), random_bytes(77, 20 << 20)).unwrap();
    let done = backup(&tight, &bobs, &mail).await;
    assert!(matches!(done, Err(ResticError::DiskFull)), "{done:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_beyond_its_limit_is_not_fetched_again_by_the_next_backup_and_check() {
    let fixture = VaultFixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let mut small = settings(dir.path());
    small.cache_max = 0;
    let restic = Restic::find(small).await.unwrap();
    let bobs = repository(fixture.at);
    let mail = mail(dir.path(), 2);
    restic.init(&bobs).await.unwrap();
    backup(&restic, &bobs, &mail).await.unwrap();

    // Whoever fetches the index fails from now on.
    for index in std::fs::read_dir(fixture.folder("repo/mail/index")).unwrap() {
        let path = index.unwrap().path();
        std::fs::write(&path, vec![0; path.metadata().unwrap().len() as usize]).unwrap();
    }

    backup(&restic, &bobs, &mail).await.unwrap();
    restic.check_structure(&bobs).await.unwrap();
}
