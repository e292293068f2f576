//! Tells the home where services have run, and keeps track of what their containers have outside their volumes.

use super::Containers;
use crate::command_support::propose_command;
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_host::error_chain::chain;
use thermidor_host::ticks::tick;
use thermidor_model::{Command, ServiceName, State};
use thermidor_services::docker::ContainerStatus;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::warn;

/// How often the layers of running containers are checked. Data that is younger may be left behind by a move for heat, and
/// is then set aside.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A large layer is checked less often, so that checks take a hundredth of the time. This is the longest interval.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(3600);
const CHECK_TIME_RATIO: u32 = 100;

/// How long a check waits after containers have changed: more starts may follow, for which clients wait.
const CHANGE_DELAY: Duration = Duration::from_secs(1);

const RECORD_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A service's container, or those of an app, if they have ever started.
fn started_containers(found: &ContainerStatus) -> Vec<&ContainerStatus> {
    found.parts.values().filter(|container| container.started_at.is_some()).collect()
}

fn listed_containers(containers: &Containers) -> Vec<ContainerStatus> {
    containers.shared.lock().containers().values().map(|seen| seen.status.clone()).collect()
}

/// Records each run that outdates the layers on other radiators. No start waits for that.
pub(super) struct RunRecorder {
    containers: Containers,
    changes: watch::Receiver<u64>,
    /// Whether the last round has recorded all runs.
    is_done: bool,
}

impl RunRecorder {
    pub(super) fn new(containers: Containers) -> Self {
        Self { changes: containers.shared.watch_containers(), is_done: false, containers }
    }
}

impl Worker for RunRecorder {
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "container-runs"
    }

    fn interval(&self) -> Option<Duration> {
        Some(if self.is_done { CHECK_INTERVAL } else { RECORD_RETRY_DELAY })
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.changes.mark_unchanged();
        let state = self.containers.node.state().borrow();
        let node = self.containers.node.id();

        self.is_done = false;
        for found in listed_containers(&self.containers) {
            let epoch = started_containers(&found).iter().map(|container| container.epoch).max().unwrap_or(0);
            if !state.is_new_run(&found.service, node, epoch) {
                continue;
            }
            let command = Command::RecordRun { service: found.service.clone(), node, epoch };
            let recorded = propose_command(&self.containers.node, command).await;
            recorded.with_context(|| format!("can't tell the home that {} has run here", found.service))?;
        }

        // A daemon that has just started may not know its home yet.
        self.is_done = state.spec().is_some();
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.changes.changed().await?)
    }
}

/// What a service's last check was about, and when the next one is due even if that stays the same.
struct LastCheck {
    subject: CheckSubject,
    next: Option<Instant>,
    has_failed: bool,
}

#[derive(PartialEq)]
struct CheckSubject {
    /// Each container's id, its last start, and whether it runs.
    runs: Vec<(String, Option<String>, bool)>,
    disposable: Vec<String>,
}

/// Checks the layers of the containers, and what was set aside.
pub(super) struct LayerMonitor {
    containers: Containers,
    changes: watch::Receiver<u64>,
    checks: BTreeMap<ServiceName, LastCheck>,
    /// An error is logged only if it differs from this one.
    last_error: Option<String>,
}

impl LayerMonitor {
    pub(super) fn new(containers: Containers) -> Self {
        Self {
            changes: containers.shared.watch_containers(),
            checks: BTreeMap::new(),
            last_error: None,
            containers,
        }
    }
}

impl Worker for LayerMonitor {
    fn name(&self) -> &'static str {
        "container-layers"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.changes.mark_unchanged();
        let state = self.containers.node.state().borrow();
        let all = listed_containers(&self.containers);
        self.checks.retain(|service, _| all.iter().any(|found| found.service == *service));
        for found in &all {
            check_if_due(&self.containers, &state, found, &mut self.checks).await;
        }
        drop(state);

        let error = match self.containers.engine.maintain_set_aside().await {
            Ok(with_data) => {
                self.containers.shared.lock().record_data_set_aside(with_data);
                None
            }
            Err(e) => Some(chain(&e)),
        };

        if error != self.last_error
            && let Some(text) = &error
        {
            warn!("{text}");
        }
        self.last_error = error;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            () = tick(CHECK_INTERVAL) => {}
            changed = self.changes.changed() => {
                changed?;
                tokio::time::sleep(CHANGE_DELAY).await;
            }
        }
        Ok(())
    }
}

async fn check_if_due(
    containers: &Containers,
    state: &State,
    found: &ContainerStatus,
    checks: &mut BTreeMap<ServiceName, LastCheck>,
) {
    let service = &found.service;
    let Some(spec) = state.declared_service(service).filter(|spec| spec.recipe.is_none()) else { return };
    let runs =
        started_containers(found).into_iter().map(|it| (it.id.clone(), it.started_at.clone(), it.running));
    let subject = CheckSubject { runs: runs.collect(), disposable: spec.disposable.clone() };

    let began = Instant::now();
    let last = checks.get(service);
    if last.is_some_and(|last| last.subject == subject && last.next.is_none_or(|next| began < next)) {
        return;
    }

    let checked = containers.engine.check_layers(found).await;
    let has_failed = checked.is_err();
    if let Err(e) = &checked
        && !e.is_temporary()
        && !last.is_some_and(|last| last.has_failed)
    {
        warn!(%service, "it does not move for heat, because its container's files can't be checked: {}", chain(e));
    }
    containers.shared.lock().record_layers(service, checked.ok());

    let delay = if has_failed { Duration::ZERO } else { began.elapsed() * CHECK_TIME_RATIO };
    let next = (found.running || has_failed).then(|| began + delay.min(CHECK_INTERVAL_MAX));
    checks.insert(service.clone(), LastCheck { subject, next, has_failed });
}
