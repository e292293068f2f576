//! Everything the engine needs to create the containers and networks of an app. A service is planned as an app with one
//! part, whose name is [`WHOLE_SERVICE`].

use crate::docker::ContainerSpec;
use crate::docker::compose_project::ComposeNames;
use crate::recipe::VolumePlace;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use thermidor_model::ServiceName;
use thermidor_model::folder_observation::FolderObservation;
use thermidor_model::spec::{AppNetwork, MountSource, PartName, PartNetwork, PartSpec, Restart};
use thermidor_model::update::WHOLE_SERVICE;
use thermidor_network::SERVICE_PREFIX;

/// The capabilities of `cap_add:` that a restore test keeps. They reach nothing outside of the container.
const HARMLESS_CAPABILITIES: [&str; 16] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "IPC_LOCK",
    "KILL",
    "MKNOD",
    "NET_ADMIN",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The prefix of a shared network. It is fixed, because another subnet would restart every app on it.
const SHARED_PREFIX: u8 = 24;

/// The key of a service's one network.
pub(super) const SERVICE_NETWORK: &str = "";

/// An app or a service on this radiator.
#[derive(Debug, Clone, PartialEq)]
pub struct AppPlan {
    pub service: ServiceName,
    pub parts: BTreeMap<PartName, PartPlan>,
    /// The parts of inactive profiles, for one-off commands.
    pub on_demand: BTreeMap<PartName, PartPlan>,
    /// The project name for Compose's labels. It is in no hash, so containers from before an upgrade stay.
    pub project: Option<String>,
    /// The sources of the host names that Compose gives. They are in no hash either.
    pub compose_names: ComposeNames,
    pub networks: BTreeMap<String, AppNetwork>,
    /// An app's one volume, which also has Thermidor's records and the `VOLUME`s of its images. A service has none
    /// such: it mounts volumes as a whole, and the home gives it one for its image.
    pub volume: Option<VolumePlace>,
    /// The folder with the certificates that its parts trust. It is in no hash, so containers from before an upgrade
    /// stay.
    pub trusted_roots: Option<PathBuf>,
    /// The paths in the volume that are single files.
    pub files: BTreeSet<String>,
    /// The least that this radiator must find in each folder under `host:`, or `None` until the home knows that.
    pub host_folders: BTreeMap<String, Option<FolderObservation>>,
    /// Whether its volume is mounted with `sync`.
    pub sync_writes: bool,
}

#[derive(Clone, PartialEq)]
pub struct PartPlan {
    /// The container. Its mounts are those of volumes and of the daemon's folders.
    pub container: ContainerSpec,
    /// The part as it is declared.
    pub spec: PartSpec,
    /// A hash of the settings files that it mounts.
    pub settings: String,
    /// Whether it is the one part of a service. That is hardened, and `spec` has only its network.
    pub is_service: bool,
}

/// Omits the declaration, whose environment may have passwords.
impl fmt::Debug for PartPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.container.fmt(f)
    }
}

impl PartPlan {
    /// The keys of the networks that it joins.
    pub(super) fn networks(&self) -> impl Iterator<Item = &String> {
        let joined = match &self.spec.network {
            PartNetwork::Joined(joined) => Some(joined),
            _ => None,
        };
        joined.into_iter().flat_map(BTreeMap::keys)
    }

    /// The parts whose name spaces or volumes it shares. It is created after them, and again with them.
    pub(super) fn owners(&self) -> impl Iterator<Item = &str> {
        self.spec.owners()
    }
}

impl AppPlan {
    /// Plans a service, with its container on a network of its own or on the engine's default bridge.
    pub fn of_service(container: ContainerSpec) -> Self {
        let mut networks = BTreeMap::new();
        if !container.reach.is_default_bridge() {
            networks.insert(SERVICE_NETWORK.to_owned(), AppNetwork::default());
        }
        let joined = networks.keys().map(|key| (key.clone(), Default::default())).collect();
        let spec = PartSpec { network: PartNetwork::Joined(joined), ..PartSpec::default() };

        let service = container.service.clone();
        let part = PartPlan { container, spec, settings: String::new(), is_service: true };
        Self {
            service,
            parts: BTreeMap::from([(WHOLE_SERVICE.to_owned(), part)]),
            on_demand: BTreeMap::new(),
            project: None,
            compose_names: ComposeNames::default(),
            networks,
            volume: None,
            trusted_roots: None,
            files: BTreeSet::new(),
            host_folders: BTreeMap::new(),
            sync_writes: false,
        }
    }

    /// The one container of a service, or `None` for an app.
    pub fn service_container(&self) -> Option<&ContainerSpec> {
        self.parts.get(WHOLE_SERVICE).map(|part| &part.container)
    }

    pub fn is_service(&self) -> bool {
        self.service_container().is_some()
    }

    /// The mountpoint of an app's volume, if that must be mounted before a part starts.
    pub(super) fn mountpoint(&self) -> Option<&Path> {
        self.volume.as_ref()?.mountpoint.as_deref()
    }

    pub fn shared_folders(&self) -> BTreeSet<&ServiceName> {
        self.parts.values().flat_map(|part| part.spec.shared_folders()).collect()
    }

    pub(super) fn any_part(&self, name: &str) -> Option<&PartPlan> {
        self.parts.get(name).or(self.on_demand.get(name))
    }

    /// Equals the `plan_hash` of the app's status if every part is as planned. The versions of images are left out.
    pub fn hash(&self) -> String {
        hash_of_parts(self.parts.iter().map(|(name, part)| (name, self.part_hash(part))))
    }

    /// A hash of what a part's container is created from.
    pub(super) fn part_hash(&self, part: &PartPlan) -> String {
        if part.is_service {
            return part.container.hash();
        }

        let mut spec = PartSpec {
            ports: Vec::new(),
            inner_ports: Vec::new(),
            restart: Restart::default(),
            post_start: Vec::new(),
            pre_stop: Vec::new(),
            ..part.spec.clone()
        };
        // The container gets this name only when it starts.
        spec.options.container_name = None;

        let networks: Vec<_> = part.networks().map(|key| self.network_hash(key)).collect();
        let hash = short_hash(&(part.container.hash(), spec, &part.settings, networks));
        // The option is set when a part starts.
        if self.sync_writes { short_hash(&(hash, "sync_writes")) } else { hash }
    }

    /// Like [`Self::part_hash`], but without the variables, command, health test, labels and log driver, which concern
    /// no other part.
    pub(super) fn surroundings_hash(&self, part: &PartPlan) -> String {
        let mut bare = part.clone();

        let container = &mut bare.container;
        container.environment = Default::default();
        container.command = None;
        container.entrypoint = None;
        container.healthcheck = None;

        let spec = &mut bare.spec;
        spec.environment = Default::default();
        spec.command = None;
        spec.entrypoint = None;
        spec.healthcheck = None;
        spec.options.labels.clear();
        spec.options.logging = None;

        self.part_hash(&bare)
    }

    /// A hash of what a network is created from.
    pub(super) fn network_hash(&self, key: &str) -> String {
        short_hash(&(self.networks.get(key), self.prefix(key)))
    }

    /// The name under which other apps join a network.
    pub(super) fn shared_name(&self, key: &str) -> Option<&str> {
        self.networks.get(key)?.shared.as_deref()
    }

    /// The length of the prefix of a subnet that the radiator chooses. Small apps can grow without another one.
    pub(super) fn prefix(&self, key: &str) -> u8 {
        if self.shared_name(key).is_some() {
            return SHARED_PREFIX;
        }
        if key == SERVICE_NETWORK {
            return SERVICE_PREFIX;
        }

        let members = self.parts.values().filter(|part| part.networks().any(|joined| joined == key)).count();
        // The subnet itself, its gateway and broadcast take three more addresses.
        let addresses = (members + 3).next_power_of_two().max(32);
        32 - addresses.trailing_zeros() as u8
    }

    /// Lets the radiator choose the subnets of these networks, and the addresses in them.
    pub fn leave_out_subnets(&mut self, is_chosen: impl Fn(&AppNetwork) -> bool) {
        for (key, network) in self.networks.iter_mut().filter(|(_, network)| is_chosen(network)) {
            network.subnets.clear();
            for part in self.parts.values_mut() {
                if let PartNetwork::Joined(joined) = &mut part.spec.network
                    && let Some(attachment) = joined.get_mut(key)
                {
                    attachment.ipv4_address = None;
                    attachment.ipv6_address = None;
                }
            }
        }
    }

    /// The same app with nothing of the radiator, on networks that lead nowhere. Declared subnets and addresses are
    /// left out, because the app itself has them.
    pub fn for_test_restore(mut self) -> Self {
        self.host_folders = BTreeMap::new();
        self.sync_writes = false;
        self.project = None;
        self.leave_out_subnets(|_| true);
        self.networks.remove(SERVICE_NETWORK);

        for part in self.parts.values_mut() {
            let spec = &mut part.spec;
            // A service has only loopback, since restored mail may still be queued that was sent long ago.
            if part.is_service {
                spec.network = PartNetwork::Off;
            }
            spec.mounts.retain(|mount| {
                matches!(mount.source, MountSource::Volume { .. } | MountSource::HostIfThere(_))
            });
            if spec.network == PartNetwork::Host {
                spec.network = PartNetwork::Joined(BTreeMap::from([("host".to_owned(), Default::default())]));
                self.networks.entry("host".to_owned()).or_default();
            }

            let options = &mut spec.options;
            options.privileged = false;
            options.devices.clear();
            options.device_cgroup_rules.clear();
            options.device_requests.clear();
            options.security_opt.retain(|option| option.starts_with("no-new-privileges"));
            options.cap_add.retain(|name| {
                HARMLESS_CAPABILITIES.contains(&name.to_uppercase().trim_start_matches("CAP_"))
            });

            let modes = [&mut options.pid, &mut options.ipc, &mut options.uts, &mut options.cgroup];
            for mode in modes {
                mode.take_if(|mode| *mode == "host");
            }

            // A proxy of the radiator that routes by labels must not find the test.
            options.labels.clear();
            options.container_name = None;
            options.logging = None;
        }

        for network in self.networks.values_mut() {
            *network = AppNetwork { internal: true, ..AppNetwork::default() };
        }
        self
    }
}

/// The hash of a whole app, from those of its parts in the order of their names.
pub(super) fn hash_of_parts<'a>(parts: impl Iterator<Item = (&'a PartName, String)>) -> String {
    short_hash(&parts.collect::<Vec<_>>())
}

pub(super) fn short_hash(value: &impl serde::Serialize) -> String {
    blake3::hash(&serde_json::to_vec(value).unwrap_or_default()).to_hex()[..32].to_owned()
}

/// How messages name a part: `wiki/db`, or `mail` for the one part of a service.
pub(super) fn display_name(service: &ServiceName, part: &str) -> String {
    if part == WHOLE_SERVICE { service.to_string() } else { format!("{service}/{part}") }
}
