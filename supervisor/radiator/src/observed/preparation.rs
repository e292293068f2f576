//! Whether services could start here: their images, build contexts and host folders.

use super::{Observed, SharedObserved};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::ServiceName;
use thermidor_model::failure::Failure;
use thermidor_model::folder_observation::FolderObservation;
use thermidor_model::telemetry::Readiness;
use tracing::debug;

/// What is in the folders of each app, by path. A folder that is missing or can't be read has `None`.
type HostFolders = BTreeMap<ServiceName, BTreeMap<String, Option<FolderObservation>>>;

impl Observed {
    /// Stores whether a service could start here. Returns whether that is new.
    pub fn update_readiness(&mut self, service: &ServiceName, readiness: &Readiness) -> bool {
        let previous = self.services.edit(service).readiness.replace(readiness.clone());
        previous.as_ref() != Some(readiness)
    }

    /// Records that an attempt to prepare a service with this image begins. Returns its readiness meanwhile.
    pub fn begin_preparation(&mut self, service: &ServiceName, image: &str) -> Readiness {
        self.services.edit(service).readiness_during_attempt(image)
    }

    /// Records how an attempt to prepare a service with this image has ended.
    pub fn end_preparation(&mut self, service: &ServiceName, image: &str, outcome: &Readiness) {
        self.services.edit(service).record_attempt(image, outcome);
    }

    /// The services whose preparation has failed, and is being tried again with the same image.
    pub fn retried_images(&self) -> BTreeSet<ServiceName> {
        self.services.names_where(|it| it.failed_preparation.as_ref().is_some_and(|it| it.is_retrying))
    }

    /// Replaces the reasons why this radiator does not get the build contexts of services.
    pub fn record_missing_contexts(&mut self, missing: BTreeMap<ServiceName, Failure>) {
        self.services.replace(|it| &mut it.missing_context, missing);
    }

    /// The folders of apps that the home does not know yet.
    pub fn host_folders(&self) -> HostFolders {
        self.services.select(|it| it.host_folders.clone())
    }
}

impl SharedObserved {
    /// Stores whether a service could start here. A change is reported at once.
    pub fn record_readiness(&self, service: &ServiceName, ready: Readiness) {
        if self.lock().update_readiness(service, &ready) {
            debug!(%service, ?ready, "readiness");
            self.request_report();
        }
    }

    /// Replaces the folders of apps that the home does not know yet. A change is reported at once.
    pub fn record_host_folders(&self, folders: HostFolders) {
        if self.lock().services.replace(|it| &mut it.host_folders, folders) {
            self.request_report();
        }
    }
}
