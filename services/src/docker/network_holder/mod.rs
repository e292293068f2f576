//! A *network holder* is an idle container whose network namespace a service or a part joins. Setting that up is most
//! of Docker's work in a start, and a holder does it before a failover. Each run of a holder serves one start, so no
//! socket or route of an earlier one is left.

mod create;

use super::inspect::Inspected;
use super::{Engine, EngineError, LABEL_NETWORK};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::fs;
use thermidor_model::ServiceName;
use tokio::sync::OwnedMutexGuard;

/// The label of a holder that names its home. A holder has none of the labels by which services are found.
const LABEL_HOLDER_OF: &str = "thermidor.network-holder";
/// The label of a container that has the id of its holder.
pub(super) const LABEL_HOLDER: &str = "thermidor.held-by";

impl Engine {
    /// Sets the services whose containers may get a holder when they are created.
    pub fn allow_network_holders(&self, services: impl IntoIterator<Item = ServiceName>) {
        *self.holders.allowed.lock() = services.into_iter().collect();
    }

    /// Whether a container has to stop, or to be created again, because of its holder.
    pub(super) fn is_outdated_by_holder(&self, container: &Inspected) -> bool {
        container.is_cut_off
            || (!container.state.running && self.holders.to_change.lock().contains(&container.last_run()))
    }

    /// Maintains the holders of stopped containers: starts those of standbys, and stops other used ones, so that the
    /// name of a part that has ended no longer resolves. Removes those whose container is gone. Starts and stops none
    /// while the engine `is_busy` with starts, for which clients wait.
    pub async fn maintain_network_holders(
        &self,
        is_standby: impl Fn(&ServiceName) -> bool,
        is_busy: impl Fn() -> bool,
    ) -> Result<(), EngineError> {
        // Holders are listed before the containers, because a holder starts only once its container exists.
        let holders = self.labelled(LABEL_HOLDER_OF).await?.into_iter();
        let mut running: HashSet<String> =
            holders.filter(|holder| holder.is_running()).map(|holder| holder.id).collect();

        let mut result = Ok(());
        for (service, containers) in self.by_service().await? {
            for container in containers {
                let Some(holder) = container.label(LABEL_HOLDER) else { continue };
                let is_due = if running.remove(holder) {
                    !self.holders.is_fresh(holder)
                } else {
                    is_standby(&service)
                };
                if is_due && !container.is_running() && !is_busy() {
                    match self.maintain_holder(&container.id, holder, is_standby(&service)).await {
                        Err(e) if e.is_temporary() => return Err(e),
                        Err(e) if result.is_ok() => result = Err(e),
                        _ => {}
                    }
                }
            }
        }

        // The holders that remain belong to no container.
        for orphan in running {
            self.remove_holder(&orphan).await?;
        }
        result
    }

    async fn maintain_holder(
        &self,
        container: &str,
        holder: &str,
        is_standby: bool,
    ) -> Result<(), EngineError> {
        let _no_start = self.apps.lock(holder.to_owned()).await;
        let stopped = self.inspect_alone(container).await?.filter(|container| !container.state.running);
        let Some(container) = stopped else { return Ok(()) };

        if !is_standby {
            // The next attempt to start the container needs a holder whose restart is pending.
            if !self.holders.pending_restarts.lock().contains_key(holder) {
                self.kill_named(holder, "a network holder").await?;
            }
        } else if self.config.has_network_holders {
            self.refresh_holder(&container, holder).await?;
        } else {
            self.holders.to_change.lock().insert(container.last_run());
        }
        Ok(())
    }

    /// Makes the holder of a stopped container ready, if it has one. Keep the result until the container has started.
    pub(super) async fn claim_holder(
        &self,
        container: &Inspected,
    ) -> Result<Option<OwnedMutexGuard<()>>, EngineError> {
        let Some(holder) = container.label(LABEL_HOLDER) else { return Ok(None) };
        let claim = self.apps.lock(holder.clone()).await;

        // The engine may still be busy with an earlier request to start it, and answers only after that.
        if self.holders.is_fresh(holder)
            || !self.inspect_alone(&container.id).await?.is_some_and(|now| now.state.running)
        {
            self.refresh_holder(container, holder).await?;
        }
        self.holders.forget(holder);
        Ok(Some(claim))
    }

    /// Restarts a container's holder unless it is fresh. If the restart is refused, the container counts as outdated,
    /// and is created again.
    async fn refresh_holder(&self, container: &Inspected, id: &str) -> Result<(), EngineError> {
        let holder = self.inspect_alone(id).await?;
        if let Some(running) = holder.as_ref().filter(|holder| holder.state.running) {
            self.holders.record_late_restart(id, running.started_at());
            if self.holders.is_fresh(id) {
                return Ok(());
            }
        }

        self.holders.forget(id);
        let client = self.client().await?;
        let resolvers = resolver_files();
        let restarted = if holder.as_ref().is_some_and(Inspected::has_failed_by_itself) {
            Err(EngineError::Unfit("`sleep infinity` has failed in its network holder".into()))
        } else {
            let restart = client.restart_container(id, None);
            self.call("start a network holder", self.config.limits.action, restart).await
        };

        let name = holder.as_ref().and_then(Inspected::plain_name);
        match &restarted {
            Ok(()) => {
                self.holders.unused.lock().insert(id.to_owned(), resolvers);
                if name.is_some_and(|name| self.holders.failed.lock().remove(&name)) {
                    self.unstartable.lock().remove(&container.id);
                }
            }
            Err(e) if e.is_temporary() => {
                let previous_start = holder.as_ref().and_then(Inspected::started_at).cloned();
                let restart = PendingRestart { previous_start, resolvers };
                self.holders.pending_restarts.lock().insert(id.to_owned(), restart);
            }
            Err(_) => {
                self.mark_if_network_lost(container).await?;
                // The holder is to blame only if the container is not marked already, as it is for a lost network.
                let has_its_networks = self.unstartable.lock().insert(container.id.clone());
                if has_its_networks && let Some(name) = name {
                    self.holders.failed.lock().insert(name);
                }
            }
        }
        restarted
    }

    /// Gives a running container the addresses of its holder, or marks it as cut off if somebody has stopped or
    /// restarted the holder.
    pub(super) async fn add_held_network(&self, container: &mut Inspected) -> Result<(), EngineError> {
        let Some(id) = container.label(LABEL_HOLDER) else { return Ok(()) };
        if !container.state.running {
            return Ok(());
        }

        let holder = self.inspect_alone(id).await?.unwrap_or_default();
        let namespace =
            |container: &Inspected| fs::read_link(format!("/proc/{}/ns/net", container.state.pid)).ok();
        // The holder is read first, so that a container that has just ended does not count as cut off.
        let held = namespace(&holder);
        container.is_cut_off = namespace(container).is_some_and(|own| Some(own) != held);
        if !container.is_cut_off {
            container.network_settings = holder.network_settings;
        }
        Ok(())
    }

    /// Removes the holders that would keep a network from being removed, except those of running containers.
    pub(super) async fn remove_holders_on(&self, network_id: &str) -> Result<(), EngineError> {
        let mut holders = self.labelled(LABEL_HOLDER_OF).await?;
        holders.retain(|holder| holder.label(LABEL_NETWORK).is_some_and(|ids| ids.contains(network_id)));
        if holders.is_empty() {
            return Ok(());
        }

        for container in
            self.by_service().await?.values().flatten().filter(|container| container.is_running())
        {
            holders.retain(|holder| container.label(LABEL_HOLDER) != Some(&holder.id));
        }
        for holder in holders {
            self.remove_holder(&holder.id).await?;
        }
        Ok(())
    }

    /// Removes a container like [`Self::remove_named`], and then its holder.
    pub(super) async fn remove_with_holder(
        &self,
        container: &Inspected,
        display_name: &str,
        own_volumes: bool,
    ) -> Result<(), EngineError> {
        self.remove_named(&container.id, display_name, own_volumes).await?;
        match container.label(LABEL_HOLDER) {
            Some(holder) => self.remove_holder(holder).await,
            None => Ok(()),
        }
    }

    async fn remove_holder(&self, id: &str) -> Result<(), EngineError> {
        let _no_start = self.apps.lock(id.to_owned()).await;
        self.holders.forget(id);
        self.remove_named(id, "a network holder", true).await
    }
}

impl Inspected {
    fn last_run(&self) -> (String, Option<String>) {
        (self.id.clone(), self.started_at().cloned())
    }

    /// Whether the container's program has ended with an error. Higher codes than these are those of signals, and
    /// Docker's 255 after a power cut.
    fn has_failed_by_itself(&self) -> bool {
        !self.state.running && (1..128).contains(&self.state.exit_code)
    }
}

/// Docker takes a container's name servers from one of these files, when the holder starts.
const RESOLVER_FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

type ResolverFiles = [Option<Vec<u8>>; 2];

fn resolver_files() -> ResolverFiles {
    RESOLVER_FILES.map(|path| fs::read(path).ok())
}

/// A restart of a holder to which the engine has not responded, and which may still happen.
struct PendingRestart {
    /// When the holder was last started before the request.
    previous_start: Option<String>,
    resolvers: ResolverFiles,
}

/// What the client of the engine keeps in memory about network holders.
#[derive(Default)]
pub(in crate::docker) struct HolderMemory {
    allowed: Mutex<HashSet<ServiceName>>,
    /// The holders that this process has started and no container has joined since, by id.
    unused: Mutex<HashMap<String, ResolverFiles>>,
    /// The restarts that may still happen, by the holder's id.
    pending_restarts: Mutex<HashMap<String, PendingRestart>>,
    /// The names of the holders that did not start. Their containers do without.
    failed: Mutex<HashSet<String>>,
    /// The id and last start of containers that work, but are to gain or lose a holder. Another start may write files,
    /// so it ends the mark.
    to_change: Mutex<HashSet<(String, Option<String>)>>,
}

impl HolderMemory {
    /// Whether a holder is unused, and was started with the radiator's present name servers.
    fn is_fresh(&self, id: &str) -> bool {
        self.unused.lock().get(id) == Some(&resolver_files())
    }

    /// Counts a holder as unused if the engine has restarted it after the time limit. Another restart could be as slow.
    fn record_late_restart(&self, id: &str, started_at: Option<&String>) {
        let Some(restart) = self.pending_restarts.lock().remove(id) else { return };
        if restart.previous_start.as_ref() != started_at {
            self.unused.lock().insert(id.to_owned(), restart.resolvers);
        }
    }

    /// Forgets a holder that is being used, restarted or removed.
    fn forget(&self, id: &str) {
        self.pending_restarts.lock().remove(id);
        self.unused.lock().remove(id);
    }
}
