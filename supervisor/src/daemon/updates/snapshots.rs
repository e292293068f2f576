//! The snapshots that let an update be rolled back. They are taken on every replica, copied back on the active
//! radiator for a rollback, and removed at the update's end.

use super::Updates;
use anyhow::{Context as _, bail, ensure};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_api::SnapshotCommand;
use thermidor_model::update::{StageResult, Update, UpdateEnd};
use thermidor_model::update_cause::UpdateCause;
use thermidor_model::{Command, NodeId, ServiceName, SnapshotName, State, VolumeName};
use thermidor_radiator::command_support::propose_command;
use thermidor_radiator::images::image_versions::fetch_other_image;
use thermidor_radiator::volumes::snapshots::call_radiator;
use thermidor_radiator::volumes::write_back;
use thermidor_volume::control::VolumeControl;
use thermidor_volume::snapshot::SnapshotView;
use tracing::{info, warn};

/// How long a move to a radiator that has the snapshots may take to begin.
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum SnapshotGone {
    #[error("{0} has no snapshot of it")]
    NeverHere(String),
    #[error("the snapshot of {0} was given up: {1}")]
    GivenUp(VolumeName, String),
    #[error("the snapshot of {0} is gone")]
    Missing(VolumeName),
}

fn prefix(update: &Update) -> String {
    format!("update-{}-", update.number)
}

/// Each epoch has its own name, so a formerly active radiator can't take or replace a snapshot that counts.
fn snapshot_name(update: &Update, epoch: u64) -> anyhow::Result<SnapshotName> {
    Ok(SnapshotName::new(format!("{}{epoch}", prefix(update)))?)
}

/// Returns the snapshots of earlier updates except the last, which may be the only one from before a failed migration.
fn surplus(names: &[SnapshotName], number: u64) -> Vec<SnapshotName> {
    let numbered = |name: &SnapshotName| {
        let (number, epoch) = name.as_str().strip_prefix("update-")?.split_once('-')?;
        Some(((number.parse::<u64>().ok()?, epoch.parse::<u64>().ok()?), name.clone()))
    };

    let mut earlier: Vec<_> = names.iter().filter_map(numbered).filter(|((of, _), _)| *of < number).collect();
    earlier.sort_by_key(|(order, _)| *order);
    earlier.into_iter().rev().skip(1).map(|(_, name)| name).collect()
}

impl Updates {
    async fn snapshot_command(
        &self,
        on: NodeId,
        volume: &VolumeName,
        order: SnapshotCommand,
    ) -> anyhow::Result<Vec<SnapshotView>> {
        Ok(call_radiator(&self.containers.node, on, volume, order).await?.snapshots)
    }

    /// Returns a snapshot on a radiator, or `None` if it is not there. Fails if the snapshot was given up.
    async fn find(
        &self,
        on: NodeId,
        volume: &VolumeName,
        name: &SnapshotName,
    ) -> anyhow::Result<Option<SnapshotView>> {
        let found = self
            .snapshot_command(on, volume, SnapshotCommand::List)
            .await?
            .into_iter()
            .find(|snapshot| snapshot.name == *name);
        if let Some(reason) = found.as_ref().and_then(|found| found.lost.as_ref()) {
            bail!(SnapshotGone::GivenUp(volume.clone(), reason.to_string()));
        }
        Ok(found)
    }

    pub(super) async fn take_snapshots(
        &self,
        state: &State,
        service: &ServiceName,
        update: &Update,
        epoch: u64,
    ) -> anyhow::Result<StageResult> {
        if update.applied.is_some() {
            // `apply` does not wait for the cleaning after the update before.
            self.restores.tidy_set_aside(state, service).await?;
        }

        let _no_start = self.restores.wait_until_stopped(state, service).await?;
        if update.keeps_data {
            return Ok(StageResult::Done);
        }
        if let Some(reason) = self.without_snapshot(state, service) {
            info!(%service, "its update has no way back: {reason}");
            return Ok(StageResult::Done);
        }

        let node = &self.containers.node;
        if let Some(warning) = write_back::before_snapshot(node, state, service).await {
            bail!("{warning}");
        }

        let name = &snapshot_name(update, epoch)?;
        let take = |on: NodeId| async move { (on, self.take_on(state, service, on, name, update).await) };
        let mut holders = BTreeSet::new();
        for (on, taken) in join_all(state.members_with_data(service).into_iter().map(take)).await {
            match taken {
                Ok(()) => {
                    holders.insert(on);
                }
                Err(e) if on == node.id() => return Err(e),
                Err(e) => warn!(%service, "{} has no snapshot for its update: {e:#}", state.name_of(on)),
            }
        }
        Ok(StageResult::Snapshots(holders))
    }

    async fn take_on(
        &self,
        state: &State,
        service: &ServiceName,
        on: NodeId,
        name: &SnapshotName,
        update: &Update,
    ) -> anyhow::Result<()> {
        let volumes: Vec<&VolumeName> = state.volumes_of(service).map(|(volume, _)| volume).collect();
        for volume in volumes {
            // A volume has room for only a few snapshots. A snapshot that a person has mounted stays.
            let listed = self.snapshot_command(on, volume, SnapshotCommand::List).await?;
            let unused =
                listed.into_iter().filter(|snapshot| snapshot.mounted.is_none() && snapshot.lost.is_none());
            let unused: Vec<SnapshotName> = unused.map(|snapshot| snapshot.name).collect();
            for name in surplus(&unused, update.number) {
                self.snapshot_command(on, volume, SnapshotCommand::Remove { name }).await?;
            }

            // An earlier attempt may have taken the snapshot. It still holds, since the service has not run.
            if self.find(on, volume, name).await?.is_none() {
                let taken =
                    self.snapshot_command(on, volume, SnapshotCommand::Take { name: name.clone() }).await;
                taken.with_context(|| format!("can't take a snapshot of {volume}"))?;
            }
        }
        Ok(())
    }

    /// Prepares the rollback to the snapshots. If a person has asked for the rollback and it has a backup, any failure
    /// of the copy counts as a lost snapshot, so that the backup is used instead.
    pub(super) async fn go_back(
        &self,
        state: &State,
        service: &ServiceName,
        update: &Update,
    ) -> anyhow::Result<StageResult> {
        if update.undo.is_requested {
            for image in update.old_images() {
                fetch_other_image(&self.containers, service, image)
                    .await
                    .context("can't get its old image")?;
            }
        }

        let has_backup = update.undo.is_requested && update.undo.backup.is_some();
        match self.copy_back(state, service, update).await {
            Err(reason) if has_backup || reason.is::<SnapshotGone>() => {
                self.restores.tidy_set_aside(state, service).await?;
                Ok(StageResult::SnapshotLost(UpdateCause::Failed { error: format!("{reason:#}") }.into()))
            }
            copied => copied,
        }
    }

    /// Puts the snapshots' files beside the present ones. If only another radiator has them, the service moves.
    async fn copy_back(
        &self,
        state: &State,
        service: &ServiceName,
        update: &Update,
    ) -> anyhow::Result<StageResult> {
        let snapshot = update.snapshot.as_ref().context("it has no snapshot")?;
        let name = snapshot_name(update, snapshot.epoch)?;
        let me = self.containers.node.id();
        let volumes: Vec<&VolumeName> = state.volumes_of(service).map(|(volume, _)| volume).collect();

        let no_start = self.restores.wait_until_stopped(state, service).await?;
        // A client may have written between the decision to roll back and the service's stop.
        if !update.undo.is_requested && self.may_discard_writes(service) {
            return Ok(StageResult::Failed(UpdateCause::ClientsHaveWritten.into()));
        }

        let here = if snapshot.holders.contains(&me) {
            self.ensure_kept(me, &volumes, &name).await
        } else {
            Err(SnapshotGone::NeverHere(state.name_of(me)).into())
        };
        if let Err(lost) = here {
            drop(no_start);
            self.move_to_snapshot(state, service, &snapshot.holders, &volumes, &name).await?;
            return Err(lost);
        }

        for volume in volumes {
            let control = VolumeControl::new(&self.containers.paths.run, volume.clone());
            let mount = control.mount_snapshot(name.clone()).await;
            let mount = mount.with_context(|| format!("can't mount the snapshot of {volume}"))?;
            let staged = self.restores.stage_snapshot(volume, mount).await;

            // A snapshot that is given up is unmounted, and then looks like an empty folder.
            let is_mounted = self.find(me, volume, &name).await?.is_some_and(|found| found.mounted.is_some());
            ensure!(is_mounted, "the snapshot of {volume} was unmounted while it was read");
            staged.with_context(|| format!("can't copy from the snapshot of {volume}"))?;
        }
        Ok(StageResult::Done)
    }

    /// Moves a service to another radiator that has its snapshots. The move ends this task, so this returns only if no
    /// other radiator has them, and fails if the service did not move.
    async fn move_to_snapshot(
        &self,
        state: &State,
        service: &ServiceName,
        holders: &BTreeSet<NodeId>,
        volumes: &[&VolumeName],
        name: &SnapshotName,
    ) -> anyhow::Result<()> {
        let node = &self.containers.node;
        let mut is_elsewhere = false;
        for &to in holders {
            if to == node.id() || self.ensure_kept(to, volumes, name).await.is_err() {
                continue;
            }

            is_elsewhere = true;
            match propose_command(node, Command::RequestMove { service: service.clone(), to }).await {
                Ok(_) => tokio::time::sleep(MOVE_TIMEOUT).await,
                Err(e) => warn!(%service, "can't move it to its snapshot on {}: {e}", state.name_of(to)),
            }
        }
        ensure!(!is_elsewhere, "it could not move to a radiator that has its snapshot");
        Ok(())
    }

    async fn ensure_kept(
        &self,
        on: NodeId,
        volumes: &[&VolumeName],
        name: &SnapshotName,
    ) -> anyhow::Result<()> {
        for volume in volumes {
            self.find(on, volume, name).await?.ok_or_else(|| SnapshotGone::Missing((*volume).clone()))?;
        }
        Ok(())
    }

    pub(super) async fn clean(
        &self,
        state: &State,
        service: &ServiceName,
        update: &Update,
    ) -> anyhow::Result<StageResult> {
        if update.keeps_data {
            return Ok(StageResult::Done);
        }

        let mut removals = Vec::new();
        if !update.awaits_undo() {
            for (name, volume) in state.volumes_of(service).filter(|(_, volume)| !volume.driver.is_folder()) {
                removals.extend(volume.replicas.keys().map(|on| self.remove_on(*on, name, update)));
            }
        }
        for error in join_all(removals).await.into_iter().filter_map(Result::err) {
            info!(%service, "a snapshot of its update stays until it is too old: {error:#}");
        }

        if matches!(update.stage.end(), Some(UpdateEnd::WentBack | UpdateEnd::StaysNew)) {
            self.restores.tidy_set_aside(state, service).await?;
        }
        Ok(StageResult::Done)
    }

    async fn remove_on(&self, on: NodeId, volume: &VolumeName, update: &Update) -> anyhow::Result<()> {
        for SnapshotView { name, .. } in self.snapshot_command(on, volume, SnapshotCommand::List).await? {
            if name.as_str().starts_with(&prefix(update)) {
                self.snapshot_command(on, volume, SnapshotCommand::Unmount { name: name.clone() }).await?;
                self.snapshot_command(on, volume, SnapshotCommand::Remove { name }).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_the_snapshots_that_earlier_updates_have_left_only_the_last_stays() {
        let names = ["update-10-1", "update-9-2", "update-11-1", "update-by-hand", "backup"];
        let names = names.map(|name| SnapshotName::new(name).unwrap());
        assert_eq!(surplus(&names, 11), [names[1].clone()]);
    }
}
