//! Holds a service, paused or stopped, while a backup captures its volumes. The radiator that makes the backup asks
//! the active one, which ends the hold by itself after a time limit, or when the service is to leave.

use anyhow::{Context as _, anyhow, ensure};
use futures::future::try_join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thermidor_fence::PausedCgroup;
use thermidor_host::paths::Paths;
use thermidor_model::backup::BackupMode;
use thermidor_model::state::{Phase, State};
use thermidor_model::{NodeId, ServiceName};
use thermidor_radiator::member_call::{Acknowledged, MemberCall, call};
use thermidor_radiator::observed::SharedObserved;
use thermidor_radiator::volumes::write_back;
use thermidor_raft::Node;
use thermidor_services::docker::cgroup_of;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long the volumes of a service may take to write out what is in memory.
const WRITE_BACK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long anything else may take, beside the service's own time to stop.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// A request to the active radiator. `claim` is a random number that names the hold.
#[derive(Debug, Serialize, Deserialize)]
pub enum HoldRequest {
    Begin {
        service: ServiceName,
        mode: BackupMode,
        limit_ms: u64,
        claim: u64,
    },
    /// Ends the hold, and fails if it has ended already.
    End {
        service: ServiceName,
        claim: u64,
    },
}

impl MemberCall for HoldRequest {
    const NAME: &'static str = "backup-hold";
    type Response = Acknowledged;
}

/// A hold that this radiator has asked for.
pub(super) struct HoldClaim {
    active: NodeId,
    service: ServiceName,
    mode: BackupMode,
    claim: u64,
}

impl HoldClaim {
    /// Holds the service for at most `limit`, and returns once it has stopped writing. Returns `None` if nothing has
    /// to be held.
    pub async fn make(
        node: &Node,
        state: &State,
        service: &ServiceName,
        mode: BackupMode,
        limit: Duration,
    ) -> anyhow::Result<Option<Self>> {
        let Some(active) = state.active_radiator(service) else { return Ok(None) };
        if mode == BackupMode::Running {
            return Ok(None);
        }

        let hold = Self { active, service: service.clone(), mode, claim: rand::random() };
        let limit_ms = limit.as_millis() as u64;
        let begin = HoldRequest::Begin { service: service.clone(), mode, limit_ms, claim: hold.claim };
        let begun = call(
            node,
            active,
            &begin,
            stop_timeout(state, service) + 2 * WRITE_BACK_TIMEOUT + RESPONSE_TIMEOUT,
        )
        .await;
        begun.with_context(|| {
            format!("{service} could not be {} on {}", mode.as_str(), state.name_of(active))
        })?;
        Ok(Some(hold))
    }

    /// Lets the service go on. Fails if it may have written something since the hold began.
    pub async fn release(self, node: &Node) -> anyhow::Result<()> {
        let end = HoldRequest::End { service: self.service.clone(), claim: self.claim };
        let ended = call(node, self.active, &end, RESPONSE_TIMEOUT).await.map(drop);
        ended.with_context(|| format!("{} did not stay {} long enough", self.service, self.mode.as_str()))
    }
}

fn stop_timeout(state: &State, service: &ServiceName) -> Duration {
    let spec = state.declared_service(service);
    Duration::from_secs(spec.map_or(0, |spec| spec.stop_grace_s)) + RESPONSE_TIMEOUT
}

struct Held {
    claim: u64,
    /// Ends the hold, and receives whether it lasted until then. `None` once it was used.
    ending: Option<oneshot::Sender<oneshot::Sender<bool>>>,
}

/// The holds of the services that are active here. Cheap to clone.
#[derive(Clone)]
pub struct Holds {
    node: Node,
    paths: Paths,
    shared: SharedObserved,
    held: Arc<Mutex<BTreeMap<ServiceName, Held>>>,
}

impl Holds {
    pub fn new(node: Node, paths: Paths, shared: SharedObserved) -> Self {
        Self { node, paths, shared, held: Arc::default() }
    }

    /// Handles a request of a radiator, which may be this one.
    pub async fn handle_request(&self, request: HoldRequest) -> anyhow::Result<Acknowledged> {
        match request {
            HoldRequest::Begin { service, mode, limit_ms, claim } => {
                self.begin(service, mode, Duration::from_millis(limit_ms), claim).await?;
            }
            HoldRequest::End { service, claim } => self.end(&service, claim).await?,
        }
        Ok(Acknowledged)
    }

    async fn begin(
        &self,
        service: ServiceName,
        mode: BackupMode,
        limit: Duration,
        claim: u64,
    ) -> anyhow::Result<()> {
        let (ending, end) = oneshot::channel();
        let (begun_sender, begun) = oneshot::channel();
        {
            let mut held = self.held.lock();
            ensure!(!held.contains_key(&service), "another backup holds it");
            held.insert(service.clone(), Held { claim, ending: Some(ending) });
        }

        // The hold has a task of its own, which cleans up even if this request is cancelled.
        thermidor_worker::spawn(self.clone().hold_until_end(service, mode, limit, begun_sender, end));
        begun.await?
    }

    async fn end(&self, service: &ServiceName, claim: u64) -> anyhow::Result<()> {
        let ending = self
            .held
            .lock()
            .get_mut(service)
            .filter(|held| held.claim == claim)
            .and_then(|held| held.ending.take());

        let (reply_sender, lasted) = oneshot::channel();
        let is_sent = ending.is_some_and(|ending| ending.send(reply_sender).is_ok());
        ensure!(is_sent && lasted.await == Ok(true), "its time was over, or it was moved or restarted");
        Ok(())
    }

    /// Carries out one hold: begins it, reports that through `begun`, and ends it on a request through `end`, after
    /// `limit`, or when the service leaves this radiator.
    async fn hold_until_end(
        self,
        service: ServiceName,
        mode: BackupMode,
        limit: Duration,
        begun: oneshot::Sender<anyhow::Result<()>>,
        end: oneshot::Receiver<oneshot::Sender<bool>>,
    ) {
        let mut pause = None;
        let held = tokio::select! {
            held = self.hold(&service, mode, limit, &mut pause) => held,
            () = self.wait_until_leaving(&service) => Err(anyhow!("it does not run there any more")),
        };

        let is_held = held.is_ok();
        // If nobody waits for the answer, nobody will end the hold.
        let is_awaited = begun.send(held).is_ok() && is_held;
        let reply_sender = tokio::select! {
            reply_sender = end, if is_awaited => reply_sender.ok(),
            () = tokio::time::sleep(if is_awaited { limit } else { Duration::ZERO }) => None,
            () = self.wait_until_leaving(&service) => None,
        };

        let lasted = self.resume(&service, pause).await;
        self.held.lock().remove(&service);
        if let Some(reply_sender) = reply_sender {
            // The requesting radiator may have given up.
            let _ = reply_sender.send(lasted);
        }
    }

    async fn hold(
        &self,
        service: &ServiceName,
        mode: BackupMode,
        limit: Duration,
        pause: &mut Option<PausedCgroup>,
    ) -> anyhow::Result<()> {
        // Most data is written back while the service still runs.
        self.write_back_volumes(service).await?;

        match self.first_process(service) {
            Some(pid) if mode == BackupMode::Paused => {
                let cgroup = cgroup_of(pid)?;
                self.shared.pause_for_backup(service);
                *pause = Some(
                    PausedCgroup::begin(Some(&self.paths.run), cgroup.folder(), limit + WRITE_BACK_TIMEOUT)
                        .await?,
                );
            }
            // A service that does not run must not start meanwhile.
            _ => self.stop(service).await?,
        }

        tracing::info!(%service, "{} for its backup", mode.as_str());
        self.write_back_volumes(service).await
    }

    async fn stop(&self, service: &ServiceName) -> anyhow::Result<()> {
        let mut changes = self.shared.watch_containers();
        self.shared.stop_for_backup(service);

        let stop_limit = stop_timeout(&self.node.state().borrow(), service);
        let stopped = async {
            while self.may_be_running(service) {
                changes.changed().await?;
            }
            Ok(())
        };
        timeout(stop_limit, stopped)
            .await
            .with_context(|| format!("it has not stopped within {} s", stop_limit.as_secs()))?
    }

    /// Ends the hold, and returns whether the service was held until now.
    async fn resume(&self, service: &ServiceName, pause: Option<PausedCgroup>) -> bool {
        let lasted = match pause {
            Some(pause) => pause.end().await,
            None => Ok(!self.may_be_running(service)),
        };

        self.shared.end_backup_hold(service);
        lasted.unwrap_or_else(|e| {
            tracing::error!(%service, "can't end the pause for its backup: {e}");
            false
        })
    }

    /// Whether the service's container runs, or has not been observed yet and so might.
    fn may_be_running(&self, service: &ServiceName) -> bool {
        self.shared.lock().container(service).is_none_or(|seen| seen.status.running)
    }

    fn first_process(&self, service: &ServiceName) -> Option<u32> {
        self.shared.lock().container(service).filter(|seen| seen.status.running)?.status.pid
    }

    async fn wait_until_leaving(&self, service: &ServiceName) {
        let me = Some(self.node.id());
        let stays = |state: &State| {
            state.services.get(service).is_some_and(|s| s.active == me && s.phase == Phase::Run)
        };
        // An error means that the daemon is ending.
        let _ = self.node.state().wait_for(|state| !stays(state)).await;
    }

    /// Brings what the service has written into its replicas, even if it has not called fsync.
    async fn write_back_volumes(&self, service: &ServiceName) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        let replicated = state.volumes_of(service).filter(|(_, volume)| !volume.driver.is_folder());
        let written = try_join_all(replicated.map(|(name, _)| write_back::here(&self.paths, name)));
        timeout(WRITE_BACK_TIMEOUT, written)
            .await
            .context("its volumes are too slow")?
            .context("writing its volumes out")?;
        Ok(())
    }
}
