//! Mutes the containers of paused services. Their kernel is not frozen with them, and could deliver an old write to a
//! server outside after a successor's newer one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_fence::FenceTarget;
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_network::{FirewallError, NetworkNamespace, push_backlogs};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// How often a failure is tried again, and a paused service is searched for containers that have started late.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// After this many failures in a row, a service counts as impossible to mute. A single failure may only mean that a
/// container has just ended.
const FAILURES_MAX: u32 = 3;

/// The services whose lease is held or paused, each with its fence target and whether it is paused. All other services
/// are left as they are, so a service that has lost its lease stays muted while it dies.
pub(super) type LiveServices = BTreeMap<ServiceName, (FenceTarget, bool)>;

/// Mutes and unmutes services in a background task. Dropping it ends the task, and leaves every container as it is.
pub(super) struct MuteKeeper {
    services: watch::Sender<LiveServices>,
    failures: mpsc::Receiver<ServiceName>,
    _task: JoinSet<()>,
}

impl MuteKeeper {
    /// An earlier guard may have muted the `inherited` services.
    pub fn start(inherited: impl Iterator<Item = ServiceName>) -> Self {
        let muted = MutedServices(inherited.map(|service| (service, Muted::default())).collect());
        let (services, updates) = watch::channel(LiveServices::new());
        let (report, failures) = mpsc::channel(1);

        let mut task = JoinSet::new();
        task.spawn(keep_muted(muted, updates, report));
        Self { services, failures, _task: task }
    }

    pub fn set(&self, services: LiveServices) {
        if *self.services.borrow() != services {
            self.services.send_replace(services);
        }
    }

    /// Waits for a paused service that can't be muted. It has to be killed.
    pub async fn next_failure(&mut self) -> Option<ServiceName> {
        self.failures.recv().await
    }
}

async fn keep_muted(
    mut muted: MutedServices,
    mut updates: watch::Receiver<LiveServices>,
    report: mpsc::Sender<ServiceName>,
) {
    loop {
        let services = updates.borrow_and_update().clone();
        let has_work = services.iter().any(|(name, (_, is_paused))| *is_paused || muted.0.contains_key(name));

        let failed;
        (failed, muted) = blocking(move || (muted.reconcile(&services), muted)).await;
        for service in failed {
            if report.send(service).await.is_err() {
                return;
            }
        }

        tokio::select! {
            changed = updates.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY_INTERVAL), if has_work => {}
        }
    }
}

/// The services that may have a muted container.
struct MutedServices(BTreeMap<ServiceName, Muted>);

#[derive(Default)]
struct Muted {
    /// The ids of the network namespaces that are known to be muted.
    namespaces: BTreeSet<u64>,
    failures: u32,
}

impl MutedServices {
    /// Mutes the paused services and unmutes the other live ones. Returns the paused services that can't be muted.
    fn reconcile(&mut self, services: &LiveServices) -> Vec<ServiceName> {
        // The kernel reuses the ids of namespaces.
        for (service, muted) in &mut self.0 {
            if !services.get(service).is_some_and(|(_, is_paused)| *is_paused) {
                muted.namespaces.clear();
            }
        }

        let mut failed = Vec::new();
        for (service, (target, is_paused)) in services {
            if *is_paused {
                let muted = self.0.entry(service.clone()).or_default();
                match mute(target, &mut muted.namespaces) {
                    Ok(()) => muted.failures = 0,
                    Err(e) => {
                        tracing::error!(%service, "can't keep the paused service from sending: {e:#}");
                        // A timeout says only that the machine is busy.
                        if e.downcast_ref() != Some(&FirewallError::Timeout) {
                            muted.failures += 1;
                        }
                        if muted.failures >= FAILURES_MAX {
                            failed.push(service.clone());
                        }
                    }
                }
            } else if self.0.contains_key(service) {
                match unmute(target) {
                    Ok(()) => drop(self.0.remove(service)),
                    Err(e) => tracing::error!(%service, "can't let the service send again: {e:#}"),
                }
            }
        }
        failed
    }
}

fn mute(target: &FenceTarget, known: &mut BTreeSet<u64>) -> anyhow::Result<()> {
    let mut namespaces = namespaces_of(target)?;
    namespaces.retain(|namespace| !known.contains(&namespace.id()));
    NetworkNamespace::set_muted(&namespaces, true)?;
    known.extend(namespaces.iter().map(NetworkNamespace::id));
    Ok(())
}

fn unmute(target: &FenceTarget) -> anyhow::Result<()> {
    NetworkNamespace::set_muted(&namespaces_of(target)?, false)?;

    for pid in target.processes()? {
        // The process may have ended. If it has not, TCP goes on by itself, only later.
        push_backlogs(pid).unwrap_or_else(|e| tracing::debug!(?pid, "can't push a process's sockets: {e}"));
    }
    Ok(())
}

fn namespaces_of(target: &FenceTarget) -> anyhow::Result<Vec<NetworkNamespace>> {
    let mut namespaces = BTreeMap::new();
    for pid in target.processes()? {
        if let Some(namespace) = NetworkNamespace::of_process(pid)? {
            namespaces.insert(namespace.id(), namespace);
        }
    }
    Ok(namespaces.into_values().collect())
}
