//! The daemon's part in repairs: it restarts a service whose volume must be mounted again, reports what needs a person,
//! and passes a request for a full check to the active radiator.

use super::super::command_support::{find_volume, tell};
use super::OrderError;
use crate::command_support::restart_here;
use crate::member_call::{MemberCall, call};
use crate::observed::SharedObserved;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_api::repair::{LostAndFound, RepairProgress, checked_text, damage_problem, snapshot_problem};
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_host::ticks::{tick, within};
use thermidor_model::reconcile::Device;
use thermidor_model::state::{Volume, Weight};
use thermidor_model::{ProblemCode, State, VolumeName};
use thermidor_raft::Node;
use thermidor_volume::control::VolumeControl;
use thermidor_volume::health::{Damage, FullCheck, Health};

const EVERY: Duration = Duration::from_secs(1);
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// A dying disk may need one repair after another.
const STALE_RESTARTS_APART: Duration = Duration::from_secs(60);

/// `None`: only the progress is wanted.
#[derive(Debug, Serialize, Deserialize)]
pub struct RepairQuery(VolumeName, Option<FullCheck>);

impl MemberCall for RepairQuery {
    const NAME: &'static str = "repair";
    type Answer = (Health, Option<LostAndFound>);
}

pub async fn answer(
    paths: &Paths,
    RepairQuery(volume, begin): RepairQuery,
) -> Result<(Health, Option<LostAndFound>), OrderError> {
    let control = VolumeControl::new(&paths.run, volume);
    if let Some(check) = begin {
        control.full_check(check).await?;
    }
    let status = control.status().await?;
    let list =
        |path: PathBuf| LostAndFound { entries: std::fs::read_dir(&path).map_or(0, Iterator::count), path };
    Ok((status.health, blocking(move || status.mounted.map(|root| list(root.join("lost+found")))).await))
}

/// Begins a full check, or asks for its progress. `None`: the service is between its stop and its start.
pub async fn ask_active(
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
    let answer = call(node, active, &RepairQuery(volume.clone(), begin), ANSWER_MAX).await;
    let (health, lost_and_found) = answer.map_err(|e| CommandError::new(format!("{radiator}: {e}")))?;
    Ok(Some(RepairProgress { radiator, service, health, lost_and_found }))
}

/// How a repair has ended, for the events.
fn result_text(name: &VolumeName, volume: &Volume, health: &Health) -> Option<String> {
    match &health.damage {
        Some(damage @ Damage::Unrepaired(_)) => Some(damage_problem(name, &volume.service, damage).text),
        Some(_) => None,
        None => health.checked.map(|checked| checked_text(name, checked)),
    }
}

/// What was recorded since the volume's service was started, which may be before this daemon was.
fn recorded_result(state: &State, name: &VolumeName) -> Option<String> {
    let since_ms = state.services.get(&state.volumes.get(name)?.service)?.since_ms;
    state.last_told(&format!("repair/{name}")).filter(|it| it.at_ms >= since_ms).map(|it| it.text.clone())
}

/// Runs for as long as the daemon lives.
pub async fn run(node: Node, shared: SharedObserved) {
    let mut restarted: BTreeMap<VolumeName, Instant> = BTreeMap::new();
    let mut told = BTreeMap::new();
    loop {
        tick(EVERY).await;
        restarted.retain(|_, at| at.elapsed() < STALE_RESTARTS_APART);
        let (state, mut problems) = (node.state().borrow(), Vec::new());
        let (healths, devices) = {
            let found = shared.lock();
            (found.file_systems.clone(), found.devices.clone())
        };
        for (name, health) in healths {
            let Some((volume, device)) = state.volumes.get(&name).zip(devices.get(&name)) else { continue };
            problems.extend(match &health.damage {
                Some(damage) => Some(damage_problem(&name, &volume.service, damage)),
                None => snapshot_problem(&name, &state.name_of(node.id()), &health),
            });
            let result = result_text(&name, volume, &health);
            let before = told.insert(name.clone(), result.clone());
            if before.unwrap_or_else(|| recorded_result(&state, &name)) != result
                && let Some(text) = result
            {
                tell(&node, Weight::Note, format!("repair/{name}"), text).await;
            }
            let why = match health.damage {
                Some(Damage::Due) => "for a repair",
                _ if health.has_stale_cache && !restarted.contains_key(&name) => "to serve the repaired data",
                _ => continue,
            };
            let stop =
                restart_here(&state, node.id(), &volume.service, &format!("{why} of the volume {name}"));
            let Some(stop) = stop.filter(|_| *device == Device::Attached(volume.epoch)) else { continue };
            match node.propose(stop, within(ANSWER_MAX)).await {
                Ok(_) if health.has_stale_cache => drop(restarted.insert(name, Instant::now())),
                Ok(_) => {}
                Err(e) => tracing::warn!(volume = %name, "can't restart its service yet: {e}"),
            }
        }
        shared.lock().set_problems(ProblemCode::VolumeDamaged, problems);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::Command;
    use thermidor_model::testing::{box_volume, done, mail, serving_home};

    #[test]
    fn a_new_daemon_knows_the_result_of_this_start_but_not_of_an_earlier_one() {
        let mut state = serving_home(3, 1);
        done(
            &mut state,
            Command::Tell { weight: Weight::Note, key: "repair/box".into(), text: "repaired".into() },
        );
        assert_eq!(recorded_result(&state, &box_volume()).as_deref(), Some("repaired"));
        state.services.get_mut(&mail()).unwrap().since_ms = u64::MAX;
        assert_eq!(recorded_result(&state, &box_volume()), None);
    }
}
