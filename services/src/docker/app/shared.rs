//! The networks and folders that an app shares with others on this radiator.

use super::plan::AppPlan;
use crate::docker::{Engine, EngineError, LABEL_HOME};
use std::collections::BTreeSet;
use tokio::sync::OwnedMutexGuard;

/// Label of a network that belongs to no single app: the name that the Compose files give it.
pub(super) const LABEL_SHARED: &str = "thermidor.shared";

impl Engine {
    /// Not the bare name, which a network of Docker Compose may have. It sorts after an app's own networks, so a part
    /// that has one of those takes its default route from there.
    pub(super) fn shared_network_name(&self, name: &str) -> String {
        format!("thermidor.{}_{name}", self.config.home)
    }

    /// Fails while a container runs on one that is to go.
    pub async fn remove_shared_networks_except(&self, kept: &BTreeSet<String>) -> Result<(), EngineError> {
        let _one_at_a_time = self.networking.lock().await;
        for network in self.networks().await? {
            let is_unused = network.label(LABEL_SHARED).is_some_and(|name| !kept.contains(name));
            if is_unused && network.label(LABEL_HOME) == Some(&self.config.home) {
                self.remove_network(&network).await?;
            }
        }
        Ok(())
    }

    /// Keeps other apps from the mount sources in this app's shared folders: one must not start on a placeholder that
    /// another is about to remove.
    pub(super) async fn lock_shared_folders(&self, plan: &AppPlan) -> Vec<OwnedMutexGuard<()>> {
        let mut held = Vec::new();
        for folder in plan.shared_folders() {
            held.push(self.apps.lock(self.container(folder)).await);
        }
        held
    }
}
