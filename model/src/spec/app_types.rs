//! The types of an app: a Compose project that the home treats as one service with one volume of the same name.

use super::declaration::{BuildSpec, EnvValue, HealthSpec, SecretName, is_default};
use crate::name::ServiceName;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The name of a service in an app's Compose file: `a-zA-Z0-9._-`.
pub type PartName = String;

/// The folder of an app's volume for Thermidor's own records. No part sees it.
pub const APP_RECORDS: &str = ".thermidor";

/// What an entry of `apps:` has beyond a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AppSpec {
    /// The Compose project's name, under which Docker Compose would keep its volumes.
    pub project: String,
    /// Another name under which `apply` has found the project in Docker, as after `docker compose -p NAME up`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_as: Option<String>,
    /// The folder of its first Compose file, relative to home.yaml unless it was written as an absolute path. `apply`
    /// makes it and the origins absolute for `thermidor import`.
    pub folder: String,
    /// The parts of the active profiles.
    pub parts: BTreeMap<PartName, PartSpec>,
    /// The services of inactive profiles that `thermidor run` can use. They add no secret to the app, and no network
    /// but `default`, and depend on each other only to complete, without a circle.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub on_demand: BTreeMap<PartName, PartSpec>,
    /// Jobs that are skipped if the volume records that they have completed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub once: BTreeSet<PartName>,
    /// TCP ports that answer on 127.0.0.1 of every radiator. Nothing else in the home has their numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loopback_ports: Vec<(PartName, AppPort)>,
    /// The networks that some part uses, `default` included.
    pub networks: BTreeMap<String, AppNetwork>,
    /// What Compose calls the networks that are external or have a `name:`. These names are kept apart, because a
    /// change of `networks` would restart the app.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub network_names: BTreeMap<String, String>,
    /// Where the contents of its volume come from, by the path in the volume: one for each [`MountSource::Volume`].
    /// Paths begin with `folder` (the project's folder), `outside` (`../`), `paths` (absolute ones), `volumes` (named
    /// ones), `unnamed/PART`, `configs` or `secrets`. `apply` may add [`crate::app_data::UNNAMED`].
    pub contents: BTreeMap<String, Content>,
    /// The BLAKE3 of the archive of the files that travel with `apply`. The archive is stored like a build context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files_hash: Option<String>,
    /// The paths under `host:` with `shared: true`: every radiator has the same files at and below them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub shared_paths: BTreeSet<String>,
    /// Whether this is a folder that other apps share. Such a folder has no parts, and one content at
    /// [`super::sharing::FOLDER_CONTENT`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_folder: bool,
    /// Whether each write to its volume returns only once the in-sync replicas have it, as if it were fsynced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sync_writes: bool,
    /// Whether the app is updated at night to the newest images of its tags.
    #[serde(default, skip_serializing_if = "is_default")]
    pub auto_update: bool,
    /// The caveats listed in `accept:`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub accepted: BTreeSet<super::Caveat>,
    /// The caveats that the app has and does not accept. They are a to-do.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub caveats: BTreeSet<super::Caveat>,
}

/// A file or folder in an app's volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    pub origin: Origin,
    /// Whether no part may write to the content.
    pub read_only: bool,
    /// How the content gets into the volume. `apply` sets this from what it finds at the origin. Until then
    /// [`Arrival::File`] marks configs and secrets, which must exist.
    #[serde(default, skip_serializing_if = "is_default")]
    pub arrival: Arrival,
}

/// Where a [`Content`] comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// A file or folder where `apply` runs: absolute, below `~`, or relative to home.yaml.
    Path(String),
    /// A named volume, by the name that it has in Docker.
    DockerVolume(String),
    /// A volume without a name.
    Nothing,
    /// A config or secret that the Compose file spells out, or takes from a variable.
    Text(EnvValue),
}

/// How a [`Content`] gets into the app's volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Arrival {
    /// The content begins as an empty folder.
    #[default]
    Empty,
    /// A file in the archive of [`AppSpec::files_hash`], or from [`Origin::Text`].
    File,
    /// A folder in the archive of [`AppSpec::files_hash`].
    SettingsFolder,
    /// A folder that is copied once; the app does not start before.
    CopiedOnce,
    /// A file that is too large for the archive, and is copied once.
    FileCopiedOnce,
}

impl Arrival {
    pub fn is_file(self) -> bool {
        matches!(self, Self::File | Self::FileCopiedOnce)
    }
}

/// One service of an app's Compose file; it runs as one container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartSpec {
    pub image: Option<String>,
    /// `build:`, whose context is relative to home.yaml.
    pub build: Option<BuildSpec>,
    /// `build.target:`
    pub build_target: Option<String>,
    pub command: Option<Vec<String>>,
    pub entrypoint: Option<Vec<String>>,
    /// `environment:` and `env_file:`, merged.
    pub environment: BTreeMap<String, EnvValue>,
    /// The ports that the home publishes, with ranges written out.
    pub ports: Vec<AppPort>,
    /// TCP ports in the container that are not published: `expose:`, and ports on 127.0.0.1 or without a port outside.
    pub inner_ports: Vec<u16>,
    /// `volumes:`, `volumes_from:`, `configs:` and `secrets:`.
    pub mounts: Vec<PartMount>,
    /// The parts in `volumes_from:`, each with whether it is read-only. Only the engine knows the volumes that their
    /// images declare.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes_from: Vec<(PartName, bool)>,
    pub healthcheck: Option<HealthSpec>,
    /// `depends_on:`, and what `links:`, `volumes_from:` and `service:NAME` imply. It has no circle.
    pub depends_on: BTreeMap<PartName, Dependency>,
    pub restart: Restart,
    pub network: PartNetwork,
    /// `stop_grace_period:`
    pub stop_grace_s: u64,
    /// `post_start:`
    pub post_start: Vec<Hook>,
    /// `pre_stop:`
    pub pre_stop: Vec<Hook>,
    pub options: EngineOptions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AppPort {
    pub published: u16,
    pub target: u16,
    #[serde(default, skip_serializing_if = "is_default")]
    pub udp: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartMount {
    pub source: MountSource,
    /// Absolute path in the container.
    pub path: String,
    pub read_only: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountSource {
    /// A key of [`AppSpec::contents`].
    Volume {
        at: String,
        /// Whether it is filled from the image while it is empty, as Docker does with volumes but not with folders.
        seed: bool,
    },
    /// A path in the volume of a shared folder.
    Shared { folder: ServiceName, at: String },
    /// A path of the radiator. The app runs only where it exists.
    Host {
        path: String,
        /// `rshared` and the like.
        propagation: Option<String>,
    },
    /// A path of the radiator that is left out where it does not exist: `/etc/localtime`, `/etc/timezone`.
    HostIfThere(String),
    /// The socket of the radiator's engine, which `docker_socket:` has allowed.
    EngineSocket,
    /// A volume that the engine mounts by `driver_opts:` from another machine (NFS, CIFS); it is not replicated.
    Remote { name: String, options: BTreeMap<String, String> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    pub condition: Condition,
    /// `required: false`: its failure does not keep the part from starting.
    pub is_optional: bool,
    /// Whether the part starts again after its dependency has: with `restart: true`, or a shared name space.
    pub restarts: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    Started,
    Healthy,
    /// The dependency has ended with code 0.
    Completed,
}

/// What happens when a part ends by itself. Every part starts once whenever its app does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restart {
    No,
    /// The part starts again unless it ended with code 0. This also applies where `restart:` is not given.
    #[default]
    OnFailure,
    /// `on-failure:N`
    OnFailureUpTo(u32),
    /// `always` and `unless-stopped`
    Always,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartNetwork {
    /// Networks of the app, by their keys in [`AppSpec::networks`].
    Joined(BTreeMap<String, Attachment>),
    /// `network_mode: service:NAME`
    OfPart(PartName),
    /// `network_mode: host`
    Host,
    /// `network_mode: none`
    #[default]
    Off,
}

/// How a part joins one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attachment {
    /// Every name that leads to the part: its own, `container_name:`, `hostname:`, `aliases:` and those of `links:`.
    pub names: BTreeSet<String>,
    pub ipv4_address: Option<std::net::Ipv4Addr>,
    pub ipv6_address: Option<std::net::Ipv6Addr>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppNetwork {
    /// Whether the network leads nowhere else.
    pub internal: bool,
    pub ipv6: bool,
    /// `ipam.config:`. If it is empty, each radiator chooses a subnet.
    pub subnets: Vec<AppSubnet>,
    pub mtu: Option<u32>,
    /// The name under which other apps join it too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppSubnet {
    pub subnet: String,
    pub gateway: Option<String>,
    pub ip_range: Option<String>,
}

/// A command that runs in a part's container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hook {
    pub command: Vec<String>,
    pub user: Option<String>,
    pub privileged: bool,
    pub working_dir: Option<String>,
    pub environment: BTreeMap<String, String>,
}

/// The options that are handed to the engine as Compose does it. The fields are named after Compose's keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EngineOptions {
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub hostname: Option<String>,
    pub domainname: Option<String>,
    pub init: bool,
    pub tty: bool,
    pub stdin_open: bool,
    pub read_only: bool,
    pub privileged: bool,
    pub stop_signal: Option<String>,
    pub platform: Option<String>,
    pub runtime: Option<String>,
    pub mac_address: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    pub security_opt: Vec<String>,
    pub group_add: Vec<String>,
    pub devices: Vec<DeviceMapping>,
    pub device_cgroup_rules: Vec<String>,
    /// `gpus:`, and `deploy.resources.reservations.devices:`
    pub device_requests: Vec<DeviceRequestSpec>,
    pub sysctls: BTreeMap<String, String>,
    /// The soft and the hard limit by name, where -1 means no limit.
    pub ulimits: BTreeMap<String, (i64, i64)>,
    /// Mount options by path.
    pub tmpfs: BTreeMap<String, String>,
    pub shm_size_bytes: Option<u64>,
    /// Entries of the form `NAME:ADDRESS`.
    pub extra_hosts: Vec<String>,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_opt: Vec<String>,
    /// The mode as written, which may also be `host` or `service:NAME`.
    pub pid: Option<String>,
    pub ipc: Option<String>,
    pub uts: Option<String>,
    pub userns_mode: Option<String>,
    pub cgroup: Option<String>,
    pub memory_max_bytes: Option<u64>,
    pub memory_reserved_bytes: Option<u64>,
    /// The limit for memory and swap together, or -1 for no limit.
    pub memory_and_swap_bytes: Option<i64>,
    pub mem_swappiness: Option<u8>,
    pub oom_score_adj: Option<i32>,
    pub oom_kill_disable: bool,
    pub cpus_max: Option<f64>,
    pub cpu_shares: Option<u32>,
    pub cpuset: Option<String>,
    /// The limit for processes, or -1 for no limit.
    pub pids_limit: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logging: Option<LogDriver>,
}

/// `logging:` with a driver that sends the log elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDriver {
    pub driver: String,
    pub options: BTreeMap<String, String>,
}

/// A device of the radiator. The app runs only where it exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceMapping {
    pub host: String,
    pub path: String,
    /// The permissions, such as `rwm`.
    pub permissions: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceRequestSpec {
    pub driver: Option<String>,
    /// The number of devices, or -1 for all.
    pub count: Option<i64>,
    pub device_ids: Vec<String>,
    pub capabilities: Vec<String>,
}

impl PartSpec {
    /// Returns the parts whose name spaces or volumes this part shares.
    pub fn owners(&self) -> impl Iterator<Item = &str> {
        let network = match &self.network {
            PartNetwork::OfPart(owner) => Some(owner.as_str()),
            _ => None,
        };
        let modes = [&self.options.pid, &self.options.ipc].into_iter().flatten();
        let lenders = self.volumes_from.iter().map(|(lender, _)| lender.as_str());
        modes.filter_map(|mode| mode.strip_prefix("service:")).chain(network).chain(lenders)
    }
}

impl AppSpec {
    /// Returns a part by its name, even if its profile is inactive.
    pub fn any_part(&self, name: &str) -> Option<&PartSpec> {
        self.parts.get(name).or(self.on_demand.get(name))
    }

    /// Returns all parts, including those of inactive profiles.
    pub fn all_parts(&self) -> impl Iterator<Item = &PartSpec> {
        self.parts.values().chain(self.on_demand.values())
    }

    /// Returns the active part that runs the same image as `part`.
    pub fn part_with_image_of(&self, part: &PartSpec) -> Option<&PartName> {
        let source = |spec: &PartSpec| {
            let build = spec.build.clone().map(|build| BuildSpec { hash: None, ..build });
            (spec.image.clone(), build, spec.build_target.clone(), spec.options.platform.clone())
        };
        self.parts.iter().find(|(_, other)| source(other) == source(part)).map(|(name, _)| name)
    }

    /// Each published port with the part that declares it.
    pub fn ports(&self) -> impl Iterator<Item = (&PartName, AppPort)> {
        self.parts.iter().flat_map(|(name, part)| part.ports.iter().map(move |port| (name, *port)))
    }

    /// Returns the part that owns the network in which the part `name` listens.
    pub fn network_owner<'a>(&'a self, mut name: &'a PartName) -> &'a PartName {
        for _ in 0..self.parts.len() {
            match self.parts.get(name).map(|part| &part.network) {
                Some(PartNetwork::OfPart(other)) => name = other,
                _ => break,
            }
        }
        name
    }

    /// Whether a part is on its radiator's own network, where clients know it by that radiator's address.
    pub fn uses_host_network(&self) -> bool {
        self.parts.values().any(|part| part.network == PartNetwork::Host)
    }

    /// Returns the sealed secrets that the app needs.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretName> {
        let texts = self.contents.values().filter_map(|content| match &content.origin {
            Origin::Text(text) => Some(text),
            _ => None,
        });
        let values = self.parts.values().flat_map(|part| part.environment.values()).chain(texts);
        values.filter_map(|value| match value {
            EnvValue::Secret(name) => Some(name),
            EnvValue::Plain(_) => None,
        })
    }
}

/// `web:`: a name under which the recipe `web` shows a service or an app.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebSite {
    /// The host name, in lower case.
    pub name: String,
    /// The site gets the requests at and below this path, such as `/api`. With an empty path it gets the requests that
    /// no other site of the name gets.
    #[serde(default, skip_serializing_if = "is_default")]
    pub path: String,
    /// Whether the path is removed from requests.
    #[serde(default, skip_serializing_if = "is_default")]
    pub strip_path: bool,
    /// The part that serves the site, or `None` for a service.
    pub part: Option<PartName>,
    /// The port in its container.
    pub port: u16,
    /// Whether `port` speaks TLS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: bool,
    /// The port at which the ingress takes the web server's connections for this site, and nobody else's.
    pub inner_port: u16,
}
