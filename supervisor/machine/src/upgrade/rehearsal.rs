//! What the staged program tries while the services still run.

use super::home::StateView;
use super::record::{PausedService, SwitchRecord};
use anyhow::{Context as _, Result};
use std::collections::BTreeMap;
use thermidor_host::paths::Paths;
use thermidor_model::spec::RecipeSpec;
use thermidor_model::state::Role;
use thermidor_model::{ServiceName, State};
use thermidor_raft::{Identity, version};
use thermidor_services::docker::{Engine, EngineConfig, ImageSource};
use thermidor_services::recipe::{jobs, mail, web};

/// Returns the state that the new version would begin with.
pub fn migrated_state(paths: &Paths) -> Result<State> {
    version::rehearse(&paths.data).context("it can't read the home's state")
}

/// Builds the images that are made of this program's files. A build that fails is no obstacle: the previous image
/// stands in, and the daemon goes on trying.
pub async fn build_images(
    paths: &Paths,
    record: &SwitchRecord,
    identity: &Identity,
    state: &State,
) -> Result<()> {
    let images = own_images(state, identity);
    if images.is_empty() {
        return Ok(());
    }

    let config = EngineConfig::new(identity.own.home.to_string(), &paths.data);
    let engine = Engine::new(EngineConfig { socket: record.locations.engine.clone(), ..config })?;
    for (service, image) in images {
        if let Err(e) = engine.ensure_image(&image).await {
            tracing::warn!("{service} will keep its previous image for now: {e}");
        }
    }
    Ok(())
}

fn own_images(state: &State, identity: &Identity) -> Vec<(ServiceName, ImageSource)> {
    let me = state.members.get(&identity.node()).filter(|me| me.role == Role::Radiator);
    let Some((me, spec)) = me.zip(state.spec()) else { return Vec::new() };

    let mut images = Vec::new();
    for (name, service) in spec.services.iter().filter(|(_, service)| service.place.allows(&me.name)) {
        let image = match service.recipe {
            _ if service.image.is_some() || service.build.is_some() => continue,
            Some(RecipeSpec::Mail(_)) => mail::mail_image(),
            Some(RecipeSpec::Web(_)) => web::web_image(),
            Some(RecipeSpec::Jobs) => jobs::jobs_image(),
            _ => continue,
        };
        let version = state.image_version(name, &image.name()).map(str::to_owned);
        images.push((name.clone(), image.at_version(version)));
    }
    images
}

/// Returns a service that must not be stopped now: it is being restored, its update is undecided, or it is held.
pub fn busy_service(state: &State) -> Option<&ServiceName> {
    state
        .services
        .keys()
        .find(|it| state.is_restoring(it) || state.is_update_undecided(it) || state.is_held(it))
}

/// Returns the services that no person has stopped, according to `now`, the daemon's more recent view.
pub fn running_services(state: &State, now: &StateView) -> BTreeMap<ServiceName, PausedService> {
    let mut running = BTreeMap::new();
    for (name, service) in now.services.iter().filter(|(name, _)| !now.overrides.stopped.contains(*name)) {
        let Some(spec) = state.declared_service(name) else { continue };

        // Starting a part also starts the parts that it depends on, so none of those may be stopped.
        let parts = now.overrides.stopped_parts.get(name).zip(spec.app.as_deref()).map(|(stopped, app)| {
            let may_run =
                |part: &&String| !stopped.contains(*part) && app.needed_by(part).is_disjoint(stopped);
            app.parts.keys().filter(may_run).cloned().collect()
        });

        let is_mail = matches!(spec.recipe, Some(RecipeSpec::Mail(_)));
        running.insert(name.clone(), PausedService { epoch: service.epoch, is_mail, parts });
    }
    running
}
