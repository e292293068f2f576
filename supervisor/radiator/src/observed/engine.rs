//! What the container engine has reported about its containers and images, and whether it answers.

use super::{Observed, ObservedContainer};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use thermidor_model::ServiceName;
use thermidor_model::spec::PartName;
use thermidor_services::docker::SetAside;

/// What a comparison of the listed containers with their plans has found.
pub struct ListingFindings {
    /// The services whose older container may start until the new image has arrived.
    pub stand_ins: BTreeSet<ServiceName>,
    /// A hash of the contents of each service's image, by the image's id.
    pub image_identities: BTreeMap<String, String>,
    /// The revision of home.yaml that each service's containers match.
    pub matched_revisions: BTreeMap<ServiceName, u64>,
    /// The parts that get a new container while their app keeps running.
    pub parts_to_replace: BTreeMap<ServiceName, BTreeSet<PartName>>,
}

impl Observed {
    /// Whether the engine has failed to answer since its last list.
    pub fn is_engine_down(&self) -> bool {
        self.engine_error.is_some()
    }

    /// Why the engine does not answer, or `None` if it does.
    pub fn engine_error(&self) -> Option<&str> {
        self.engine_error.as_deref()
    }

    /// Whether work that is not urgent should leave the engine alone, because services are starting or it is down.
    pub fn is_engine_busy(&self) -> bool {
        self.is_busy_with_starts || self.is_engine_down()
    }

    pub fn record_start_activity(&mut self, is_busy: bool) {
        self.is_busy_with_starts = is_busy;
    }

    /// The engine's last list.
    pub fn containers(&self) -> &BTreeMap<ServiceName, ObservedContainer> {
        &self.containers
    }

    pub fn container(&self, service: &ServiceName) -> Option<&ObservedContainer> {
        self.containers.get(service)
    }

    /// Stores these containers in place of a list, for when the engine gives none.
    pub fn assume_containers(&mut self, containers: BTreeMap<ServiceName, ObservedContainer>) {
        self.containers = containers;
    }

    /// Stores a list that was requested at `requested_at`, and what follows from it. Returns whether anything is new.
    pub fn record_listing(
        &mut self,
        seen: BTreeMap<ServiceName, ObservedContainer>,
        findings: ListingFindings,
        requested_at: Instant,
    ) -> bool {
        for (service, record) in self.services.iter_mut() {
            record.has_stand_in = findings.stand_ins.contains(service);
        }
        self.image_identities = findings.image_identities;
        self.services.replace(|it| &mut it.matched_revision, findings.matched_revisions);
        let has_other_parts = self.services.replace(|it| &mut it.parts_to_replace, findings.parts_to_replace);

        let has_changed = has_other_parts || !are_alike(&self.containers, &seen) || self.is_engine_down();
        self.apps.record_list_time(requested_at.elapsed());
        self.update_containers(seen, Instant::now());
        has_changed
    }

    /// Records that the stream of the engine's events was opened after a list, or has ended.
    pub fn record_event_stream(&mut self, is_open: bool) {
        self.apps.record_event_stream(is_open);
    }

    /// A hash of the contents of the image with this id.
    pub fn image_identity(&self, image: &str) -> Option<&String> {
        self.image_identities.get(image)
    }

    /// When the packages in the built images of recipes were installed, by the image's id.
    pub fn packages_installed_ms(&self) -> &BTreeMap<String, u64> {
        &self.packages_installed_ms
    }

    pub fn record_package_times(&mut self, installed_ms: BTreeMap<String, u64>) {
        self.packages_installed_ms = installed_ms;
    }

    /// The data that former containers had outside their volumes.
    pub fn data_set_aside(&self) -> &[SetAside] {
        &self.set_aside
    }

    pub fn record_data_set_aside(&mut self, data: Vec<SetAside>) {
        self.set_aside = data;
    }

    #[cfg(test)]
    pub(crate) fn edit_container(&mut self, service: &ServiceName) -> &mut ObservedContainer {
        self.containers.get_mut(service).unwrap()
    }
}

/// Whether two lists agree in all that the reconciler, the routes and the report react to.
fn are_alike(
    before: &BTreeMap<ServiceName, ObservedContainer>,
    after: &BTreeMap<ServiceName, ObservedContainer>,
) -> bool {
    let is_alike = |(a, b): (&ObservedContainer, &ObservedContainer)| {
        a.status.running == b.status.running
            && a.status.epoch == b.status.epoch
            && a.is_current == b.is_current
            && a.awaits_image == b.awaits_image
            && a.status.address == b.status.address
            && a.status.parts == b.status.parts
    };
    before.keys().eq(after.keys()) && before.values().zip(after.values()).all(is_alike)
}
