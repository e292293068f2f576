//! What has happened to an app's parts since the app started. The engine knows only each container's last start.

use crate::Backoff;
use crate::spec::{AppSpec, PartName, Restart};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// First and longest pause before a part that has ended is started again.
pub(super) const RESTART_BACKOFF: Backoff = Backoff::from_millis(500, 30_000);

/// How long a part must run before its earlier ends are forgotten, ms; and the same if it then ends with code 0.
pub(super) const STEADY_MS: u64 = 60_000;
const WORKED_MS: u64 = 10_000;

/// Ends in a row from which on a part keeps crashing. A few are usual while a database comes up.
const CRASHES_SICK: u32 = 5;

/// A part's container, as the engine describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SeenPart {
    /// Names its last start; `None`: it never started.
    pub started_at: Option<String>,
    pub running: bool,
    pub exit_code: Option<i64>,
    pub oom: bool,
    /// The engine's verdict from its health test.
    pub healthy: Option<bool>,
}

/// What a health test that the daemon has run itself has settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthAnswer {
    Passed,
    NoTest,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PartStage {
    /// It has to start whatever `restart` says.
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
    /// The last start that was seen, also of an earlier run.
    pub started_at: Option<String>,
    /// When it started, ended, or was refused.
    pub since_ms: u64,
    /// Larger for later starts; 0: it has not started.
    pub start_number: u64,
    /// Ends and refused starts in a row.
    pub crashes: u32,
    /// Ends with another code than 0, in all.
    pub failures: u32,
    /// "ended with code 3"
    pub last_end: String,
    pub has_completed: bool,
    /// It was skipped, and counts as completed only from this time on, unless its servers are ready earlier.
    pub held_until_ms: u64,
    pub is_being_stopped: bool,
    pub verdict: Option<bool>,
    /// Its health test has passed since its start, and since the engine last called it unhealthy.
    pub has_passed: bool,
    pub lacks_test: bool,
    /// How its health test has failed, until it passes.
    pub test_failure: String,
}

static UNSTARTED: std::sync::LazyLock<PartRecord> = std::sync::LazyLock::new(PartRecord::default);

impl PartRecord {
    /// Whether it has ended and stays so.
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

    /// When its pause ends.
    pub fn due_ms(&self) -> u64 {
        match self.crashes {
            0 => 0,
            crashes => self.since_ms + RESTART_BACKOFF.delay_ms(crashes),
        }
    }

    /// Its `crashes`, unless it has run steadily since.
    pub fn recent_crashes(&self, now_ms: u64) -> u32 {
        let is_steady = self.stage == PartStage::Running && now_ms.saturating_sub(self.since_ms) >= STEADY_MS;
        if is_steady { 0 } else { self.crashes }
    }

    pub fn keeps_crashing(&self, now_ms: u64) -> bool {
        self.recent_crashes(now_ms) >= CRASHES_SICK
    }

    fn start(&mut self, seen: &SeenPart, start_number: u64, now_ms: u64) {
        self.started_at.clone_from(&seen.started_at);
        (self.stage, self.since_ms, self.start_number) = (PartStage::Running, now_ms, start_number);
        (self.is_being_stopped, self.has_passed, self.verdict) = (false, false, None);
        self.held_until_ms = 0;
        self.test_failure.clear();
    }

    fn end(&mut self, seen: &SeenPart, now_ms: u64) {
        let is_success = seen.exit_code == Some(0);
        if now_ms.saturating_sub(self.since_ms) >= if is_success { WORKED_MS } else { STEADY_MS } {
            self.crashes = 0;
        }
        self.stage = if is_success { PartStage::Succeeded } else { PartStage::Failed };
        self.since_ms = now_ms;
        self.crashes += 1;
        self.failures += u32::from(!is_success);
        self.has_completed |= is_success;
        self.last_end = match seen.exit_code {
            _ if seen.oom && !is_success => "ran out of memory: raise mem_limit".into(),
            Some(code) => format!("ended with code {code}"),
            None => "lost its container".into(),
        };
    }

    /// It has not ended by itself.
    fn interrupt(&mut self) {
        (self.stage, self.start_number, self.crashes) = (PartStage::Unstarted, 0, 0);
        self.is_being_stopped = false;
    }
}

/// An app from a start of the whole to its next stop. Each part starts at least once in it.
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
    /// How these containers have ended before does not count.
    pub fn begin(epoch: u64, seen: &BTreeMap<PartName, SeenPart>) -> Self {
        let earlier = seen.iter().filter(|(_, part)| !part.running).map(|(name, part)| {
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

    /// All parts are about to be stopped. Nothing starts in this run any more.
    pub fn note_stop(&mut self) {
        self.is_stopping = true;
    }

    /// A part is about to be stopped, to start again.
    pub fn note_part_stop(&mut self, part: &str) {
        if let Some(record) = self.parts.get_mut(part).filter(|record| record.stage == PartStage::Running) {
            record.is_being_stopped = true;
        }
    }

    /// Takes the parts that a person has stopped. Each starts again when it is no longer among them, also a job.
    pub fn keep_stopped(&mut self, parts: BTreeSet<PartName>) {
        for (name, record) in &mut self.parts {
            if parts.contains(name) && record.stage != PartStage::Running {
                record.interrupt();
            }
        }
        self.stopped = parts;
    }

    /// A part's container is to be replaced: it starts again, also if it had ended for good.
    pub fn note_replacement(&mut self, part: &str) {
        let Some(record) = self.parts.get_mut(part) else { return };
        (record.has_completed, record.lacks_test, record.failures) = (false, false, 0);
        match record.stage {
            PartStage::Running => record.is_being_stopped = true,
            PartStage::Succeeded | PartStage::Failed => record.interrupt(),
            PartStage::Unstarted => {}
        }
    }

    /// A part could not be started. It is tried again after a pause.
    pub fn note_refusal(&mut self, part: &str, why: &str, now_ms: u64) {
        let record = self.parts.entry(part.to_owned()).or_default();
        if record.stage != PartStage::Running {
            (record.stage, record.since_ms) = (PartStage::Unstarted, now_ms);
            record.crashes += 1;
            record.last_end = format!("could not be started: {why}");
        }
    }

    /// A job counts as completed without a start, because it has completed in an earlier run. It may have been waiting
    /// for a server, so it is held until [`Self::note_servers_ready`], or at most until that time.
    pub fn note_skipped(&mut self, part: &str, held_until_ms: u64) {
        self.starts += 1;
        let record = self.parts.entry(part.to_owned()).or_default();
        (record.stage, record.start_number, record.has_completed) = (PartStage::Succeeded, self.starts, true);
        record.held_until_ms = held_until_ms;
        record.last_end = "has completed earlier".into();
    }

    /// Whether a skipped job still keeps others from starting.
    pub fn is_held(&self, part: &str, now_ms: u64) -> bool {
        !self.is_stopping && self.record(part).is_held(now_ms)
    }

    pub fn note_servers_ready(&mut self, job: &str) {
        if let Some(record) = self.parts.get_mut(job) {
            record.held_until_ms = 0;
        }
    }

    /// Whether a part has exited with code 0, and not because the app is being stopped.
    pub fn has_succeeded(&self, part: &str) -> bool {
        !self.is_stopping && self.record(part).stage == PartStage::Succeeded
    }

    /// Whether a part runs, or may be about to: the engine can carry out a start long after it was asked.
    pub fn is_under_way(&self, part: &str) -> bool {
        let record = self.record(part);
        let is_due =
            record.stage == PartStage::Unstarted && record.crashes == 0 && !self.stopped.contains(part);
        record.stage == PartStage::Running || (is_due && !self.is_stopping)
    }

    /// Names the present start of a part that runs.
    pub fn running_since(&self, part: &str) -> Option<&str> {
        let record = self.record(part);
        record.started_at.as_deref().filter(|_| record.stage == PartStage::Running)
    }

    /// Takes the result of a health test that began while the part ran since `started_at`.
    pub fn note_health(&mut self, part: &str, started_at: &str, answer: HealthAnswer) {
        let is_same = self.running_since(part) == Some(started_at);
        let Some(record) = self.parts.get_mut(part).filter(|_| is_same) else { return };
        match answer {
            HealthAnswer::Passed => record.has_passed = true,
            HealthAnswer::NoTest => record.lacks_test = true,
        }
    }

    /// Takes how such a test has failed, and keeps it as one line.
    pub fn note_test_failure(&mut self, part: &str, started_at: &str, why: &str) {
        let is_same = self.running_since(part) == Some(started_at);
        let Some(record) = self.parts.get_mut(part).filter(|_| is_same) else { return };
        let words = why.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
        record.test_failure = words.collect::<Vec<_>>().join(" ");
    }

    /// Takes what the engine lists. `is_after_gap`: the engine or the daemon was away since the last list. If nothing
    /// runs then, the engine has ended the parts, and a server's code 0 does not mean that its work is done.
    ///
    /// Returns the parts that have ended since the last list, although the home was not stopping them.
    pub fn observe(
        &mut self,
        app: &AppSpec,
        seen: &BTreeMap<PartName, SeenPart>,
        is_after_gap: bool,
        now_ms: u64,
    ) -> Vec<PartName> {
        let mut ended = Vec::new();
        let have_all_ended = is_after_gap && !seen.values().any(|part| part.running);
        let missing = SeenPart::default();
        let start_number = self.starts + 1;
        for name in app.parts.keys() {
            let record = self.parts.entry(name.clone()).or_default();
            let seen = seen.get(name).unwrap_or(&missing);
            if seen.started_at.is_some() && seen.started_at != record.started_at {
                record.start(seen, start_number, now_ms);
                self.starts = start_number;
            }
            if record.stage != PartStage::Running {
                continue;
            }

            if !seen.running && !record.is_being_stopped && !self.is_stopping {
                ended.push(name.clone());
            }
            if seen.running {
                if seen.healthy != record.verdict {
                    record.verdict = seen.healthy;
                    record.has_passed = seen.healthy.unwrap_or(record.has_passed);
                }
                if record.has_passed {
                    record.test_failure.clear();
                }
            } else if record.is_being_stopped
                || (have_all_ended && !(seen.exit_code == Some(0) && app.is_job(name)))
            {
                record.interrupt();
            } else {
                record.end(seen, now_ms);
            }
        }
        ended
    }

    pub(super) fn record(&self, part: &str) -> &PartRecord {
        self.parts.get(part).unwrap_or(&UNSTARTED)
    }
}
