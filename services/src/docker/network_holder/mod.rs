//! A *network holder* is an idle container whose network namespace a service or a part joins. Setting that up is most of
//! Docker's work in a start, and a holder does it before a failover. Each run of a holder serves one start, so no socket or
//! route of an earlier one is left.

mod create;

use super::inspect::Inspected;
use super::{Engine, EngineError, LABEL_NETWORK};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::fs;
use thermidor_model::ServiceName;
use tokio::sync::OwnedMutexGuard;

/// Label of a holder: its home. It has none of the labels by which services are found.
const LABEL_HOLDER_OF: &str = "thermidor.network-holder";
/// Label of a container: the id of its holder.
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

    /// Looks after the holders of stopped containers: starts those of standbys, and stops other used ones, so that the
    /// name of a part that has ended no longer resolves. Removes those whose container is gone. Starts and stops none
    /// while the engine `is_busy` with starts, for which clients wait.
    pub async fn tend_network_holders(
        &self,
        is_standby: impl Fn(&ServiceName) -> bool,
        is_busy: impl Fn() -> bool,
    ) -> Result<(), EngineError> {
        // Before the containers: a holder starts only once its container exists.
        let holders = self.labelled(LABEL_HOLDER_OF).await?.into_iter();
        let mut running: HashSet<String> = holders.filter(|it| it.is_running()).map(|it| it.id).collect();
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
                    match self.tend_holder(&container.id, holder, is_standby(&service)).await {
                        Err(e) if e.is_temporary() => return Err(e),
                        tended => result = result.and(tended),
                    }
                }
            }
        }
        for orphan in running {
            self.remove_holder(&orphan).await?;
        }
        result
    }

    async fn tend_holder(&self, container: &str, holder: &str, is_standby: bool) -> Result<(), EngineError> {
        let _no_start = self.apps.lock(holder.to_owned()).await;
        let stopped = self.inspect_alone(container).await?.filter(|found| !found.state.running);
        match stopped {
            None => Ok(()),
            // The next try to start its container needs it.
            Some(_) if !is_standby && self.holders.unanswered.lock().contains_key(holder) => Ok(()),
            Some(_) if !is_standby => self.kill_named(holder, "a network holder").await.map(drop),
            Some(container) if self.config.has_network_holders => {
                self.freshen_holder(&container, holder).await
            }
            Some(container) => {
                self.holders.to_change.lock().insert(container.last_run());
                Ok(())
            }
        }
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
            self.freshen_holder(container, holder).await?;
        }
        self.holders.forget(holder);
        Ok(Some(claim))
    }

    /// If that is refused, the container counts as outdated, and is created again.
    async fn freshen_holder(&self, container: &Inspected, id: &str) -> Result<(), EngineError> {
        let holder = self.inspect_alone(id).await?;
        if let Some(running) = holder.as_ref().filter(|holder| holder.state.running) {
            self.holders.note_late_restart(id, running.started_at());
            if self.holders.is_fresh(id) {
                return Ok(());
            }
        }
        self.holders.forget(id);
        let client = self.client().await?;
        let resolvers = resolver_files();
        let restarted = match holder.as_ref().filter(|holder| holder.has_failed_by_itself()) {
            Some(_) => Err(EngineError::Unfit("`sleep infinity` has failed in its network holder".into())),
            None => {
                self.call(
                    "start a network holder",
                    self.config.limits.act,
                    client.restart_container(id, None),
                )
                .await
            }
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
                let before = holder.as_ref().and_then(Inspected::started_at).cloned();
                self.holders.unanswered.lock().insert(id.to_owned(), (before, resolvers));
            }
            Err(_) => {
                self.note_lost_network(container).await?;
                let has_its_networks = self.unstartable.lock().insert(container.id.clone());
                self.holders.failed.lock().extend(name.filter(|_| has_its_networks));
            }
        }
        restarted
    }

    /// Gives a running container the addresses of its holder, or notes that somebody has stopped or restarted that.
    pub(super) async fn add_held_network(&self, container: &mut Inspected) -> Result<(), EngineError> {
        let Some(id) = container.label(LABEL_HOLDER).filter(|_| container.state.running) else {
            return Ok(());
        };
        let holder = self.inspect_alone(id).await?.unwrap_or_default();
        let namespace = |of: &Inspected| fs::read_link(format!("/proc/{}/ns/net", of.state.pid)).ok();
        // In this order, a container that has just ended has lost nothing.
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
        for container in self.by_service().await?.values().flatten().filter(|it| it.is_running()) {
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
        shown: &str,
        own_volumes: bool,
    ) -> Result<(), EngineError> {
        self.remove_named(&container.id, shown, own_volumes).await?;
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

    /// Higher codes are those of signals, and Docker's 255 after a power cut.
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

/// What the client of the engine keeps in memory about network holders.
#[derive(Default)]
pub(in crate::docker) struct HolderMemory {
    allowed: Mutex<HashSet<ServiceName>>,
    /// By id: those that this process has started and no container has joined since.
    unused: Mutex<HashMap<String, ResolverFiles>>,
    /// By id: those whose restart was not answered and may still happen, with the time of the start before it.
    unanswered: Mutex<HashMap<String, (Option<String>, ResolverFiles)>>,
    /// The names of those that did not start. Their containers do without.
    failed: Mutex<HashSet<String>>,
    /// Containers that work, but are to gain or lose a holder: id and last start. Another start may write files, so
    /// it ends the mark.
    to_change: Mutex<HashSet<(String, Option<String>)>>,
}

impl HolderMemory {
    fn is_fresh(&self, id: &str) -> bool {
        self.unused.lock().get(id) == Some(&resolver_files())
    }

    /// Counts a holder as unused if the engine has restarted it after the time limit. Another restart could be as slow.
    fn note_late_restart(&self, id: &str, started_at: Option<&String>) {
        let asked = self.unanswered.lock().remove(id);
        if let Some((_, resolvers)) = asked.filter(|(before, _)| before.as_ref() != started_at) {
            self.unused.lock().insert(id.to_owned(), resolvers);
        }
    }

    /// The holder is used or removed.
    fn forget(&self, id: &str) {
        self.unanswered.lock().remove(id);
        self.unused.lock().remove(id);
    }
}
