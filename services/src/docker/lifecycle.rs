//! Starts, stops, kills, removes and describes one container. [`super::app`] does that for a service or an app as a whole.

use super::inspect::Inspected;
use super::{
    BindMount, Engine, EngineError, LABEL_IMAGE_VERSION, LABEL_MOUNTS, LABEL_PLAN, LABEL_SERVICE, OwnVolume,
};
use bollard::query_parameters::{
    KillContainerOptionsBuilder, RemoveContainerOptionsBuilder, StartContainerOptions,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use thermidor_fence::{FenceTarget, ServiceClock};
use thermidor_host::mountinfo;
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::spec::PartName;
use thermidor_model::update::WHOLE_SERVICE;

/// How often the engine is pinged while it stops a container.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// How often a stop checks whether the container's first process has ended.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long the kernel may take to end the processes that a failed start has left.
const LEFTOVER_KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A container of this home, running or not, or a service or an app as a whole. The whole has the id of its control
/// group, runs while any part or one-off command does, and has the pid of the one that has run longest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerStatus {
    pub service: ServiceName,
    pub id: String,
    /// The epoch in which the container was last started; 0 if it never was, or if the epoch is unknown.
    pub epoch: u64,
    /// Hash of the plan it was created from; empty if it must be created again in any case.
    pub plan_hash: String,
    /// The id of its image on this radiator.
    pub image: String,
    /// The version of the image for which it was created; empty if none was agreed.
    pub image_version: String,
    pub running: bool,
    /// The pid of its first process, while it runs.
    pub pid: Option<u32>,
    /// Exit code, if it ran and ended.
    pub exit_code: Option<i64>,
    /// Whether the kernel killed it because memory ran out.
    pub oom: bool,
    /// Whether it is running without a network, because somebody has stopped its network holder.
    pub is_cut_off: bool,
    /// When the container was last started (RFC 3339); `None` if it never was.
    pub started_at: Option<String>,
    /// The result of Docker's health check; `None` if there is no check, or no result yet.
    pub healthy: Option<bool>,
    /// Its address on its bridge, while it runs.
    pub address: Option<IpAddr>,
    /// Docker's message about a failed start.
    pub error: String,
    /// The image's own volumes that may hold data: they stay on this radiator, with this container.
    pub unkept: Vec<OwnVolume>,
    /// The shared folders that it mounts.
    pub folders: BTreeSet<ServiceName>,
    /// Where the ingress reaches a part while it runs, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The containers of the whole. That of a service is the part [`WHOLE_SERVICE`].
    pub parts: BTreeMap<PartName, ContainerStatus>,
}

impl ContainerStatus {
    /// Returns the status of a container that has never run, and of which nothing else is known.
    pub fn new(service: ServiceName, id: String) -> Self {
        Self {
            service,
            id,
            epoch: 0,
            plan_hash: String::new(),
            image: String::new(),
            image_version: String::new(),
            running: false,
            pid: None,
            exit_code: None,
            oom: false,
            is_cut_off: false,
            started_at: None,
            healthy: None,
            address: None,
            error: String::new(),
            unkept: Vec::new(),
            folders: BTreeSet::new(),
            addresses: Vec::new(),
            parts: BTreeMap::new(),
        }
    }

    /// The container of a service, whatever one-off commands run beside it. For an app it is the app as a whole.
    pub fn main(&self) -> &Self {
        self.parts.get(WHOLE_SERVICE).unwrap_or(self)
    }

    /// Whether these are the containers of an app. home.yaml may say otherwise by now.
    pub fn is_app(&self) -> bool {
        self.parts.keys().any(|part| part != WHOLE_SERVICE)
    }

    /// Records that nothing of it runs any more, which the engine has yet to report.
    pub fn set_ended(&mut self) {
        self.running = false;
        self.parts.values_mut().for_each(Self::set_ended);
    }
}

impl Engine {
    /// Starts an inspected container. If the start has left processes or lacked a network, marks it as unstartable.
    pub(super) async fn start_inspected(
        &self,
        inspected: &Inspected,
        display_name: &str,
    ) -> Result<(), EngineError> {
        let started = self.start_named(&inspected.id, display_name).await;
        if started.as_ref().is_err_and(|e| e.is_leftover_of(&inspected.id)) {
            self.unstartable.lock().insert(inspected.id.clone());
            kill_leftover(&inspected.id).await?;
        } else if matches!(started, Err(EngineError::Refused { .. })) {
            self.mark_if_network_lost(inspected).await?;
        }
        started
    }

    /// Starts the container of that name. Errors refer to it as `display_name`.
    pub(super) async fn start_named(&self, name: &str, display_name: &str) -> Result<(), EngineError> {
        let client = self.client().await?;
        let started = client.start_container(name, None::<StartContainerOptions>);
        self.call(&format!("start {display_name}"), self.config.limits.action, started).await.map(drop)
    }

    /// Stops the container of that name. Errors refer to it as `display_name`.
    ///
    /// The engine's own stop is not used. Its timer would run on during a pause, and Podman lists a container that it
    /// stops as not running, which would mislead the next daemon if this one died meanwhile.
    pub(super) async fn stop_named(
        &self,
        name: &str,
        display_name: &str,
        inspected: Option<&Inspected>,
        grace: Duration,
    ) -> Result<(), EngineError> {
        let container = match inspected {
            Some(container) => Some(container.clone()),
            None => self.inspect_alone(name).await?,
        };
        let Some(container) = container.filter(|container| container.state.running) else { return Ok(()) };

        let clock = self.clock_of(&container);
        clock.wait_while_paused().await;
        container.lift_quota();

        let what = format!("stop {display_name}");
        let limit = self.config.limits.action;
        let signal_then_kill = async {
            if !container.ignores_sigterm() {
                self.signal_named(name, &container.stop_signal(), &what).await?;
                clock.sleep(grace).await;
            }
            self.kill_named(name, display_name).await?;
            clock.sleep(limit).await;
            Err::<(), _>(EngineError::Slow { what: what.clone(), limit })
        };

        tokio::select! {
            ended = self.wait_until_ended(&container) => ended,
            failed = signal_then_kill => failed,
            silence = self.wait_until_silent() => Err(silence),
        }
    }

    /// The clock that stands still while this container's service is paused.
    pub(super) fn clock_of(&self, container: &Inspected) -> ServiceClock {
        let guarded = self.config.guard_dir.as_deref().zip(container.label(LABEL_SERVICE));
        guarded.map(|(guard_dir, service)| ServiceClock::new(guard_dir, service)).unwrap_or_default()
    }

    /// Returns once the engine reports that this run of the container is over.
    async fn wait_until_ended(&self, container: &Inspected) -> Result<(), EngineError> {
        let process = format!("/proc/{}", container.state.pid);
        loop {
            // Watching the process is cheap, so the engine is queried only when it is gone, or after an interval.
            let inspect_at = tokio::time::Instant::now() + PING_INTERVAL;
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
            while Path::new(&process).exists() && tokio::time::Instant::now() < inspect_at {
                tokio::time::sleep(EXIT_POLL_INTERVAL).await;
            }

            match self.inspect_alone(&container.id).await {
                Ok(Some(now)) if now.state.running && now.state.pid == container.state.pid => {}
                Ok(_) => return Ok(()),
                // The engine locks a container while it cleans up after it.
                Err(EngineError::Slow { .. }) => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Pings the engine until it no longer responds, and returns that error.
    async fn wait_until_silent(&self) -> EngineError {
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            if let Err(e) = self.ping().await
                && e.is_temporary()
            {
                return e;
            }
        }
    }

    /// Kills the container of that name, and returns whether it exists. Errors refer to it as `display_name`.
    pub(super) async fn kill_named(&self, name: &str, display_name: &str) -> Result<bool, EngineError> {
        self.signal_named(name, "SIGKILL", &format!("kill {display_name}")).await
    }

    /// Signals the container's first process, unless it has ended. Returns whether there is a container of that name.
    async fn signal_named(&self, name: &str, signal: &str, what: &str) -> Result<bool, EngineError> {
        let client = self.client().await?;
        let options = KillContainerOptionsBuilder::default().signal(signal).build();
        let signalled = client.kill_container(name, Some(options));
        match self.call(what, self.config.limits.action, signalled).await {
            Err(e) if e.is_status(404) => Ok(false),
            Err(e) if !e.is_podmans_not_running() && !e.is_status(409) => Err(e),
            _ => Ok(true),
        }
    }

    /// Removes the container of that name, if there is one. Errors refer to it as `display_name`.
    pub(super) async fn remove_named(
        &self,
        name: &str,
        display_name: &str,
        own_volumes: bool,
    ) -> Result<(), EngineError> {
        let client = self.client().await?;
        let options = RemoveContainerOptionsBuilder::default().force(true).v(own_volumes).build();
        let removed = client.remove_container(name, Some(options));
        match self.call(&format!("remove {display_name}"), self.config.limits.action, removed).await {
            // The engine is removing it already: for an earlier try, for another process, or because it has ended.
            Err(e) if e.is_status(409) => self.wait_gone(name).await,
            removed => ignore_statuses(removed, &[404]),
        }
    }

    /// Waits until the engine has removed a container.
    async fn wait_gone(&self, id: &str) -> Result<(), EngineError> {
        let limit = self.config.limits.action;
        let gone = async {
            while self.inspect_alone(id).await?.is_some() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Ok(())
        };
        let slow = |_| EngineError::Slow { what: format!("remove the container {id}"), limit };
        tokio::time::timeout(limit, gone).await.map_err(slow)?
    }

    /// Describes a container, without its epoch and its addresses.
    pub(super) fn container_status(&self, service: ServiceName, inspected: &Inspected) -> ContainerStatus {
        let id = inspected.id.clone();
        let state = &inspected.state;
        let running = state.running;
        let started_at = inspected.started_at().cloned();
        let healthy = match state.health.as_ref().and_then(|h| h.status.as_deref()) {
            Some("healthy") => Some(true),
            Some("unhealthy") => Some(false),
            _ => None,
        };
        let plan_hash = match inspected.label(LABEL_PLAN) {
            Some(hash) if !self.must_be_recreated(inspected) => hash.clone(),
            _ => String::new(),
        };

        ContainerStatus {
            plan_hash,
            image: inspected.image.clone(),
            image_version: inspected.label(LABEL_IMAGE_VERSION).cloned().unwrap_or_default(),
            running,
            pid: u32::try_from(state.pid).ok().filter(|pid| running && *pid > 0),
            exit_code: (!running && started_at.is_some()).then_some(state.exit_code),
            oom: state.oom_killed,
            started_at,
            healthy,
            error: self.masked(state.error.as_deref().unwrap_or_default()),
            is_cut_off: inspected.is_cut_off,
            unkept: inspected.own_volumes(),
            ..ContainerStatus::new(service, id)
        }
    }

    /// Whether a container must be created again, even if its plan has not changed.
    fn must_be_recreated(&self, container: &Inspected) -> bool {
        container.is_outdated()
            || self.is_outdated_by_holder(container)
            || self.unstartable.lock().contains(&container.id)
    }
}

/// Kills what is in the control group of a container that the engine could not start. The engine does not know of
/// those processes, and they would keep the volumes mounted.
async fn kill_leftover(id: &str) -> Result<(), EngineError> {
    let container = FenceTarget::Container(id.to_owned());
    blocking(move || container.kill(LEFTOVER_KILL_TIMEOUT)).await.map_err(|e| EngineError::Files {
        what: "can't end what a failed start has left".into(),
        source: std::io::Error::other(e),
    })
}

/// The planned mounts, from the container's label.
pub(super) fn planned_mounts(inspected: &Inspected) -> Result<Vec<BindMount>, EngineError> {
    let label = inspected.label(LABEL_MOUNTS);
    let garbled =
        |reason: String| EngineError::Garbled { what: "read the mounts of a container".into(), reason };
    let text = label.ok_or_else(|| garbled(format!("label {LABEL_MOUNTS} is missing")))?;
    serde_json::from_str(text).map_err(|e| garbled(e.to_string()))
}

/// Fails if there is a `mountpoint` and nothing is mounted at it.
pub(super) fn require_mounted(service: &ServiceName, mountpoint: Option<&Path>) -> Result<(), EngineError> {
    let Some(mountpoint) = mountpoint else { return Ok(()) };
    let mounted = mountinfo::mount_at(mountpoint)
        .map_err(|e| EngineError::Files { what: "can't read the table of mounts".into(), source: e })?;
    if mounted.is_none() {
        let path = mountpoint.display().to_string();
        return Err(EngineError::NotMounted { service: service.to_string(), path });
    }
    Ok(())
}

pub(super) fn require_lease(service: &ServiceName, is_held: bool) -> Result<(), EngineError> {
    if is_held { Ok(()) } else { Err(EngineError::LeaseEnded { service: service.to_string() }) }
}

pub(super) fn not_prepared(service: &impl std::fmt::Display) -> EngineError {
    EngineError::NotPrepared { service: service.to_string() }
}

/// Treats these error statuses as success, because they mean that the work was already done.
pub(super) fn ignore_statuses(result: Result<(), EngineError>, statuses: &[u16]) -> Result<(), EngineError> {
    match result {
        Err(e) if statuses.iter().any(|status| e.is_status(*status)) => Ok(()),
        result => result,
    }
}

/// Fails unless something is mounted at the mountpoint of each of these mounts.
pub(super) fn require_all_mounted<'a>(
    service: &ServiceName,
    binds: impl IntoIterator<Item = &'a BindMount>,
) -> Result<(), EngineError> {
    let mountpoints: BTreeSet<_> = binds.into_iter().map(|bind| bind.mountpoint.as_deref()).collect();
    mountpoints.into_iter().try_for_each(|mountpoint| require_mounted(service, mountpoint))
}
