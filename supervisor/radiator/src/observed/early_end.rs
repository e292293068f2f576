//! The kernel knows that a container has ended before its engine has cleaned up and says so. A move does not wait for that.

use super::{Observed, ObservedContainer};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;

impl Observed {
    /// The container's control group is empty.
    pub fn note_early_end(&mut self, service: &ServiceName) {
        self.set_ended(service);
        if let Some(known) = self.containers.get(service) {
            self.services.edit(service).early_end = Some(known.found.started_at.clone());
        }
    }

    /// Corrects a list in which such containers are still running.
    pub fn keep_early_ends(&mut self, listed: &mut BTreeMap<ServiceName, ObservedContainer>) {
        for (service, record) in self.services.iter_mut() {
            let Some(started_at) = &record.early_end else { continue };
            match listed.get_mut(service).filter(|it| it.found.running && it.found.started_at == *started_at)
            {
                Some(same_run) => same_run.found.running = false,
                None => record.early_end = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{seen, service};
    use super::*;
    use std::time::Instant;

    #[test]
    fn a_late_list_does_not_revive_a_container_but_a_new_start_does() {
        let mut found = Observed::default();
        found.update_containers(seen(true, Some("08:00")), Instant::now());
        found.note_early_end(&service());
        for (started_at, is_running) in [("08:00", false), ("08:00", false), ("09:00", true)] {
            let mut listed = seen(true, Some(started_at));
            found.keep_early_ends(&mut listed);
            assert_eq!(listed[&service()].found.running, is_running, "{started_at}");
        }
    }
}
