//! Starts the parts of an app, or the one of a service. The caller decides their order; several may start at the same time.

use super::folders::{file_sources, is_empty_folder, make_mountable, subpath};
use super::former_contents::take_over_former_contents;
use super::label::FoundPart;
use super::plan::{AppPlan, display_name};
use crate::docker::layer::Carry;
use crate::docker::lifecycle::{not_prepared, planned_mounts, require_all_mounted, require_mounted};
use crate::docker::{BindMount, ContainerStatus, Engine, EngineError};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use thermidor_fence::reset_app_group;
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::update::WHOLE_SERVICE;
use thermidor_volume::file_system::set_sync_writes;

/// How long a start waits for the commands of `post_start:`.
const POST_START_TIMEOUT: Duration = Duration::from_secs(120);

impl Engine {
    /// Starts a prepared part in an epoch, runs its `post_start:`, and returns the whole app. Succeeds if the part
    /// already runs in that epoch, and fails if any part runs in another. The app's volume must be mounted. After
    /// [`EngineError::Hook`] the part goes on running, as with Compose.
    pub async fn start_part(
        &self,
        plan: &AppPlan,
        part: &str,
        epoch: u64,
    ) -> Result<ContainerStatus, EngineError> {
        self.start_leased_part(plan, part, epoch, || true).await
    }

    /// Like [`Self::start_part`], but under a lease. The lease is checked last, because filling the app's folders may
    /// take minutes.
    pub async fn start_leased_part(
        &self,
        plan: &AppPlan,
        part: &str,
        epoch: u64,
        has_lease: impl FnOnce() -> bool,
    ) -> Result<ContainerStatus, EngineError> {
        let shown = display_name(&plan.service, part);
        if let Some((found, parts)) = self.ready_to_start(plan, part, epoch).await? {
            // Let the other parts that are due go first: the engine would not describe this one during its start.
            drop(self.apps.lock(self.container(&plan.service)).await);
            self.name_as_declared(plan, &found).await?;
            let holder = self.claim_holder(&found.inspected).await?;
            let started =
                self.start_on_checked_mounts(plan, &parts, &found.inspected, &shown, has_lease).await;
            drop(holder);

            if started.as_ref().is_err_and(EngineError::is_temporary) {
                let before = found.inspected.started_at().cloned();
                self.apps.unanswered_starts.lock().insert(found.inspected.id.clone(), before);
            }
            if matches!(started, Err(EngineError::Refused { .. })) {
                self.suspend_log_driver(&plan.service, &found);
            }

            // The locks keep other starts from pausing the container, in which the engine would then run no hook.
            let _volume_locks = started?;
            if let Some(planned) = plan.parts.get(part) {
                let hooks = &planned.spec.post_start;
                self.run_hooks("post_start", hooks, &found.inspected, &shown, POST_START_TIMEOUT).await?;
            }
        }
        self.find(&plan.service).await?.ok_or_else(|| not_prepared(&shown))
    }

    /// Brings the container of a part up to date as a start would, without starting it.
    pub async fn renew_part(&self, plan: &AppPlan, part: &str) -> Result<(), EngineError> {
        let _app_lock = self.apps.lock(self.container(&plan.service)).await;
        self.with_part_replaced(plan, part).await.map(drop)
    }

    /// Whether a folder that was empty when this client last started the part has something now, as after a database's
    /// first start. A folder that stays empty proves nothing.
    pub async fn has_filled_a_folder(&self, service: &ServiceName, part: &str) -> bool {
        let were_empty = self.apps.were_empty.lock().get(&self.part_container(service, part)).cloned();
        blocking(move || !were_empty.unwrap_or_default().iter().all(is_empty_folder)).await
    }

    /// Whether the engine has carried out a start to which it did not respond. A job may have completed since, and must
    /// not run again. Unlike a list, an inspection waits for a start that is under way.
    async fn has_started_late(&self, id: &str) -> Result<bool, EngineError> {
        let before = self.apps.unanswered_starts.lock().get(id).cloned();
        let Some(before) = before else { return Ok(false) };
        let found = self.inspect_named(id).await?;
        self.apps.unanswered_starts.lock().remove(id);

        // A run that was killed, such as at the end of a lease, has to be repeated.
        const KILLED: i64 = 137;
        Ok(found
            .is_some_and(|found| found.started_at() != before.as_ref() && found.state.exit_code != KILLED))
    }

    /// Does all that precedes a start, for one part at a time. Returns the part and all parts of the app, or `None` if
    /// the part has started already.
    async fn ready_to_start(
        &self,
        plan: &AppPlan,
        name: &str,
        epoch: u64,
    ) -> Result<Option<(FoundPart, Vec<FoundPart>)>, EngineError> {
        let service = &plan.service;
        let _app_lock = self.apps.lock(self.container(service)).await;
        let parts = self.with_part_replaced(plan, name).await?;
        let part = parts.iter().find(|part| part.name == name);
        let (Some(app), Some(part)) = (self.app_status(service, &parts), part) else {
            return Err(not_prepared(&display_name(service, name)));
        };

        if let Some(other) = app.parts.values().find(|other| other.running && other.epoch != epoch) {
            return Err(EngineError::OtherEpoch {
                service: service.to_string(),
                running: other.epoch,
                wanted: epoch,
            });
        }
        if self.has_started_late(&part.inspected.id).await? || part.inspected.state.running {
            return Ok(None);
        }

        self.ready_volume(plan, name, &app, &parts).await?;
        let binds = planned_mounts(&part.inspected)?;
        let files = file_sources(plan);
        let epochs = self.epochs.clone();
        require_all_mounted(
            service,
            binds.iter().filter(|bind| bind.mountpoint.as_deref() != plan.mountpoint()),
        )?;

        let _folders = self.lock_shared_folders(plan).await;
        let empty = blocking(move || -> Result<Vec<BindMount>, EngineError> {
            make_mountable(&binds, &files)?;
            epochs.begin(&app, epoch)?;
            Ok(binds.into_iter().filter(|bind| !bind.read_only && is_empty_folder(bind)).collect())
        })
        .await?;
        self.apps.were_empty.lock().insert(self.part_container(service, name), empty);
        Ok(Some((part.clone(), parts)))
    }

    /// Makes the volume and the control group ready for a container of this part.
    pub(super) async fn ready_volume(
        &self,
        plan: &AppPlan,
        name: &str,
        app: &ContainerStatus,
        parts: &[FoundPart],
    ) -> Result<(), EngineError> {
        let service = &plan.service;
        require_mounted(service, plan.mountpoint())?;
        if !app.running {
            if app.parts.values().any(|part| self.has_outdated_layer(part)) {
                return Err(not_prepared(service));
            }
            if let Err(e) = reset_app_group(app.id.clone()).await {
                tracing::warn!(%service, "can't reset its control group: {e}");
            }

            if let Some(container) = app.parts.get(WHOLE_SERVICE) {
                self.hand_own_volumes_on(service, &container.id).await?;
            }
            let containers: Vec<_> = parts.iter().map(|part| &part.inspected).collect();
            let carries = self.begin_carrying(service, &containers).await?;
            // A former volume takes the place of the image's files, and the files of a layer are added to them.
            let (of_volumes, of_layers): (Vec<_>, Vec<_>) =
                carries.into_iter().partition(Carry::is_of_volumes);
            for carry in of_volumes {
                carry.finish().await?;
            }
            self.seed_app(plan, parts).await?;
            for carry in of_layers {
                carry.finish().await?;
            }
        } else if plan.any_part(name).is_some_and(|planned| planned.container.cpus_max.is_some()) {
            // Version 1 of control groups would refuse its limit while filler's quota for the app is lower.
            for other in parts {
                other.inspected.lift_quota();
            }
        }

        self.check_folders_of(plan, name).await?;
        if let Some(mountpoint) = plan.mountpoint().map(Path::to_owned)
            && !self.is_trial
        {
            let wanted = plan.sync_writes;
            let what = format!("can't apply `sync_writes` to the volume of {service}");
            let applied = blocking(move || set_sync_writes(&mountpoint, wanted)).await;
            applied.map_err(|source| EngineError::Files { what, source })?;
        }
        Ok(())
    }

    /// Fills the app's empty folders from the images. A folder is filled before those in it. If parts share a folder,
    /// it is filled by the first part to start that has files there.
    async fn seed_app(&self, plan: &AppPlan, parts: &[FoundPart]) -> Result<(), EngineError> {
        // A part ranks after all that it needs. As many passes as there are parts cover the longest chain.
        let mut ranks: BTreeMap<&str, usize> = BTreeMap::new();
        for part in parts.iter().cycle().take(parts.len() * parts.len()) {
            let before = part.label.needs.iter().filter_map(|other| ranks.get(other.as_str())).max();
            let rank = before.map_or(0, |rank| rank + 1);
            ranks.insert(&part.name, rank);
        }

        let mut due = Vec::new();
        for part in parts {
            let binds = planned_mounts(&part.inspected)?;
            due.extend(binds.into_iter().filter(|bind| bind.seed).map(|bind| (part, bind)));
        }
        due.sort_by_key(|(part, bind)| {
            (subpath(bind).to_owned(), ranks[part.name.as_str()], part.name.clone())
        });

        // The caller has checked the volume of an app.
        let binds = due.iter().map(|(_, bind)| bind);
        require_all_mounted(
            &plan.service,
            binds.filter(|bind| bind.mountpoint.as_deref() != plan.mountpoint()),
        )?;
        for (part, bind) in &due {
            if plan.is_service() {
                take_over_former_contents(&plan.service, bind, planned_mounts(&part.inspected)?).await?;
            }
            self.seed_part(plan, part, bind).await?;
        }
        Ok(())
    }
}
