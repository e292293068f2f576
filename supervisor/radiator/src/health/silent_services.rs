//! Watches whether the services that are active here answer their clients, and restarts one that has fallen silent.

use crate::command_support::record_event;
use crate::health::port_watches::{PortFindings, Served, Watches};
use crate::health::silence::{NoAnswer, may_restart};
use crate::ingress::part_routes::RunningPart;
use crate::observed::{Observed, SharedObserved};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_api::events::Wording;
use thermidor_host::clock::unix_ms;
use thermidor_host::slowness;
use thermidor_model::app_start::PartState;
use thermidor_model::event::{Fact, RadiatorEvent, RestartCause};
use thermidor_model::problem::Severity;
use thermidor_model::spec::mail_sites::WEBMAIL_PORT;
use thermidor_model::spec::{PartName, RecipeSpec, Restart};
use thermidor_model::{NodeId, ProblemCode, ServiceName, State};
use thermidor_raft::Node;
use thermidor_services::recipe::publications::{PortKind, publications};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// The interval while a service starts or is silent, so that its first answer shows soon.
const SILENT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the ports of the services that run here, and restarts those that stay silent.
pub struct SilenceMonitor {
    node: Node,
    shared: SharedObserved,
    changes: watch::Receiver<u64>,
    watches: Watches,
    is_any_silent: bool,
}

impl SilenceMonitor {
    pub fn new(node: Node, shared: SharedObserved) -> Self {
        Self {
            changes: shared.watch_containers(),
            watches: Watches::default(),
            is_any_silent: false,
            node,
            shared,
        }
    }
}

impl Worker for SilenceMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "silent-services"
    }

    fn interval(&self) -> Option<Duration> {
        let interval = if self.is_any_silent { SILENT_POLL_INTERVAL } else { POLL_INTERVAL };
        Some(slowness::stretched_less(interval))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        let served = served(&self.shared.lock(), &state, self.node.id());
        let mut findings = self.watches.poll(&served, Instant::now());
        add_ended_parts(&mut findings, &served, &self.shared.lock(), &state);

        let PortFindings { silences, closed } = findings;
        self.is_any_silent = !silences.is_empty();
        self.shared.record_port_findings(silences, closed);

        for (service, silent_for) in self.watches.overdue(&served, Instant::now()) {
            let cause = RestartCause::Silent { silent_ms: silent_for.as_millis() as u64 };
            restart(&self.node, &self.shared, &state, service, cause).await;
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.changes.changed().await?)
    }
}

/// Returns the containers that run here and to which clients are led.
fn served(observed: &Observed, state: &State, me: NodeId) -> Vec<Served> {
    let mut all = Vec::new();
    for (service, spec) in state.spec().into_iter().flat_map(|home| &home.services) {
        let is_here = state.is_active_on(service, me);
        let record = observed.service(service);
        // A vault listens only once the home has a friend, and its probe is frequent.
        if !is_here || record.is_held() || matches!(spec.recipe, Some(RecipeSpec::Vault(_))) {
            continue;
        }

        let is_reported =
            state.is_reported(&thermidor_model::problem::ProblemId::new(ProblemCode::PortClosed, service));
        let health = record.probe();
        // A service may open its port long before it answers, and an app's parts start in turn.
        let is_starting = health.is_some_and(|health| !health.has_answered())
            || observed.apps().decisions().get(service).is_some_and(|app| app.healthy().is_none());

        let mut ports = BTreeMap::<Option<&PartName>, BTreeSet<u16>>::new();
        let (udp, tcp): (Vec<_>, Vec<_>) =
            publications(spec).into_iter().partition(|it| it.kind == PortKind::Udp);
        // Mail is not restarted for its webmail, which has a check of its own.
        let is_mail = matches!(spec.recipe, Some(RecipeSpec::Mail(_)));
        for port in tcp.into_iter().filter(|port| !is_mail || port.target != WEBMAIL_PORT) {
            ports.entry(port.part).or_default().insert(port.target);
        }

        all.extend(ports.into_iter().filter_map(|(part, ports)| {
            let running = RunningPart::of(observed, service, part).filter(|it| !it.addresses.is_empty())?;
            let of_app = spec.app.as_ref().zip(part).and_then(|(app, part)| app.parts.get(part));
            let may_restart = of_app.map_or(spec.restart, |part| part.restart != Restart::No);
            let part = part.cloned();
            let has_udp = !udp.is_empty();
            Some(Served {
                service: service.clone(),
                part,
                pid: running.pid?,
                ports,
                has_udp,
                may_restart: may_restart && !is_starting && state.stopped_parts(service).is_empty(),
                probe_silent_since: health.and_then(|health| health.fell_silent()),
                is_reported,
            })
        }));
    }
    all
}

/// Adds a finding for each app with a part that has published ports, but has ended as if it were a job.
fn add_ended_parts(findings: &mut PortFindings, served: &[Served], observed: &Observed, state: &State) {
    for (app, decided) in observed.apps().decisions().iter().filter(|(_, decided)| !decided.has_ended()) {
        let ports = state.declared_service(app).map(publications).unwrap_or_default();
        let has_ended =
            |part: &&PartName| decided.parts.get(*part).is_some_and(|it| it.state == PartState::Completed);
        let Some((part, port)) = ports.iter().find_map(|it| Some((it.part.filter(has_ended)?, it.target)))
        else {
            continue;
        };

        let reason = format!("{part} has exited with code 0, so nothing listens on its port {port}");
        if served.iter().any(|it| it.service == *app) {
            findings.add_closed(app, &reason, Severity::Warning);
        } else if decided.healthy() == Some(true) {
            findings.add_silence(app, NoAnswer::Fallen(reason));
        }
    }
}

/// Requests a restart of a service, if that is allowed. The event is recorded first, because it counts the restarts.
pub(crate) async fn restart(
    node: &Node,
    shared: &SharedObserved,
    state: &State,
    service: ServiceName,
    cause: RestartCause,
) {
    if !may_restart(state, &service, unix_ms()) || shared.lock().service(&service).needs_restart() {
        return;
    }

    let radiator = state.name_of(node.id());
    let fact = Fact::from(RadiatorEvent::Restarted { service: service.clone(), radiator, cause });
    warn!("{}", Wording::of(&fact));
    if record_event(node, fact).await {
        shared.request_restart(&service);
    }
}
