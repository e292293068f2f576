//! The end of an import: the old containers stop, and either the app gets their data or they run again. Never both.

use super::copy::DataCopy;
use super::sender::Destination;
use anyhow::bail;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use thermidor_model::spec::{AppSpec, PartNetwork};
use thermidor_services::docker::compose_project::{ComposeNames, ComposeProject, ProjectContainer};

/// The containers of a Compose project.
pub trait OldContainers {
    fn containers(&self) -> anyhow::Result<Vec<ProjectContainer>>;

    fn stop(&self, container: &ProjectContainer) -> anyhow::Result<()>;

    fn start(&self, container: &ProjectContainer) -> anyhow::Result<()>;

    /// Turns the container's restart policy off, or warns.
    fn keep_stopped(&self, container: &ProjectContainer);
}

/// What works under Compose and will not after the import, in sentences.
pub fn lost_connections(app: &AppSpec, project: &ComposeProject) -> Vec<String> {
    let mut all = Vec::new();
    for (network, others) in project.networks.iter().filter(|(_, others)| !others.is_empty()) {
        let others = Vec::from_iter(others.iter().cloned()).join(", ");
        all.push(format!(
            "the app will be cut off from {others} on the network {network}: import their projects too, or use \
             published ports"
        ));
    }

    for other in &project.network_users {
        all.push(format!(
            "{other} will have no network, since it uses that of one of the app's containers: move it into the app's \
             Compose file, with `network_mode: service:NAME`"
        ));
    }

    let names = ComposeNames::of(app);
    for ProjectContainer { name, part, .. } in &project.containers {
        if let Some((part, declared)) = part.as_ref().and_then(|part| app.parts.get_key_value(part))
            && let PartNetwork::Joined(joined) = &declared.network
            && joined.iter().all(|(key, it)| !names.all(&it.names, part, key).contains(name))
        {
            all.push(format!(
                "the name {name} will not resolve: if the app uses it, add it to the `aliases:` of {part}"
            ));
        }
    }
    all
}

/// Sorts each container before those that it depends on. Containers that are no part of the app come first.
pub fn stop_order(app: &AppSpec, mut containers: Vec<ProjectContainer>) -> Vec<ProjectContainer> {
    let mut depths: BTreeMap<&String, usize> = BTreeMap::new();
    for _ in 0..app.parts.len() {
        for (name, part) in &app.parts {
            let below = part.depends_on.keys().filter_map(|other| depths.get(other)).max();
            let depth = below.map_or(0, |depth| depth + 1);
            depths.insert(name, depth);
        }
    }

    let depth = |container: &ProjectContainer| depths.get(container.part.as_ref()?).copied();
    containers.sort_by_key(|container| Reverse(depth(container).unwrap_or(usize::MAX)));
    containers
}

/// Stops the old containers and copies their data. `containers` are in [`stop_order`].
pub fn take_over(
    copy: &mut DataCopy,
    to: &mut dyn Destination,
    old: &dyn OldContainers,
    containers: &[ProjectContainer],
) -> anyhow::Result<()> {
    let running = || containers.iter().filter(|container| container.is_running);
    let still_stopped = || match old.containers()?.iter().find(|container| container.is_running) {
        Some(container) => bail!("something has started {} again", container.name),
        None => Ok(()),
    };

    let stopped = running().try_for_each(|container| old.stop(container));
    let copied = stopped.and_then(|()| copy.after_stop(to, &still_stopped));
    if copied.is_ok() || copy.is_undecided {
        containers
            .iter()
            .filter(|container| container.restarts)
            .for_each(|container| old.keep_stopped(container));
    }

    let Err(error) = copied else { return Ok(()) };
    if copy.is_undecided {
        bail!("{error:#}. The app may have the data, so the project's containers stay stopped");
    }

    let failures: Vec<String> =
        running().rev().filter_map(|it| old.start(it).err()).map(|e| format!("{e:#}")).collect();
    match (running().count(), failures.is_empty()) {
        (0, _) => Err(error),
        (_, true) => bail!("{error:#}. The project's containers run again"),
        (_, false) => bail!(
            "{error:#}. The project does not run again ({}): `docker compose start` starts it",
            failures.join("; ")
        ),
    }
}
