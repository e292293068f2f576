//! Stops, kills and removes the parts of an app or a service, each before those that it depends on.

use super::label::FoundPart;
use super::plan::display_name;
use crate::docker::epoch_file::file_error;
use crate::docker::inspect::Inspected;
use crate::docker::{Engine, EngineError};
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, join_all};
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_fence::remove_app_group;
use thermidor_host::durable_file::{remove_if_there, write_atomic};
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::spec::{AppSpec, PartName, STOP_GRACE_DEFAULT_S};
use thermidor_model::update::WHOLE_SERVICE;

/// The file among the epochs of restore tests which says that there may be networks to remove. No service has such a
/// name.
const TESTS_MARK: &str = "_apps";

impl Engine {
    /// Stops every part with its own signal, and kills what is left: of a service after `grace`, and of an app's part
    /// after the shorter of that and its own grace period. Parts that don't depend on each other stop at the same time.
    /// Succeeds if nothing runs. Fails once the engine does not respond to a query within its
    /// [time limit](crate::docker::Limits), however long the grace period is.
    pub async fn stop(&self, service: &ServiceName, grace: Duration) -> Result<(), EngineError> {
        self.stop_with_hooks(service, None, grace).await
    }

    /// Like [`Self::stop`], but first runs the `pre_stop:` that the declaration gives each part.
    pub async fn stop_with_hooks(
        &self,
        service: &ServiceName,
        app: Option<&AppSpec>,
        grace: Duration,
    ) -> Result<(), EngineError> {
        let parts = self.found_parts(service).await?;
        let stops: Vec<_> =
            parts.iter().map(|part| (part, self.stop_found(service, part, app, grace).boxed())).collect();
        dependents_first(stops).await
    }

    /// Like [`Self::stop_with_hooks`], but for one part.
    pub async fn stop_part(
        &self,
        service: &ServiceName,
        part: &str,
        app: Option<&AppSpec>,
    ) -> Result<(), EngineError> {
        match self.container_of_part(service, part).await?.map(FoundPart::of) {
            Some(found) => self.stop_found(service, &found, app, Duration::MAX).await,
            None => Ok(()),
        }
    }

    async fn stop_found(
        &self,
        service: &ServiceName,
        part: &FoundPart,
        app: Option<&AppSpec>,
        grace: Duration,
    ) -> Result<(), EngineError> {
        let inspected = &part.inspected;
        if !inspected.state.running {
            return Ok(());
        }

        // The part's next start is a new one, not a retry.
        self.apps.unanswered_starts.lock().remove(&inspected.id);

        let shown = display_name(service, &part.name);
        let grace = if part.name == WHOLE_SERVICE { grace } else { own_grace(inspected).min(grace) };
        if let Some(declared) = app.and_then(|app| app.parts.get(&part.name)) {
            inspected.lift_quota();
            match self.run_hooks("pre_stop", &declared.pre_stop, inspected, &shown, grace).await {
                Err(e) if e.is_temporary() => return Err(e),
                Err(e) => tracing::warn!(%service, "{e}"),
                Ok(()) => {}
            }
        }

        self.stop_named(&inspected.id, &shown, Some(inspected), grace).await
    }

    /// Kills all parts at once. Succeeds if there are none, or if they have ended.
    pub async fn kill(&self, service: &ServiceName) -> Result<(), EngineError> {
        let parts = self.found_parts(service).await?;
        let kills: Vec<_> =
            parts.iter().map(|part| self.kill_named(&part.inspected.id, service.as_str())).collect();
        join_all(kills).await.into_iter().try_for_each(|killed| killed.map(drop))
    }

    /// Removes the containers, networks and control group, but not the images. The engine's records of volumes on other
    /// machines stay: removing one that is still mounted may delete its files.
    pub async fn remove(&self, service: &ServiceName) -> Result<(), EngineError> {
        let mut parts = self.found_parts(service).await?;
        if parts.is_empty() {
            return self.epochs.forget(service);
        }

        let all: BTreeSet<PartName> = parts.iter().map(|part| part.name.clone()).collect();
        self.remove_with_sharers(service, &mut parts, all).await?;
        if let Err(e) = remove_app_group(self.app_id(service)).await {
            tracing::warn!(%service, "its empty control group stays: {e}");
        }
        self.epochs.forget(service)?;
        self.remove_app_networks(Some(service)).await
    }

    /// Removes these parts, and those that share their name spaces, from the engine and from the list.
    pub(super) async fn remove_with_sharers(
        &self,
        service: &ServiceName,
        parts: &mut Vec<FoundPart>,
        names: BTreeSet<PartName>,
    ) -> Result<(), EngineError> {
        let mut removed: Vec<FoundPart> = Vec::new();
        while let Some(at) = parts.iter().position(|part| {
            names.contains(&part.name)
                || removed.iter().any(|owner| part.label.owners.contains(&owner.inspected.id))
        }) {
            removed.push(parts.swap_remove(at));
        }

        let removals = removed.iter().map(|part| (part, self.remove_part(service, part).boxed()));
        let removals: Vec<_> = removals.collect();
        dependents_first(removals).await
    }

    /// Removes a part's container, once its files are set aside and its log is kept. Nothing is kept of a one-off
    /// command.
    pub(super) async fn remove_part(
        &self,
        service: &ServiceName,
        part: &FoundPart,
    ) -> Result<(), EngineError> {
        let container = &part.inspected;
        if part.one_off_epoch().is_some() {
            return self.remove_with_holder(container, service.as_str(), true).await;
        }

        let epoch = self.epochs.read(service).of(&self.container_status(service.clone(), container));
        self.set_own_volumes_aside(service, container, epoch).await?;
        self.set_layer_aside(service, container, epoch).await?;
        self.keep_log(service, container).await;
        // The manual of 0.2.0 promises that the engine's volumes of its containers are never deleted.
        self.remove_with_holder(container, service.as_str(), !part.is_ungrouped()).await?;
        self.forget_layer(service, container)
    }

    /// Records that a restore test is about to create networks.
    pub(super) async fn mark_test_restore(&self) -> Result<(), EngineError> {
        if !self.is_trial {
            return Ok(());
        }
        let mark = self.epochs.path(TESTS_MARK);
        blocking(move || write_atomic(&mark, b"").map_err(|e| file_error("write", &mark, e))).await
    }

    /// Removes all apps of an engine for restore tests.
    pub(in crate::docker) async fn remove_tested_apps(&self) -> Result<(), EngineError> {
        let mark = self.epochs.path(TESTS_MARK);
        if !self.is_trial || !mark.exists() {
            return Ok(());
        }

        for service in self.services().await? {
            self.remove(&service).await?;
        }
        self.remove_app_networks(None).await?;
        remove_if_there(&mark).map(drop).map_err(|e| file_error("remove", &mark, e))
    }
}

pub(super) fn own_grace(container: &Inspected) -> Duration {
    let seconds = container.config.stop_timeout.and_then(|seconds| u64::try_from(seconds).ok());
    Duration::from_secs(seconds.unwrap_or(STOP_GRACE_DEFAULT_S))
}

/// A part, and an action on it.
pub(super) type PartStep<'a> = (&'a FoundPart, BoxFuture<'a, Result<(), EngineError>>);

/// Runs each step once the steps of the parts that need its part have ended. A refusal holds no other step up, but
/// a temporary error of the engine ends them all.
pub(super) async fn dependents_first(mut waiting: Vec<PartStep<'_>>) -> Result<(), EngineError> {
    let mut unfinished: Vec<&FoundPart> = waiting.iter().map(|(part, _)| *part).collect();
    let mut running = FuturesUnordered::new();
    let mut result = Ok(());

    loop {
        let free = waiting
            .iter()
            .position(|(part, _)| !unfinished.iter().any(|other| other.label.needs.contains(&part.name)));
        // Containers of different declarations may need each other in a circle.
        let fallback = (running.is_empty() && !waiting.is_empty()).then_some(0);
        if let Some(at) = free.or(fallback) {
            let (part, step) = waiting.swap_remove(at);
            let name = part.name.clone();
            running.push(async move { (name, step.await) }.boxed());
            continue;
        }

        match running.next().await {
            None => return result,
            Some((_, Err(e))) if e.is_temporary() => return Err(e),
            Some((name, done)) => {
                unfinished.retain(|part| part.name != name);
                result = result.and(done);
            }
        }
    }
}
