//! Keeps the time in which a service's lease is paused from counting against the service.

use super::{Observed, ObservedContainer, ServiceRecord};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_fence::lease_page::{PageLease, Standing};
use thermidor_model::ServiceName;
use thermidor_services::docker::ContainerStatus;

/// For so long after a pause, the engine may still call a container unhealthy for the checks that it has missed. A check
/// that can fail the usual three times within the longest pause has run again by then.
const HEALTH_GRACE_PERIOD: Duration = Duration::from_secs(4 * 60);

impl ServiceRecord {
    /// Returns how long the service's lease has been paused in total, since this daemon first saw it.
    pub fn paused_time(&self, now_ns: u64) -> Duration {
        let present = self.paused_lease.map_or(0, |lease| now_ns.saturating_sub(lease.until_ns));
        self.past_pauses + Duration::from_nanos(present)
    }

    fn record_resumption(&mut self, pause: Duration, now: Instant) {
        self.resumed_at = Some(now);
        self.changed_at = self.changed_at.map(|at| now.min(at + pause));
        if let Some(health) = &mut self.probe {
            health.skip(pause, now);
        }
    }

    fn doubts_engine_health(&self, now: Instant) -> bool {
        self.paused_lease.is_some()
            || self.resumed_at.is_some_and(|at| now.duration_since(at) < HEALTH_GRACE_PERIOD)
    }
}

impl Observed {
    /// Records the lease page's entries. Returns the services whose pause has ended with a renewal, with its length.
    pub fn record_leases(
        &mut self,
        page: &BTreeMap<String, PageLease>,
        now_ns: u64,
        now: Instant,
    ) -> BTreeMap<ServiceName, Duration> {
        let mut resumed = BTreeMap::new();
        for (service, record) in self.services.iter_mut() {
            let Some(paused) = record.paused_lease else { continue };
            let present = page.get(service.as_str()).filter(|lease| lease.epoch == paused.epoch);
            let is_renewed = match present.map(|lease| lease.standing(now_ns)) {
                Some(Standing::Paused { .. }) => continue,
                Some(Standing::Held { .. }) => true,
                Some(Standing::Ended) | None => false,
            };

            let pause = Duration::from_nanos(now_ns.saturating_sub(paused.until_ns));
            record.paused_lease = None;
            record.past_pauses += pause;
            if is_renewed {
                record.record_resumption(pause, now);
                resumed.insert(service.clone(), pause);
            }
        }

        for (name, lease) in page {
            // The floating address has an entry too, under a name that no service can have.
            if let (Standing::Paused { .. }, Ok(service)) =
                (lease.standing(now_ns), name.parse::<ServiceName>())
            {
                self.services.edit(&service).paused_lease.get_or_insert(*lease);
            }
        }
        resumed
    }

    /// Whether any service waits for the renewal of its lease.
    pub fn has_paused_lease(&self) -> bool {
        !self.services_with_paused_lease().is_empty()
    }

    pub fn services_with_paused_lease(&self) -> BTreeSet<ServiceName> {
        self.services.names_where(|it| it.paused_lease.is_some())
    }

    /// Corrects a list in which containers are unhealthy because the engine has checked them while they were frozen.
    pub(super) fn excuse_paused(&self, listed: &mut BTreeMap<ServiceName, ObservedContainer>, now: Instant) {
        for (service, seen) in listed {
            if self.services.of(service).doubts_engine_health(now) {
                keep_health(&mut seen.status, self.containers.get(service).map(|known| &known.status));
            }
        }
    }
}

fn keep_health(listed: &mut ContainerStatus, known: Option<&ContainerStatus>) {
    if listed.healthy == Some(false) {
        listed.healthy = known.filter(|it| it.started_at == listed.started_at).and_then(|it| it.healthy);
    }
    for (name, part) in &mut listed.parts {
        keep_health(part, known.and_then(|app| app.parts.get(name)));
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{seen, service};
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    fn page(epoch: u64, until_s: u64) -> BTreeMap<String, PageLease> {
        let lease = PageLease { epoch, until_ns: until_s * SECOND_NS };
        [(service().to_string(), lease), ("@address".to_owned(), lease)].into()
    }

    #[test]
    fn a_pause_is_reported_once_and_only_if_the_same_epoch_goes_on() {
        for (after, is_resumed) in [(page(4, 51), true), (page(5, 51), false), (BTreeMap::new(), false)] {
            let mut observed = Observed::default();
            let now = Instant::now();
            assert!(
                observed.record_leases(&page(4, 10), 9 * SECOND_NS, now).is_empty()
                    && !observed.has_paused_lease()
            );
            assert!(observed.record_leases(&page(4, 10), 11 * SECOND_NS, now).is_empty());
            assert_eq!(observed.actual(BTreeMap::new(), now).paused, [(service(), 4)].into());
            assert!(observed.services.of(&service()).is_paused());
            assert_eq!(observed.services.of(&service()).paused_time(30 * SECOND_NS), Duration::from_secs(20));

            let resumed = observed.record_leases(&after, 50 * SECOND_NS, now);
            assert_eq!(resumed.get(&service()).copied(), is_resumed.then_some(Duration::from_secs(40)));
            assert!(
                observed.record_leases(&after, 50 * SECOND_NS, now).is_empty()
                    && !observed.has_paused_lease()
            );
            assert_eq!(observed.services.of(&service()).paused_time(90 * SECOND_NS), Duration::from_secs(40));
        }
    }

    #[test]
    fn health_checks_that_fail_because_of_a_pause_do_not_count() {
        let mut observed = Observed::default();
        let began = Instant::now();
        let list = |observed: &mut Observed, healthy, at| {
            let mut listed = seen(true, Some("08:00"));
            let app = &mut listed.get_mut(&service()).unwrap().status;
            app.healthy = Some(healthy);
            app.parts = [("web".to_owned(), app.clone())].into();
            observed.update_containers(listed, at);
            let app = &observed.containers[&service()].status;
            [app.healthy, app.parts["web"].healthy]
        };
        list(&mut observed, true, began);

        observed.record_leases(&page(4, 10), 11 * SECOND_NS, began);
        assert_eq!(list(&mut observed, false, began), [Some(true); 2]);

        let resumed = began + Duration::from_secs(180);
        observed.record_leases(&page(4, 191), 190 * SECOND_NS, resumed);
        assert_eq!(list(&mut observed, false, resumed), [Some(true); 2]);
        assert_eq!(observed.instance(&service(), resumed).unwrap().serving.unchanged_ms, 0);
        assert_eq!(list(&mut observed, false, resumed + HEALTH_GRACE_PERIOD), [Some(false); 2]);
    }
}
