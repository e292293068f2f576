//! Keeps the home on one version of each image. The radiator that runs a service tells the home which version that is, and
//! all others get the same one. `thermidor apply --pull` changes the home to the newest versions.

use super::containers::Containers;
use super::observed::ObservedContainer;
use crate::api::{CommandError, Reply};
use crate::clock::within;
use crate::daemon::command_support::{
    ApiConnection, COMMAND_TIMEOUT, older_member, propose_command, send_reply,
};
use crate::daemon::no_quorum;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_model::state::{ImageVersion, Role};
use thermidor_model::{Command, NodeId, Outcome, ServiceName, State};
use thermidor_services::docker::ImageSource;
use tracing::{debug, info};

/// The feature level from which on the home knows versions of images.
const FEATURE_LEVEL: u32 = 2;

/// How often new services are looked for, beside changes of the containers.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// How long after a registry did not have an image, or did not answer, it is asked again.
const ASK_AGAIN: Duration = Duration::from_secs(3600);

/// An image that runs here, and of which the home has agreed on no version.
#[derive(Debug, PartialEq, Eq)]
struct UnagreedImage {
    service: ServiceName,
    epoch: u64,
    /// As home.yaml names it.
    reference: String,
    /// Its id on this radiator.
    id: String,
}

/// Tells the home which versions run here, for as long as the daemon lives.
pub async fn run(containers: Containers) {
    let mut changes = containers.shared.containers_changed.subscribe();
    let mut unknown: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        changes.borrow_and_update();
        unknown.retain(|_, asked| asked.elapsed() < ASK_AGAIN);
        for image in unagreed_here(&containers) {
            if unknown.contains_key(&image.id) {
                continue;
            }
            match agree(&containers, &image).await {
                Ok(true) => {}
                Ok(false) => drop(unknown.insert(image.id, Instant::now())),
                Err(e) => {
                    debug!(service = %image.service, "the version of its image is not agreed yet: {e:#}")
                }
            }
        }
        tokio::select! {
            _ = tokio::time::sleep(LOOK_EVERY) => {}
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

fn unagreed_here(containers: &Containers) -> Vec<UnagreedImage> {
    let plans = containers.specs.plans();
    let state = containers.node.state().borrow().clone();
    let image = |service: &ServiceName| Some(plans.get(service)?.as_ref().ok()?.image.clone());
    unagreed(&state, containers.node.id(), &containers.shared.lock().containers, image)
}

/// The images of the services that are active here, unless a version is agreed, or home.yaml names one.
fn unagreed(
    state: &State,
    node: NodeId,
    containers: &BTreeMap<ServiceName, ObservedContainer>,
    image: impl Fn(&ServiceName) -> Option<ImageSource>,
) -> Vec<UnagreedImage> {
    if state.feature_level < FEATURE_LEVEL {
        return Vec::new();
    }
    let active = state.services.iter().filter(|(_, service)| service.active == Some(node));
    let unagreed = active.filter_map(|(name, service)| {
        let runs = containers.get(name).filter(|container| container.current && container.found.running)?;
        match image(name)? {
            ImageSource::Pull { reference, version: None, .. }
                if runs.found.epoch == service.epoch && !reference.contains('@') =>
            {
                let (service, epoch, id) = (name.clone(), service.epoch, runs.found.image.clone());
                Some(UnagreedImage { service, epoch, reference, id })
            }
            _ => None,
        }
    });
    unagreed.collect()
}

/// Returns whether the home has a version now. It has none of an image that was built or loaded by hand, because the
/// other radiators could not get that.
async fn agree(containers: &Containers, image: &UnagreedImage) -> anyhow::Result<bool> {
    let Some(version) =
        containers.engine.registry_digest(&image.id, &ImageSource::pull(&image.reference)).await?
    else {
        return Ok(false);
    };
    let (service, epoch) = (image.service.clone(), image.epoch);
    let agreed = ImageVersion { image: image.reference.clone(), version };
    info!(%service, image = %agreed.image, version = %agreed.version, "every radiator gets this version");
    let command = Command::AgreeImageVersion { service, epoch, image: agreed };
    if let Outcome::Refused(why) = containers.node.propose(command, within(COMMAND_TIMEOUT)).await? {
        debug!("{why}");
    }
    Ok(true)
}

/// Gets the newest version of every image onto this radiator, then changes the home to them, and reports the progress.
/// What can't be had here stays as it is everywhere.
pub async fn renew(containers: &Containers, line: &mut ApiConnection) -> anyhow::Result<()> {
    let reply = match change_to_newest(containers, line).await {
        Ok(()) => Reply::Ok(serde_json::Value::Null),
        Err(refused) => Reply::Refused(refused),
    };
    send_reply(line, reply).await
}

async fn change_to_newest(containers: &Containers, line: &mut ApiConnection) -> Result<(), CommandError> {
    let node = &containers.node;
    if node.identity().own.role == Role::Witness {
        return Err(CommandError::new("a witness runs no services, so it can't get their images")
            .with_hint("run `thermidor apply --pull` on a radiator"));
    }
    // What was applied a moment ago may not be known here yet.
    let state = node.current_state(within(COMMAND_TIMEOUT)).await;
    let state = state.map_err(|_| no_quorum::error(node))?;
    if state.feature_level < FEATURE_LEVEL {
        return Err(older_member());
    }
    let mut wanted: BTreeMap<String, (ImageSource, Vec<ServiceName>)> = BTreeMap::new();
    let mut failed = Vec::new();
    for (service, plan) in containers.specs.plans().iter() {
        match plan {
            // home.yaml names the version.
            Ok(plan) if plan.image.name().contains('@') => {}
            Ok(plan) => {
                let same = wanted.entry(plan.image.name());
                same.or_insert_with(|| (plan.image.clone(), Vec::new())).1.push(service.clone());
            }
            Err(why) => failed.push(format!("{service}: {why}")),
        }
    }
    let mut images = BTreeMap::new();
    for (name, (source, services)) in wanted {
        let users = services.iter().map(ServiceName::as_str).collect::<Vec<_>>().join(", ");
        say(line, format!("{users}: getting the newest {name}")).await?;
        let version = match containers.engine.get_newest(&source).await {
            Ok(version) => version,
            Err(e) => {
                failed.push(format!("{users}: {e}"));
                continue;
            }
        };
        let has_it = |service| state.image_version(service, &name) == Some(version.as_str());
        let news = if services.iter().all(has_it) { "runs it already" } else { "changes to it" };
        say(line, format!("{users}: {news}")).await?;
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

async fn say(line: &mut ApiConnection, text: String) -> Result<(), CommandError> {
    // Who ends the command before the home has changed wants no change.
    send_reply(line, Reply::Line(text)).await.map_err(|e| CommandError::new(format!("{e:#}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{done, mail, serving_home};
    use thermidor_services::docker::ContainerStatus;

    fn running(epoch: u64) -> BTreeMap<ServiceName, ObservedContainer> {
        let found = ContainerStatus {
            service: mail(),
            id: "container".into(),
            epoch,
            plan_hash: String::new(),
            image: "sha256:1".into(),
            image_version: String::new(),
            running: true,
            pid: None,
            exit_code: None,
            oom: false,
            started_at: None,
            healthy: None,
            address: None,
            error: String::new(),
            unkept: vec![],
            addresses: vec![],
            parts: Default::default(),
        };
        [(mail(), ObservedContainer { found, current: true, awaits_image: false, ip: None })].into()
    }

    #[test]
    fn only_the_active_tells_which_version_the_home_runs_and_only_once() {
        let mut state = serving_home(3, 1);
        let asked = |state: &State, node, epoch, reference: &str| {
            let image = |service: &ServiceName| {
                let version = state.image_version(service, reference).map(str::to_owned);
                Some(ImageSource::pull(reference).at_version(version))
            };
            unagreed(state, node, &running(epoch), image)
        };
        let image = UnagreedImage {
            service: mail(),
            epoch: 1,
            reference: "nextcloud:30".into(),
            id: "sha256:1".into(),
        };
        assert_eq!(asked(&state, 1, 1, "nextcloud:30"), [image]);
        assert_eq!(asked(&state, 2, 1, "nextcloud:30"), [], "a standby");
        assert_eq!(asked(&state, 1, 0, "nextcloud:30"), [], "what runs is of an earlier epoch");
        assert_eq!(asked(&state, 1, 1, "nextcloud@sha256:a"), [], "home.yaml names the version");
        let older = State { feature_level: 1, ..state.clone() };
        assert_eq!(asked(&older, 1, 1, "nextcloud:30"), [], "another member would not know the command");

        let image = ImageVersion { image: "nextcloud:30".into(), version: "sha256:a".into() };
        done(&mut state, Command::AgreeImageVersion { service: mail(), epoch: 1, image });
        assert_eq!(asked(&state, 1, 1, "nextcloud:30"), []);
    }
}
