//! Reads the ports of the containers to which clients are led: which are silent, and which for too long.

use crate::health::silence::{NoAnswer, PortWatch, SILENCE_TIMEOUT};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_api::verdict::with_usual_remedy;
use thermidor_host::cgroup::children;
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_host::port_queues::PortQueues;
use thermidor_host::slowness;
use thermidor_model::problem::Severity;
use thermidor_model::spec::PartName;
use thermidor_model::{Problem, ProblemCode, ServiceName};
use thermidor_services::docker::cgroup_of;
use tracing::debug;

/// How often the ports of a container are read even if it has no clients.
const IDLE_READ_INTERVAL: Duration = Duration::from_secs(30);

/// A running container to which clients are led.
pub struct Served {
    pub service: ServiceName,
    pub part: Option<PartName>,
    pub pid: u32,
    pub ports: BTreeSet<u16>,
    /// Whether its service also has clients by UDP.
    pub has_udp: bool,
    /// Whether the container has no `restart: no`, and its service is not starting.
    pub may_restart: bool,
    pub probe_silent_since: Option<Instant>,
    /// Whether a person was told that the service has a closed port.
    pub is_reported: bool,
}

impl Served {
    fn listens(&self, queues: &PortQueues) -> bool {
        self.ports.iter().any(|port| queues.waiting.contains_key(port))
    }
}

#[derive(Debug, Default, PartialEq)]
pub struct PortFindings {
    /// The services that are silent as a whole.
    pub silences: BTreeMap<ServiceName, NoAnswer>,
    /// The closed ports of services that answer elsewhere.
    pub closed: Vec<Problem>,
}

impl PortFindings {
    pub fn add_silence(&mut self, service: &ServiceName, silence: NoAnswer) {
        if self.silences.get(service).is_none_or(|other| *other < silence) {
            self.silences.insert(service.clone(), silence);
        }
    }

    pub fn add_closed(&mut self, service: &ServiceName, reason: &str, severity: Severity) {
        let problem = Problem::new(ProblemCode::PortClosed, format!("{service}: {reason}")).about(service);
        self.closed.push(Problem { severity, ..with_usual_remedy(problem) });
    }
}

struct WatchedContainer {
    ports: PortWatch,
    read: Option<(Instant, PortQueues)>,
    /// Whether the container's ports are closed while the rest of its service answers.
    is_excused: bool,
    /// While the container is silent, its last [`hindrance`] and when that last rose.
    throttling: Option<(Option<u64>, Option<Instant>)>,
}

impl WatchedContainer {
    fn queues(&mut self, served: &Served, now: Instant) -> Option<PortQueues> {
        let Served { service, pid, .. } = served;
        if let Some((at, queues)) = &self.read
            && now - *at < IDLE_READ_INTERVAL
            && (served.listens(queues) || self.ports.stays_closed(now) || queues.is_still_closed(*pid))
            && queues.is_still_idle(*pid)
        {
            return Some(queues.clone());
        }

        let read = PortQueues::of(*pid)
            .inspect_err(|e| debug!(%service, "can't read its ports; it may have ended: {e}"));
        read.ok().inspect(|queues| self.read = Some((now, queues.clone())))
    }
}

/// The watched containers, by the id of their first process.
#[derive(Default)]
pub struct Watches(BTreeMap<u32, WatchedContainer>);

impl Watches {
    fn of(&mut self, pid: u32, now: Instant) -> &mut WatchedContainer {
        let new = || WatchedContainer {
            ports: PortWatch::new(now),
            read: None,
            is_excused: false,
            throttling: None,
        };
        self.0.entry(pid).or_insert_with(new)
    }

    pub fn poll(&mut self, served: &[Served], now: Instant) -> PortFindings {
        self.0.retain(|pid, _| served.iter().any(|it| it.pid == *pid));
        let seen: Vec<_> =
            served.iter().filter_map(|it| Some((it, self.of(it.pid, now).queues(it, now)?))).collect();
        let listens = |(it, queues): &(&Served, PortQueues)| it.listens(queues);

        let mut findings = PortFindings::default();
        for one @ (Served { service, part, pid, ports, has_udp, is_reported, .. }, queues) in &seen {
            let watched = self.of(*pid, now);
            let silence = watched.ports.poll(queues, ports, part.as_deref().unwrap_or("its container"), now);

            // Projects publish ports that only some settings open.
            let answers_elsewhere =
                *has_udp || seen.iter().any(|other| other.0.service == *service && listens(other));
            watched.is_excused = silence.is_some() && !listens(one) && answers_elsewhere;

            let Some(silence) = silence else { continue };
            let is_mistake = !queues.waiting.is_empty() || !ports.is_disjoint(&queues.on_loopback);
            match silence {
                _ if !watched.is_excused => findings.add_silence(service, silence),
                // A new daemon, or a new container, does not solve what a person was told of.
                NoAnswer::SinceStart(reason) if *is_reported => {
                    findings.add_closed(service, &reason, Severity::Warning)
                }
                NoAnswer::SinceStart(_) if watched.ports.is_young(now) => {}
                NoAnswer::SinceStart(reason) if !is_mistake || *has_udp => {
                    findings.add_closed(service, &reason, Severity::Notice)
                }
                NoAnswer::SinceStart(reason) | NoAnswer::Fallen(reason) => {
                    findings.add_closed(service, &reason, Severity::Warning)
                }
            }
        }
        findings
    }

    /// The services that have been silent for too long although nothing held them back, each with that time.
    pub fn overdue(&mut self, served: &[Served], now: Instant) -> BTreeMap<ServiceName, Duration> {
        let mut overdue = BTreeMap::new();
        for Served { service, pid, may_restart, probe_silent_since, .. } in served {
            let watched = self.of(*pid, now);
            let before = watched.throttling.take();
            let since = watched.ports.fell_silent().into_iter().chain(*probe_silent_since).min();
            let Some(since) = since.filter(|_| *may_restart && !watched.is_excused) else { continue };

            let count = hindrance(*pid);
            let rose = before.and_then(|(was, rose)| if was == count { rose } else { Some(now) });
            watched.throttling = Some((count, rose));
            if now - rose.unwrap_or(since) >= slowness::stretched_less(SILENCE_TIMEOUT) {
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
    if cpu.is_throttled() {
        return cgroup.cpu_ns().ok();
    }
    // The `cpus:` of an app's parts are quotas of the groups below.
    let parts = children(cpu.folder()).ok()?.into_iter().map(CpuGroup::at);
    Some(parts.chain([cpu]).filter_map(|group| group.throttled_periods()).sum())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use thermidor_model::testing::mail;

    #[test]
    fn a_silent_service_is_overdue_after_three_minutes_in_which_it_was_not_throttled() {
        let listener = TcpListener::bind("0.0.0.0:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let pid = std::process::id();
        let served = [Served {
            service: mail(),
            part: None,
            pid,
            ports: [port].into(),
            has_udp: false,
            may_restart: true,
            probe_silent_since: None,
            is_reported: false,
        }];
        let _client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        listener.accept().unwrap();

        let mut watches = Watches::default();
        let began = Instant::now();
        assert_eq!(watches.poll(&served, began), PortFindings::default());

        drop(listener);
        TcpStream::connect(("127.0.0.1", port)).unwrap_err();
        watches.poll(&served, began);
        let after = |seconds| began + Duration::from_secs(seconds);
        assert!(matches!(watches.poll(&served, after(100)).silences[&mail()], NoAnswer::Fallen(_)));
        assert_eq!(watches.overdue(&served, after(100)), BTreeMap::new());
        assert_eq!(watches.overdue(&served, after(180)), [(mail(), SILENCE_TIMEOUT)].into());

        watches.of(pid, began).throttling = Some((Some(u64::MAX), None));
        assert_eq!([200, 379].map(|at| watches.overdue(&served, after(at)).len()), [0, 0]);
        assert_eq!(watches.overdue(&served, after(380)).len(), 1);
    }
}
