//! Pauses a container through its cgroup's freezer. A small shell holds the pause, so that it ends with whoever asked
//! for it, and after a time limit in any case: a daemon that dies must not leave a service paused.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

/// How long the processes may take to stand still: each first finishes what it does in the kernel.
const STILL_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(2);

/// Writes `$2` to the file `$1`, and `$3` once its input ends, `$4` seconds have passed or a signal comes.
const HOLD: &str = r#"trap 'echo "$3" > "$1"' EXIT
trap 'exit 1' HUP INT TERM
echo "$2" > "$1" && timeout "$4" cat"#;

/// The freezer of a cgroup.
struct Freezer {
    control: PathBuf,
    frozen: &'static str,
    thawed: &'static str,
    /// The file that has this line when every process stands still.
    proof: (PathBuf, &'static str),
}

impl Freezer {
    fn of(cgroup: &Path) -> Self {
        let version_1 = cgroup.join("freezer.state");
        if version_1.exists() {
            return Self {
                control: version_1.clone(),
                frozen: "FROZEN",
                thawed: "THAWED",
                proof: (version_1, "FROZEN"),
            };
        }
        let proof = (cgroup.join("cgroup.events"), "frozen 1");
        Self { control: cgroup.join("cgroup.freeze"), frozen: "1", thawed: "0", proof }
    }

    fn is_frozen(&self) -> io::Result<bool> {
        Ok(std::fs::read_to_string(&self.proof.0)?.lines().any(|line| line == self.proof.1))
    }
}

/// A paused container. It goes on when this is dropped.
pub struct PausedCgroup {
    freezer: Freezer,
    holder: Child,
}

impl PausedCgroup {
    /// Returns once every process in the cgroup stands still. They go on after `limit` at the latest.
    pub async fn begin(cgroup: &Path, limit: Duration) -> io::Result<Self> {
        super::check_path(cgroup).map_err(io::Error::other)?;
        let freezer = Freezer::of(cgroup);
        let holder = Command::new("sh")
            .args(["-c", HOLD, "thermidor-pause"])
            .arg(&freezer.control)
            .args([freezer.frozen, freezer.thawed, &limit.as_secs().max(1).to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        let (mut pause, began) = (Self { freezer, holder }, Instant::now());
        while !pause.freezer.is_frozen()? {
            if began.elapsed() > STILL_MAX || pause.holder.try_wait()?.is_some() {
                pause.end().await?;
                return Err(io::Error::other("its processes could not be paused"));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(pause)
    }

    /// Lets the container go on. Returns whether it was paused until now.
    pub async fn end(mut self) -> io::Result<bool> {
        let was_paused = self.freezer.is_frozen().unwrap_or(false);
        drop(self.holder.stdin.take());
        self.holder.wait().await?;
        // The shell may have been killed.
        self.freezer.control.parent().map_or(Ok(()), resume)?;
        Ok(was_paused)
    }
}

/// A cgroup that is gone is not paused.
pub(crate) fn is_paused(cgroup: &Path) -> bool {
    Freezer::of(cgroup).is_frozen().unwrap_or(false)
}

/// Lets the processes of a cgroup go on. A cgroup that is gone, or has no freezer, is no error.
pub fn resume(cgroup: &Path) -> io::Result<()> {
    let freezer = Freezer::of(cgroup);
    let file = OpenOptions::new().write(true).open(&freezer.control);
    match file.and_then(|mut file| file.write_all(freezer.thawed.as_bytes())) {
        Err(e) if thermidor_host::cgroup::is_gone(&e) => Ok(()),
        written => written,
    }
}
