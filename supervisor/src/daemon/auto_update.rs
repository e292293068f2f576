//! `auto_update`: a standby builds the image of mail or of the web server again once a week. If packages have changed,
//! the active radiator begins an update to that image in a quiet night. `daemon/updates` then distributes the image,
//! watches the probe, and rolls back if need be.

use anyhow::{Context as _, anyhow, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::tick;
use thermidor_model::auto_update::{
    AutoUpdateChange, Packages, PreparedImage, REBUILD_INTERVAL_MS, changed_packages, installed_packages,
};
use thermidor_model::state::Phase;
use thermidor_model::update::{UpdateOptions, UpdateOrder, VersionChange, WHOLE_SERVICE};
use thermidor_model::{Command, NodeId, ServiceName, State};
use thermidor_radiator::command_support::propose_command;
use thermidor_radiator::containers::Containers;
use thermidor_radiator::member_call::{MemberCall, RawBytes, call};
use thermidor_raft::StateWatch;
use thermidor_services::docker::ImageSource;
use thermidor_worker::{Stopped, Worker};
use tracing::{info, warn};

/// Requests the file [`DPKG_STATUS`] from a service's container.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListPackages(ServiceName);

impl MemberCall for ListPackages {
    const NAME: &'static str = "packages";
    type Response = RawBytes;
}

/// Where Debian lists the installed packages.
const DPKG_STATUS: &str = "/var/lib/dpkg/status";

/// How long reading [`DPKG_STATUS`] may take on this radiator, and by a call to another one.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(25);

/// How often the state and the clock are read.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How often a radiator checks whether it should build. That takes requests to the engine.
const BUILD_CHECK_INTERVAL_MS: u64 = 600_000;

/// How long each radiator leaves a due build to the radiator before it.
const TURN_MS: u64 = 3_600_000;

/// When a service may restart, by the active radiator's clock.
pub(super) const QUIET_HOURS: Range<i8> = 3..5;

/// How long the new image may take to become healthy.
const HEALTH_TIMEOUT_S: u64 = 300;

/// How many characters of a failed build's output are recorded.
const ERROR_MAX: usize = 1000;

/// What this radiator remembers of a service between two checks.
#[derive(Default)]
struct RebuildWatch {
    checked_ms: u64,
    due_since_ms: Option<u64>,
    /// The image that this radiator has built, until it is installed or of no more use.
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
            if let Err(error) = check_service(&self.containers, &service, wait_s, watch).await {
                warn!(%service, "its security update can't continue now: {error}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.states.wait_for(|state| !state.auto_updated_services().is_empty()).await?;
        tick(CHECK_INTERVAL).await;
        Ok(())
    }
}

/// Installs a service's prepared image, or builds a new one if that is due and it is this radiator's turn.
async fn check_service(
    containers: &Containers,
    service: &ServiceName,
    wait_s: u64,
    watch: &mut RebuildWatch,
) -> anyhow::Result<()> {
    let state = containers.node.state().borrow();
    let record = state.auto_update_record(service);
    if record.prepared.is_none() && unix_ms().abs_diff(watch.checked_ms) < BUILD_CHECK_INTERVAL_MS {
        return Ok(());
    }

    let plan = containers
        .specs
        .plans()
        .get(service)
        .and_then(|plan| Some(plan.as_ref().ok()?.service_container()?.image.clone()));
    let Some(image) = plan else { return Ok(()) };
    let due_since_ms = watch.due_since_ms.take();
    if let Some(prepared) = &record.prepared {
        return install_prepared(containers, &state, service, &image, prepared, wait_s).await;
    }

    // No image is prepared, so an earlier build is of no more use unless the service runs it.
    watch.checked_ms = unix_ms();
    if let Some(built) = watch.built.take().filter(|built| built.reference() != image.reference()) {
        containers.engine.remove_unused_image(&built.reference()).await?;
    }

    let Some(turn) = turn_of(&state, service, containers.node.id()) else { return Ok(()) };
    if !record.is_due(unix_ms())
        || state.update_refusal(service).is_some()
        || has_recent_packages(containers, &image).await?
    {
        return Ok(());
    }

    let since_ms = *watch.due_since_ms.insert(due_since_ms.unwrap_or_else(unix_ms));
    if unix_ms().abs_diff(since_ms) < TURN_MS * u64::from(turn) {
        return Ok(());
    }

    rebuild(containers, &state, service, &image, watch).await
}

/// Builds the image with the newest packages, and records the outcome.
async fn rebuild(
    containers: &Containers,
    state: &State,
    service: &ServiceName,
    image: &ImageSource,
    watch: &mut RebuildWatch,
) -> anyhow::Result<()> {
    let running = running_packages(containers, state, service).await?;
    propose_change(containers, service, AutoUpdateChange::Begin).await?;

    let version = (unix_ms() / 1000).to_string();
    let newest = watch.built.insert(image.clone().at_version(Some(version.clone())));
    let outcome = match build(containers, service, newest, &running).await {
        Ok(packages) => {
            let old = state.agreed_version(service, WHOLE_SERVICE, &image.name()).map(str::to_owned);
            AutoUpdateChange::Built(PreparedImage {
                change: VersionChange { image: image.name(), old, new: version },
                packages,
            })
        }
        Err(error) => AutoUpdateChange::NotBuilt {
            radiator: state.name_of(containers.node.id()),
            error: error.to_string().chars().take(ERROR_MAX).collect(),
        },
    };
    propose_change(containers, service, outcome).await
}

/// Returns how many turns a radiator waits before it builds, from 1, or `None` if it does not have the service's data.
/// The active radiator comes last.
fn turn_of(state: &State, service: &ServiceName, me: NodeId) -> Option<u32> {
    let active = state.active_radiator(service)?;
    let standbys = state.members_with_data(service).into_iter().filter(|member| *member != active);
    standbys.chain([active]).zip(1..).find_map(|(member, turn)| (member == me).then_some(turn))
}

/// Whether the packages were installed within the week, as after the first start or an update by hand.
async fn has_recent_packages(containers: &Containers, image: &ImageSource) -> anyhow::Result<bool> {
    if !containers.engine.has_image(image).await? {
        // The image is being built now, or this radiator can't run the service.
        return Ok(true);
    }
    let installed_ms = containers.engine.packages_installed_ms(&image.reference()).await?;
    Ok(installed_ms.is_some_and(|at_ms| unix_ms().abs_diff(at_ms) < REBUILD_INTERVAL_MS))
}

/// Lists the packages in the running container. Radiators may have built their first images on different days.
async fn running_packages(
    containers: &Containers,
    state: &State,
    service: &ServiceName,
) -> anyhow::Result<Packages> {
    let active = state.active_radiator(service).context("it runs nowhere")?;
    let status = call(&containers.node, active, &ListPackages(service.clone()), CALL_TIMEOUT).await;
    let status = status.map_err(|e| anyhow!("{} does not list its packages: {e}", state.name_of(active)))?;
    Ok(installed_packages(&String::from_utf8_lossy(&status.0)))
}

/// Lists the installed packages for a radiator that is about to build.
pub async fn list_packages(
    containers: &Containers,
    ListPackages(service): ListPackages,
) -> anyhow::Result<RawBytes> {
    let services = containers.node.state().borrow().auto_updated_services();
    ensure!(services.contains_key(&service), "that service does not have `auto_update`");
    let status =
        containers.engine.run_tool(&service, vec!["cat".into(), DPKG_STATUS.into()], READ_TIMEOUT).await;
    Ok(RawBytes(status.map_err(|e| anyhow!("{e}"))?.into()))
}

/// Builds the image, and returns its packages that differ from the running ones.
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

/// Begins the update to a prepared image, and later records its end. Only the active radiator does this.
async fn install_prepared(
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
    if is_outdated || state.updates.get(service).is_some_and(|update| prepared.is_installed_by(update)) {
        return propose_change(containers, service, AutoUpdateChange::Close).await;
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
    let order =
        UpdateOrder::Begin { options: UpdateOptions { changes, wait_s, timeout_s: HEALTH_TIMEOUT_S } };
    propose_command(&containers.node, Command::Update { service: service.clone(), order }).await?;
    Ok(())
}

async fn propose_change(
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
