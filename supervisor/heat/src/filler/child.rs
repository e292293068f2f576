//! A `thermidor filler` as the daemon sees it: started while there are orders for it, and replaced if it fails.

use super::process::FillerOrder;
use super::process_stat::ProcessStat;
use anyhow::Context as _;
use parking_lot::Mutex;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::paths::this_program;
use thermidor_host::slowness;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::timeout;

/// A process that does not answer for so long hangs. Plain load takes seconds on a busy machine.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// Time limit for writing an order, and for asking systemd.
const STEP_MAX: Duration = Duration::from_secs(1);

/// Weights count only among siblings, so the unit is a sibling of the slices that hold everything else.
const LOAD_UNIT: [&str; 2] = ["Slice=-.slice", "CPUWeight=1"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChildRole {
    Watch,
    Load,
}

pub(super) struct FillerChild {
    role: ChildRole,
    /// `None`: this program.
    pub program: Option<PathBuf>,
    started: Option<StartedChild>,
    /// How many processes in a row have failed before their first answer.
    failed_starts: u32,
}

/// Dropping it closes the process's input, so that it carries out its last order and ends.
struct StartedChild {
    child: Child,
    orders: ChildStdin,
    answers: Arc<Mutex<ChildAnswers>>,
}

#[derive(Default)]
struct ChildAnswers {
    has_answered: bool,
    /// The time of the first order since the last answer.
    awaited_since: Option<Instant>,
}

#[derive(Debug, thiserror::Error)]
pub enum ChildError {
    #[error("can't start {what}: {why:#}")]
    Unstarted { what: &'static str, why: anyhow::Error },
    #[error("{what} fails at each start; the daemon's log says why")]
    Failing { what: &'static str },
}

impl StartedChild {
    fn stat(&self) -> Option<ProcessStat> {
        ProcessStat::of(self.child.id()?)
    }

    fn has_failed(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
            || self.stat().is_none_or(|stat| stat.is_stopped)
            || self
                .answers
                .lock()
                .awaited_since
                .is_some_and(|at| at.elapsed() > slowness::stretched_less(ANSWER_MAX))
    }

    async fn send(&mut self, order: &FillerOrder) -> anyhow::Result<()> {
        let mut line = serde_json::to_vec(order)?;
        line.push(b'\n');
        self.answers.lock().awaited_since.get_or_insert_with(Instant::now);
        Ok(timeout(STEP_MAX, self.orders.write_all(&line)).await??)
    }
}

impl FillerChild {
    pub fn new(role: ChildRole) -> Self {
        Self { role, program: None, started: None, failed_starts: 0 }
    }

    /// The processor time of its process.
    pub fn cpu(&self) -> Option<Duration> {
        Some(self.started.as_ref()?.stat()?.cpu)
    }

    pub fn has_answered(&self) -> bool {
        self.started.as_ref().is_some_and(|started| started.answers.lock().has_answered)
    }

    /// Passes an order on. Without one, the process ends and leaves everything as it is.
    pub async fn follow(&mut self, order: Option<FillerOrder>) -> Result<(), ChildError> {
        let Some(order) = order else {
            self.failed_starts = 0;
            self.kill();
            return Ok(());
        };
        let what = match self.role {
            ChildRole::Watch => "the process that ends filler if the daemon dies",
            ChildRole::Load => "the process of the plain load",
        };
        if self.has_answered() {
            self.failed_starts = 0;
        }
        if self.started.as_mut().is_some_and(StartedChild::has_failed) {
            tracing::warn!("{what} has ended or hangs, and is replaced");
            self.failed_starts += u32::from(!self.has_answered());
            self.kill();
        }
        if self.started.is_none() {
            self.started = Some(self.start().await.map_err(|why| ChildError::Unstarted { what, why })?);
        }
        if let Some(started) = &mut self.started
            && let Err(e) = started.send(&order).await
        {
            // The next round replaces it.
            tracing::warn!("can't send an order to {what}: {e:#}");
        }
        if self.failed_starts > 1 {
            return Err(ChildError::Failing { what });
        }
        Ok(())
    }

    /// Before its input is closed, so that it does not carry out its last order.
    fn kill(&mut self) {
        if let Some(mut started) = self.started.take()
            && matches!(started.child.try_wait(), Ok(None))
            && let Err(e) = started.child.start_kill()
        {
            tracing::warn!("can't end a process of filler: {e}");
        }
    }

    async fn start(&self) -> anyhow::Result<StartedChild> {
        let mut words: Vec<OsString> = Vec::new();
        if self.role == ChildRole::Load {
            let unit =
                thermidor_machine::systemd::in_own_unit("filler", "plain load of Thermidor", &LOAD_UNIT);
            words = timeout(slowness::stretched_less(STEP_MAX), unit).await.context("asking systemd")?;
        }
        words.push(self.program.clone().map_or_else(this_program, Ok)?.into());
        words.push("filler".into());
        words.extend((self.role == ChildRole::Load).then(|| OsString::from("--load")));
        let mut child = Command::new(&words[0])
            .args(&words[1..])
            .env_remove("NOTIFY_SOCKET")
            // What a terminal sends to the daemon must not reach it.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (orders, mut output) = child.stdin.take().zip(child.stdout.take()).context("it has no pipes")?;
        let answers = Arc::new(Mutex::new(ChildAnswers::default()));
        let noted = answers.clone();
        thermidor_worker::spawn(async move {
            while output.read_u8().await.is_ok() {
                *noted.lock() = ChildAnswers { has_answered: true, awaited_since: None };
            }
        });
        Ok(StartedChild { child, orders, answers })
    }
}
