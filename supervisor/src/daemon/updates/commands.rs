//! Handles the requests of `thermidor update`.

use super::Updates;
use super::prepared::PreparedQuery;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_api::updates::{UpdateLine, UpdateOffer, UpdateRequest};
use thermidor_api::{CommandError, EncodedResponse};
use thermidor_host::clock::unix_ms;
use thermidor_model::spec::HomeSpec;
use thermidor_model::state::Role;
use thermidor_model::update::{UpdateOrder, VersionChange};
use thermidor_model::{Command, ServiceName, State};
use thermidor_radiator::command_support::{current_state, propose_command};
use thermidor_radiator::images::image_versions::images_of;
use thermidor_services::docker::ImageSource;

/// Whether home.yaml gives a service neither a health check nor a site. Its images may still have checks of their own.
fn has_no_test(home: &HomeSpec, service: &ServiceName) -> bool {
    let Some(spec) = home.services.get(service).filter(|spec| spec.recipe.is_none()) else { return false };
    let mut parts = spec.app.iter().flat_map(|app| app.parts.values());
    spec.healthcheck.is_none()
        && parts.all(|part| part.healthcheck.is_none())
        && home.sites().all(|(name, _)| name != service)
}

impl Updates {
    pub async fn handle(
        &self,
        state: &State,
        request: UpdateRequest,
    ) -> Result<EncodedResponse, CommandError> {
        let node = &self.containers.node;
        let needs_images = !matches!(request, UpdateRequest::Order { .. } | UpdateRequest::Show { .. });
        if node.identity().own.role == Role::Witness && needs_images {
            return Err(CommandError::new("a witness runs no services, so it can't look for their images")
                .with_hint("run `thermidor update` on a radiator"));
        }

        match request {
            UpdateRequest::Check { service, skips_backup, reply } => {
                reply.with(self.check(service, skips_backup).await?)
            }
            UpdateRequest::Show { service, reply } => reply.with(update_line(state, &service)),
            UpdateRequest::Begin { service, options, reply } => {
                let begun = self.order(&service, UpdateOrder::Begin { options }).await?;
                reply.with(begun.ok_or_else(|| no_update(&service))?)
            }
            UpdateRequest::Cancel { service, reply } => {
                let cancelled = self.order(&service, UpdateOrder::Cancel).await?;
                reply.with(cancelled.ok_or_else(|| no_update(&service))?)
            }
            UpdateRequest::Order { service, order, reply } => reply.with(self.order(&service, order).await?),
            UpdateRequest::Prepared { service, versions, reply } => {
                reply.with(self.query_active(state, PreparedQuery { service, versions }).await)
            }
        }
    }

    /// Proposes an order, and returns the service's update as it is afterwards.
    pub(super) async fn order(
        &self,
        service: &ServiceName,
        order: UpdateOrder,
    ) -> Result<Option<UpdateLine>, CommandError> {
        propose_command(&self.containers.node, Command::Update { service: service.clone(), order }).await?;
        Ok(update_line(&*current_state(&self.containers.node).await?, service))
    }

    async fn check(
        &self,
        named: Option<ServiceName>,
        skips_backup: bool,
    ) -> Result<Vec<UpdateOffer>, CommandError> {
        let state = current_state(&self.containers.node).await?;
        let mut services: Vec<&ServiceName> =
            state.spec().into_iter().flat_map(|spec| spec.services.keys()).collect();
        if let Some(named) = &named {
            services.retain(|service| *service == named);
            if services.is_empty() {
                return Err(CommandError::from(state.unknown_service(named)));
            }
        }

        let offers = services.into_iter().map(|service| self.offer(&state, service, named.is_some()));
        let mut offers = join_all(offers).await;
        for offer in offers.iter_mut().filter(|offer| !offer.changes.is_empty()) {
            offer.notes.extend(self.notes_on_going_back(&state, &offer.service, skips_backup));
        }
        Ok(offers)
    }

    fn notes_on_going_back(&self, state: &State, service: &ServiceName, skips_backup: bool) -> Vec<String> {
        if state.keeps_data_in_update(service) {
            let kept = if state.mail_settings(service).is_some() {
                "mail stays as it is"
            } else {
                "certificates stay as they are"
            };
            return vec![format!("only its image goes back if it fails: its {kept}")];
        }

        let why_no_snapshot = self.without_snapshot(state, service);
        let mut notes = vec![state.undo_promise(service, why_no_snapshot.is_none(), skips_backup)];
        if let Some(reason) = why_no_snapshot {
            notes.push(format!("it does not go back by itself: {reason}"));
        }
        notes.extend(state.outside_of_snapshots(service));
        if state.spec().is_some_and(|home| has_no_test(home, service)) {
            notes.push(
                "it has no `web:` and no `healthcheck`, so a version that serves only errors may count as healthy".to_owned(),
            );
        }
        notes
    }

    /// Looks for newer versions of a service's images. Built images are offered only for a named service.
    pub(super) async fn offer(&self, state: &State, service: &ServiceName, is_named: bool) -> UpdateOffer {
        let mut changes = BTreeMap::new();
        let mut notes = BTreeSet::new();
        let mut errors = Vec::new();
        let images = images_of(&self.containers, service).unwrap_or_else(|error| {
            errors.push(error.to_string());
            BTreeMap::new()
        });

        // Parts with the same image change to the same version.
        let mut newer: BTreeMap<String, Option<String>> = BTreeMap::new();
        for (part, image) in images {
            let name = image.name();
            if let Some(note) = reason_to_skip(&image, service, is_named) {
                notes.insert(note);
                continue;
            }

            let new = match (newer.get(&image.reference()).cloned(), &image) {
                (Some(known), _) => known,
                (None, ImageSource::Build { .. }) => Some((unix_ms() / 1000).to_string()),
                (None, ImageSource::Pull { .. }) => {
                    self.containers.engine.newer_version(&image).await.unwrap_or_else(|e| {
                        errors.push(e.to_string());
                        None
                    })
                }
            };

            newer.insert(image.reference(), new.clone());
            let old = state.agreed_version(service, &part, &name).map(str::to_owned);
            if let Some(new) = new {
                changes.insert(part, VersionChange { image: name, old, new });
            }
        }

        if !changes.is_empty() {
            errors.extend(state.update_refusal(service).map(|refusal| refusal.to_string()));
        }
        UpdateOffer { service: service.clone(), changes, notes: notes.into_iter().collect(), errors }
    }
}

fn update_line(state: &State, service: &ServiceName) -> Option<UpdateLine> {
    state.updates.get(service).map(|update| UpdateLine::of(service, update))
}

fn no_update(service: &ServiceName) -> CommandError {
    CommandError::new(format!("the home has no record of an update of {service}"))
}

/// Returns why no newer version of an image is looked for, or `None` if one is.
fn reason_to_skip(image: &ImageSource, service: &ServiceName, is_named: bool) -> Option<String> {
    match image {
        ImageSource::Build { .. } if is_named => None,
        ImageSource::Build { .. } => {
            Some(format!("`thermidor update {service}` builds again what the radiators build"))
        }
        ImageSource::Pull { version: Some(_), .. } => None,
        ImageSource::Pull { reference, .. } if reference.contains('@') => {
            Some(format!("{reference} names its version"))
        }
        ImageSource::Pull { reference, .. } => {
            Some(format!("{reference} has no common version: it has not run yet, or was loaded by hand"))
        }
    }
}
