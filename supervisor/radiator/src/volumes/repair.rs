//! The daemon's part in repairs: it restarts a service whose volume must be mounted again, reports what needs a person,
//! and passes a request for a full check to the active radiator.

use super::super::command_support::{find_volume, record_event};
use super::OrderError;
use crate::command_errors::order_error;
use crate::command_support::{record, restart_here};
use crate::member_call::{MemberCall, call};
use crate::observed::SharedObserved;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_api::repair::{LostAndFound, RepairProgress, damage_problem, snapshot_problems};
use thermidor_api::repair_losses::{RepairLosses, how_to_restore};
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_host::ticks::within;
use thermidor_model::event::{CheckOutcome, Fact, RadiatorEvent};
use thermidor_model::kept_backups::{KeepOrder, KeepReason};
use thermidor_model::placement::StopReason;
use thermidor_model::reconcile::Device;
use thermidor_model::state::Volume;
use thermidor_model::{Command, Problem, ProblemCode, State, VolumeName};
use thermidor_raft::Node;
use thermidor_volume::control::{ControlError, Status, VolumeControl};
use thermidor_volume::health::{Checked, Damage, FullCheck, Health};
use thermidor_volume::loop_device::VolumePaths;
use thermidor_volume::repair::lost_files;
use thermidor_worker::Worker;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest time between two restarts for a stale cache. A dying disk may need one repair after another.
const STALE_RESTART_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// A request for a full check of a volume. Without a [`FullCheck`], only the progress is requested.
#[derive(Debug, Serialize, Deserialize)]
pub struct RepairQuery(VolumeName, Option<FullCheck>);

impl MemberCall for RepairQuery {
    const NAME: &'static str = "repair";
    type Response = RepairStatus;
}

type RepairStatus = (Health, Option<LostAndFound>, Option<RepairLosses>);

pub async fn handle(paths: &Paths, query: RepairQuery) -> Result<RepairStatus, CommandError> {
    carry_out(paths, query).await.map_err(order_error)
}

async fn carry_out(
    paths: &Paths,
    RepairQuery(volume, begin): RepairQuery,
) -> Result<RepairStatus, ControlError> {
    let control = VolumeControl::new(&paths.run, volume.clone());
    if let Some(check) = begin {
        control.full_check(check).await?;
    }

    let status = control.status().await?;
    let list =
        |path: PathBuf| LostAndFound { entries: std::fs::read_dir(&path).map_or(0, Iterator::count), path };
    let losses = read_losses(paths, &volume, &status).await;
    let lost_and_found = blocking(move || status.mounted.map(|root| list(root.join("lost+found")))).await;
    Ok((status.health, lost_and_found, losses))
}

/// What the last repair here has lost, for as long as its snapshot is kept.
async fn read_losses(paths: &Paths, volume: &VolumeName, status: &Status) -> Option<RepairLosses> {
    let name = status.health.snapshots.last()?.clone();
    let epoch = status.snapshots.iter().find(|snapshot| snapshot.name == name)?.epoch;
    let places = VolumePaths { dir: paths.volume(volume.as_str()) };
    let list = lost_files::list_path(&places, &name);
    let lost = blocking(move || lost_files::read(&places, &name)).await;
    let lost = lost
        .inspect_err(|e| tracing::warn!(path = %list.display(), "can't read the list of lost files: {e}"));
    Some(RepairLosses::new(epoch, lost.ok()??, list))
}

/// Begins a full check, or queries its progress. Returns `None` if the service is between its stop and its start.
pub async fn query_active(
    node: &Node,
    state: &State,
    volume: &VolumeName,
    begin: Option<FullCheck>,
) -> Result<Option<RepairProgress>, CommandError> {
    let record = find_volume(state, volume)?;
    let service = record.service.clone();
    if record.driver.is_folder() {
        return Err(CommandError::new(format!(
            "{volume} is {}: it has no file system of its own",
            record.driver
        )));
    }
    if state.overrides.stopped.contains(&service) {
        let refusal = CommandError::new(format!(
            "the volume of a stopped service can't be repaired, and {service} is stopped"
        ));
        return Err(refusal.with_hint(format!("run `thermidor service start {service}` first")));
    }

    let Some(active) = record.active else {
        let is_restarting =
            state.services.get(&service).is_some_and(|it| it.moving.is_some_and(|it| it.to.is_some()));
        if begin.is_none() && is_restarting {
            return Ok(None);
        }
        let refusal =
            CommandError::new(format!("{volume} can't be repaired while no radiator can start {service}"));
        return Err(refusal.with_hint(format!("`thermidor explain {service}` shows why")));
    };

    let radiator = state.name_of(active);
    let response = call(node, active, &RepairQuery(volume.clone(), begin), REQUEST_TIMEOUT).await;
    let (health, lost_and_found, losses) = response.map_err(|e| CommandError::from(e).context(&radiator))?;
    Ok(Some(RepairProgress { radiator, service, health, lost_and_found, losses }))
}

/// How a repair has ended, for the events.
fn check_outcome(health: &Health) -> Option<CheckOutcome> {
    match (&health.damage, health.checked) {
        (Some(Damage::Unrepaired(obstacle)), _) => {
            Some(CheckOutcome::RepairFailed { error: obstacle.to_string() })
        }
        (Some(_), _) | (None, None) => None,
        (None, Some(Checked::NoDamage)) => Some(CheckOutcome::NoDamage),
        (None, Some(Checked::Repaired)) => Some(CheckOutcome::Repaired),
    }
}

/// What was recorded since the volume's service was started, which may be before this daemon was.
fn recorded_result(state: &State, name: &VolumeName) -> Option<CheckOutcome> {
    let since_ms = state.services.get(&state.volumes.get(name)?.service)?.since_ms;
    let mut newest_first = state.events.iter().rev().filter(|event| event.at_ms >= since_ms);
    newest_first.find_map(|event| match &event.fact {
        Fact::Radiator(RadiatorEvent::FileSystemChecked { volume, outcome }) if volume == name => {
            Some(outcome.clone())
        }
        _ => None,
    })
}

/// Returns what a repair means for the kept backups. They are kept from its beginning, because a standby may back the
/// repaired files up before it has ended. `is_unrecorded` means that the repair's result has not been recorded yet, so
/// nobody has released anything.
fn keep_order(state: &State, name: &VolumeName, health: &Health, is_unrecorded: bool) -> Option<KeepOrder> {
    let volume = state.volumes.get(name)?;
    let reason = KeepReason::Repair { volume: name.clone(), epoch: volume.epoch };
    let may_lose_files = match (&health.damage, health.checked) {
        (Some(Damage::Repairing), _) => true,
        (Some(Damage::Unrepaired(_)), _) | (None, Some(Checked::Repaired)) => is_unrecorded,
        (None, Some(Checked::NoDamage)) => {
            let needless =
                state.releasable_backups(&volume.service).iter().find(|kept| kept.reason == reason)?;
            return Some(KeepOrder::Release(vec![needless.clone()]));
        }
        (Some(Damage::Due), _) | (None, None) => false,
    };
    (may_lose_files && state.needs_keeping(&volume.service, &reason)).then_some(KeepOrder::Keep(reason))
}

/// Follows the repairs of the volumes that are active here.
struct RepairWatch {
    node: Node,
    paths: Paths,
    /// The last result of each volume that the home has an event of.
    recorded: BTreeMap<VolumeName, Option<CheckOutcome>>,
    /// What each volume has lost, and the health for which that was read.
    losses: BTreeMap<VolumeName, (Health, Option<RepairLosses>)>,
}

impl RepairWatch {
    async fn losses(
        &mut self,
        name: &VolumeName,
        health: &Health,
    ) -> Result<Option<RepairLosses>, OrderError> {
        if health.snapshots.is_empty() {
            return Ok(None);
        }
        if let Some((_, losses)) = self.losses.get(name).filter(|(read_for, _)| read_for == health) {
            return Ok(losses.clone());
        }

        let status = VolumeControl::new(&self.paths.run, name.clone()).status().await?;
        let losses = read_losses(&self.paths, name, &status).await;
        self.losses.insert(name.clone(), (status.health, losses.clone()));
        Ok(losses)
    }

    /// Has the last backups kept, and then records how the repair has ended.
    async fn record(&mut self, name: &VolumeName, volume: &Volume, health: &Health) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        let result = check_outcome(health);
        let is_unrecorded = match self.recorded.get(name) {
            Some(recorded) => *recorded != result,
            None => recorded_result(&state, name) != result,
        };

        if let Some(order) = keep_order(&state, name, health, is_unrecorded) {
            // The next round sees it in the state, and can name the backup.
            return record(&self.node, Command::KeepBackups { service: volume.service.clone(), order }).await;
        }

        if let Some(outcome) = result.clone()
            && is_unrecorded
        {
            if outcome == CheckOutcome::Repaired {
                self.record_losses(&state, name, volume, health).await?;
            }
            record_event(&self.node, RadiatorEvent::FileSystemChecked { volume: name.clone(), outcome })
                .await;
        }
        self.recorded.insert(name.clone(), result);
        Ok(())
    }

    async fn record_losses(
        &mut self,
        state: &State,
        name: &VolumeName,
        volume: &Volume,
        health: &Health,
    ) -> Result<(), OrderError> {
        let losses = self.losses(name, health).await?.filter(|losses| losses.epoch == volume.epoch);
        let event = RadiatorEvent::FilesLost {
            volume: name.clone(),
            radiator: state.name_of(self.node.id()),
            lost: losses.as_ref().map(RepairLosses::summary),
            restore: how_to_restore(state, name, losses.as_ref()).map(Box::new),
        };
        record_event(&self.node, event).await;
        Ok(())
    }

    async fn problems(&mut self, name: &VolumeName, volume: &Volume, health: &Health) -> Vec<Problem> {
        if let Some(damage) = &health.damage {
            return vec![damage_problem(name, &volume.service, damage)];
        }

        let losses = self.losses(name, health).await;
        let losses =
            losses.inspect_err(|e| tracing::warn!(volume = %name, "can't ask what its repair has lost: {e}"));
        let state = self.node.state().borrow();
        snapshot_problems(
            &state,
            name,
            &state.name_of(self.node.id()),
            health,
            losses.ok().flatten().as_ref(),
        )
    }
}

/// Reports damaged file systems, and restarts the services whose volumes need or have had a repair.
pub struct RepairMonitor {
    node: Node,
    shared: SharedObserved,
    watch: RepairWatch,
    /// When the service of each volume was last restarted for a stale cache.
    restarted: BTreeMap<VolumeName, Instant>,
}

impl RepairMonitor {
    pub fn new(node: Node, paths: Paths, shared: SharedObserved) -> Self {
        Self {
            watch: RepairWatch {
                node: node.clone(),
                paths,
                recorded: BTreeMap::new(),
                losses: BTreeMap::new(),
            },
            restarted: BTreeMap::new(),
            node,
            shared,
        }
    }
}

impl Worker for RepairMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "volume-repair"
    }

    fn interval(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.restarted.retain(|_, at| at.elapsed() < STALE_RESTART_INTERVAL_MIN);
        let state = self.node.state().borrow();
        let (healths, devices) = {
            let observed = self.shared.lock();
            (observed.file_systems().clone(), observed.devices().clone())
        };

        let mut problems = Vec::new();
        for (name, health) in healths {
            let Some((volume, device)) = state.volumes.get(&name).zip(devices.get(&name)) else { continue };
            if let Err(e) = self.watch.record(&name, volume, &health).await {
                tracing::warn!(volume = %name, "can't record its repair yet: {e:#}");
            }
            problems.extend(self.watch.problems(&name, volume, &health).await);

            let reason = match health.damage {
                Some(Damage::Due) => StopReason::Repair { volume: name.clone() },
                _ if health.has_stale_cache && !self.restarted.contains_key(&name) => {
                    StopReason::Repaired { volume: name.clone() }
                }
                _ => continue,
            };
            let stop = restart_here(&state, self.node.id(), &volume.service, reason);
            let Some(stop) = stop else { continue };
            if *device != Device::Attached(volume.epoch) {
                continue;
            }
            match self.node.propose(stop, within(REQUEST_TIMEOUT)).await {
                Ok(_) if health.has_stale_cache => drop(self.restarted.insert(name, Instant::now())),
                Ok(_) => {}
                Err(e) => tracing::warn!(volume = %name, "can't restart its service yet: {e}"),
            }
        }

        self.shared.lock().set_problems(ProblemCode::VolumeDamaged, problems);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::backup::{BackupRecord, Subject};
    use thermidor_model::testing::{box_volume, done, mail, serving_home};

    #[test]
    fn a_backup_is_kept_from_the_start_of_a_repair_unless_that_finds_nothing() {
        let mut state = serving_home(3, 1);
        let record = BackupRecord { made: Some(1), ..BackupRecord::default() };
        state.backups.insert(Subject::Service(mail()), [("disk".parse().unwrap(), record)].into());
        let mut kept_after = |damage, checked, is_unrecorded| {
            let health = Health { damage, checked, ..Health::default() };
            if let Some(order) = keep_order(&state, &box_volume(), &health, is_unrecorded) {
                done(&mut state, Command::KeepBackups { service: mail(), order });
            }
            assert_eq!(keep_order(&state, &box_volume(), &health, is_unrecorded), None);
            state.releasable_backups(&mail()).len()
        };

        assert_eq!(kept_after(Some(Damage::Repairing), None, false), 1);
        assert_eq!(kept_after(None, Some(Checked::NoDamage), true), 0);
        assert_eq!(kept_after(None, Some(Checked::Repaired), false), 0, "a person has released it");
        assert_eq!(kept_after(None, Some(Checked::Repaired), true), 1, "it was too quick to be seen");
    }

    #[test]
    fn a_new_daemon_knows_the_result_of_this_start_but_not_of_an_earlier_one() {
        let mut state = serving_home(3, 1);
        let event =
            RadiatorEvent::FileSystemChecked { volume: box_volume(), outcome: CheckOutcome::Repaired };
        done(&mut state, Command::Record { fact: Box::new(event.into()) });
        assert_eq!(recorded_result(&state, &box_volume()), Some(CheckOutcome::Repaired));
        state.services.get_mut(&mail()).unwrap().since_ms = u64::MAX;
        assert_eq!(recorded_result(&state, &box_volume()), None);
    }
}
