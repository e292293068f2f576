//! The temporary folder of a test restore and the container that runs on it. Both are always removed, the container
//! first, because the folder is mounted into it: at the end, when the test is dropped half-way, and by the next daemon
//! if this one was killed.

use super::TestRestoreError;
use crate::backups::Backups;
use crate::backups::queue::BackupQueue;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;
use thermidor_backup::home_export::make_private;
use thermidor_model::VolumeName;
use thermidor_model::backup::Subject;
use thermidor_model::name::HomeName;
use thermidor_services::docker::Engine;

/// How long a daemon that ends during a test may take to remove the container and the folder.
const DROP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often removing the folder is retried. A process that is just ending may still write there.
const REMOVE_RETRIES_MAX: u32 = 20;
const REMOVE_RETRY_DELAY: Duration = Duration::from_millis(100);

fn sandboxes_dir(data: &Path) -> PathBuf {
    data.join(thermidor_host::paths::BACKUP_FOLDER).join("drill")
}

/// Folder and container of one test restore.
pub struct Sandbox {
    /// The engine in which the container runs. `None` if nothing is started.
    engine: Option<Engine>,
    dir: PathBuf,
    is_clear: bool,
}

impl Sandbox {
    /// Removes what an earlier test has left, then makes the folders. Without an engine no service can be tested, and
    /// nothing is restored.
    pub async fn make(
        backups: &Backups,
        subject: &Subject,
        friend: &HomeName,
    ) -> Result<Self, TestRestoreError> {
        let sandboxes_dir = sandboxes_dir(&backups.paths.data);
        let engine = match subject {
            Subject::HomeItself => None,
            Subject::Service(service) => {
                let cleared = clear(Some(&backups.engine), &sandboxes_dir).await;
                let here = backups.node.state().borrow().name_of(backups.node.id());
                cleared.map_err(|e| {
                    TestRestoreError::inconclusive(format!(
                        "{here} can't start {service} for a test restore: {e:#}"
                    ))
                })?;
                backups.queue.lock().is_swept = true;
                Some(backups.engine.clone())
            }
        };

        let sandbox =
            Self { engine, dir: sandboxes_dir.join(format!("{subject}-{friend}")), is_clear: false };
        for folder in [sandbox.dir(), &sandbox.config(), &sandbox.run()] {
            make_private(folder)
                .map_err(|e| TestRestoreError::inconclusive(format!("{}: {e}", folder.display())))?;
        }
        Ok(sandbox)
    }

    /// The folder of this test.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Where the snapshot is restored to.
    pub fn restored(&self) -> PathBuf {
        self.dir.join("restored")
    }

    pub fn volume(&self, name: &VolumeName) -> PathBuf {
        self.restored().join("volumes").join(name.as_str())
    }

    /// The service's configuration files.
    pub fn config(&self) -> PathBuf {
        self.dir.join("config")
    }

    pub fn run(&self) -> PathBuf {
        self.dir.join("run")
    }

    /// Removes everything. What cannot be removed now is tried again later.
    pub async fn clear(mut self, queue: &BackupQueue) {
        if let Err(e) = clear(self.engine.as_ref(), &self.dir).await {
            tracing::warn!("can't remove the files of a test restore, trying again later: {e:#}");
            queue.lock().is_swept = false;
        }
        self.is_clear = true;
    }
}

impl Drop for Sandbox {
    /// Cleans up after an interrupted test, and blocks for a moment. The daemon is ending, so nothing later could.
    fn drop(&mut self) {
        if self.is_clear {
            return;
        }

        let dir = self.dir.clone();
        let engine = self.engine.clone();
        let (sender, receiver) = mpsc::channel();
        let clearing = std::thread::Builder::new().name("clear-drill".into()).spawn(move || {
            // The receiver may have given up: then the next daemon removes them.
            let _nobody_waits = sender.send(clear_now(engine.as_ref(), &dir));
        });

        let cleared = match clearing {
            Ok(_) => receiver.recv_timeout(DROP_TIMEOUT).unwrap_or_else(|e| Err(e.into())),
            Err(e) => Err(e.into()),
        };
        if let Err(e) = cleared {
            tracing::warn!("can't remove the files of a test restore before the next start: {e:#}");
        }
    }
}

/// Clears the sandbox in a new runtime, because the daemon's is ending. Call it on a thread of its own.
fn clear_now(engine: Option<&Engine>, dir: &Path) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let engine = engine.map(Engine::with_new_connections).transpose()?;
    runtime.block_on(clear(engine.as_ref(), dir))
}

/// Removes every test container, of which there is at most one, then the folder.
async fn clear(engine: Option<&Engine>, dir: &Path) -> anyhow::Result<()> {
    if let Some(engine) = engine {
        let left = engine.remove_test_restores().await?;
        tracing::debug!(left, "removed the containers of test restores");
    }
    let dir = dir.to_owned();
    tokio::task::spawn_blocking(move || remove(&dir)).await?
}

fn remove(dir: &Path) -> anyhow::Result<()> {
    use anyhow::Context as _;
    for attempt in 0.. {
        match std::fs::remove_dir_all(dir) {
            Ok(()) => return Ok(()),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound && !dir.exists() => return Ok(()),
            Err(_) if attempt < REMOVE_RETRIES_MAX => std::thread::sleep(REMOVE_RETRY_DELAY),
            Err(e) => return Err(e).context(dir.display().to_string()),
        }
    }
    Ok(())
}

/// Removes what a daemon that was killed during a test has left, once the engine answers.
pub async fn remove_leftovers(backups: &Backups) {
    let (is_swept, is_testing_restore) = {
        let inner = backups.queue.lock();
        let is_test_restore = |task| task == thermidor_backup::schedule::Task::TestRestore;
        (inner.is_swept, inner.running.values().any(|running| is_test_restore(running.task)))
    };
    if is_swept || is_testing_restore {
        return;
    }

    match clear(Some(&backups.engine), &sandboxes_dir(&backups.paths.data)).await {
        Ok(()) => backups.queue.lock().is_swept = true,
        Err(e) => tracing::debug!("can't remove what test restores have left yet: {e:#}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::os::unix::net::UnixListener;
    use std::sync::{Arc, Mutex};
    use thermidor_services::docker::EngineConfig;

    /// An engine with two test containers that records the order of its requests. A connection may bring one request
    /// or several.
    fn engine_with_leftovers(dir: &Path, sandboxes_dir: &Path) -> (Engine, Arc<Mutex<Vec<String>>>) {
        let socket = dir.join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = requests.clone();
        let sandboxes_dir = sandboxes_dir.to_owned();

        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let recorded = recorded.clone();
                let sandboxes_dir = sandboxes_dir.clone();
                std::thread::spawn(move || {
                    let mut head = Vec::new();
                    let mut byte = [0];
                    while stream.read(&mut byte).is_ok_and(|n| n > 0) {
                        head.push(byte[0]);
                        if !head.ends_with(b"\r\n\r\n") {
                            continue;
                        }

                        let text = String::from_utf8(std::mem::take(&mut head)).unwrap();
                        let line = text.lines().next().unwrap().to_owned();
                        let (status, body) = if line.contains("/version") {
                            ("200 OK", r#"{"ApiVersion":"1.41"}"#)
                        } else if line.starts_with("GET") {
                            ("200 OK", r#"[{"Id":"one"},{"Id":"two"}]"#)
                        } else {
                            ("204 No Content", "")
                        };
                        if !line.contains("/version") {
                            let there =
                                if sandboxes_dir.exists() { "with its folder" } else { "after its folder" };
                            recorded.lock().unwrap().push(format!("{line} {there}"));
                        }

                        let length = format!("Content-Length: {}", body.len());
                        let kind = "Content-Type: application/json";
                        let response = format!("HTTP/1.1 {status}\r\n{kind}\r\n{length}\r\n\r\n{body}");
                        stream.write_all(response.as_bytes()).unwrap();
                        // With HTTP/1.0 an answer ends with the connection.
                        if text.contains("HTTP/1.0") {
                            return;
                        }
                    }
                });
            }
        });

        let config = EngineConfig { socket, ..EngineConfig::new("maison", dir) };
        (Engine::new(config).unwrap(), requests)
    }

    fn filled(dir: &Path) -> PathBuf {
        let sandboxes_dir = sandboxes_dir(dir);
        let volume = sandboxes_dir.join("mail-alpes/restored/volumes/mail");
        std::fs::create_dir_all(&volume).unwrap();
        std::fs::write(volume.join("letter"), "").unwrap();
        sandboxes_dir
    }

    fn assert_containers_removed_first(requests: &Mutex<Vec<String>>) {
        let requests = requests.lock().unwrap();
        assert_eq!(requests.len(), 3, "{requests:?}");
        assert!(requests[0].contains("thermidor%2Etrial%3Dmaison"), "{requests:?}");
        for (at, id) in [(1, "one"), (2, "two")] {
            assert!(
                requests[at].starts_with("DELETE") && requests[at].contains(&format!("/containers/{id}?"))
            );
            assert!(
                requests[at].contains("force=true") && requests[at].ends_with("with its folder"),
                "{requests:?}"
            );
        }
    }

    #[tokio::test]
    async fn what_a_killed_daemon_left_goes_the_containers_first() {
        let dir = tempfile::tempdir().unwrap();
        let sandboxes_dir = filled(dir.path());
        let (engine, requests) = engine_with_leftovers(dir.path(), &sandboxes_dir);
        clear(Some(&engine), &sandboxes_dir).await.unwrap();
        assert!(!sandboxes_dir.exists());
        assert_containers_removed_first(&requests);
    }

    #[tokio::test]
    async fn while_the_engine_does_not_answer_the_folder_stays_for_a_container_may_be_on_it() {
        let dir = tempfile::tempdir().unwrap();
        let sandboxes_dir = filled(dir.path());
        let config =
            EngineConfig { socket: dir.path().join("none"), ..EngineConfig::new("maison", dir.path()) };
        let error = clear(Some(&Engine::new(config).unwrap()), &sandboxes_dir).await.unwrap_err();
        assert!(error.to_string().contains("can't reach Docker"), "{error:#}");
        assert!(sandboxes_dir.exists());
        // If nothing was started, no engine is asked.
        clear(None, &sandboxes_dir).await.unwrap();
        assert!(!sandboxes_dir.exists());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_trial_that_is_dropped_in_the_middle_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let sandboxes_dir = filled(dir.path());
        let (engine, requests) = engine_with_leftovers(dir.path(), &sandboxes_dir);
        let aside = sandboxes_dir.join("mail-alpes");
        let sandbox = Sandbox { engine: Some(engine), dir: aside.clone(), is_clear: false };

        let (begun, is_begun) = tokio::sync::oneshot::channel();
        let trial = tokio::spawn(async move {
            let _sandbox = sandbox;
            begun.send(()).unwrap();
            std::future::pending::<()>().await;
        });

        is_begun.await.unwrap();
        trial.abort();
        assert!(trial.await.unwrap_err().is_cancelled());
        assert!(!aside.exists());
        assert_containers_removed_first(&requests);
    }
}
