//! Inspects the folders that apps have under `host:`. The home learns a folder from the app that runs on it. For a
//! folder that no app uses yet, the leader gets this radiator's observation with its report.

use crate::apps::host_mounts::MountWatch;
use crate::command_support::{COMMAND_TIMEOUT, current_state, propose_command};
use crate::containers::Containers;
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_host::ticks::within;
use thermidor_model::folder_observation::{FolderObservation, KnownFolder};
use thermidor_model::state::Role;
use thermidor_model::{Command, Outcome, ServiceName, State};
use thermidor_worker::Worker;
use tracing::debug;

/// How often a folder is inspected while the home does not know it, and an app waits for that.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A known folder is inspected once in this many rounds, because each change is a write to the home's log.
const KNOWN_POLL_ROUNDS: u64 = 5;

/// The observation of each folder by its path, or `None` if the folder is missing or can't be read.
type Observations = BTreeMap<String, Option<FolderObservation>>;

/// Inspects the host folders of all apps, and keeps the results for the report.
pub struct HostFolderMonitor {
    containers: Containers,
    mounts: MountWatch,
    round: u64,
}

impl HostFolderMonitor {
    pub fn new(containers: Containers) -> Self {
        Self { mounts: MountWatch::default(), round: 0, containers }
    }
}

impl Worker for HostFolderMonitor {
    fn name(&self) -> &'static str {
        "host-folders"
    }

    fn interval(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let containers = &self.containers;
        let with_known = self.round.is_multiple_of(KNOWN_POLL_ROUNDS);
        self.round += 1;

        let state = containers.node.state().borrow();
        let mut for_leader = BTreeMap::new();
        for app in state.services.keys() {
            let observations = inspect_folders(containers, &state, app, with_known, &mut self.mounts).await;
            if !observations.is_empty() {
                for_leader.insert(app.clone(), observations);
            }
        }
        if with_known {
            self.mounts.end_round(containers);
        }

        containers.shared.record_host_folders(for_leader);
        Ok(())
    }
}

/// Records in the home what the running app has in its folders, and returns the observations that the leader needs.
async fn inspect_folders(
    containers: &Containers,
    state: &State,
    app: &ServiceName,
    with_known: bool,
    mounts: &mut MountWatch,
) -> Observations {
    let node = containers.node.id();
    let folders = state.host_folders_of(app);
    let is_active = state.is_active_on(app, node);
    let has_unknown = folders.values().any(Option::is_none);
    let is_due = has_unknown || (is_active && with_known && !folders.is_empty());
    if !is_due {
        return Observations::new();
    }

    if is_active && !containers.shared.lock().containers().contains_key(app) {
        // A daemon that has just started does not know yet that the app runs.
        containers.refresh().await;
    }
    let is_in_use = is_active && runs_as_declared(containers, app);
    let paths = folders.iter().filter(|(_, known)| is_in_use || known.is_none());
    let paths: Vec<String> = paths.map(|(path, _)| (*path).to_owned()).collect();
    let observations = containers.engine.inspect_folders(app, paths).await.ok();
    if is_in_use && with_known {
        mounts.check(containers, state, app, observations.as_ref()).await;
    }

    // The app's readiness says that a path does not answer.
    let Some(observations) = observations else { return Observations::new() };

    let is_shared = |path: &str| state.declared_app(app).is_some_and(|declared| declared.is_shared(path));
    let mut for_leader = Observations::new();
    for (path, observation) in observations {
        let was = folders[path.as_str()];
        let now = match (observation, was) {
            (Some(observation), None) if is_in_use => KnownFolder::first(&observation),
            (Some(observation), Some(was)) => was.after_use(&observation, node, is_shared(&path)),
            (None, Some(_)) => continue,
            (observation, None) => {
                for_leader.insert(path, observation);
                continue;
            }
        };

        if was != Some(&now) {
            let was = was.cloned();
            let command = Command::RecordHostFolder { app: app.clone(), path, was, now, accepted_on: None };
            // The next round tries again.
            match containers.node.propose(command, within(COMMAND_TIMEOUT)).await {
                Ok(Outcome::Refused(reason)) => debug!(%app, "a folder was not recorded: {reason}"),
                Err(e) => debug!(%app, "a folder was not recorded: {e}"),
                Ok(_) => {}
            }
        }
    }
    for_leader
}

/// Containers of an earlier declaration may not mount the folder.
fn runs_as_declared(containers: &Containers, app: &ServiceName) -> bool {
    let plans = containers.specs.plans();
    let Some(Ok(plan)) = plans.get(app) else { return false };
    let hash = plan.hash();
    let observed = containers.shared.lock();
    observed.container(app).is_some_and(|seen| seen.status.running && seen.status.plan_hash == hash)
}

/// Carries out `thermidor service accept-folders`, which declares the app's folders right as they are on this
/// radiator. Returns a sentence for each folder that would have kept the app from starting here.
pub async fn accept(containers: &Containers, app: ServiceName) -> Result<Vec<String>, CommandError> {
    let node = &containers.node;
    if node.identity().own.role == Role::Witness {
        return Err(CommandError::new("a witness runs no apps, so it has none of their folders")
            .with_hint("run this command on the radiator whose folders are the right ones"));
    }

    let state = current_state(node).await?;
    if !state.services.contains_key(&app) {
        return Err(CommandError::from(state.unknown_service(&app)));
    }
    let folders = state.host_folders_of(&app);
    let here = state.name_of(node.id());
    if folders.is_empty() {
        return Err(CommandError::new(format!("{app} has no folders under `host:` in home.yaml")));
    }

    let paths = folders.keys().map(|path| (*path).to_owned()).collect();
    let observations = containers.engine.inspect_folders(&app, paths).await;
    let mut existing = Vec::new();
    for (path, observation) in observations.map_err(|e| CommandError::new(e.to_string()))? {
        let Some(observation) = observation else {
            return Err(CommandError::new(format!("{path} does not exist on {here}, or can't be read"))
                .with_hint("create it, or run this command on the radiator that has it"));
        };
        existing.push((path, observation));
    }

    let mut sentences = Vec::new();
    for (path, observation) in existing {
        let was = folders[path.as_str()].cloned();
        if was.as_ref().is_some_and(|was| observation.lack(&was.required_on(node.id()), &path).is_none()) {
            continue;
        }

        let files = if observation.has_files { "with files" } else { "empty" };
        let disk = observation
            .mount
            .as_ref()
            .map_or_else(|| "the system's disk".into(), |at| format!("the mount {at}"));
        sentences.push(format!("{app} now accepts {path} as it is on {here}: {files}, on {disk}."));

        let now = KnownFolder::accepted(&observation, node.id());
        let accepted_on = Some(node.id());
        propose_command(node, Command::RecordHostFolder { app: app.clone(), path, was, now, accepted_on })
            .await?;
    }
    Ok(sentences)
}
