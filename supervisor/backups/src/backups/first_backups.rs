//! Reports first backups that neither fail nor make progress. The home's state can't show these, because it has no
//! record of a running upload.

use super::commands::running;
use super::problems::{allowed_age, at_risk};
use super::turns::without_away_disks;
use super::wanted::{complete_records, home_backup_radiator, wanted_backups};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_backup::schedule::JobKey;
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::Subject;
use thermidor_model::{Problem, ProblemCode, State};
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use thermidor_worker::Worker;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Reports first backups that are overdue. Every radiator counts the time, so that a new leader does not begin anew.
pub(super) struct FirstBackupMonitor {
    node: Node,
    shared: SharedObserved,
    idle: IdleSince,
}

impl FirstBackupMonitor {
    pub fn new(node: Node, shared: SharedObserved) -> Self {
        Self { node, shared, idle: IdleSince::default() }
    }
}

impl Worker for FirstBackupMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "first-backups"
    }

    fn interval(&self) -> Option<Duration> {
        Some(CHECK_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Self { node, shared, idle } = self;
        let state = node.state().borrow();
        let busy = if awaited(&state).is_empty() {
            BTreeSet::new()
        } else {
            running(node, &state, &BTreeSet::new()).await
        };
        let mut problems = idle.problems(&state, &busy, Instant::now());

        let leader = node.leadership().borrow().leader;
        if home_backup_radiator(&state, leader) != Some(node.id()) {
            problems.clear();
        }
        shared.lock().set_problems(ProblemCode::BackupAtRisk, problems);
        Ok(())
    }
}

/// Returns the pairs that have no verified backup and no failure, each with how long that may last.
fn awaited(state: &State) -> BTreeMap<JobKey, Duration> {
    let known = complete_records(state);
    let mut all = BTreeMap::new();
    for schedule in without_away_disks(state, wanted_backups(state)) {
        if matches!(&schedule.subject, Subject::Service(service) if state.blocked_by_restore(service).is_some())
        {
            continue;
        }
        for place in &schedule.friends {
            let pair = (schedule.subject.clone(), place.clone());
            if known.get(&pair).is_none_or(|record| record.proven.is_none() && record.failure.is_none()) {
                all.insert(pair, Duration::from_millis(allowed_age(&schedule, &known, unix_ms())));
            }
        }
    }
    all
}

/// Since when no first upload has been seen to run, for each pair that waits for one.
#[derive(Default)]
struct IdleSince(BTreeMap<JobKey, Instant>);

impl IdleSince {
    fn problems(&mut self, state: &State, busy: &BTreeSet<JobKey>, now: Instant) -> Vec<Problem> {
        let mut awaited = awaited(state);
        // First uploads to a place take turns.
        let uploading: BTreeSet<_> =
            busy.iter().filter(|pair| awaited.contains_key(pair)).map(|pair| &pair.1).collect();
        awaited.retain(|pair, _| !uploading.contains(&pair.1));
        self.0.retain(|pair, _| awaited.contains_key(pair));

        let mut problems = Vec::new();
        for (pair, allowed) in awaited {
            let (subject, place) = &pair;
            let text =
                format!("{subject}: no backup has been verified yet at {place}, and none is under way");
            let hint =
                format!("`thermidor backup run {subject} --to {place}` starts one, or says why it can't");
            let problem = at_risk(subject, place.to_string(), &text).advise("; ", hint);
            // Without a subject it would be the problem of whichever radiator reports it.
            let problem = match subject {
                Subject::HomeItself => problem.about(place).with_aspect("first"),
                Subject::Service(_) => problem,
            };

            let since = *self.0.entry(pair).or_insert(now);
            if now - since > allowed || state.is_reported(&problem.id()) {
                problems.push(problem);
            }
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::super::wanted::tests::{home, state};
    use super::*;
    use thermidor_model::testing::mail;

    #[test]
    fn a_first_upload_is_late_only_if_none_runs() {
        let late_after_four_hours = |busy: &[JobKey]| {
            let busy = busy.iter().cloned().collect();
            let mut idle = IdleSince::default();
            let began = Instant::now();
            assert_eq!(idle.problems(&state(), &busy, began), []);
            idle.problems(&state(), &busy, began + Duration::from_secs(4 * 3600)).len()
        };
        assert_eq!(late_after_four_hours(&[(Subject::Service(mail()), home("alice"))]), 0);
        assert_eq!(late_after_four_hours(&[(Subject::HomeItself, home("alice"))]), 0, "they take turns");
        assert_eq!(late_after_four_hours(&[]), 1);
    }
}
