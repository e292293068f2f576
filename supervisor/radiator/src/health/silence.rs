//! Whether a container answers its clients, and when a silent service may be restarted. Pure: time comes in as an
//! argument.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use thermidor_host::port_queues::PortQueues;
use thermidor_model::event::{Fact, RadiatorEvent};
use thermidor_model::name::UnixMs;
use thermidor_model::state::Phase;
use thermidor_model::{ServiceName, State};

/// A container is silent once clients have waited this long. Until then they are only served slowly.
const SILENT_AFTER: Duration = Duration::from_secs(15);

/// A program may open its port long before it takes the first client.
const FIRST_CLIENT_TIMEOUT: Duration = Duration::from_secs(120);

pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(180);

/// How often one service may be restarted within [`HOUR_MS`].
const RESTARTS_MAX: usize = 2;
const HOUR_MS: u64 = 3_600_000;

/// Why clients get no answer, as text for a person.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoAnswer {
    /// The container has never answered, so it may still be starting.
    SinceStart(String),
    Fallen(String),
}

/// The ports of one container, as long as its first process lives.
#[derive(Debug)]
pub struct PortWatch {
    began: Instant,
    accepted: u64,
    has_listened: bool,
    silent_since: Option<Instant>,
}

impl PortWatch {
    pub fn new(now: Instant) -> Self {
        Self { began: now, accepted: 0, has_listened: false, silent_since: None }
    }

    /// Takes a new reading of the queues, and returns why clients get no answer, if so. `ports` are those to which
    /// clients are led; an image need not use all of them. `name` is what the text calls the container.
    pub fn poll(
        &mut self,
        queues: &PortQueues,
        ports: &BTreeSet<u16>,
        name: &str,
        now: Instant,
    ) -> Option<NoAnswer> {
        let has_accepted = queues.accepted > self.accepted;
        self.accepted = self.accepted.max(queues.accepted);

        let open: Vec<_> = queues.waiting.iter().filter(|(port, _)| ports.contains(port)).collect();
        self.has_listened |= !open.is_empty();
        let reason = match open.iter().find(|(_, waiting)| **waiting > 0) {
            Some((port, _)) if !has_accepted => Some(format!("clients wait at port {port} of {name}")),
            _ if open.is_empty() => describe_closed_ports(queues, ports, name),
            _ => None,
        };
        let Some(reason) = reason else {
            self.silent_since = None;
            return None;
        };
        let since = *self.silent_since.get_or_insert(now);

        if !self.has_listened {
            Some(NoAnswer::SinceStart(reason))
        } else if now - since < SILENT_AFTER {
            None
        } else if self.accepted == 0 && self.is_young(now) {
            Some(NoAnswer::SinceStart(reason))
        } else {
            Some(NoAnswer::Fallen(reason))
        }
    }

    /// Whether the container may still be about to open its port.
    pub fn is_young(&self, now: Instant) -> bool {
        now - self.began < FIRST_CLIENT_TIMEOUT
    }

    /// Whether its ports have been closed for long, and were never open.
    pub fn stays_closed(&self, now: Instant) -> bool {
        !self.has_listened && !self.is_young(now)
    }

    /// Since when the container has been silent, if it has answered before.
    pub fn fell_silent(&self) -> Option<Instant> {
        self.silent_since.filter(|_| self.has_listened && self.accepted > 0)
    }
}

/// Describes closed ports, and points out the two usual mistakes: listening only on localhost, or on another port.
fn describe_closed_ports(queues: &PortQueues, ports: &BTreeSet<u16>, name: &str) -> Option<String> {
    if let Some(port) = ports.intersection(&queues.on_loopback).next() {
        return Some(format!("{name} listens on port {port} of localhost only, not of 0.0.0.0"));
    }
    let other =
        queues.waiting.keys().next().map(|port| format!(", which listens on {port}")).unwrap_or_default();
    Some(format!("nothing listens on port {} of {name}{other}", ports.first()?))
}

/// Whether a service may be restarted now. The home's events count the restarts, so the limit holds wherever it runs.
pub fn may_restart(state: &State, service: &ServiceName, now_ms: UnixMs) -> bool {
    let is_running = state.services.get(service).is_some_and(|placed| placed.phase == Phase::Run);
    if !is_running || state.is_update_undecided(service) || state.is_restoring(service) {
        return false;
    }

    let recent = state.events.iter().filter(|event| event.at_ms.abs_diff(now_ms) < HOUR_MS);
    let restarts = recent.filter(|event| {
        matches!(&event.fact, Fact::Radiator(RadiatorEvent::Restarted { service: restarted, .. }) if restarted == service)
    });
    restarts.count() < RESTARTS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::event::RestartCause;
    use thermidor_model::restore::Restore;
    use thermidor_model::testing::{flood, mail, record, serving_home};
    use thermidor_model::update::{Update, UpdateOptions, UpdateStage};

    struct WatchedPort {
        watch: PortWatch,
        now: Instant,
    }

    impl WatchedPort {
        fn new() -> Self {
            let now = Instant::now();
            Self { watch: PortWatch::new(now), now }
        }

        /// Polls port 80, if it is open, for this many seconds, while `accepts` clients are accepted each second.
        fn pass(&mut self, seconds: u64, waiting: Option<u64>, accepts: u64) -> Option<NoAnswer> {
            let poll = |_| {
                self.now += Duration::from_secs(1);
                let waiting = waiting.map(|count| (80, count)).into_iter().chain([(9000, 0)]).collect();
                let queues =
                    PortQueues { waiting, accepted: self.watch.accepted + accepts, ..PortQueues::default() };
                self.watch.poll(&queues, &[80, 443].into(), "its container", self.now)
            };
            (0..seconds).map(poll).collect::<Vec<_>>().pop().flatten()
        }
    }

    #[test]
    fn a_busy_server_is_not_silent_but_one_that_accepts_nobody_is() {
        let mut watched = WatchedPort::new();
        assert_eq!((watched.pass(600, Some(5), 1), watched.pass(600, Some(0), 0)), (None, None));
        assert_eq!(watched.pass(10, Some(1), 0), None);
        let silent = NoAnswer::Fallen("clients wait at port 80 of its container".into());
        assert_eq!(watched.pass(10, Some(1), 0), Some(silent));
        assert_eq!(watched.watch.fell_silent(), Some(watched.now - Duration::from_secs(19)));
        assert_eq!((watched.pass(1, Some(0), 1), watched.watch.fell_silent()), (None, None));
        assert!(
            matches!(watched.pass(20, None, 0), Some(NoAnswer::Fallen(reason)) if reason.contains("nothing listens"))
        );
    }

    #[test]
    fn a_container_that_has_never_answered_is_starting_and_is_never_restarted() {
        let mut closed = WatchedPort::new();
        assert!(matches!(closed.pass(3600, None, 1), Some(NoAnswer::SinceStart(_))));
        let mut early = WatchedPort::new();
        assert!(matches!(early.pass(60, Some(1), 0), Some(NoAnswer::SinceStart(_))));
        assert!(matches!(early.pass(3600, Some(1), 0), Some(NoAnswer::Fallen(_))));
        assert_eq!((closed.watch.fell_silent(), early.watch.fell_silent()), (None, None));
    }

    #[test]
    fn a_service_is_restarted_twice_an_hour_at_most_and_not_while_it_stops() {
        let mut state = serving_home(3, 1);
        let mut restart = |minute: u64| {
            let at_ms = minute * 60_000;
            if !may_restart(&state, &mail(), at_ms) {
                return None;
            }
            let cause = RestartCause::Silent { silent_ms: 180_000 };
            record(
                &mut state,
                at_ms,
                RadiatorEvent::Restarted { service: mail(), radiator: "salon".into(), cause },
            );
            flood(&mut state);
            Some(minute)
        };
        assert_eq!(
            (0..130).step_by(4).filter_map(&mut restart).collect::<Vec<_>>(),
            [0, 4, 60, 64, 120, 124]
        );

        let mut state = serving_home(3, 1);
        state.services.get_mut(&mail()).unwrap().phase = Phase::Stop { next: None };
        assert!(!may_restart(&state, &mail(), 0));
    }

    #[test]
    fn a_service_is_not_restarted_while_it_is_restored_or_updated() {
        let mut restored = serving_home(3, 1);
        restored.restores.insert(mail(), Restore::new(1, Default::default(), false, 0));

        let mut updated = serving_home(3, 1);
        let options = UpdateOptions { changes: Default::default(), wait_s: 60, timeout_s: 300 };
        let stage = UpdateStage::Fetching;
        let causes = Default::default();
        let update = Update {
            number: 1,
            options,
            stage,
            since_ms: 0,
            snapshot: None,
            keeps_data: false,
            undo: Default::default(),
            causes,
            applied: None,
        };
        updated.updates.insert(mail(), update);

        let allowed = [restored, updated, serving_home(3, 1)].map(|it| may_restart(&it, &mail(), 0));
        assert_eq!(allowed, [false, false, true]);
    }
}
