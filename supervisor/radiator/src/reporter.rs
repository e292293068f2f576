//! This radiator's reports to the leader: twice a second, and when something has happened.

use super::observed::{Observed, SharedObserved};
use super::thermostat_dial::{Measurements, ThermostatDial};
use crate::containers::unnamed_volumes;
use crate::health::loose_data;
use crate::images::image_age;
use crate::ingress::blocked_ports::BlockedPorts;
use crate::leader::Leader;
use crate::member_call::call_leader;
use crate::sealed_declaration::SealedDeclaration;
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::slowness;
use thermidor_host::ticks::{next_tick, within};
use thermidor_model::problem::ProblemSubject;
use thermidor_model::telemetry::{Readiness, Report};
use thermidor_model::tie_breaker::TieReport;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::{Leadership, Node};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;

const REPORT_TIMEOUT: Duration = Duration::from_millis(800);

/// How soon a new report is sent after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long a requested report waits, so that it covers the changes that come with the first.
const GATHER_DELAY: Duration = Duration::from_millis(20);

/// Builds this radiator's reports, and sends them to the leader.
pub struct Reporter {
    node: Node,
    declaration: SealedDeclaration,
    leader: Leader,
    run_dir: PathBuf,
    shared: SharedObserved,
    dial: ThermostatDial,
    /// Gets each report, whether or not a leader does.
    reports: watch::Sender<Option<Report>>,
    report_interval: Duration,
    leadership: watch::Receiver<Leadership>,
    /// The leader for which the last report was meant.
    recipient: Option<NodeId>,
    /// When the next report is due, or `None` if it is due at once.
    due: Option<tokio::time::Instant>,
    blocked_ports: BlockedPorts,
}

impl Reporter {
    pub fn new(
        node: Node,
        declaration: SealedDeclaration,
        leader: Leader,
        run_dir: PathBuf,
        shared: SharedObserved,
        dial: ThermostatDial,
        reports: watch::Sender<Option<Report>>,
    ) -> Self {
        Self {
            report_interval: Duration::from_millis(node.state().borrow().timing.report_ms),
            leadership: node.leadership(),
            recipient: None,
            due: None,
            blocked_ports: BlockedPorts::default(),
            node,
            declaration,
            leader,
            run_dir,
            shared,
            dial,
            reports,
        }
    }
}

impl Worker for Reporter {
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "reporter"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        let reading = self.dial.read(&self.declaration.state_with_settings()).await;
        let mut report = build_report(self.node.id(), &self.shared.lock(), &state, reading);
        report.tie = tie_report(&self.shared.lock(), &state, self.leader.gives_up_round());
        self.blocked_ports.add_to(&mut report, &self.run_dir, &state, Instant::now());
        self.reports.send_replace(Some(report.clone()));

        self.recipient = self.leadership.borrow_and_update().leader;
        // A new leader knows nothing and places nothing here before the first report, so a report that is still on its
        // way to the previous one is given up.
        let delivered = tokio::select! {
            delivered = deliver(&self.node, &self.leader, report) => delivered,
            () = wait_for_other_leader(&mut self.leadership, self.recipient) => {
                self.due = None;
                return Ok(());
            }
        };

        self.due =
            Some(if delivered.is_ok() { next_tick(self.report_interval) } else { within(RETRY_DELAY) });
        delivered.context("can't send the report to the leader")
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let Some(due) = self.due else { return Ok(()) };
        tokio::select! {
            () = tokio::time::sleep_until(due) => {}
            () = self.shared.wait_for_report_request() => tokio::time::sleep(GATHER_DELAY).await,
            () = wait_for_other_leader(&mut self.leadership, self.recipient) => {}
        }
        Ok(())
    }
}

/// Returns when a member other than `recipient` leads.
async fn wait_for_other_leader(leadership: &mut watch::Receiver<Leadership>, recipient: Option<NodeId>) {
    let another = |l: &Leadership| l.leader.is_some() && l.leader != recipient;
    if leadership.wait_for(another).await.is_err() {
        // The daemon is ending.
        std::future::pending::<()>().await;
    }
}

fn build_report(node: NodeId, observed: &Observed, state: &State, climate: Measurements) -> Report {
    let at = Instant::now();
    let declared = || state.services.keys();
    let readiness = |s| if state.is_shared_folder(s) { Readiness::Ready } else { observed.readiness(s, at) };
    let instance = |s| {
        let without_container = observed.folder_instance(state, node, s);
        without_container
            .or_else(|| observed.completed_instance(state, node, s, at))
            .or_else(|| observed.instance(s, at))
    };
    let images: BTreeMap<ServiceName, Readiness> = declared().map(|s| (s.clone(), readiness(s))).collect();

    let radiator = ProblemSubject::Radiator { name: state.name_of(node) };
    let mut problems = observed.problems(&radiator);
    problems.extend(unnamed_volumes::problems(observed, state));
    problems.extend(loose_data::problems(observed, state, node));
    problems.extend(climate.problems);

    let unagreed_images: BTreeMap<ServiceName, String> =
        declared().filter_map(|s| Some((s.clone(), unagreed_image(observed, state, s)?))).collect();

    Report {
        node,
        demand_w: climate.demand_w,
        temperature_c: climate.temperature_c,
        target_c: climate.target_c,
        power_w: climate.machine.power_w,
        service_w: climate.machine.service_w,
        memory_free_bytes: climate.machine.memory_free_bytes,
        cores: climate.machine.cores,
        disk_free_bytes: observed.disk().map(|space| space.free),
        disk_size_bytes: observed.disk().map(|space| space.size),
        engine_away_ms: observed.engine_away_ms(at),
        disk_free_files: observed.disk().and_then(|space| space.free_files),
        reusable_bytes: observed.reusable_bytes().clone(),
        images,
        image_identities: unagreed_images
            .iter()
            .filter_map(|(s, id)| Some((s.clone(), observed.image_identity(id)?.clone())))
            .collect(),
        unagreed_images,
        awaited_images: declared()
            .filter(|s| observed.container(s).is_some_and(|seen| seen.awaits_image))
            .cloned()
            .collect(),
        retried_images: observed.retried_images(),
        image_age_days: image_age::days(observed, unix_ms()),
        host_folders: observed.host_folders(),
        layer_ties: loose_data::ties(observed, state, node),
        instances: declared().filter_map(|s| Some((s.clone(), instance(s)?))).collect(),
        replicas: observed.replicas().clone(),
        probes: observed.probe_reports(at),
        missing_guard: observed.missing_guard().cloned(),
        shutdown_ms: observed.shutdown_ms(),
        address_error: observed.address_error().map(str::to_owned),
        blocked_ports: BTreeMap::new(),
        tie: None,
        heat: climate.heat,
        problems,
    }
}

/// A radiator that will stop, restart or leave gives its round up, so that this is not taken for its loss.
fn tie_report(observed: &Observed, state: &State, gives_up: bool) -> Option<TieReport> {
    let round = state.tie_round.as_ref().map(|round| round.number);
    let has_tie_breaker = observed.tie_report().is_some() || round.is_some();
    if has_tie_breaker && (observed.is_ending() || gives_up) {
        return Some(TieReport { spent_round: round, ..TieReport::default() });
    }
    observed.tie_report().cloned()
}

/// The id of the image of a service's container, if home.yaml names it by a tag that may mean another one elsewhere.
fn unagreed_image(observed: &Observed, state: &State, service: &ServiceName) -> Option<String> {
    let declared = state.declared_service(service)?;
    let name = declared.image.as_deref().filter(|name| declared.build.is_none() && !name.contains('@'))?;
    let id = &observed.container(service).filter(|container| container.is_current)?.status.main().image;
    (state.image_version(service, name).is_none() && !id.is_empty()).then(|| id.clone())
}

async fn deliver(node: &Node, leader: &Leader, report: Report) -> anyhow::Result<()> {
    if leader.report(report.clone()).is_ok() {
        return Ok(());
    }
    call_leader(node, &report, within(slowness::stretched(REPORT_TIMEOUT))).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_radiator_that_will_stop_is_not_ready_for_a_tie() {
        let ready = TieReport { reaches_place: true, ready_for: Some(1), ..TieReport::default() };
        let report = |tie: Option<&TieReport>, is_ending, is_upgrading| {
            let shared = SharedObserved::default();
            shared.record_tie_report(tie.cloned());
            if is_ending {
                shared.begin_daemon_exit();
            }
            tie_report(&shared.lock(), &State::default(), is_upgrading)
        };

        assert_eq!(report(Some(&ready), false, false).as_ref(), Some(&ready));
        for withdrawn in [report(Some(&ready), true, false), report(Some(&ready), false, true)] {
            assert_eq!(withdrawn.map(|it| (it.reaches_place, it.ready_for)), Some((false, None)));
        }
        assert_eq!(report(None, true, true), None, "the home has no tie-breaker");
    }
}
