//! The runs of the apps that are active here. They are kept in the run folder, so that a new daemon repeats no job.

use super::Observed;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_host::durable_file::{read_if_there, write_volatile};
use thermidor_model::app_start::{AppDecision, AppRun, ObservedPart, PartState, decide_parts};
use thermidor_model::reconcile::PartsDue;
use thermidor_model::spec::{PartName, ServiceSpec};
use thermidor_model::telemetry::Instance;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_services::docker::ContainerStatus;
use tracing::{info, warn};

const FILE: &str = "app-runs.json";

/// A list that takes this long may have waited for a restart of the engine: systemd keeps its socket open meanwhile.
const RESTART_MIN: Duration = Duration::from_secs(1);

type RunsByApp = BTreeMap<ServiceName, AppRun>;

#[derive(Debug, Default)]
pub struct AppRuns {
    runs: RunsByApp,
    decisions: BTreeMap<ServiceName, AppDecision>,
    /// The engine or the daemon was away since the runs were last compared with the containers.
    pub(super) has_gap: bool,
    /// Whether the stream of the engine's events is open.
    follows_events: bool,
    /// Whether one stream of events has stayed open since the last comparison, so the engine has not restarted.
    is_same_engine: bool,
    file: Option<PathBuf>,
    /// The runs as they were last saved to the file.
    saved: RunsByApp,
}

/// The clock of the runs, which goes on when the daemon restarts.
pub fn uptime_ms() -> u64 {
    boottime_ns() / 1_000_000
}

impl AppRuns {
    /// Loads the runs that the previous daemon has left.
    pub fn load(run_dir: &Path) -> Self {
        let file = run_dir.join(FILE);
        let read = || -> anyhow::Result<RunsByApp> {
            Ok(read_if_there(&file)?
                .map(|bytes| serde_json::from_slice(&bytes))
                .transpose()?
                .unwrap_or_default())
        };
        let runs = read().unwrap_or_else(|e| {
            warn!("can't read {}, so the jobs of apps run again: {e:#}", file.display());
            RunsByApp::new()
        });

        Self { saved: runs.clone(), runs, has_gap: true, file: Some(file), ..Self::default() }
    }

    pub fn run(&self, app: &ServiceName) -> Option<&AppRun> {
        self.runs.get(app)
    }

    pub fn decisions(&self) -> &BTreeMap<ServiceName, AppDecision> {
        &self.decisions
    }

    /// Changes an app's run, if it has one. The decision follows with [`Observed::follow_apps`].
    pub fn update(&mut self, app: &ServiceName, change: impl FnOnce(&mut AppRun)) {
        if let Some(run) = self.runs.get_mut(app) {
            change(run);
            self.save();
        }
    }

    pub(super) fn record_gap(&mut self) {
        self.has_gap = true;
    }

    /// Records how long the engine took for the list that is about to be stored.
    pub fn record_list_time(&mut self, took: Duration) {
        self.has_gap |= took >= RESTART_MIN;
    }

    /// Records that the stream of the engine's events was opened after a list, or has ended.
    pub fn record_event_stream(&mut self, is_open: bool) {
        self.follows_events = is_open;
        self.is_same_engine &= is_open;
    }

    /// Whether these parts may not have ended by themselves. An engine that is only slow stops none, but the guard may
    /// have killed them meanwhile. The stream may also end a moment after the engine has stopped them, and an app with
    /// clients must not stay down then.
    fn may_be_interrupted(&self, declared: &ServiceSpec, seen: &BTreeMap<PartName, ObservedPart>) -> bool {
        let has_clients = !declared.ports.is_empty() || !declared.web.is_empty();
        self.has_gap
            && (has_clients
                || !self.is_same_engine
                || seen.values().any(|part| part.exit_code.is_some_and(|code| code != 0)))
    }

    fn save(&mut self) {
        let Some(file) = &self.file else { return };
        if self.runs == self.saved {
            return;
        }

        let write = || -> anyhow::Result<()> { Ok(write_volatile(file, &serde_json::to_vec(&self.runs)?)?) };
        if let Err(e) = write() {
            warn!("can't write {}, so a new daemon may run the jobs of apps again: {e:#}", file.display());
        }
        self.saved.clone_from(&self.runs);
    }

    pub(super) fn due(&self) -> BTreeMap<ServiceName, PartsDue> {
        let due = |(app, decided): (&ServiceName, &AppDecision)| {
            let is_crashing = |part: &PartName| decided.parts[part].state == PartState::Crashing;
            let due = if self.runs.get(app).is_some_and(AppRun::is_stopping) {
                PartsDue::StopAll
            } else if !decided.start.iter().all(is_crashing) {
                PartsDue::Start
            } else if !decided.stop.is_empty() {
                PartsDue::StopSome
            } else if !decided.start.is_empty() {
                PartsDue::Retry
            } else {
                PartsDue::Nothing
            };
            (app.clone(), due)
        };
        self.decisions.iter().map(due).collect()
    }

    /// Returns the time until the first backoff of a part ends.
    pub(super) fn next_retry_ms(&self) -> Option<u64> {
        let next_ms = self.decisions.values().filter_map(|decided| decided.next_ms).min()?;
        Some(next_ms.saturating_sub(uptime_ms()))
    }

    /// Returns an app's instance for the report of its active radiator. `error` is the error of its last step.
    pub(super) fn instance(&self, found: &ContainerStatus, error: Option<&String>) -> Option<Instance> {
        let run = self.runs.get(&found.service)?;
        let decided = self.decisions.get(&found.service)?;

        let is_stopped =
            decided.has_ended() && decided.parts.values().any(|it| it.state == PartState::Stopped);
        let is_up = (run.has_started() || is_stopped) && !run.is_stopping();
        let step_error = if is_up { None } else { error };

        let healthy = decided.healthy();
        Some(Instance {
            epoch: if found.running { found.epoch } else { run.epoch() },
            running: found.running,
            healthy: if run.is_stopping() { None } else { healthy },
            ended_count: decided.crashes,
            ended_by_itself: is_up && decided.has_ended(),
            serving: Default::default(),
            detail: step_error.cloned().unwrap_or_else(|| decided.detail()),
            detail_repeats_parts: step_error.is_none(),
            parts: if run.is_stopping() { BTreeMap::new() } else { decided.parts.clone() },
        })
    }
}

pub(super) fn seen_part(found: &ContainerStatus) -> ObservedPart {
    ObservedPart {
        started_at: found.started_at.clone(),
        running: found.running,
        exit_code: found.exit_code,
        oom: found.oom,
        healthy: found.healthy,
    }
}

/// Converts the status of an app's parts into the form that its run takes.
pub fn seen_parts(app: Option<&ContainerStatus>) -> BTreeMap<PartName, ObservedPart> {
    app.into_iter().flat_map(|app| &app.parts).map(|(name, found)| (name.clone(), seen_part(found))).collect()
}

impl Observed {
    pub fn apps(&self) -> &AppRuns {
        &self.apps
    }

    /// Records something in an app's run, if it has one. The decision follows with [`Self::follow_apps`].
    pub fn update_app_run(&mut self, app: &ServiceName, change: impl FnOnce(&mut AppRun)) {
        self.apps.update(app, change);
    }

    /// Brings the runs up to date with the containers, and decides for each. Returns whether a part's state is new.
    pub fn follow_apps(&mut self, state: &State, node: NodeId, now_ms: u64) -> bool {
        // A daemon that has just started may not know its home yet.
        let Some(spec) = state.spec() else { return false };
        let engine_answers = self.engine_error.is_none();

        let mut runs = RunsByApp::new();
        let mut decisions = BTreeMap::new();
        for (name, service) in state.services.iter().filter(|(_, service)| service.active == Some(node)) {
            let Some(app) = state.declared_app(name) else { continue };
            let mut run = self.apps.runs.remove(name).filter(|run| run.epoch() == service.epoch);
            if engine_answers {
                let container = self.containers.get(name);
                let seen = seen_parts(container.map(|container| &container.status));

                // Other containers and other files need their jobs again, also those that have failed.
                let begins_again = !container.is_some_and(|container| container.status.running)
                    && (run.as_ref().is_some_and(AppRun::is_stopping)
                        || !container.is_some_and(|container| container.is_current)
                        || state.blocked_by_restore(name).or(state.blocked_by_update(name)).is_some());
                let mut next = match run {
                    Some(run) if !begins_again => run,
                    _ => AppRun::begin(service.epoch, &seen),
                };

                let is_after_gap = self.apps.may_be_interrupted(&spec.services[name], &seen);
                let may_be_the_engine = is_after_gap && !seen.values().any(|part| part.running);
                for part in next.observe(app, &seen, is_after_gap, now_ms) {
                    if let Some(ended) = seen.get(&part) {
                        self.crashes.record_end(name, Some(part), service.epoch, ended, may_be_the_engine);
                    }
                }

                self.services
                    .of(name)
                    .parts_to_replace
                    .iter()
                    .flatten()
                    .for_each(|part| next.record_replacement(part));
                run = Some(next);
            }

            let Some(mut run) = run else { continue };
            run.keep_stopped(state.stopped_parts(name));
            let mut decided = decide_parts(app, &run, now_ms);
            decided.start.retain(|part| state.may_start_part(name, part));
            decisions.insert(name.clone(), decided);
            runs.insert(name.clone(), run);
        }

        let has_changed = self.log_part_changes(&runs, &decisions);
        self.apps.runs = runs;
        self.apps.decisions = decisions;
        if engine_answers {
            self.apps.has_gap = false;
            self.apps.is_same_engine = self.apps.follows_events;
        }
        self.apps.save();
        has_changed
    }

    /// Logs the parts of started apps whose state differs from the last decision. Returns whether any part's does.
    fn log_part_changes(&self, runs: &RunsByApp, decisions: &BTreeMap<ServiceName, AppDecision>) -> bool {
        let mut has_changed = false;
        for (name, decided) in decisions {
            let before = self.apps.decisions.get(name);
            for (part, report) in &decided.parts {
                if before.and_then(|before| before.parts.get(part)) != Some(report) {
                    has_changed = true;
                    if runs[name].has_started() && !runs[name].is_stopping() {
                        info!(service = %name, "{part} {report}");
                    }
                }
            }
        }
        has_changed
    }

    /// Where the ingress reaches a part of an app that runs here; IPv4 first.
    pub fn part_addresses(&self, app: &ServiceName, part: &str) -> Vec<IpAddr> {
        let whole = self.containers.get(app).filter(|seen| seen.status.running);
        let part = whole.and_then(|seen| seen.status.parts.get(part)).filter(|part| part.running);
        part.map(|part| part.addresses.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::seen;
    use super::*;
    use std::time::Instant;
    use thermidor_model::spec::{AppSpec, PartSpec};
    use thermidor_model::testing::{mail, serving_home};

    /// `mail` is an app of a job and a server, and active on member 1.
    fn home() -> State {
        let mut state = serving_home(3, 1);
        let parts = ["job", "web"].map(|name| (name.to_owned(), PartSpec::default())).into();
        let declared = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        declared.ports.clear();
        declared.app = Some(Box::new(AppSpec { parts, ..AppSpec::default() }));
        state
    }

    /// Lists the app with a job that has completed, unless nothing has started yet.
    fn list(observed: &mut Observed, started_at: Option<&str>, web_runs: bool) -> Option<PartsDue> {
        let container = |running| seen(running, started_at).into_values().next().unwrap();
        let part = |running| ContainerStatus { exit_code: Some(0), ..container(running).status };
        let mut whole = container(web_runs);
        whole.status.service = mail();
        whole.status.epoch = 1;
        whole.status.parts = [("job".to_owned(), part(false)), ("web".to_owned(), part(web_runs))].into();
        observed.update_containers([(mail(), whole)].into(), Instant::now());
        observed.follow_apps(&home(), 1, 0);
        observed.actual(BTreeMap::new(), Instant::now()).apps.get(&mail()).copied()
    }

    #[test]
    fn a_new_daemon_repeats_no_job_and_finishes_a_stop() {
        let dir = tempfile::tempdir().unwrap();
        let daemon = || Observed { apps: AppRuns::load(dir.path()), ..Observed::default() };
        let mut first = daemon();
        assert_eq!(list(&mut first, None, false), Some(PartsDue::Start));
        assert_eq!(list(&mut first, Some("08:00"), true), Some(PartsDue::Nothing));

        let mut second = daemon();
        assert_eq!(list(&mut second, Some("08:00"), true), Some(PartsDue::Nothing));
        let instance = second.instance(&mail(), Instant::now()).unwrap();
        assert_eq!((instance.healthy, instance.parts["job"].state), (Some(true), PartState::Completed));

        second.apps.update(&mail(), AppRun::record_stop);
        let mut third = daemon();
        assert_eq!(list(&mut third, Some("08:00"), true), Some(PartsDue::StopAll));
        assert_eq!(list(&mut third, Some("08:00"), false), Some(PartsDue::Start));
        assert_eq!(third.apps.decisions()[&mail()].start.len(), 2, "the job runs again");
        assert_eq!(third.instance(&mail(), Instant::now()).unwrap().ended_count, 0);
    }

    #[test]
    fn a_server_starts_again_after_a_restart_of_the_engine_that_only_delays_a_list() {
        for (took, expected) in [(Duration::ZERO, PartsDue::Nothing), (RESTART_MIN, PartsDue::Start)] {
            let mut observed = Observed::default();
            list(&mut observed, None, false);
            assert_eq!(list(&mut observed, Some("08:00"), true), Some(PartsDue::Nothing));
            observed.apps.record_list_time(took);
            assert_eq!(list(&mut observed, Some("08:00"), false), Some(expected));
        }
    }

    #[test]
    fn a_slow_list_repeats_no_job_unless_the_event_stream_broke() {
        for (stays_open, expected) in [(true, PartsDue::Nothing), (false, PartsDue::Start)] {
            let mut observed = Observed::default();
            observed.apps.record_event_stream(true);
            list(&mut observed, None, false);
            list(&mut observed, Some("08:00"), true);
            observed.record_engine_failure("Docker did not answer".into(), Instant::now(), |_| false);
            observed.apps.record_event_stream(stays_open);
            observed.apps.record_event_stream(true);
            observed.follow_apps(&home(), 1, 0);
            observed.apps.record_list_time(RESTART_MIN);
            assert_eq!(list(&mut observed, Some("08:00"), false), Some(expected));
        }
    }

    #[test]
    fn a_part_that_fails_is_a_crash_unless_the_home_was_stopping_it() {
        type Change = fn(&mut AppRun);
        let changes: [(Change, bool); 3] =
            [(|_| {}, true), (AppRun::record_stop, false), (|run| run.record_part_stop("web"), false)];
        for (change, is_crash) in changes {
            let mut observed = Observed::default();
            let mut crashes = observed.crashes.listen();
            list(&mut observed, None, false);
            list(&mut observed, Some("08:00"), true);
            observed.apps.update(&mail(), change);
            let web = observed.containers.get_mut(&mail()).unwrap().status.parts.get_mut("web").unwrap();
            web.running = false;
            web.exit_code = Some(3);
            observed.follow_apps(&home(), 1, 0);
            observed.follow_apps(&home(), 1, 0);

            let reported = crashes.try_recv().ok().map(|crash| (crash.part.unwrap(), crash.exit_code));
            assert_eq!(reported, is_crash.then(|| ("web".to_owned(), 3)));
            assert!(crashes.is_empty());
        }
    }

    #[test]
    fn an_app_with_a_port_may_be_interrupted_after_any_gap() {
        let runs = AppRuns { has_gap: true, is_same_engine: true, ..AppRuns::default() };
        let mut declared = home().spec().unwrap().services[&mail()].clone();
        assert!(!runs.may_be_interrupted(&declared, &BTreeMap::new()));
        declared.ports.push(thermidor_model::spec::PortSpec {
            published: 80,
            target: 80,
            proxy_protocol: false,
        });
        assert!(runs.may_be_interrupted(&declared, &BTreeMap::new()));
    }

    #[test]
    fn a_radiator_without_an_active_app_writes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let mut observed = Observed { apps: AppRuns::load(dir.path()), ..Observed::default() };
        assert!(!observed.follow_apps(&serving_home(3, 1), 1, 0) && !observed.follow_apps(&home(), 2, 0));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
