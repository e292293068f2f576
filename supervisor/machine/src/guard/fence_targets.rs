//! What to kill for each service. It is stored in the run folder, so that a restarted guard knows it before the daemon
//! connects.

use super::{PauseRules, REGISTRY_FILE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use thermidor_fence::FenceTarget;
use thermidor_host::durable_file::write_volatile;
use thermidor_model::ServiceName;
use thermidor_network::floating_address::Floating;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredService {
    /// The epoch in which the service was started.
    pub epoch: u64,
    /// What to kill.
    #[serde(flatten)]
    pub place: FenceTarget,
    pub pid: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceRegistry {
    pub services: BTreeMap<ServiceName, RegisteredService>,
    /// The home's floating address.
    pub address: Option<Floating>,
    #[serde(default)]
    pub pause_rules: PauseRules,
}

impl FenceRegistry {
    /// Returns the registrations of an earlier guard, or an empty registry if there are none or they cannot be read.
    pub fn load(run_dir: &Path) -> Self {
        Self::read(run_dir).unwrap_or_else(|e| {
            let path = run_dir.join(REGISTRY_FILE);
            tracing::warn!(
                path = %path.display(), error = %e,
                "can't read the registrations of the previous guard; waiting for the daemon to \
                 register its services again"
            );
            Self::default()
        })
    }

    /// Returns the registrations of the last guard, or an empty registry if there are none.
    pub fn read(run_dir: &Path) -> io::Result<Self> {
        match std::fs::read(run_dir.join(REGISTRY_FILE)) {
            Ok(text) => Ok(serde_json::from_slice(&text)?),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(e) => Err(e),
        }
    }

    /// Stores the registrations for the next guard.
    pub fn save(&self, run_dir: &Path) -> io::Result<()> {
        write_volatile(&run_dir.join(REGISTRY_FILE), &serde_json::to_vec(self)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_guard_knows_what_was_registered_and_survives_a_broken_file() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(FenceRegistry::load(dir.path()), FenceRegistry::default());

        let mut registry = FenceRegistry::default();
        let place = FenceTarget::Cgroup("/sys/fs/cgroup/pids/docker/x".into());
        registry
            .services
            .insert("mail".parse().unwrap(), RegisteredService { epoch: 3, place, pid: Some(7) });
        let place = FenceTarget::Container("5".repeat(64));
        registry.services.insert("notes".parse().unwrap(), RegisteredService { epoch: 4, place, pid: None });
        registry.save(dir.path()).unwrap();
        assert_eq!(FenceRegistry::load(dir.path()), registry);

        std::fs::write(dir.path().join(REGISTRY_FILE), "{").unwrap();
        assert_eq!(FenceRegistry::load(dir.path()), FenceRegistry::default());
    }
}
