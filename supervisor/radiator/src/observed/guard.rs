//! What the guard has reported, and whether it answers. The guard is the process that holds this radiator's leases,
//! and fences the services that have lost theirs.

use super::{Observed, SharedObserved};
use std::collections::BTreeMap;
use thermidor_machine::guard::StatusReply;
use thermidor_model::ServiceName;
use thermidor_model::telemetry::MissingGuard;

impl Observed {
    /// Returns `None` while the guard answers.
    pub fn missing_guard(&self) -> Option<&MissingGuard> {
        self.missing_guard.as_ref()
    }

    /// Why the guard can't add or remove the floating address.
    pub fn address_error(&self) -> Option<&str> {
        self.address_error.as_deref()
    }

    /// Records that the guard does not answer. Returns whether that is new.
    pub fn record_missing_guard(&mut self, error: String) -> bool {
        self.guard_problem = Some(error);
        let is_new = self.missing_guard.is_none();
        if is_new {
            self.missing_guard = Some(MissingGuard::default());
        }
        is_new
    }

    /// Records that nothing of a service runs here any more, while the guard is not there to give its lease back.
    /// Returns whether that is new.
    pub fn record_unguarded_end(&mut self, service: &ServiceName, epoch: u64) -> bool {
        let Some(missing) = &mut self.missing_guard else { return false };
        missing.ended.insert(service.clone(), epoch) != Some(epoch)
    }
}

impl SharedObserved {
    /// Stores what the guard has fenced, and its problems.
    pub fn record_guard_status(&self, status: StatusReply) {
        let ended = status.leases.iter().filter(|lease| lease.remaining_ms == 0);
        let fenced: BTreeMap<ServiceName, u64> =
            ended.filter_map(|lease| Some((lease.name.parse().ok()?, lease.epoch))).collect();

        let mut observed = self.lock();
        let has_fenced_changed = observed.services.replace(|it| &mut it.fenced, fenced);
        observed.guard_problem =
            status.problems.iter().find(|it| status.address_problem.as_ref() != Some(it)).cloned();
        observed.address_error = status.address_problem;
        let is_back = observed.missing_guard.take().is_some();
        drop(observed);

        if has_fenced_changed {
            self.wake_reconciler();
        }
        if is_back {
            self.request_report();
        }
    }
}
