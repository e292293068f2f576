//! Watches the disks and shares under the apps that run here. A share can hang, and a container keeps the mount that it
//! was started with, even once that is dead and the radiator has a new one.

use crate::containers::Containers;
use crate::health::silent_services::restart;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_host::mountinfo;
use thermidor_model::event::RestartCause;
use thermidor_model::folder_observation::FolderObservation;
use thermidor_model::spec::{MountSource, Restart};
use thermidor_model::{Problem, ProblemCode, ServiceName, State};

/// How long a folder may be unresponsive before that is reported. A sleeping disk has spun up by then.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct MountWatch {
    /// The value of `silent_since` at the end of the last round.
    was_silent_since: BTreeMap<ServiceName, Instant>,
    silent_since: BTreeMap<ServiceName, Instant>,
    problems: Vec<Problem>,
}

impl MountWatch {
    /// Checks the mounts of an app that runs here. `observations` has all its folders, or is `None` if they have not
    /// responded.
    pub async fn check(
        &mut self,
        containers: &Containers,
        state: &State,
        app: &ServiceName,
        observations: Option<&BTreeMap<String, Option<FolderObservation>>>,
    ) {
        if containers.shared.lock().service(app).is_stopping() {
            return;
        }

        let problem = |text| Problem::new(ProblemCode::DeviceMissing, text).about(app);
        let least = state.least_in_host_folders(app, containers.node.id());
        let paths = Vec::from_iter(least.keys().cloned());
        let mounts = containers.engine.mounts_of_folders(app, paths.clone()).await.ok();
        let Some((observations, mounts)) = observations.zip(mounts) else {
            let since = self.was_silent_since.get(app).copied().unwrap_or_else(Instant::now);
            self.silent_since.insert(app.clone(), since);
            if since.elapsed() >= SILENCE_TIMEOUT {
                let text = format!("{app} gets no answer from {}", paths.join(" or "));
                self.problems
                    .push(problem(text).advise(": ", "check that disk or file server, or mount it again"));
            }
            return;
        };

        // An app that could not start again is better left running.
        let could_start = observations.iter().all(|(path, observation)| {
            observation
                .as_ref()
                .zip(least[path].as_ref())
                .is_some_and(|(observation, least)| observation.lack(least, path).is_none())
        });
        if could_start && let Some((path, policy)) = replaced_mount(containers, state, app, &mounts) {
            let message = format!("{app} still has an earlier mount of {path}");
            let is_paused = containers.shared.lock().service(app).is_paused();
            if policy != Restart::No && !is_paused {
                let cause = RestartCause::StaleMount { path: path.to_owned() };
                restart(&containers.node, &containers.shared, state, app.clone(), cause).await;
            }
            if !containers.shared.lock().service(app).needs_restart() {
                self.problems.push(problem(message).advise(": ", format!("run `thermidor restart {app}`")));
            }
        }
    }

    /// Publishes what the checks since the last call have found.
    pub fn end_round(&mut self, containers: &Containers) {
        self.was_silent_since = std::mem::take(&mut self.silent_since);
        containers.shared.lock().set_problems(ProblemCode::DeviceMissing, std::mem::take(&mut self.problems));
    }
}

/// A folder at which a running part has another file system than the radiator, and that part's `restart:`.
fn replaced_mount<'a>(
    containers: &Containers,
    state: &'a State,
    app: &ServiceName,
    of_radiator: &BTreeMap<String, Option<mountinfo::MountEntry>>,
) -> Option<(&'a str, Restart)> {
    state.declared_app(app)?.parts.iter().find_map(|(name, part)| {
        let pid = containers.shared.lock().container(app)?.status.parts.get(name)?.pid?;
        let of_part = mountinfo::of_process(pid).ok()?;
        part.mounts.iter().find_map(|mount| {
            let MountSource::Host { path, .. } = &mount.source else { return None };
            let outside = of_radiator.get(path)?.as_ref()?;

            // The part may have mounted something of its own on top.
            let mut inside = of_part.iter().filter(|it| it.point == Path::new(&mount.path)).peekable();
            inside.peek()?;
            inside
                .all(|it| (it.minor, &it.source) != (outside.minor, &outside.source))
                .then_some((path.as_str(), part.restart))
        })
    })
}
