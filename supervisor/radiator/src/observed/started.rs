//! A container that has just started is stored on its own. A list of all containers takes until every other start has
//! ended too, because the engine describes no container while it starts it.

use super::{Observed, ObservedContainer};
use std::collections::BTreeMap;
use std::time::Instant;
use thermidor_model::ServiceName;
use thermidor_services::docker::ContainerStatus;

impl Observed {
    /// Stores the engine's answer to a start. Returns false if only a list can tell what has happened: the container has
    /// ended already, or is another one than was listed.
    pub fn note_running(&mut self, started: &ContainerStatus, now: Instant) -> bool {
        let service = &started.service;
        let Some(known) = self.containers.get_mut(service) else { return false };
        let has_ended_since = known.found.started_at == started.started_at && !known.found.running;
        if !started.running || has_ended_since || known.found.id != started.id {
            return false;
        }
        (known.found, known.ip) = (started.clone(), started.address);
        let record = self.services.edit(service);
        (record.ended_by_itself, record.seen_started) = (false, Some(now));
        record.start.stop_waiting();
        true
    }

    /// Corrects a list that was `asked` for before some containers were seen to have started.
    pub fn keep_later_starts(
        &mut self,
        listed: &mut BTreeMap<ServiceName, ObservedContainer>,
        asked: Instant,
    ) {
        for (service, record) in self.services.iter_mut() {
            let Some(known) = self.containers.get(service) else {
                record.seen_started = None;
                continue;
            };
            if record.seen_started.is_some_and(|at| at >= asked) {
                listed.insert(service.clone(), known.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{ended_count, seen, service};
    use super::*;
    use std::net::IpAddr;
    use std::time::Duration;

    const IP: [u8; 4] = [172, 16, 240, 10];

    fn started(running: bool) -> ContainerStatus {
        let found = seen(running, Some("08:00")).remove(&service()).unwrap().found;
        ContainerStatus { address: Some(IP.into()), ..found }
    }

    #[test]
    fn a_started_container_is_reached_without_a_list_and_an_older_list_does_not_end_it() {
        let (mut found, asked) = (Observed::default(), Instant::now());
        let (now, later) = (asked + Duration::from_secs(1), asked + Duration::from_secs(2));
        found.update_containers(seen(false, None), asked);
        assert!(found.note_running(&started(true), now));
        assert_eq!(found.backend(&service()), Some(IpAddr::from(IP)));

        let mut older = seen(false, None);
        found.keep_later_starts(&mut older, asked);
        found.update_containers(older, later);
        assert_eq!((found.backend(&service()), ended_count(&found, later)), (Some(IpAddr::from(IP)), 0));

        let mut newer = seen(false, Some("08:00"));
        found.keep_later_starts(&mut newer, later);
        found.update_containers(newer, later);
        assert_eq!((found.backend(&service()), ended_count(&found, later)), (None, 1));
    }

    #[test]
    fn a_container_that_has_ended_or_was_not_listed_is_left_to_the_list() {
        let (mut found, now) = (Observed::default(), Instant::now());
        assert!(!found.note_running(&started(true), now), "none was listed");
        found.update_containers(seen(false, None), now);
        assert!(!found.note_running(&started(false), now), "it ended at once");
        assert!(
            !found.note_running(&ContainerStatus { id: "2".into(), ..started(true) }, now),
            "another one"
        );
        found.update_containers(seen(false, Some("08:00")), now);
        assert!(!found.note_running(&started(true), now), "a list has shown its end already");
        assert_eq!((found.backend(&service()), ended_count(&found, now)), (None, 1));
    }
}
