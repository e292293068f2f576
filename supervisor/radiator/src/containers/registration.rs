//! Registers containers with the guard. While the engine is away, the guard's registry shows what still runs.

use super::{Containers, KILL_TIMEOUT};
use crate::observed::ObservedContainer;
use anyhow::Context as _;
use std::collections::BTreeMap;
use thermidor_fence::lease_page::Standing;
use thermidor_host::clock::boottime_ns;
use thermidor_host::slowness;
use thermidor_machine::guard::FenceRegistry;
use thermidor_model::ServiceName;
use thermidor_services::docker::{ContainerStatus, cgroup_of};
use tracing::{info, warn};

impl Containers {
    /// Registers the container with the guard before it starts in this epoch.
    pub async fn register_container(&self, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
        let id = self.shared.lock().container(service).map(|s| s.status.id.clone());
        self.guard.register_container(service, epoch, id.context("the service has no container here")?).await
    }

    pub fn has_lease(&self, service: &ServiceName, epoch: u64) -> bool {
        self.page.held(service.as_str(), boottime_ns()).is_some_and(|held| held.epoch == epoch)
    }

    /// Whether the lease of this epoch is held, or only paused.
    pub fn keeps_epoch(&self, service: &ServiceName, epoch: u64) -> bool {
        let lease = self.page.held(service.as_str(), 0).filter(|lease| lease.epoch == epoch);
        lease.is_some_and(|lease| lease.standing(boottime_ns()) != Standing::Ended)
    }

    /// Registers the running container's control group with the guard: what to kill when the lease of this epoch ends.
    async fn register_cgroup(&self, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
        let pid = {
            let observed = self.shared.lock();
            let container = observed.container(service).map(|seen| &seen.status);
            container.filter(|status| status.running && status.epoch == epoch).and_then(|status| status.pid)
        };
        let pid = pid.context("the container ended right after its start")?;
        let cgroup = cgroup_of(pid).with_context(|| format!("control group of process {pid}"))?;
        self.guard.register_cgroup(service, epoch, cgroup.folder().to_path_buf(), Some(pid)).await
    }

    /// Registers containers from before this daemon's start with the guard again.
    pub(super) async fn adopt(&self) {
        self.refresh().await;
        let running: Vec<(ServiceName, u64)> = {
            let observed = self.shared.lock();
            let running = observed.containers().iter().filter(|(_, seen)| seen.status.running);
            running.map(|(name, seen)| (name.clone(), seen.status.epoch)).collect()
        };

        for (service, epoch) in running {
            match self.register_cgroup(&service, epoch).await {
                Ok(()) => info!(%service, epoch, "the service kept running while the daemon was down"),
                Err(e) => {
                    warn!(%service, epoch, "the service still runs, but the guard refuses it: {e:#}");
                }
            }
        }
    }

    /// Kills what the guard would kill for a service.
    pub async fn kill_registered(&self, service: &ServiceName) -> anyhow::Result<()> {
        let run_dir = self.paths.run.clone();
        let name = service.clone();
        let ended = tokio::task::spawn_blocking(move || {
            let registry = FenceRegistry::read(&run_dir)?;
            if let Some(registered) = registry.services.get(&name) {
                registered.place.kill(slowness::stretched(KILL_TIMEOUT))?;
            }
            anyhow::Ok(())
        });
        ended.await?
    }

    /// Whether a container or an app still runs, or may. The kernel knows that while the engine is away.
    pub(super) fn is_alive(&self, found: &ContainerStatus) -> bool {
        let group = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/cgroup"));
        let mut pids = found.pid.into_iter().chain(found.parts.values().filter_map(|part| part.pid));
        if pids.any(|pid| group(pid).is_ok_and(|path| path.contains(&found.id))) {
            return true;
        }

        // Only a single container has an image. The whole may have parts that were never listed.
        if !found.image.is_empty() {
            return false;
        }
        let Ok(registry) = FenceRegistry::read(&self.paths.run) else { return true };
        registry.services.get(&found.service).is_some_and(|known| !known.place.is_empty().unwrap_or(false))
    }

    /// What runs of the services that are active here, as the guard knows it: a daemon that starts while the engine is
    /// away has never listed a container.
    pub(super) fn registered_containers(&self) -> BTreeMap<ServiceName, ObservedContainer> {
        let Ok(registry) = FenceRegistry::read(&self.paths.run) else { return BTreeMap::new() };
        let state = self.node.state().borrow();
        let active = state.services.iter().filter(|(_, service)| service.active == Some(self.node.id()));

        let container = |service: &ServiceName| {
            let known = registry.services.get(service);
            // The last folder of its control group names it, as its id does.
            let id = known.and_then(|known| known.place.cgroup()?.file_name()?.to_str());
            let status = ContainerStatus {
                epoch: known.map_or(0, |known| known.epoch),
                running: known.is_some_and(|known| !known.place.is_empty().unwrap_or(false)),
                pid: known.and_then(|known| known.pid),
                folders: state
                    .declared_app(service)
                    .into_iter()
                    .flat_map(|app| app.shared_folders())
                    .cloned()
                    .collect(),
                ..ContainerStatus::new(service.clone(), id.unwrap_or_default().to_owned())
            };
            ObservedContainer { status, is_current: true, awaits_image: false }
        };
        active.map(|(service, _)| (service.clone(), container(service))).collect()
    }
}
