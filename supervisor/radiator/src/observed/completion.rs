//! Detects that a service which runs as a job has completed, and reports it as completed from then on.

use super::Observed;
use std::time::Instant;
use thermidor_model::reconcile::Device;
use thermidor_model::telemetry::Instance;
use thermidor_model::{NodeId, ServiceName, State};

impl Observed {
    /// Whether a service has run as declared, and has exited with code 0 by itself, on volumes that are still attached.
    pub fn has_completed(&self, state: &State, service: &ServiceName, epoch: u64) -> bool {
        let Some(seen) = self.containers.get(service) else { return false };
        let is_as_declared = self.engine_error.is_none() && seen.is_current && !seen.awaits_image;
        let has_succeeded =
            self.services.of(service).ended_by_itself && seen.status.main().exit_code == Some(0);
        let is_attached = state
            .volumes_of(service)
            .all(|(name, volume)| self.devices.get(name) == Some(&Device::Attached(volume.epoch)));
        is_as_declared && has_succeeded && seen.status.epoch == epoch && is_attached
    }

    /// Returns the report of a completed job on its active radiator: as if the job had ended there, in the present
    /// epoch.
    pub fn completed_instance(
        &self,
        state: &State,
        node: NodeId,
        service: &ServiceName,
        now: Instant,
    ) -> Option<Instance> {
        let placed = state.services.get(service)?;
        if placed.active != Some(node) || !state.completed_services.contains(service) {
            return None;
        }

        let mut instance = self.instance(service, now).filter(|it| !it.running)?;
        instance.serving.has_succeeded = true;
        Some(Instance {
            epoch: placed.epoch,
            ended_count: 1,
            ended_by_itself: true,
            detail: "ended with code 0".into(),
            detail_repeats_parts: false,
            ..instance
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::ObservedContainer;
    use super::*;
    use std::collections::BTreeMap;
    use thermidor_model::testing::{box_volume, complete, home_with_job, mail};
    use thermidor_services::docker::ContainerStatus;

    fn listed(status: ContainerStatus) -> BTreeMap<ServiceName, ObservedContainer> {
        [(mail(), ObservedContainer { status, is_current: true, awaits_image: false })].into()
    }

    fn created() -> ContainerStatus {
        ContainerStatus::new(mail(), "1".into())
    }

    /// A radiator on which the job has not run.
    fn prepared(state: &State) -> Observed {
        let mut observed = Observed::default();
        observed.devices.insert(box_volume(), Device::Attached(state.volumes[&box_volume()].epoch));
        observed.update_containers(listed(created()), Instant::now());
        observed
    }

    fn end(observed: &mut Observed, code: i64) {
        let ended = ContainerStatus {
            epoch: 1,
            exit_code: Some(code),
            started_at: Some("08:00".into()),
            ..created()
        };
        observed.update_containers(listed(ended), Instant::now());
    }

    #[test]
    fn only_a_success_of_the_declared_container_on_its_volume_is_a_completion() {
        let state = home_with_job();
        type Case = (&'static str, i64, fn(&mut Observed), bool);
        let cases: [Case; 5] = [
            ("a success", 0, |_| {}, true),
            ("a failure", 3, |_| {}, false),
            ("its data is restored", 0, |observed| observed.services.edit(&mail()).forget_end(), false),
            (
                "it is outdated",
                0,
                |observed| observed.containers.get_mut(&mail()).unwrap().is_current = false,
                false,
            ),
            ("its volume is lost", 0, |observed| observed.devices.clear(), false),
        ];

        for (what, code, change, has_completed) in cases {
            let mut observed = prepared(&state);
            end(&mut observed, code);
            change(&mut observed);
            assert_eq!(observed.has_completed(&state, &mail(), 1), has_completed, "{what}");
            assert!(!observed.has_completed(&state, &mail(), 2), "{what}");
        }
    }

    #[test]
    fn a_completed_job_is_reported_after_a_move_as_it_was_before() {
        let mut state = home_with_job();
        let now = Instant::now();
        let mut before = prepared(&state);
        let after = prepared(&state);
        end(&mut before, 0);

        assert_eq!(after.completed_instance(&state, 1, &mail(), now), None);
        complete(&mut state);
        assert_eq!(after.completed_instance(&state, 1, &mail(), now), before.instance(&mail(), now));
        assert_eq!(after.completed_instance(&state, 2, &mail(), now), None, "a standby");
    }
}
