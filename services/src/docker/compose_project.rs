//! What Docker Compose has left of a project on this machine, for `thermidor import`. Nothing here deletes data.

use super::lifecycle::ignore_statuses;
use super::{Engine, EngineError, ImageSource, LABEL_HOME};
use bollard::models::{
    ContainerInspectResponse, ContainerStateStatusEnum, ContainerSummary, ContainerSummaryStateEnum,
    ContainerUpdateBody, MountPoint, RestartPolicy, RestartPolicyNameEnum, Volume,
};
use bollard::query_parameters::{
    InspectContainerOptions, ListContainersOptionsBuilder, StopContainerOptionsBuilder,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_model::spec::{AppSpec, NAS_TYPES};

pub(super) const LABEL_PROJECT: &str = "com.docker.compose.project";
const LABEL_FOLDER: &str = "com.docker.compose.project.working_dir";
pub(super) const LABEL_PART: &str = "com.docker.compose.service";
/// This label is `True` on the containers of `docker compose run`.
const LABEL_ONE_OFF: &str = "com.docker.compose.oneoff";

/// How long a container may take to stop if it sets no limit. A database that is killed is copied as after a crash.
const STOP_GRACE_S: u64 = 60;
/// Docker's own limit, for a container that gives no sign of listening to the signal.
const DEAF_STOP_GRACE_S: u64 = 10;

/// Why a volume of the engine has no folder that can be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoFolder {
    #[error("it has the driver {0}")]
    Driver(String),
    #[error("it is mounted from {0}")]
    Device(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComposeProject {
    pub containers: Vec<ProjectContainer>,
    /// The folder of each volume that exists, or why it has none that can be read.
    pub volumes: BTreeMap<String, Result<PathBuf, NoFolder>>,
    /// The options of the volumes that are shares of a NAS.
    pub shares: BTreeMap<String, BTreeMap<String, String>>,
    /// The networks of its containers, each with the other containers that run on it.
    pub networks: BTreeMap<String, BTreeSet<String>>,
    /// The other running containers that have no network but that of one of its containers, as behind a VPN.
    pub network_users: BTreeSet<String>,
}

impl ComposeProject {
    /// The app's [`AppSpec::started_as`]. Its `former` declaration supplies the name where the old containers are not
    /// seen.
    pub fn started_as(&self, app: &AppSpec, former: Option<&AppSpec>) -> Option<String> {
        let found = self.containers.iter().find_map(|container| container.project.clone());
        found.filter(|name| *name != app.project).or_else(|| former?.started_as.clone())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProjectContainer {
    pub id: String,
    pub name: String,
    pub project: Option<String>,
    /// Its service in the Compose file, or `None` for a container of `docker compose run`.
    pub part: Option<String>,
    pub is_running: bool,
    /// Whether it has run, and has exited with code 0.
    pub has_succeeded: bool,
    /// Whether it has a restart policy.
    pub restarts: bool,
    pub stop_grace_s: u64,
    /// Its mounts, by the path in the container.
    pub mounts: BTreeMap<PathBuf, ProjectMount>,
    /// The name of the image from which it was created.
    pub image: String,
    pub image_id: String,
    /// The paths that its image declares with `VOLUME`.
    pub image_volumes: BTreeSet<PathBuf>,
}

/// The image that a part of a project has run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RanImage {
    pub name: String,
    pub id: String,
    /// The digest by which other radiators can get it from the repository that the app declares.
    pub digest: Option<String>,
    /// The id of the image that has the declared name on this machine.
    pub declared_id: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProjectMount {
    Bind(PathBuf),
    Volume(String),
}

/// What Compose derives further host names of an app's parts from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComposeNames {
    projects: Vec<String>,
    /// The names of the networks that are not named after the project, by their keys.
    networks: BTreeMap<String, String>,
}

impl ComposeNames {
    pub fn of(app: &AppSpec) -> Self {
        let projects = app.started_as.iter().chain([&app.project]).filter(|name| !name.is_empty());
        let shared =
            app.networks.iter().filter_map(|(key, network)| Some((key.clone(), network.shared.clone()?)));
        Self {
            projects: projects.cloned().collect(),
            networks: shared.chain(app.network_names.clone()).collect(),
        }
    }

    /// All names of a part that has these `own` names on the network `key`. It also answers to its container's name,
    /// and to each name followed by that of the network. A part without names gets none.
    pub fn all(&self, own: &BTreeSet<String>, part: &str, key: &str) -> BTreeSet<String> {
        if own.is_empty() {
            return BTreeSet::new();
        }

        let mut all = own.clone();
        for project in &self.projects {
            let network = self.networks.get(key).cloned().unwrap_or_else(|| format!("{project}_{key}"));
            for name in own.iter().cloned().chain(container_names(project, part)) {
                all.extend([format!("{name}.{network}"), name]);
            }
        }
        all
    }
}

/// What Compose calls a part's container, and what its first version did.
fn container_names(project: &str, part: &str) -> Vec<String> {
    // The second instance of a scaled service `web` is the part `web-2`.
    let instance = part.rsplit_once('-').filter(|(_, number)| number.parse::<u8>().is_ok_and(|n| n > 1));
    let names = |(service, number)| {
        [format!("{project}-{service}-{number}"), format!("{project}_{service}_{number}")]
    };
    [(part, "1")].into_iter().chain(instance).flat_map(names).collect()
}

impl Engine {
    /// Describes the containers of the project with this name, or else those that were started in this folder under
    /// another name. The project's volumes are the ones that they mount, and the `named` ones.
    pub async fn compose_project(
        &self,
        name: &str,
        folder: Option<&Path>,
        named: BTreeSet<String>,
    ) -> Result<ComposeProject, EngineError> {
        let client = self.client().await?;
        let timeout = self.config.limits.action;
        let what = format!("describe the Compose project {name}");
        let options = ListContainersOptionsBuilder::default().all(true).build();
        let list = || client.list_containers(Some(options.clone()));
        let listed = self.query_containers(&what, timeout, list).await?;

        let labelled = |label: &str, wanted: &Path| -> Vec<String> {
            let ids = listed.iter().filter_map(|container| {
                let labels = container.labels.as_ref().filter(|labels| !labels.contains_key(LABEL_HOME))?;
                let is_wanted = Path::new(labels.get(label)?) == wanted && labels.contains_key(LABEL_PART);
                if is_wanted { container.id.clone() } else { None }
            });
            ids.collect()
        };
        let mut ids = labelled(LABEL_PROJECT, Path::new(name));
        if let Some(folder) = folder
            && ids.is_empty()
        {
            ids = labelled(LABEL_FOLDER, folder);
        }

        let mut project = neighbours(&listed, &ids);
        for id in ids {
            let inspect = || client.inspect_container(&id, None::<InspectContainerOptions>);
            match self.query_containers(&what, timeout, inspect).await {
                Err(e) if e.is_status(404) => {}
                found => project.containers.push(describe_container(id, found?)),
            }
        }

        for container in &mut project.containers {
            let image = match self.image_facts(&container.image_id).await {
                Err(e) if e.is_status(404) => continue,
                image => image?,
            };
            let declared = image.config["Volumes"].as_object().into_iter().flatten();
            container.image_volumes = declared.map(|(path, _)| Path::new("/").join(path)).collect();
        }
        project.containers.sort_by(|a, b| a.name.cmp(&b.name));

        self.add_project_volumes(&client, &what, &mut project, named).await?;
        Ok(project)
    }

    /// Adds the `named` volumes, and those that the project's containers mount, if they exist.
    async fn add_project_volumes(
        &self,
        client: &bollard::Docker,
        what: &str,
        project: &mut ComposeProject,
        mut named: BTreeSet<String>,
    ) -> Result<(), EngineError> {
        for mount in project.containers.iter().flat_map(|container| container.mounts.values()) {
            if let ProjectMount::Volume(name) = mount {
                named.insert(name.clone());
            }
        }

        for name in named {
            match self.call(what, self.config.limits.action, client.inspect_volume(&name)).await {
                Err(e) if e.is_status(404) => {}
                found => {
                    let volume = found?;
                    project.volumes.insert(name.clone(), folder_of(&volume));
                    let kind = volume.options.get("type").map_or("", String::as_str);
                    if volume.driver == "local" && NAS_TYPES.contains(&kind) {
                        project.shares.insert(name, volume.options.into_iter().collect());
                    }
                }
            }
        }
        Ok(())
    }

    /// The image that a part's container has run. Without a container, the image that has the `declared` name here is
    /// the best guess.
    pub async fn ran_image(
        &self,
        container: Option<&ProjectContainer>,
        declared: Option<&ImageSource>,
    ) -> Result<Option<RanImage>, EngineError> {
        let mut declared_id = None;
        if let Some(source) = declared {
            declared_id = self.find_image(&source.reference()).await?.map(|(_, image)| image.id);
        }

        let of_container = container.map(|container| (container.image.clone(), container.image_id.clone()));
        let of_declaration = declared.map(ImageSource::name).zip(declared_id.clone());
        let Some((name, id)) = of_container.or(of_declaration) else {
            return Ok(None);
        };

        let mut digest = None;
        if let Some(source) = declared
            && self.find_image(&id).await?.is_some()
        {
            digest = self.pulled_digest(&id, source).await?;
            if digest.is_none() {
                digest = self.registry_digest(&id, source).await?;
            }
        }
        Ok(Some(RanImage { name, id, digest, declared_id }))
    }

    pub async fn stop_project_container(&self, container: &ProjectContainer) -> Result<(), EngineError> {
        let client = self.client().await?;
        let seconds = i32::try_from(container.stop_grace_s).unwrap_or(i32::MAX);
        let options = StopContainerOptionsBuilder::default().t(seconds).build();
        let timeout = self.config.limits.action + Duration::from_secs(container.stop_grace_s);
        let stopping = client.stop_container(&container.id, Some(options));
        let stopped = self.call(&format!("stop {}", container.name), timeout, stopping).await;
        ignore_statuses(stopped.map(drop), &[304, 404])
    }

    pub async fn start_project_container(&self, container: &ProjectContainer) -> Result<(), EngineError> {
        ignore_statuses(self.start_named(&container.id, &container.name).await, &[304])
    }

    /// Removes a network of a project. Its stopped containers can't start until Compose creates them again.
    pub async fn remove_project_network(&self, name: &str) -> Result<(), EngineError> {
        let client = self.client().await?;
        let what = format!("remove the network {name}");
        self.call(&what, self.config.limits.action, client.remove_network(name)).await
    }

    /// Keeps a container from starting with the engine.
    pub async fn turn_restart_off(&self, container: &ProjectContainer) -> Result<(), EngineError> {
        let client = self.client().await?;
        let never = RestartPolicy { name: Some(RestartPolicyNameEnum::NO), maximum_retry_count: None };
        let body = ContainerUpdateBody { restart_policy: Some(never), ..Default::default() };
        let what = format!("turn off the restart policy of {}", container.name);
        self.call(&what, self.config.limits.action, client.update_container(&container.id, body)).await
    }
}

/// Returns a project that has only its networks and its neighbours on them. No name resolves on the engine's own
/// networks, so they are left out.
fn neighbours(listed: &[ContainerSummary], ids: &[String]) -> ComposeProject {
    fn name(container: &ContainerSummary) -> Option<String> {
        Some(container.names.as_ref()?.first()?.trim_start_matches('/').to_owned())
    }
    fn networks(container: &ContainerSummary) -> impl Iterator<Item = &String> {
        let joined = container
            .network_settings
            .iter()
            .flat_map(|settings| &settings.networks)
            .flat_map(|all| all.keys());
        joined.filter(|name| !["bridge", "host", "none", "podman"].contains(&name.as_str()))
    }

    let (own, mut others): (Vec<_>, Vec<_>) =
        listed.iter().partition(|container| container.id.as_ref().is_some_and(|id| ids.contains(id)));
    others.retain(|container| container.state == Some(ContainerSummaryStateEnum::RUNNING));

    let mut project = ComposeProject::default();
    for network in own.iter().copied().flat_map(networks) {
        let members = others.iter().copied().filter(|other| networks(other).any(|joined| joined == network));
        project.networks.insert(network.clone(), members.filter_map(name).collect());
    }

    for other in others {
        let mode = other.host_config.as_ref().and_then(|host| host.network_mode.as_deref());
        // Older engines keep the name or the short id that was given.
        if let Some(used) = mode.and_then(|mode| mode.strip_prefix("container:"))
            && (ids.iter().any(|id| id.starts_with(used))
                || own.iter().any(|container| name(container).as_deref() == Some(used)))
        {
            project.network_users.extend(name(other));
        }
    }
    project
}

fn describe_container(id: String, found: ContainerInspectResponse) -> ProjectContainer {
    let config = found.config.unwrap_or_default();
    let state = found.state.unwrap_or_default();
    let labels = config.labels.unwrap_or_default();
    let is_one_off = labels.get(LABEL_ONE_OFF).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let host = found.host_config.unwrap_or_default();
    let policy = host.restart_policy.and_then(|policy| policy.name);

    // An init process passes the signal on without a handler. Nothing is assumed of a process that can't be seen.
    let has_usual_stop = config.stop_signal.as_deref().is_none_or(str::is_empty) && host.init != Some(true);
    let status = state.pid.and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/status")).ok());
    let is_deaf = has_usual_stop && status.is_some_and(|status| is_deaf_to_termination(&status));
    let default_grace_s = if is_deaf { DEAF_STOP_GRACE_S } else { STOP_GRACE_S };

    ProjectContainer {
        id,
        name: found.name.unwrap_or_default().trim_start_matches('/').to_owned(),
        project: labels.get(LABEL_PROJECT).cloned(),
        part: if is_one_off { None } else { labels.get(LABEL_PART).cloned() },
        is_running: [state.running, state.paused, state.restarting].contains(&Some(true)),
        has_succeeded: matches!(
            state.status,
            Some(ContainerStateStatusEnum::EXITED | ContainerStateStatusEnum::STOPPED)
        ) && state.exit_code == Some(0),
        restarts: !matches!(policy, None | Some(RestartPolicyNameEnum::NO | RestartPolicyNameEnum::EMPTY)),
        stop_grace_s: config.stop_timeout.and_then(|s| u64::try_from(s).ok()).unwrap_or(default_grace_s),
        mounts: found.mounts.into_iter().flatten().filter_map(project_mount).collect(),
        image: config.image.unwrap_or_default(),
        image_id: found.image.unwrap_or_default(),
        image_volumes: BTreeSet::new(),
    }
}

/// Whether the process with this `/proc/PID/status` neither catches nor blocks SIGTERM. As the first process of a
/// container it then never gets the signal, like most shell scripts.
fn is_deaf_to_termination(status: &str) -> bool {
    const SIGTERM_BIT: u64 = 1 << 14;

    let mask = |key: &str| {
        let hex = status.lines().find_map(|line| line.strip_prefix(key))?;
        u64::from_str_radix(hex.trim(), 16).ok()
    };

    // While an init process such as tini waits for signals, its mask is empty.
    let name = status.lines().find_map(|line| line.strip_prefix("Name:")).unwrap_or_default();
    let is_init = ["init", "tini"].iter().any(|word| name.contains(word));
    !is_init && ["SigCgt:", "SigBlk:"].iter().all(|key| mask(key).is_some_and(|bits| bits & SIGTERM_BIT == 0))
}

fn project_mount(point: MountPoint) -> Option<(PathBuf, ProjectMount)> {
    let mount = match point.typ.as_deref()? {
        "bind" => ProjectMount::Bind(point.source?.into()),
        "volume" => ProjectMount::Volume(point.name?),
        _ => return None,
    };
    Some((point.destination?.into(), mount))
}

/// The folder with a volume's files. A volume with a `device` is at its mountpoint only while a container uses it.
fn folder_of(volume: &Volume) -> Result<PathBuf, NoFolder> {
    let is_bind =
        volume.options.get("o").is_some_and(|all| all.split(',').any(|o| o == "bind" || o == "rbind"));
    match volume.options.get("device") {
        _ if volume.driver != "local" => Err(NoFolder::Driver(volume.driver.clone())),
        None => Ok(PathBuf::from(&volume.mountpoint)),
        Some(device) if is_bind => Ok(PathBuf::from(device)),
        Some(device) => Err(NoFolder::Device(device.clone())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_container_is_described_with_its_folders_and_volumes() {
        let found = json!({
            "Name": "/wiki-db-1",
            "State": { "Running": true },
            "Config": { "Labels": {
                "com.docker.compose.project": "wiki",
                "com.docker.compose.service": "db",
                "com.docker.compose.oneoff": "False",
            } },
            "HostConfig": { "RestartPolicy": { "Name": "always" } },
            "Mounts": [
                { "Type": "volume", "Name": "wiki_db", "Source": "/volumes/wiki_db/_data", "Destination": "/db" },
                { "Type": "bind", "Source": "/srv/wiki/pages", "Destination": "/pages" },
                { "Type": "tmpfs", "Destination": "/tmp" },
            ],
        });

        let container = describe_container("1".into(), serde_json::from_value(found).unwrap());
        assert_eq!((container.name.as_str(), container.part.as_deref()), ("wiki-db-1", Some("db")));
        assert_eq!(container.project.as_deref(), Some("wiki"));
        assert!(container.is_running && container.restarts);
        let mounts: Vec<_> = container.mounts.into_values().collect();
        assert_eq!(
            mounts,
            [ProjectMount::Volume("wiki_db".into()), ProjectMount::Bind("/srv/wiki/pages".into())]
        );
    }

    #[test]
    fn a_volume_is_read_where_its_files_stay_after_a_stop() {
        let with = |options: &[(&str, &str)]| {
            let options = options.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
            folder_of(&Volume {
                driver: "local".into(),
                mountpoint: "/v".into(),
                options,
                ..Default::default()
            })
        };
        assert_eq!(with(&[]), Ok(PathBuf::from("/v")));
        assert_eq!(with(&[("o", "bind"), ("device", "/srv/db")]), Ok(PathBuf::from("/srv/db")));
        assert!(with(&[("o", "addr=nas"), ("device", ":/films")]).is_err());
    }

    #[test]
    fn only_a_process_that_shows_no_interest_in_sigterm_is_deaf() {
        for (name, blocked, caught, is_deaf) in [
            ("sh", "0000", "10002", true),
            ("postgres", "0000", "4a87", false),
            ("mysqld", "4000", "0000", false),
            ("tini", "0000", "0000", false),
            ("sh", "0000", "", false),
        ] {
            let status = format!("Name:\t{name}\nSigBlk:\t{blocked}\nSigCgt:\t{caught}\n");
            assert_eq!(is_deaf_to_termination(&status), is_deaf, "{status}");
        }
    }
}
