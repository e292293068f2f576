//! What has happened to an app's parts since the app started. The engine knows only each container's last start.

use crate::Backoff;
use crate::spec::{AppSpec, PartName, Restart};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The first and the longest delay before a part that has ended is started again.
pub(super) const RESTART_BACKOFF: Backoff = Backoff::from_millis(500, 30_000);

/// How long a part must run before its earlier exits are forgotten.
pub(super) const STEADY_MS: u64 = 60_000;
/// Replaces [`STEADY_MS`] for a part that then exits with code 0.
const STEADY_IF_SUCCEEDED_MS: u64 = 10_000;

/// After this many exits in a row, a part counts as crashing. A few are usual while a database comes up.
const CRASH_LOOP_THRESHOLD: u32 = 5;

/// A part's container, as the engine describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedPart {
    /// Identifies the container's last start. `None` if it has never started.
    pub started_at: Option<String>,
    pub running: bool,
    pub exit_code: Option<i64>,
    pub oom: bool,
    /// The engine's verdict from the container's health test.
    pub healthy: Option<bool>,
}

/// The result of a health test that the daemon has run itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthTestResult {
    Passed,
    NoTest,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PartStage {
    /// The part has to start, whatever `restart` says.
    #[default]
    Unstarted,
    Running,
    Succeeded,
    Failed,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PartRecord {
    pub stage: PartStage,
    /// The last start that was observed, which may belong to an earlier run.
    pub started_at: Option<String>,
    /// When the part started or ended, or its start was refused.
    pub since_ms: u64,
    /// Orders the starts of a run: a later start has a larger number. It is 0 if the part has not started.
    pub start_number: u64,
    /// The number of exits and refused starts in a row.
    pub crashes: u32,
    /// The total number of exits with a code other than 0.
    pub failures: u32,
    /// How the part last ended, such as "ended with code 3".
    pub last_end: String,
    pub has_completed: bool,
    /// A skipped job counts as completed only from this time on, unless its servers are ready earlier.
    pub held_until_ms: u64,
    pub is_being_stopped: bool,
    pub verdict: Option<bool>,
    /// Whether the health test has passed since the part's start, and since the engine last called it unhealthy.
    pub has_passed: bool,
    pub lacks_test: bool,
    /// The output of the failed health test. It is kept until the test passes.
    pub test_failure: String,
}

static UNSTARTED: std::sync::LazyLock<PartRecord> = std::sync::LazyLock::new(PartRecord::default);

impl PartRecord {
    /// Whether the part has ended and is not started again.
    pub fn is_over(&self, restart: Restart) -> bool {
        match (self.stage, restart) {
            (PartStage::Unstarted | PartStage::Running, _) | (_, Restart::Always) => false,
            (PartStage::Succeeded, _) | (_, Restart::No) => true,
            (PartStage::Failed, Restart::OnFailure) => false,
            (PartStage::Failed, Restart::OnFailureUpTo(retries)) => self.failures > retries,
        }
    }

    pub fn is_held(&self, now_ms: u64) -> bool {
        self.stage == PartStage::Succeeded && now_ms < self.held_until_ms
    }

    /// Returns the time at which the part's restart delay ends.
    pub fn due_ms(&self) -> u64 {
        match self.crashes {
            0 => 0,
            crashes => self.since_ms + RESTART_BACKOFF.delay_ms(crashes),
        }
    }

    /// Returns `crashes`, or 0 if the part has run steadily since.
    pub fn recent_crashes(&self, now_ms: u64) -> u32 {
        let is_steady = self.stage == PartStage::Running && now_ms.saturating_sub(self.since_ms) >= STEADY_MS;
        if is_steady { 0 } else { self.crashes }
    }

    pub fn keeps_crashing(&self, now_ms: u64) -> bool {
        self.recent_crashes(now_ms) >= CRASH_LOOP_THRESHOLD
    }

    fn start(&mut self, observed: &ObservedPart, start_number: u64, now_ms: u64) {
        self.started_at.clone_from(&observed.started_at);
        self.stage = PartStage::Running;
        self.since_ms = now_ms;
        self.start_number = start_number;
        self.is_being_stopped = false;
        self.has_passed = false;
        self.verdict = None;
        self.held_until_ms = 0;
        self.test_failure.clear();
    }

    fn end(&mut self, observed: &ObservedPart, now_ms: u64) {
        let is_success = observed.exit_code == Some(0);
        let steady_ms = if is_success { STEADY_IF_SUCCEEDED_MS } else { STEADY_MS };
        if now_ms.saturating_sub(self.since_ms) >= steady_ms {
            self.crashes = 0;
        }

        self.stage = if is_success { PartStage::Succeeded } else { PartStage::Failed };
        self.since_ms = now_ms;
        self.crashes += 1;
        self.failures += u32::from(!is_success);
        self.has_completed |= is_success;
        self.last_end = match observed.exit_code {
            _ if observed.oom && !is_success => "ran out of memory: raise mem_limit".into(),
            Some(code) => format!("ended with code {code}"),
            None => "lost its container".into(),
        };
    }

    /// Makes a part due to start again after an end that it has not caused itself.
    fn interrupt(&mut self) {
        self.stage = PartStage::Unstarted;
        self.start_number = 0;
        self.crashes = 0;
        self.is_being_stopped = false;
    }
}

/// The history of an app from a start of the whole app to its next stop. Each part starts at least once in a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppRun {
    epoch: u64,
    is_stopping: bool,
    starts: u64,
    /// The parts that a person has stopped.
    pub(super) stopped: BTreeSet<PartName>,
    parts: BTreeMap<PartName, PartRecord>,
}

impl AppRun {
    /// Begins a run. How the `observed` containers have ended before does not count.
    pub fn begin(epoch: u64, observed: &BTreeMap<PartName, ObservedPart>) -> Self {
        let earlier = observed.iter().filter(|(_, part)| !part.running).map(|(name, part)| {
            (name.clone(), PartRecord { started_at: part.started_at.clone(), ..PartRecord::default() })
        });
        Self { epoch, parts: earlier.collect(), ..Self::default() }
    }

    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether any part has started.
    pub fn has_started(&self) -> bool {
        self.starts > 0
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// Records that all parts are about to be stopped. Nothing starts in this run any more.
    pub fn record_stop(&mut self) {
        self.is_stopping = true;
    }

    /// Records that a part is about to be stopped in order to start again.
    pub fn record_part_stop(&mut self, part: &str) {
        if let Some(record) = self.parts.get_mut(part).filter(|record| record.stage == PartStage::Running) {
            record.is_being_stopped = true;
        }
    }

    /// Sets the parts that a person has stopped. Each starts again when it is no longer among them, even a job.
    pub fn keep_stopped(&mut self, parts: BTreeSet<PartName>) {
        for (name, record) in &mut self.parts {
            if parts.contains(name) && record.stage != PartStage::Running {
                record.interrupt();
            }
        }
        self.stopped = parts;
    }

    /// Records that a part's container is to be replaced. The part starts again, even if it had ended for good.
    pub fn record_replacement(&mut self, part: &str) {
        let Some(record) = self.parts.get_mut(part) else { return };
        record.has_completed = false;
        record.lacks_test = false;
        record.failures = 0;

        match record.stage {
            PartStage::Running => record.is_being_stopped = true,
            PartStage::Succeeded | PartStage::Failed => record.interrupt(),
            PartStage::Unstarted => {}
        }
    }

    /// Records that a part could not be started. It is tried again after a delay.
    pub fn record_refusal(&mut self, part: &str, error: &str, now_ms: u64) {
        let record = self.parts.entry(part.to_owned()).or_default();
        if record.stage != PartStage::Running {
            record.stage = PartStage::Unstarted;
            record.since_ms = now_ms;
            record.crashes += 1;
            record.last_end = format!("could not be started: {error}");
        }
    }

    /// Counts a job as completed without a start, because it has completed in an earlier run. It may have been waiting
    /// for a server, so it is held until [`Self::record_servers_ready`], or at most until `held_until_ms`.
    pub fn record_skipped(&mut self, part: &str, held_until_ms: u64) {
        self.starts += 1;
        let record = self.parts.entry(part.to_owned()).or_default();
        record.stage = PartStage::Succeeded;
        record.start_number = self.starts;
        record.has_completed = true;
        record.held_until_ms = held_until_ms;
        record.last_end = "has completed earlier".into();
    }

    /// Whether a skipped job still keeps others from starting.
    pub fn is_held(&self, part: &str, now_ms: u64) -> bool {
        !self.is_stopping && self.record(part).is_held(now_ms)
    }

    pub fn record_servers_ready(&mut self, job: &str) {
        if let Some(record) = self.parts.get_mut(job) {
            record.held_until_ms = 0;
        }
    }

    /// Whether a part has exited with code 0, and not because the app is being stopped.
    pub fn has_succeeded(&self, part: &str) -> bool {
        !self.is_stopping && self.record(part).stage == PartStage::Succeeded
    }

    /// Whether a part runs, or may be about to: the engine can carry out a start long after the request.
    pub fn is_under_way(&self, part: &str) -> bool {
        let record = self.record(part);
        let is_due =
            record.stage == PartStage::Unstarted && record.crashes == 0 && !self.stopped.contains(part);
        record.stage == PartStage::Running || (is_due && !self.is_stopping)
    }

    /// Returns what identifies the present start of a part, or `None` if the part does not run.
    pub fn running_since(&self, part: &str) -> Option<&str> {
        let record = self.record(part);
        if record.stage == PartStage::Running { record.started_at.as_deref() } else { None }
    }

    /// Records the result of a health test that began while the part ran since `started_at`.
    pub fn record_health(&mut self, part: &str, started_at: &str, result: HealthTestResult) {
        if self.running_since(part) != Some(started_at) {
            return;
        }
        let Some(record) = self.parts.get_mut(part) else { return };
        match result {
            HealthTestResult::Passed => record.has_passed = true,
            HealthTestResult::NoTest => record.lacks_test = true,
        }
    }

    /// Records, as one line, the error of a health test that began while the part ran since `started_at`.
    pub fn record_test_failure(&mut self, part: &str, started_at: &str, error: &str) {
        if self.running_since(part) != Some(started_at) {
            return;
        }
        let Some(record) = self.parts.get_mut(part) else { return };

        let words =
            error.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
        record.test_failure = words.collect::<Vec<_>>().join(" ");
    }

    /// Updates the records from the engine's list of containers.
    ///
    /// `is_after_gap` says that the engine or the daemon was away since the last list. If nothing runs then, the
    /// engine has ended the parts, and a server's code 0 does not mean that its work is done.
    ///
    /// Returns the parts that have ended since the last list, although the home was not stopping them.
    pub fn observe(
        &mut self,
        app: &AppSpec,
        observed: &BTreeMap<PartName, ObservedPart>,
        is_after_gap: bool,
        now_ms: u64,
    ) -> Vec<PartName> {
        let mut ended = Vec::new();
        let have_all_ended = is_after_gap && !observed.values().any(|part| part.running);
        let missing = ObservedPart::default();
        let start_number = self.starts + 1;

        for name in app.parts.keys() {
            let record = self.parts.entry(name.clone()).or_default();
            let observed = observed.get(name).unwrap_or(&missing);

            if observed.started_at.is_some() && observed.started_at != record.started_at {
                record.start(observed, start_number, now_ms);
                self.starts = start_number;
            }
            if record.stage != PartStage::Running {
                continue;
            }

            if !observed.running && !record.is_being_stopped && !self.is_stopping {
                ended.push(name.clone());
            }
            if observed.running {
                if observed.healthy != record.verdict {
                    record.verdict = observed.healthy;
                    record.has_passed = observed.healthy.unwrap_or(record.has_passed);
                }
                if record.has_passed {
                    record.test_failure.clear();
                }
            } else if record.is_being_stopped
                || (have_all_ended && !(observed.exit_code == Some(0) && app.is_job(name)))
            {
                record.interrupt();
            } else {
                record.end(observed, now_ms);
            }
        }

        ended
    }

    pub(super) fn record(&self, part: &str) -> &PartRecord {
        self.parts.get(part).unwrap_or(&UNSTARTED)
    }
}
