//! `auto_update`: a standby builds the image of mail or of the web server again once a week. If packages have changed, the
//! active radiator begins an update to that image in a quiet night; `daemon/updates` hands it on, watches the probe, and
//! goes back.

use anyhow::{Context as _, anyhow, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::tick;
use thermidor_model::auto_update::{
    AutoUpdateChange, Packages, PreparedImage, REBUILD_EVERY_MS, changed_packages, installed_packages,
};
use thermidor_model::state::Phase;
use thermidor_model::update::{UpdateOrder, UpdateWish, VersionChange, WHOLE_SERVICE};
use thermidor_model::{Command, NodeId, ServiceName, State};
use thermidor_radiator::command_support::propose_command;
use thermidor_radiator::containers::Containers;
use thermidor_radiator::member_call::{MemberCall, RawBytes, call};
use thermidor_raft::StateWatch;
use thermidor_services::docker::ImageSource;
use thermidor_worker::{Stopped, Worker};
use tracing::{info, warn};

/// Answered with [`DPKG_STATUS`] of the service's container.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListPackages(ServiceName);

impl MemberCall for ListPackages {
    const NAME: &'static str = "packages";
    type Answer = RawBytes;
}

/// Where Debian lists the installed packages.
const DPKG_STATUS: &str = "/var/lib/dpkg/status";

/// Time limit for reading that, here and on another radiator.
const READ_MAX: Duration = Duration::from_secs(20);
const CALL_MAX: Duration = Duration::from_secs(25);

/// How often the state and the clock are read.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(5);

/// How often a radiator finds out whether it should build, for which it asks the engine, ms.
const LOOK_EVERY_MS: u64 = 600_000;

/// How long each radiator leaves a build that is due to the one before it, ms.
const TURN_MS: u64 = 3_600_000;

/// When a service may restart, by the active radiator's clock.
pub(super) const QUIET_HOURS: Range<i8> = 3..5;

/// How long the new image may take to become healthy, s.
const TIMEOUT_S: u64 = 300;

/// How much of a failed build's output is recorded, characters.
const ERROR_MAX: usize = 1000;

/// What this radiator remembers of a service between two looks.
#[derive(Default)]
struct RebuildWatch {
    looked_ms: u64,
    due_since_ms: Option<u64>,
    /// What it has built, until that is taken or of no more use.
    built: Option<ImageSource>,
}

/// Builds and installs the security updates of the services that have `auto_update`.
pub struct SecurityUpdater {
    containers: Containers,
    states: StateWatch,
    watches: BTreeMap<ServiceName, RebuildWatch>,
}

impl SecurityUpdater {
    pub fn new(containers: Containers) -> Self {
        Self { states: containers.node.state(), containers, watches: BTreeMap::new() }
    }
}

impl Worker for SecurityUpdater {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "update-security"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let services = self.states.borrow().auto_updated_services();
        self.watches.retain(|service, _| services.contains_key(service));
        for (service, wait_s) in services {
            let watch = self.watches.entry(service.clone()).or_default();
            if let Err(why) = attend(&self.containers, &service, wait_s, watch).await {
                warn!(%service, "its security update can't continue now: {why}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.states.wait_for(|state| !state.auto_updated_services().is_empty()).await?;
        tick(CHECK_EVERY).await;
        Ok(())
    }
}

async fn attend(
    containers: &Containers,
    service: &ServiceName,
    wait_s: u64,
    watch: &mut RebuildWatch,
) -> anyhow::Result<()> {
    let state = containers.node.state().borrow();
    let record = state.auto_update_record(service);
    if record.prepared.is_none() && unix_ms().abs_diff(watch.looked_ms) < LOOK_EVERY_MS {
        return Ok(());
    }
    let plan =
        containers.specs.plans().get(service).map(|plan| plan.as_ref().ok().map(|plan| plan.image.clone()));
    let Some(image) = plan.flatten() else { return Ok(()) };
    let due_since_ms = watch.due_since_ms.take();
    if let Some(prepared) = &record.prepared {
        return take(containers, &state, service, &image, prepared, wait_s).await;
    }
    watch.looked_ms = unix_ms();
    if let Some(built) = watch.built.take().filter(|built| built.reference() != image.reference()) {
        containers.engine.remove_unused_image(&built.reference()).await?;
    }
    let Some(turn) = turn_of(&state, service, containers.node.id()) else { return Ok(()) };
    if !record.is_due(unix_ms())
        || state.update_refusal(service).is_some()
        || is_young(containers, &image).await?
    {
        return Ok(());
    }
    let since_ms = *watch.due_since_ms.insert(due_since_ms.unwrap_or_else(unix_ms));
    if unix_ms().abs_diff(since_ms) < TURN_MS * u64::from(turn) {
        return Ok(());
    }
    let running = running_packages(containers, &state, service).await?;
    change(containers, service, AutoUpdateChange::Begin).await?;
    let mark = (unix_ms() / 1000).to_string();
    let newest = watch.built.insert(image.clone().at_version(Some(mark.clone())));
    let outcome = match build(containers, service, newest, &running).await {
        Ok(packages) => {
            let old = state.agreed_version(service, WHOLE_SERVICE, &image.name()).map(str::to_owned);
            AutoUpdateChange::Built(PreparedImage {
                change: VersionChange { image: image.name(), old, new: mark },
                packages,
            })
        }
        Err(error) => AutoUpdateChange::NotBuilt {
            radiator: state.name_of(containers.node.id()),
            error: error.to_string().chars().take(ERROR_MAX).collect(),
        },
    };
    change(containers, service, outcome).await
}

/// How many turns a radiator waits before it builds, from 1. The active one comes last. `None`: it is no standby.
fn turn_of(state: &State, service: &ServiceName, me: NodeId) -> Option<u32> {
    let active = state.active_radiator(service)?;
    let standbys = state.members_with_data(service).into_iter().filter(|member| *member != active);
    standbys.chain([active]).zip(1..).find_map(|(member, turn)| (member == me).then_some(turn))
}

/// Whether the packages were installed within the week, as after the first start or an update by hand.
async fn is_young(containers: &Containers, image: &ImageSource) -> anyhow::Result<bool> {
    if !containers.engine.has_image(image).await? {
        // It is being built now, or this radiator can't run the service.
        return Ok(true);
    }
    let installed_ms = containers.engine.packages_installed_ms(&image.reference()).await?;
    Ok(installed_ms.is_some_and(|at_ms| unix_ms().abs_diff(at_ms) < REBUILD_EVERY_MS))
}

/// The packages in the container that runs. Radiators may have built their first images on different days.
async fn running_packages(
    containers: &Containers,
    state: &State,
    service: &ServiceName,
) -> anyhow::Result<Packages> {
    let active = state.active_radiator(service).context("it runs nowhere")?;
    let status = call(&containers.node, active, &ListPackages(service.clone()), CALL_MAX).await;
    let status = status.map_err(|e| anyhow!("{} does not list its packages: {e}", state.name_of(active)))?;
    Ok(installed_packages(&String::from_utf8_lossy(&status.0)))
}

/// Answers a radiator that is about to build.
pub async fn answer(
    containers: &Containers,
    ListPackages(service): ListPackages,
) -> anyhow::Result<RawBytes> {
    let services = containers.node.state().borrow().auto_updated_services();
    ensure!(services.contains_key(&service), "that service does not have `auto_update`");
    let status = containers.engine.run_tool(&service, vec!["cat".into(), DPKG_STATUS.into()], READ_MAX).await;
    Ok(RawBytes(status.map_err(|e| anyhow!("{e}"))?.into()))
}

/// Returns the packages that differ from those that run.
async fn build(
    containers: &Containers,
    service: &ServiceName,
    newest: &ImageSource,
    running: &Packages,
) -> anyhow::Result<Packages> {
    info!(%service, "building its image again for security updates");
    containers.engine.ensure_image(newest).await?;
    let status = containers.engine.file_of_image(service, newest, DPKG_STATUS).await?;
    let built = installed_packages(&status);
    ensure!(!running.is_empty() && !built.is_empty(), "{DPKG_STATUS} lists no packages");
    Ok(changed_packages(running, built))
}

/// On the active radiator: begins the update to a prepared image, and records its end.
async fn take(
    containers: &Containers,
    state: &State,
    service: &ServiceName,
    image: &ImageSource,
    prepared: &PreparedImage,
    wait_s: u64,
) -> anyhow::Result<()> {
    let placed = state.services.get(service);
    let runs_here = placed
        .is_some_and(|placed| placed.active == Some(containers.node.id()) && placed.phase == Phase::Run);
    if !runs_here || state.open_update(service).is_some() {
        return Ok(());
    }
    let VersionChange { image: name, old, .. } = &prepared.change;
    let is_outdated =
        *name != image.name() || state.agreed_version(service, WHOLE_SERVICE, name) != old.as_deref();
    if is_outdated || state.updates.get(service).is_some_and(|update| prepared.is_of(update)) {
        return change(containers, service, AutoUpdateChange::Close).await;
    }
    // A probe that fails already would speak against any image.
    let is_healthy = containers
        .shared
        .lock()
        .instance(service, Instant::now())
        .is_some_and(|runs| runs.healthy == Some(true));
    if !is_healthy
        || !QUIET_HOURS.contains(&thermidor_host::time_zone::now().hour())
        || state.update_refusal(service).is_some()
    {
        return Ok(());
    }
    let changes = [(WHOLE_SERVICE.to_owned(), prepared.change.clone())].into();
    let order = UpdateOrder::Begin { wish: UpdateWish { changes, wait_s, timeout_s: TIMEOUT_S } };
    propose_command(&containers.node, Command::Update { service: service.clone(), order }).await?;
    Ok(())
}

async fn change(
    containers: &Containers,
    service: &ServiceName,
    change: AutoUpdateChange,
) -> anyhow::Result<()> {
    let command = containers.node.state().borrow().auto_update_command(service, change);
    propose_command(&containers.node, command).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn standbys_build_before_the_active_radiator() {
        let state = serving_home(3, 2);
        assert_eq!(
            [1, 2, 3, 4].map(|member| turn_of(&state, &mail(), member)),
            [Some(1), Some(3), Some(2), None]
        );
        assert_eq!(turn_of(&serving_home(1, 1), &mail(), 1), Some(1));
    }
}
