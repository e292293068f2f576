//! Updates the services' records when the engine lists its containers or fails, and when a container starts or ends.

use super::apps::seen_part;
use super::{Observed, ObservedContainer};
use std::collections::BTreeMap;
use std::time::Instant;
use thermidor_model::ServiceName;
use thermidor_model::telemetry::ENGINE_AWAY_TIMEOUT_MS;
use thermidor_services::docker;

/// How long after the daemon's start the engine may still be starting itself.
const ENGINE_START_TIMEOUT_MS: u64 = 60_000;

impl Observed {
    /// Stores what the engine lists, and notes which containers have ended without being stopped.
    pub fn update_containers(&mut self, mut seen: BTreeMap<ServiceName, ObservedContainer>, now: Instant) {
        self.excuse_paused(&mut seen, now);
        self.record_container_ends(&seen, now);
        self.update_run_records(&seen, now);

        self.containers = seen;
        self.engine_error = None;
        self.engine_away_since = None;
        self.has_engine_answered = true;
        self.is_engine_starting = false;
    }

    /// Records a crash for each container that has ended since the last list without being stopped.
    fn record_container_ends(&mut self, seen: &BTreeMap<ServiceName, ObservedContainer>, now: Instant) {
        // The ends of parts are counted in their app's run.
        for (service, before) in self.containers.iter().filter(|(_, before)| !before.status.is_app()) {
            let record = self.services.edit(service);
            let before = before.status.main();
            let after = seen.get(service).map(|a| a.status.main());
            if after.is_none_or(|a| a.running || a.epoch != before.epoch) {
                record.ended_by_itself = false;
            }

            if has_ended(before, after) && !record.is_stopping {
                // An engine that was away may have ended it, in stopping or in starting.
                if after.is_some() && self.engine_away_since.is_none() {
                    record.ended_by_itself = true;
                }
                let detail = after.map_or("its container was removed".into(), describe_exit);
                let epoch = after.map_or(before.epoch, |a| a.epoch);
                record.record_crash(epoch, detail, now);
                if let Some(after) = after {
                    let is_after_gap = self.engine_away_since.is_some() || self.apps.has_gap;
                    self.crashes.record_end(service, None, epoch, &seen_part(after), is_after_gap);
                }
            }
        }
    }

    /// Clears what only held for a run that is over, and records when each container has changed.
    fn update_run_records(&mut self, seen: &BTreeMap<ServiceName, ObservedContainer>, now: Instant) {
        for (service, record) in self.services.iter_mut() {
            let both = self.containers.get(service).zip(seen.get(service));
            let runs_on = both.is_some_and(|(before, after)| {
                after.status.main().running && before.status.epoch == after.status.epoch
            });
            if !runs_on {
                record.needs_restart = false;
                record.silence = None;
            }

            let run = |it: &ObservedContainer| (it.status.main().running, it.status.started_at.clone());
            if both.is_none_or(|(before, after)| run(before) != run(after)) {
                record.changed_at = None;
            }
            record.start.record_list();
        }

        for service in seen.keys() {
            self.services.edit(service).changed_at.get_or_insert(now);
        }
    }

    /// Records that the engine does not answer. `is_alive` returns whether a container's first process still runs.
    /// Returns whether anything has changed.
    pub fn record_engine_failure(
        &mut self,
        error: String,
        now: Instant,
        is_alive: impl Fn(&docker::ContainerStatus) -> bool,
    ) -> bool {
        self.engine_away_since.get_or_insert(now);
        self.is_engine_starting =
            !self.has_engine_answered && self.engine_away_ms(now) < ENGINE_START_TIMEOUT_MS;
        self.apps.record_gap();

        if self.engine_away_ms(now) >= ENGINE_AWAY_TIMEOUT_MS {
            // A start that the engine has not begun by now is no reason to wait for it.
            for (name, record) in self.services.iter_mut() {
                if record.start.may_run_unlisted()
                    && self.containers.get(name).is_some_and(|c| !is_alive(&c.status))
                {
                    record.start.stop_waiting();
                }
            }
        }

        let mut has_changed = self.engine_error.replace(error).is_none();
        for container in self.containers.values_mut().filter(|c| c.status.running) {
            container.status.running = is_alive(&container.status);
            has_changed |= !container.status.running;
            container
                .status
                .parts
                .values_mut()
                .for_each(|part| part.running = part.running && is_alive(part));
        }
        has_changed
    }

    /// Stores the engine's answer to a start. Returns false if only a list can tell what has happened: the container has
    /// ended already, or is another one than was listed.
    ///
    /// A list of all containers takes until every other start has ended too, because the engine describes no container
    /// while it starts it.
    pub fn record_running(&mut self, started: &docker::ContainerStatus, now: Instant) -> bool {
        let service = &started.service;
        let Some(known) = self.containers.get_mut(service) else { return false };
        let has_ended_since = known.status.started_at == started.started_at && !known.status.main().running;
        if !started.main().running || has_ended_since || known.status.id != started.id {
            return false;
        }

        known.status = started.clone();
        let record = self.services.edit(service);
        record.ended_by_itself = false;
        record.seen_started = Some(now);
        record.start.stop_waiting();
        true
    }

    /// Corrects a list that was requested before some containers were seen to have started.
    pub fn keep_later_starts(
        &mut self,
        listed: &mut BTreeMap<ServiceName, ObservedContainer>,
        requested_at: Instant,
    ) {
        for (service, record) in self.services.iter_mut() {
            let Some(known) = self.containers.get(service) else {
                record.seen_started = None;
                continue;
            };
            if record.seen_started.is_some_and(|at| at >= requested_at) {
                listed.insert(service.clone(), known.clone());
            }
        }
    }

    /// Records that a container was ended without the engine, which may not report that for a long time.
    pub fn set_ended(&mut self, service: &ServiceName) {
        if let Some(container) = self.containers.get_mut(service) {
            container.status.set_ended();
        }
    }

    /// Records that the container's control group is empty, so that a move need not wait for the engine to clean up.
    pub fn record_early_end(&mut self, service: &ServiceName) {
        self.set_ended(service);
        if let Some(known) = self.containers.get(service) {
            self.services.edit(service).early_end = Some(known.status.started_at.clone());
        }
    }

    /// Corrects a list that still shows containers as running although their control group was seen to be empty.
    pub fn keep_early_ends(&mut self, listed: &mut BTreeMap<ServiceName, ObservedContainer>) {
        for (service, record) in self.services.iter_mut() {
            let Some(started_at) = &record.early_end else { continue };
            match listed
                .get_mut(service)
                .filter(|it| it.status.running && it.status.started_at == *started_at)
            {
                Some(same_run) => same_run.status.set_ended(),
                None => record.early_end = None,
            }
        }
    }
}

/// Whether a container ended between two observations, even if it also started between them.
fn has_ended(before: &docker::ContainerStatus, after: Option<&docker::ContainerStatus>) -> bool {
    match after {
        None => before.running,
        Some(after) => {
            let started_since = after.started_at.is_some() && after.started_at != before.started_at;
            !after.running && (before.running || started_since)
        }
    }
}

fn describe_exit(found: &docker::ContainerStatus) -> String {
    match (found.oom, found.exit_code) {
        (true, _) => "ran out of memory: raise mem_limit".into(),
        (_, Some(code)) => format!("ended with code {code}"),
        (_, None) => "ended".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{seen, service};
    use super::*;

    #[test]
    fn a_late_list_does_not_revive_a_container_but_a_new_start_does() {
        let mut found = Observed::default();
        found.update_containers(seen(true, Some("08:00")), Instant::now());
        found.record_early_end(&service());
        for (started_at, is_running) in [("08:00", false), ("08:00", false), ("09:00", true)] {
            let mut listed = seen(true, Some(started_at));
            found.keep_early_ends(&mut listed);
            assert_eq!(listed[&service()].status.running, is_running, "{started_at}");
        }
    }
}
