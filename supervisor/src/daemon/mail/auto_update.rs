//! `auto_update`: a standby builds mail's image again once a week. If packages have changed, the active radiator begins
//! an update to that image in a quiet night; `daemon/updates` hands it on, watches the probe, and goes back.

use super::daemon_parts::MailParts;
use super::in_container::{DPKG_STATUS, Tool, run_in};
use super::turns::propose;
use crate::clock::unix_ms;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::{Duration, Instant};
use thermidor_model::mail::MailChange;
use thermidor_model::mail::auto_update::{
    AutoUpdateChange, Packages, PreparedImage, REBUILD_EVERY_MS, changed_packages, installed_packages,
};
use thermidor_model::state::Phase;
use thermidor_model::update::{UpdateOrder, UpdateWish, VersionChange, WHOLE_SERVICE};
use thermidor_model::{Command, NodeId, ServiceName, State};
use thermidor_services::docker::ImageSource;
use tracing::{info, warn};

/// A radiator looks as often as mail is probed, and at least this often, s.
const LOOK_EVERY_MAX_S: u64 = 600;

/// How long each radiator leaves a build that is due to the one before it, ms.
const TURN_MS: u64 = 3_600_000;

/// When mail may restart, by the active radiator's clock.
const QUIET_HOURS: Range<i8> = 3..5;

/// The new image must stay healthy for two probes, within these limits, s.
const WAIT_S: RangeInclusive<u64> = 60..=600;

/// How long it may take to become healthy, s. Senders try again meanwhile.
const TIMEOUT_S: u64 = 300;

/// How much of a failed build's output is told, characters.
const WHY_MAX: usize = 1000;

/// What this radiator remembers of a service between two looks.
#[derive(Default)]
struct RebuildWatch {
    due_since_ms: Option<u64>,
    /// What it has built, until that is taken or of no more use.
    built: Option<ImageSource>,
}

pub(super) async fn run(parts: &MailParts) {
    let mut states = parts.node.state();
    let mut watches: BTreeMap<ServiceName, RebuildWatch> = BTreeMap::new();
    loop {
        let probe_every_s = updated_services(&states.borrow_and_update()).into_values().min();
        let Some(probe_every_s) = probe_every_s else {
            if states.changed().await.is_err() {
                return std::future::pending().await;
            }
            continue;
        };
        tokio::time::sleep(Duration::from_secs(probe_every_s.min(LOOK_EVERY_MAX_S))).await;
        let services = updated_services(&states.borrow());
        watches.retain(|service, _| services.contains_key(service));
        for service in services.into_keys() {
            if let Err(why) = attend(parts, &service, watches.entry(service.clone()).or_default()).await {
                warn!(%service, "its security update can't continue now: {why}");
            }
        }
    }
}

/// With the time between their probes, s.
fn updated_services(state: &State) -> BTreeMap<ServiceName, u64> {
    let services = state.mail_services().filter(|(_, settings)| settings.features.auto_update);
    services.map(|(name, settings)| (name.clone(), settings.probe_every_s)).collect()
}

async fn attend(parts: &MailParts, service: &ServiceName, watch: &mut RebuildWatch) -> Result<(), String> {
    let state = parts.node.state().borrow().clone();
    let record = state.mail.get(service).map(|records| records.auto_update.clone()).unwrap_or_default();
    let plan = parts.specs.plans().get(service).map(|plan| plan.as_ref().ok().map(|plan| plan.image.clone()));
    let Some(image) = plan.flatten() else { return Ok(()) };
    let due_since_ms = watch.due_since_ms.take();
    if let Some(prepared) = &record.prepared {
        return take(parts, &state, service, &image, prepared).await;
    }
    if let Some(built) = watch.built.take().filter(|built| built.reference() != image.reference()) {
        parts.engine.remove_unused_image(&built.reference()).await.map_err(|e| e.to_string())?;
    }
    let Some(turn) = turn_of(&state, service, parts.node.id()) else { return Ok(()) };
    if !record.is_due(unix_ms()) || state.update_refusal(service).is_some() || is_young(parts, &image).await?
    {
        return Ok(());
    }
    let since_ms = *watch.due_since_ms.insert(due_since_ms.unwrap_or_else(unix_ms));
    if unix_ms().abs_diff(since_ms) < TURN_MS * u64::from(turn) {
        return Ok(());
    }
    let running = installed_packages(&run_in(parts, service, Tool::ListPackages).await?);
    change(parts, service, AutoUpdateChange::Begin).await?;
    let mark = (unix_ms() / 1000).to_string();
    let newest = watch.built.insert(image.clone().at_version(Some(mark.clone())));
    let outcome = match build(parts, service, newest, &running).await {
        Ok(packages) => {
            let old = state.agreed_version(service, WHOLE_SERVICE, &image.name()).map(str::to_owned);
            AutoUpdateChange::Built(PreparedImage {
                change: VersionChange { image: image.name(), old, new: mark },
                packages,
            })
        }
        Err(why) => {
            let why = format!("{}: {why}", state.name_of(parts.node.id()));
            AutoUpdateChange::NotBuilt { why: why.chars().take(WHY_MAX).collect() }
        }
    };
    change(parts, service, outcome).await
}

/// How many turns a radiator waits before it builds, from 1. The active one comes last. `None`: it is no standby.
fn turn_of(state: &State, service: &ServiceName, me: NodeId) -> Option<u32> {
    let active = state.services.get(service)?.active?;
    let standbys = state.members_with_data(service).into_iter().filter(|member| *member != active);
    standbys.chain([active]).zip(1..).find_map(|(member, turn)| (member == me).then_some(turn))
}

/// Whether the packages were installed within the week, as after the first start or an update by hand.
async fn is_young(parts: &MailParts, image: &ImageSource) -> Result<bool, String> {
    if !parts.engine.has_image(image).await.map_err(|e| e.to_string())? {
        // It is being built now, or this radiator can't run the service.
        return Ok(true);
    }
    let installed_ms =
        parts.engine.packages_installed_ms(&image.reference()).await.map_err(|e| e.to_string())?;
    Ok(installed_ms.is_some_and(|at_ms| unix_ms().abs_diff(at_ms) < REBUILD_EVERY_MS))
}

/// Returns the packages that differ from those that run.
async fn build(
    parts: &MailParts,
    service: &ServiceName,
    newest: &ImageSource,
    running: &Packages,
) -> Result<Packages, String> {
    info!(%service, "building its image again for security updates");
    parts.engine.ensure_image(newest).await.map_err(|e| e.to_string())?;
    let status = parts.engine.file_of_image(service, newest, DPKG_STATUS).await.map_err(|e| e.to_string())?;
    let built = installed_packages(&status);
    if running.is_empty() || built.is_empty() {
        return Err(format!("{DPKG_STATUS} lists no packages"));
    }
    Ok(changed_packages(running, built))
}

/// On the active radiator: begins the update to a prepared image, and records its end.
async fn take(
    parts: &MailParts,
    state: &State,
    service: &ServiceName,
    image: &ImageSource,
    prepared: &PreparedImage,
) -> Result<(), String> {
    let placed = state.services.get(service);
    let runs_here =
        placed.is_some_and(|placed| placed.active == Some(parts.node.id()) && placed.phase == Phase::Run);
    if !runs_here || state.open_update(service).is_some() {
        return Ok(());
    }
    let VersionChange { image: name, old, .. } = &prepared.change;
    let is_outdated =
        *name != image.name() || state.agreed_version(service, WHOLE_SERVICE, name) != old.as_deref();
    if is_outdated || state.updates.get(service).is_some_and(|update| prepared.is_of(update)) {
        return change(parts, service, AutoUpdateChange::Close).await;
    }
    // A probe that fails already would speak against any image.
    let is_healthy =
        parts.shared.lock().instance(service, Instant::now()).is_some_and(|runs| runs.healthy == Some(true));
    if !is_healthy
        || !QUIET_HOURS.contains(&jiff::Zoned::now().hour())
        || state.update_refusal(service).is_some()
    {
        return Ok(());
    }
    let changes = [(WHOLE_SERVICE.to_owned(), prepared.change.clone())].into();
    let two_probes_s = state.mail_settings(service).map_or(0, |settings| 2 * settings.probe_every_s);
    let wait_s = two_probes_s.clamp(*WAIT_S.start(), *WAIT_S.end());
    let order = UpdateOrder::Begin { wish: UpdateWish { changes, wait_s, timeout_s: TIMEOUT_S } };
    propose(parts, Command::Update { service: service.clone(), order }).await.map_err(|e| e.to_string())
}

async fn change(parts: &MailParts, service: &ServiceName, change: AutoUpdateChange) -> Result<(), String> {
    parts.change(service, MailChange::AutoUpdate(change)).await.map(drop).map_err(|e| e.text)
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
