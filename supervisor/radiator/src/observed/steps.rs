//! What this daemon does to its services: starts, stops, restarts, and holds for backups.

use super::{BackupHold, Observed, ServiceRecord, SharedObserved};
use std::collections::BTreeMap;
use std::time::Instant;
use thermidor_model::ServiceName;
use thermidor_model::app_start::AppRun;
use thermidor_model::failure::Failure;
use thermidor_model::reconcile::Step;
use thermidor_model::spec::PartName;
use thermidor_services::docker::LayerFindings;
use tracing::warn;

impl Observed {
    /// A service's record. It is blank if nothing is known of the service.
    pub fn service(&self, name: &ServiceName) -> &ServiceRecord {
        self.services.of(name)
    }

    /// Records that the daemon starts a service, so that its next end counts as a crash again.
    pub fn begin_start(&mut self, service: &ServiceName) {
        self.services.edit(service).is_stopping = false;
    }

    /// Records that the engine is asked to start a container of the service.
    pub fn record_start_request(&mut self, service: &ServiceName) {
        self.services.edit(service).start.record_request();
    }

    /// Records that the request to start was answered, or has timed out.
    pub fn record_start_return(&mut self, service: &ServiceName) {
        self.services.edit(service).start.record_return();
    }

    /// Counts the engine's refusal to start a service as a crash.
    pub fn record_refused_start(&mut self, service: &ServiceName, epoch: u64, detail: String, now: Instant) {
        let record = self.services.edit(service);
        record.ended_by_itself = false;
        record.record_crash(epoch, detail, now);
    }

    /// Records that the daemon stops or kills a service, so that its end is no crash.
    pub fn begin_stop(&mut self, service: &ServiceName) {
        let record = self.services.edit(service);
        record.is_stopping = true;
        record.stop_count += 1;
        self.apps.update(service, AppRun::record_stop);
    }

    /// Forgets a service's crashes in other epochs than this one.
    pub fn reset_backoff(&mut self, service: &ServiceName, epoch: u64) {
        self.services.edit(service).reset_backoff(epoch);
    }

    pub fn forget_crashes(&mut self, service: &ServiceName) {
        self.services.edit(service).forget_crashes();
    }

    /// Lets a service with `restart: no` start again in this epoch.
    pub fn forget_end(&mut self, service: &ServiceName) {
        self.services.edit(service).forget_end();
    }

    /// Stores why a step has failed, or that it has not. Each reason is logged once.
    pub fn record_step_result(&mut self, service: &ServiceName, step: &Step, error: Option<Failure>) {
        let record = self.services.edit(service);
        if let Some(failure) = &error
            && error != record.step_error
        {
            warn!(%service, ?step, "{}", failure.in_full());
        }
        record.step_error = error;
    }

    /// Forgets the error of the last step of each service that has nothing left to do.
    pub fn forget_settled_errors(&mut self, next_steps: &BTreeMap<ServiceName, Step>) {
        for (service, record) in self.services.iter_mut() {
            if matches!(next_steps.get(service), None | Some(Step::Wait(_))) {
                record.step_error = None;
            }
        }
    }

    /// Stores what a service's containers have outside their volumes, or `None` if that is unknown.
    pub fn record_layers(&mut self, service: &ServiceName, findings: Option<LayerFindings>) {
        self.services.edit(service).layers = findings;
    }

    #[cfg(test)]
    pub(crate) fn edit_layers(&mut self, service: &ServiceName) -> &mut LayerFindings {
        self.services.edit(service).layers.as_mut().unwrap()
    }
}

impl SharedObserved {
    /// Has the reconciler stop a service and start it again.
    pub fn request_restart(&self, service: &ServiceName) {
        self.lock().services.edit(service).needs_restart = true;
        self.wake_reconciler();
    }

    /// Makes the clients of a part wait. `turn` identifies this start of the part.
    pub fn close_gate(&self, app: &ServiceName, part: &PartName, turn: u64) {
        self.lock().services.edit(app).closed_gates.insert(part.clone(), turn);
    }

    /// Lets the clients through that wait for this start, unless their part has been started again since.
    pub fn open_gate(&self, app: &ServiceName, turn: u64) {
        self.lock().services.edit(app).closed_gates.retain(|_, latest| *latest != turn);
        self.wake_container_watchers();
    }

    /// Records that a backup freezes a service.
    pub fn pause_for_backup(&self, service: &ServiceName) {
        self.lock().services.edit(service).backup_hold = Some(BackupHold::Paused);
    }

    /// Has the reconciler stop a service until [`Self::end_backup_hold`].
    pub fn stop_for_backup(&self, service: &ServiceName) {
        self.lock().services.edit(service).backup_hold = Some(BackupHold::Stopped);
        self.wake_reconciler();
    }

    /// Records that a backup no longer freezes or stops a service.
    pub fn end_backup_hold(&self, service: &ServiceName) {
        self.lock().services.edit(service).backup_hold = None;
        self.wake_reconciler();
    }
}
