//! Watches whether the services that are active here answer their clients, and restarts one that has fallen silent.

use crate::observed::{Observed, SharedObserved};
use crate::part_routes::RunningPart;
use crate::silence::{NoAnswer, PortWatch, RESTART_AFTER, restart_key};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_host::port_queues::PortQueues;
use thermidor_host::slowness;
use thermidor_host::ticks::{tick, within};
use thermidor_model::app_start::PartState;
use thermidor_model::problem::Severity;
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::spec::{PartName, RecipeSpec, Restart};
use thermidor_model::state::Weight;
use thermidor_model::{Command, NodeId, Outcome, Problem, ProblemCode, ServiceName, State};
use thermidor_raft::Node;
use thermidor_services::docker::cgroup_of;
use thermidor_services::recipe::publications::{PortKind, publications};
use tracing::{debug, warn};

const LOOK_EVERY: Duration = Duration::from_secs(4);
/// While a service starts or is silent, so that its first answer shows soon.
const SILENT_LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often the ports of a container without clients are read all the same.
const IDLE_READ_EVERY: Duration = Duration::from_secs(30);

/// Time limit for recording an event.
const TELL_MAX: Duration = Duration::from_secs(5);

/// A running container to which clients are led.
struct Served {
    service: ServiceName,
    part: Option<PartName>,
    pid: u32,
    ports: BTreeSet<u16>,
    /// Whether its service also has clients by UDP.
    has_udp: bool,
    /// It has no `restart: no`.
    may_restart: bool,
    /// A person was told that its service has a closed port.
    is_told: bool,
}

/// The [`hindrance`] of a silent container, and when it last rose.
struct Throttling {
    count: Option<u64>,
    at: Option<Instant>,
}

/// By the first process of each container.
#[derive(Default)]
struct Watches {
    read: BTreeMap<u32, (Instant, PortQueues)>,
    ports: BTreeMap<u32, PortWatch>,
    throttling: BTreeMap<u32, Throttling>,
    /// Their ports are closed while the rest of their services answer.
    excused: BTreeSet<u32>,
}

#[derive(Debug, Default, PartialEq)]
struct PortFindings {
    /// Of whole services.
    silences: BTreeMap<ServiceName, NoAnswer>,
    /// Ports of services that answer elsewhere.
    closed: Vec<Problem>,
}

impl PortFindings {
    fn add_silence(&mut self, service: &ServiceName, silence: NoAnswer) {
        if self.silences.get(service).is_none_or(|other| *other < silence) {
            self.silences.insert(service.clone(), silence);
        }
    }

    fn add_closed(&mut self, service: &ServiceName, why: &str, severity: Severity) {
        let problem = Problem::new(ProblemCode::PortClosed, format!("{service}: {why}")).about(service);
        let hint = format!("correct its `ports:`, or read `thermidor logs {service}`");
        self.closed.push(Problem { severity, ..problem.with_hint(hint) });
    }

    /// A part that has published ports, and has ended as if it were a job.
    fn add_ended_parts(&mut self, served: &[Served], found: &Observed, state: &State) {
        for (app, decided) in found.apps.decisions().iter().filter(|(_, decided)| !decided.has_ended()) {
            let ports =
                state.spec().and_then(|home| home.services.get(app)).map(publications).unwrap_or_default();
            let has_ended = |part: &&PartName| {
                decided.parts.get(*part).is_some_and(|it| it.state == PartState::Completed)
            };
            let Some((part, port)) =
                ports.iter().find_map(|it| Some((it.part.filter(has_ended)?, it.target)))
            else {
                continue;
            };
            let why = format!("{part} has exited with code 0, so nothing listens on its port {port}");
            match served.iter().any(|it| it.service == *app) {
                true => self.add_closed(app, &why, Severity::Warning),
                false if decided.healthy() == Some(true) => self.add_silence(app, NoAnswer::Fallen(why)),
                false => {}
            }
        }
    }
}

/// Runs for as long as the daemon lives.
pub async fn run(node: Node, shared: SharedObserved) {
    let (mut watches, mut changes) = (Watches::default(), shared.containers_changed.subscribe());
    let mut every = LOOK_EVERY;
    loop {
        tokio::select! {
            () = tick(slowness::stretched_less(every)) => {}
            Ok(()) = changes.changed() => {}
        }
        let state = node.state().borrow();
        let served = served(&shared.lock(), &state, node.id());
        let mut findings = watches.look(&served, Instant::now());
        findings.add_ended_parts(&served, &shared.lock(), &state);
        let PortFindings { silences, closed } = findings;
        every = if silences.is_empty() { LOOK_EVERY } else { SILENT_LOOK_EVERY };
        let overdue = {
            let mut found = shared.lock();
            found.set_problems(ProblemCode::PortClosed, closed);
            if found.silences != silences {
                found.silences = silences;
                shared.report_now.notify_one();
            }
            watches.overdue(&served, &found, Instant::now())
        };
        for (service, silent_for) in overdue {
            restart(&node, &shared, &state, service, silent_for).await;
        }
    }
}

fn served(found: &Observed, state: &State, me: NodeId) -> Vec<Served> {
    let mut all = Vec::new();
    for (service, spec) in state.spec().into_iter().flat_map(|home| &home.services) {
        let is_here = state.services.get(service).is_some_and(|placed| placed.active == Some(me));
        let is_held = found.stopping.contains(service) || found.paused_for_backup.contains(service);
        // A vault listens only once the home has a friend, and its probe is frequent.
        if !is_here || is_held || matches!(spec.recipe, Some(RecipeSpec::Vault(_))) {
            continue;
        }
        let is_told =
            state.open_problem(&Problem::new(ProblemCode::PortClosed, "").about(service).id()).is_some();
        let mut ports = BTreeMap::<Option<&PartName>, BTreeSet<u16>>::new();
        let (udp, tcp): (Vec<_>, Vec<_>) =
            publications(spec).into_iter().partition(|it| it.kind == PortKind::Udp);
        for port in tcp {
            ports.entry(port.part).or_default().insert(port.target);
        }
        all.extend(ports.into_iter().filter_map(|(part, ports)| {
            let running = RunningPart::of(found, service, part).filter(|it| !it.addresses.is_empty())?;
            let of_app = spec.app.as_ref().zip(part).and_then(|(app, part)| app.parts.get(part));
            let may_restart = of_app.map_or(spec.restart, |part| part.restart != Restart::No);
            let (part, has_udp) = (part.cloned(), !udp.is_empty());
            Some(Served {
                service: service.clone(),
                part,
                pid: running.pid?,
                ports,
                has_udp,
                may_restart,
                is_told,
            })
        }));
    }
    all
}

impl Served {
    fn listens(&self, queues: &PortQueues) -> bool {
        self.ports.iter().any(|port| queues.waiting.contains_key(port))
    }
}

impl Watches {
    fn queues_of(&mut self, served: &Served, now: Instant) -> Option<PortQueues> {
        let Served { service, pid, .. } = served;
        let stays_closed = self.ports.get(pid).is_some_and(|watch| watch.stays_closed(now));
        if let Some((at, queues)) = self.read.get(pid)
            && now - *at < IDLE_READ_EVERY
            && (served.listens(queues) || stays_closed)
            && queues.is_still_idle(*pid)
        {
            return Some(queues.clone());
        }
        let read = PortQueues::of(*pid)
            .inspect_err(|e| debug!(%service, "can't read its ports; it may have ended: {e}"));
        read.ok().inspect(|queues| drop(self.read.insert(*pid, (now, queues.clone()))))
    }

    fn look(&mut self, served: &[Served], now: Instant) -> PortFindings {
        self.ports.retain(|pid, _| served.iter().any(|it| it.pid == *pid));
        self.read.retain(|pid, _| served.iter().any(|it| it.pid == *pid));
        let seen: Vec<_> = served.iter().filter_map(|it| Some((it, self.queues_of(it, now)?))).collect();
        let listens = |(it, queues): &(&Served, PortQueues)| it.listens(queues);
        let mut findings = PortFindings::default();
        self.excused.clear();
        for one @ (Served { service, part, pid, ports, has_udp, is_told, .. }, queues) in &seen {
            let watch = self.ports.entry(*pid).or_insert_with(|| PortWatch::new(now));
            let Some(silence) = watch.look(queues, ports, part.as_deref().unwrap_or("its container"), now)
            else {
                continue;
            };
            if listens(one)
                || !(*has_udp || seen.iter().any(|other| other.0.service == *service && listens(other)))
            {
                findings.add_silence(service, silence);
                continue;
            }
            // The rest of the service answers, and projects publish ports that only some settings open.
            self.excused.insert(*pid);
            let is_mistake = !queues.waiting.is_empty() || !ports.is_disjoint(&queues.on_loopback);
            match silence {
                // A new daemon, or a new container, does not solve what a person was told of.
                NoAnswer::SinceStart(why) if *is_told => {
                    findings.add_closed(service, &why, Severity::Warning)
                }
                NoAnswer::SinceStart(_) if watch.is_young(now) => {}
                NoAnswer::SinceStart(why) if !is_mistake || *has_udp => {
                    findings.add_closed(service, &why, Severity::Notice)
                }
                NoAnswer::SinceStart(why) | NoAnswer::Fallen(why) => {
                    findings.add_closed(service, &why, Severity::Warning)
                }
            }
        }
        findings
    }

    /// The services that have been silent for too long although nothing held them back, each with that time.
    fn overdue(
        &mut self,
        served: &[Served],
        found: &Observed,
        now: Instant,
    ) -> BTreeMap<ServiceName, Duration> {
        let (mut before, mut overdue) = (std::mem::take(&mut self.throttling), BTreeMap::new());
        for Served { service, pid, .. } in
            served.iter().filter(|it| it.may_restart && !self.excused.contains(&it.pid))
        {
            let health = found.probes.get(service);
            let of_ports = self.ports.get(pid).and_then(PortWatch::fell_silent);
            let since = of_ports.into_iter().chain(health.and_then(|health| health.fell_silent())).min();
            // YaCy opens its port while it rebuilds its index, and an app's parts start in turn.
            let is_starting = health.is_some_and(|health| !health.has_answered())
                || found.apps.decisions().get(service).is_some_and(|app| app.healthy().is_none());
            let Some(since) = since.filter(|_| !is_starting) else { continue };
            let count = hindrance(*pid);
            let at = before.remove(pid).and_then(|was| if was.count == count { was.at } else { Some(now) });
            self.throttling.insert(*pid, Throttling { count, at });
            if now - at.unwrap_or(since) >= slowness::stretched_less(RESTART_AFTER) {
                overdue.insert(service.clone(), now - since);
            }
        }
        overdue
    }
}

/// A number that rises while a container is held back: by its quota, or by a low priority while it has work.
fn hindrance(pid: u32) -> Option<u64> {
    let cgroup = cgroup_of(pid).ok()?;
    let cpu = CpuGroup::of_container(cgroup.folder());
    if cpu.is_throttled() { cgroup.cpu_ns().ok() } else { cpu.throttled_periods() }
}

/// The event comes first, because it counts the restarts.
async fn restart(
    node: &Node,
    shared: &SharedObserved,
    state: &State,
    service: ServiceName,
    silent_for: Duration,
) {
    let key = restart_key(state, &service, unix_ms());
    let Some(key) = key.filter(|_| !shared.lock().to_restart.contains(&service)) else { return };
    let (here, lasted) = (state.name_of(node.id()), rounded_duration(silent_for.as_millis() as u64));
    let text = format!("{service} has not answered for {lasted}, so {here} restarts it");
    warn!("{text}");
    match node.propose(Command::Tell { weight: Weight::Mail, key, text }, within(TELL_MAX)).await {
        Ok(Outcome::Refused(why)) => warn!(%service, "can't record its restart: {why}"),
        Err(why) => warn!(%service, "can't record its restart: {why}"),
        Ok(_) => {
            shared.lock().to_restart.insert(service);
            shared.wake.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use thermidor_model::testing::mail;

    #[test]
    fn a_silent_service_is_overdue_after_three_minutes_in_which_it_was_not_throttled() {
        let listener = TcpListener::bind("0.0.0.0:0").unwrap();
        let (port, pid) = (listener.local_addr().unwrap().port(), std::process::id());
        let served = [Served {
            service: mail(),
            part: None,
            pid,
            ports: [port].into(),
            has_udp: false,
            may_restart: true,
            is_told: false,
        }];
        let _client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        listener.accept().unwrap();
        let (mut watches, found, began) = (Watches::default(), Observed::default(), Instant::now());
        assert_eq!(watches.look(&served, began), PortFindings::default());
        drop(listener);
        TcpStream::connect(("127.0.0.1", port)).unwrap_err();
        watches.look(&served, began);
        let after = |seconds| began + Duration::from_secs(seconds);
        assert!(matches!(watches.look(&served, after(100)).silences[&mail()], NoAnswer::Fallen(_)));
        assert_eq!(watches.overdue(&served, &found, after(100)), BTreeMap::new());
        assert_eq!(watches.overdue(&served, &found, after(180)), [(mail(), RESTART_AFTER)].into());
        watches.throttling.get_mut(&pid).unwrap().count = Some(u64::MAX);
        assert_eq!([200, 379].map(|at| watches.overdue(&served, &found, after(at)).len()), [0, 0]);
        assert_eq!(watches.overdue(&served, &found, after(380)).len(), 1);
    }
}
