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

/// A process that does not respond for this long hangs. Plain load takes seconds on a busy machine.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The time limit for writing an order, and for a request to systemd.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// Weights count only among siblings, so the unit is a sibling of the slices that hold everything else.
const LOAD_UNIT: [&str; 2] = ["Slice=-.slice", "CPUWeight=1"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChildRole {
    Watch,
    Load,
}

pub(super) struct FillerChild {
    role: ChildRole,
    /// The program to start, or `None` for this one.
    pub program: Option<PathBuf>,
    started: Option<StartedChild>,
    /// How many processes in a row have failed before their first response.
    failed_starts: u32,
}

/// Dropping it closes the process's input, so that it carries out its last order and ends.
struct StartedChild {
    child: Child,
    orders: ChildStdin,
    responses: Arc<Mutex<ChildResponses>>,
}

#[derive(Default)]
struct ChildResponses {
    has_answered: bool,
    /// The time of the first order since the last response.
    awaited_since: Option<Instant>,
}

#[derive(Debug, thiserror::Error)]
pub enum ChildError {
    #[error("can't start {what}: {reason:#}")]
    Unstarted { what: &'static str, reason: anyhow::Error },
    #[error("{what} fails at each start; the daemon's log says why")]
    Failing { what: &'static str },
}

impl StartedChild {
    fn stat(&self) -> Option<ProcessStat> {
        ProcessStat::of(self.child.id()?)
    }

    fn has_failed(&mut self) -> bool {
        let has_ended = !matches!(self.child.try_wait(), Ok(None));
        has_ended || self.stat().is_none_or(|stat| stat.is_stopped) || self.is_overdue()
    }

    fn is_overdue(&self) -> bool {
        let awaited_since = self.responses.lock().awaited_since;
        awaited_since.is_some_and(|at| at.elapsed() > slowness::stretched_less(RESPONSE_TIMEOUT))
    }

    async fn send(&mut self, order: &FillerOrder) -> anyhow::Result<()> {
        let mut line = serde_json::to_vec(order)?;
        line.push(b'\n');
        self.responses.lock().awaited_since.get_or_insert_with(Instant::now);
        Ok(timeout(STEP_TIMEOUT, self.orders.write_all(&line)).await??)
    }
}

impl FillerChild {
    pub fn new(role: ChildRole) -> Self {
        Self { role, program: None, started: None, failed_starts: 0 }
    }

    /// Returns the processor time of the child's process.
    pub fn cpu(&self) -> Option<Duration> {
        Some(self.started.as_ref()?.stat()?.cpu)
    }

    pub fn has_answered(&self) -> bool {
        self.started.as_ref().is_some_and(|started| started.responses.lock().has_answered)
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
            self.started = Some(self.start().await.map_err(|reason| ChildError::Unstarted { what, reason })?);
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

    /// Kills the process before its input is closed, so that it does not carry out its last order.
    fn kill(&mut self) {
        if let Some(mut started) = self.started.take()
            && matches!(started.child.try_wait(), Ok(None))
            && let Err(e) = started.child.start_kill()
        {
            tracing::warn!("can't end a process of filler: {e}");
        }
    }

    async fn start(&self) -> anyhow::Result<StartedChild> {
        let mut argv: Vec<OsString> = Vec::new();
        if self.role == ChildRole::Load {
            let unit =
                thermidor_machine::systemd::in_own_unit("filler", "plain load of Thermidor", &LOAD_UNIT);
            argv = timeout(slowness::stretched_less(STEP_TIMEOUT), unit).await.context("asking systemd")?;
        }
        argv.push(self.program.clone().map_or_else(this_program, Ok)?.into());
        argv.push("filler".into());
        if self.role == ChildRole::Load {
            argv.push(OsString::from("--load"));
        }

        let mut child = Command::new(&argv[0])
            .args(&argv[1..])
            .env_remove("NOTIFY_SOCKET")
            // A terminal's signals to the daemon must not reach the child.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;

        let (orders, mut output) = child.stdin.take().zip(child.stdout.take()).context("it has no pipes")?;
        // Each byte of output confirms an order.
        let responses = Arc::new(Mutex::new(ChildResponses::default()));
        let shared_responses = responses.clone();
        thermidor_worker::spawn(async move {
            while output.read_u8().await.is_ok() {
                *shared_responses.lock() = ChildResponses { has_answered: true, awaited_since: None };
            }
        });
        Ok(StartedChild { child, orders, responses })
    }
}
