//! Keeps the home on one version of each image. The radiator that runs a service tells the home which version that is, and
//! all others get the same one. `thermidor apply --pull` changes the home to the newest versions.

use crate::command_support::{ApiConnection, COMMAND_TIMEOUT, current_state, propose_command, send_reply};
use crate::containers::Containers;
use crate::observed::ObservedContainer;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_api::{CommandError, Expected, Reply};
use thermidor_host::ticks::within;
use thermidor_model::backup_images::PartImage;
use thermidor_model::spec::PartName;
use thermidor_model::state::{ImageVersion, Role};
use thermidor_model::update::{Update, WHOLE_SERVICE};
use thermidor_model::{Backoff, Command, NodeId, Outcome, ServiceName, State};
use thermidor_services::docker::{AppPlan, ContainerStatus, ImageSource};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::{debug, info};

/// How often new services are looked for, beside changes of the containers.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How long to wait before a registry is asked again that did not have an image, or did not respond.
const BACKOFF: Backoff = Backoff::from_secs(60, 3600);

/// An image that runs here, and of which the home has agreed on no version.
#[derive(Debug, PartialEq, Eq)]
struct UnagreedImage {
    service: ServiceName,
    /// The part's name, or [`WHOLE_SERVICE`] unless the service is an app.
    part: PartName,
    epoch: u64,
    source: ImageSource,
    /// The image's id on this radiator.
    id: String,
}

/// Tells the home which versions of images run here.
pub struct ImageVersionRecorder {
    containers: Containers,
    changes: watch::Receiver<u64>,
    /// When the registry of an image was asked in vain, and the delay after that, by the image's id.
    unknown: BTreeMap<String, (Instant, Duration)>,
}

impl ImageVersionRecorder {
    pub fn new(containers: Containers) -> Self {
        Self { changes: containers.shared.watch_containers(), unknown: BTreeMap::new(), containers }
    }

    fn is_due(&self, image: &UnagreedImage) -> bool {
        self.unknown.get(&image.id).is_none_or(|(queried_at, delay)| queried_at.elapsed() >= *delay)
    }
}

impl Worker for ImageVersionRecorder {
    fn name(&self) -> &'static str {
        "image-versions"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.changes.borrow_and_update();
        self.unknown.retain(|_, (queried_at, _)| queried_at.elapsed() < 2 * BACKOFF.max);
        if unagreed_here(&self.containers).iter().any(|image| self.is_due(image)) {
            // A container that was listed before an `apply` may have the image of another tag.
            self.containers.refresh().await;
        }

        for image in unagreed_here(&self.containers) {
            if !self.is_due(&image) {
                continue;
            }
            match agree(&self.containers, &image).await {
                Ok(true) => {}
                Ok(false) => {
                    let delay = next_delay(&image.part, self.unknown.get(&image.id).map(|(_, delay)| *delay));
                    self.unknown.insert(image.id, (Instant::now(), delay));
                }
                Err(e) => {
                    debug!(service = %image.service, "the version of its image is not agreed yet: {e:#}")
                }
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            changed = self.changes.changed() => changed?,
        }
        Ok(())
    }
}

/// An app may migrate its data at its first start, so a part's registry is asked again soon, and then less often.
fn next_delay(part: &str, last: Option<Duration>) -> Duration {
    if part == WHOLE_SERVICE { BACKOFF.max } else { BACKOFF.after(last.unwrap_or_default()) }
}

/// The images of a service in the versions that the home runs: by part, or by [`WHOLE_SERVICE`].
pub fn images_of(
    containers: &Containers,
    service: &ServiceName,
) -> anyhow::Result<BTreeMap<PartName, ImageSource>> {
    let plan = containers.specs.plan_of(service)?;
    Ok(plan.parts.into_iter().map(|(name, part)| (name, part.container.image)).collect())
}

/// Gets another version or tag of a container's image.
pub async fn fetch_other_image(
    containers: &Containers,
    service: &ServiceName,
    image: PartImage,
) -> anyhow::Result<()> {
    Ok(containers.engine.ensure_image(&source_of(containers, service, image)?).await?)
}

/// The version that an image's tag has at its registry now, if that is another one.
pub async fn newer_version(
    containers: &Containers,
    service: &ServiceName,
    image: PartImage,
) -> anyhow::Result<Option<String>> {
    Ok(containers.engine.newer_version(&source_of(containers, service, image)?).await?)
}

/// Returns the source of an image for the platform that the container has.
fn source_of(
    containers: &Containers,
    service: &ServiceName,
    image: PartImage,
) -> anyhow::Result<ImageSource> {
    let platform = match images_of(containers, service)?.remove(&image.part) {
        Some(ImageSource::Pull { platform, .. }) => platform,
        _ => None,
    };
    Ok(ImageSource::Pull { reference: image.image, version: image.version, platform })
}

fn plan_hash(containers: &Containers, service: &ServiceName) -> Option<String> {
    Some(containers.specs.plans().get(service)?.as_ref().ok()?.hash())
}

fn container_of<'a>(whole: &'a ContainerStatus, part: &str) -> Option<&'a ContainerStatus> {
    if part == WHOLE_SERVICE { Some(whole.main()) } else { whole.parts.get(part) }
}

/// Keeps a container from starting that counts as current only because it was listed before an update changed the
/// versions. Once an update or a restore has gone back, the new version would change the old data again.
pub(crate) async fn ensure_not_outdated(
    containers: &Containers,
    state: &State,
    service: &ServiceName,
) -> anyhow::Result<()> {
    if state.has_restored_images(service) {
        containers.refresh().await;
        let observed = containers.shared.lock();
        let fits = observed.container(service).is_some_and(|seen| seen.is_current && !seen.awaits_image);
        anyhow::ensure!(
            fits && !observed.is_engine_down(),
            "its container lacks the image that belongs to its files, and is replaced first"
        );
    }

    let Some(update) = state.updates.get(service) else { return Ok(()) };
    let is_current = containers.shared.lock().container(service).is_some_and(|seen| seen.is_current);
    anyhow::ensure!(
        !(state.awaits_snapshot(service) && is_current),
        "it waits for the snapshot before its update"
    );

    let has_returned = update.applied.is_some() && update.has_gone_back();
    let planned = if has_returned { plan_hash(containers, service) } else { None };
    let has_other_version = |seen: &ObservedContainer| {
        if !seen.status.running && planned.as_ref().is_some_and(|hash| *hash != seen.status.plan_hash) {
            return true;
        }
        update.options.changes.iter().any(|(part, change)| {
            let agreed = state.agreed_version(service, part, &change.image).unwrap_or_default();
            container_of(&seen.status, part).is_some_and(|found| found.image_version != agreed)
        })
    };
    if !containers.shared.lock().container(service).is_some_and(has_other_version) {
        return Ok(());
    }

    containers.refresh().await;
    let observed = containers.shared.lock();
    let fits = |seen: &ObservedContainer| {
        seen.is_current && !(seen.awaits_image && is_rejected(update, &seen.status))
    };
    let is_known = !observed.is_engine_down();
    anyhow::ensure!(
        is_known && observed.container(service).is_some_and(fits),
        "its container has another version than the home runs, and is replaced first"
    );
    Ok(())
}

/// Whether a container has the version from which an update has gone back. Any other may stand in for a missing image.
fn is_rejected(update: &Update, whole: &ContainerStatus) -> bool {
    update.has_gone_back()
        && update.options.changes.iter().any(|(part, change)| {
            container_of(whole, part).is_some_and(|found| found.image_version == change.new)
        })
}

fn unagreed_here(containers: &Containers) -> Vec<UnagreedImage> {
    let state = containers.node.state().borrow();
    let active = state.services.iter().filter(|(_, service)| service.active == Some(containers.node.id()));
    // What can't be planned does not start either.
    let images =
        active.filter_map(|(name, _)| Some((name.clone(), images_of(containers, name).ok()?))).collect();
    unagreed(&state, containers.node.id(), containers.shared.lock().containers(), images)
}

/// The images of the services that are active here, unless a version is agreed, or home.yaml names one. Those of an app
/// count from when it is active, also of parts that have ended or wait.
fn unagreed(
    state: &State,
    node: NodeId,
    containers: &BTreeMap<ServiceName, ObservedContainer>,
    images: BTreeMap<ServiceName, BTreeMap<PartName, ImageSource>>,
) -> Vec<UnagreedImage> {
    let all =
        images.into_iter().flat_map(|(name, parts)| parts.into_iter().map(move |part| (name.clone(), part)));
    let unagreed = all.filter_map(|(service, (part, source))| {
        let epoch = state.services.get(&service).filter(|placed| placed.active == Some(node))?.epoch;
        let whole = &containers.get(&service).filter(|container| container.is_current)?.status;
        let counts = part != WHOLE_SERVICE || (whole.running && whole.epoch == epoch);
        let is_open =
            matches!(&source, ImageSource::Pull { reference, version: None, .. } if !reference.contains('@'));
        let id = container_of(whole, &part)?.image.clone();
        (counts && is_open).then_some(UnagreedImage { service, part, epoch, source, id })
    });
    unagreed.collect()
}

/// Returns whether the home has a version now. It has none of an image that was built or loaded by hand, because the
/// other radiators could not get that.
async fn agree(containers: &Containers, image: &UnagreedImage) -> anyhow::Result<bool> {
    // The others can get it from here while the registry is away, and must not start what they have under its tag.
    let mut version = containers.engine.pulled_digest(&image.id, &image.source).await?;
    if version.is_none() {
        version = containers.engine.registry_digest(&image.id, &image.source).await?;
    }

    let Some(version) = version else { return Ok(false) };
    let service = image.service.clone();
    let epoch = image.epoch;
    let agreed = ImageVersion { image: image.source.name(), version };
    info!(%service, image = %agreed.image, version = %agreed.version, "every radiator gets this version");

    let command = Command::AgreeImageVersion { service, epoch, part: image.part.clone(), image: agreed };
    if let Outcome::Refused(reason) = containers.node.propose(command, within(COMMAND_TIMEOUT)).await? {
        debug!("{reason}");
    }
    Ok(true)
}

/// Gets the newest version of every image onto this radiator, then changes the home to them, and reports the progress.
/// What can't be had here stays as it is everywhere.
pub async fn renew(
    containers: &Containers,
    connection: &mut ApiConnection,
    reply: Expected<()>,
) -> anyhow::Result<()> {
    let reply = match change_to_newest(containers, connection).await {
        Ok(()) => reply.with(()).map_or_else(Reply::Refused, Reply::Ok),
        Err(refused) => Reply::Refused(refused),
    };
    send_reply(connection, reply).await
}

async fn change_to_newest(
    containers: &Containers,
    connection: &mut ApiConnection,
) -> Result<(), CommandError> {
    let node = &containers.node;
    if node.identity().own.role == Role::Witness {
        return Err(CommandError::new("a witness runs no services, so it can't get their images")
            .with_hint("run `thermidor apply --pull` on a radiator"));
    }

    // What was applied a moment ago may not be known here yet.
    let state = current_state(node).await?;
    let mut wanted: BTreeMap<String, (ImageSource, Vec<ServiceName>)> = BTreeMap::new();
    let mut failed = Vec::new();
    for (service, plan) in containers.specs.plans().iter() {
        if state.declared_app(service).is_some() {
            let text = format!("{service}: is an app, which `thermidor update {service}` changes");
            send_progress(connection, text).await?;
            continue;
        }

        match plan.as_ref().map(AppPlan::service_container) {
            Ok(Some(plan)) if !plan.image.name().contains('@') => {
                let same = wanted.entry(plan.image.name());
                same.or_insert_with(|| (plan.image.clone(), Vec::new())).1.push(service.clone());
            }
            // home.yaml names the version.
            Ok(_) => {}
            Err(reason) => failed.push(format!("{service}: {reason}")),
        }
    }

    let mut images = BTreeMap::new();
    for (name, (source, services)) in wanted {
        let users = services.iter().map(ServiceName::as_str).collect::<Vec<_>>().join(", ");
        send_progress(connection, format!("{users}: getting the newest {name}")).await?;
        let version = match containers.engine.get_newest(&source).await {
            Ok(version) => version,
            Err(e) => {
                failed.push(format!("{users}: {e}"));
                continue;
            }
        };

        let has_it = |service| state.image_version(service, &name) == Some(version.as_str());
        let outcome = if services.iter().all(has_it) { "runs it already" } else { "changes to it" };
        send_progress(connection, format!("{users}: {outcome}")).await?;
        for service in services {
            images.insert(service, ImageVersion { image: name.clone(), version: version.clone() });
        }
    }

    if !images.is_empty() {
        propose_command(node, Command::SetImageVersions { images }).await?;
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(CommandError::new(format!("some services keep the version that they have. {}", failed.join("; ")))
        .with_hint("run `thermidor apply --pull` again once this is fixed"))
}

async fn send_progress(connection: &mut ApiConnection, text: String) -> Result<(), CommandError> {
    // A person who ends the command before the home has changed wants no change.
    send_reply(connection, Reply::Line(text)).await.map_err(|e| CommandError::new(format!("{e:#}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{done, mail, serving_home};
    use thermidor_model::update::{UpdateEnd, UpdateOptions, UpdateStage, VersionChange};

    fn running(epoch: u64) -> BTreeMap<ServiceName, ObservedContainer> {
        let status = ContainerStatus {
            epoch,
            image: "sha256:1".into(),
            running: true,
            ..ContainerStatus::new(mail(), "container".into())
        };
        [(mail(), ObservedContainer { status, is_current: true, awaits_image: false })].into()
    }

    #[test]
    fn after_going_back_only_the_failed_version_may_not_stand_in() {
        let change = VersionChange { image: "mail".into(), old: None, new: "7".into() };
        let update = Update {
            number: 1,
            options: UpdateOptions { changes: [(String::new(), change)].into(), wait_s: 1, timeout_s: 1 },
            stage: UpdateStage::Over(UpdateEnd::WentBack),
            since_ms: 0,
            snapshot: None,
            keeps_data: false,
            undo: Default::default(),
            causes: Default::default(),
            applied: None,
        };
        let old = running(1).remove(&mail()).unwrap().status;
        assert!(!is_rejected(&update, &old));
        assert!(is_rejected(&update, &ContainerStatus { image_version: "7".into(), ..old }));
    }

    #[test]
    fn the_registry_of_a_part_is_asked_again_after_growing_pauses() {
        let delays =
            std::iter::successors(Some(next_delay("db", None)), |last| Some(next_delay("db", Some(*last))));
        let minutes: Vec<u64> = delays.take(8).map(|delay| delay.as_secs() / 60).collect();
        assert_eq!(minutes, [1, 2, 4, 8, 16, 32, 60, 60]);
    }

    #[test]
    fn a_part_that_does_not_run_gets_a_version_too() {
        let mut containers = running(0);
        let whole = &mut containers.get_mut(&mail()).unwrap().status;
        whole.running = false;
        whole.parts = [("job".to_owned(), whole.clone())].into();
        let images = [("job".to_owned(), ImageSource::pull("notes:1"))].into();
        let found = unagreed(&serving_home(3, 1), 1, &containers, [(mail(), images)].into());
        assert_eq!(
            found.iter().map(|image| (image.part.as_str(), image.epoch)).collect::<Vec<_>>(),
            [("job", 1)]
        );
    }

    #[test]
    fn only_the_active_tells_which_version_the_home_runs_and_only_once() {
        let mut state = serving_home(3, 1);
        let unagreed_on = |state: &State, node, epoch, reference: &str| {
            let version = state.image_version(&mail(), reference).map(str::to_owned);
            let images = [(String::new(), ImageSource::pull(reference).at_version(version))].into();
            unagreed(state, node, &running(epoch), [(mail(), images)].into())
        };

        let source = ImageSource::pull("nextcloud:30");
        let image =
            UnagreedImage { service: mail(), part: String::new(), epoch: 1, source, id: "sha256:1".into() };
        assert_eq!(unagreed_on(&state, 1, 1, "nextcloud:30"), [image]);
        assert_eq!(unagreed_on(&state, 2, 1, "nextcloud:30"), [], "a standby");
        assert_eq!(unagreed_on(&state, 1, 0, "nextcloud:30"), [], "what runs is of an earlier epoch");
        assert_eq!(unagreed_on(&state, 1, 1, "nextcloud@sha256:a"), [], "home.yaml names the version");

        let image = ImageVersion { image: "nextcloud:30".into(), version: "sha256:a".into() };
        done(
            &mut state,
            Command::AgreeImageVersion { service: mail(), epoch: 1, part: WHOLE_SERVICE.into(), image },
        );
        assert_eq!(unagreed_on(&state, 1, 1, "nextcloud:30"), []);
    }
}
