//! The types of what a home.yaml declares. The types for making heat are in `heating`.

use super::app_types::{AppSpec, WebSite};
use super::comfort::ComfortSpec;
use super::heating::{HomeHeating, RadiatorHeating};
use super::mail_types::MailFeatures;
use super::web_types::WebSpec;
use crate::backup::{BackupSpec, HomeBackup, UploadLimit};
use crate::name::{HomeName, RadiatorName, ServiceName, VolumeName};
use crate::refusal::DeclarationRefusal;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Everything that a home.yaml declares.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HomeSpec {
    /// `home:`
    pub home: HomeName,
    /// `formerly:`, the name from which the home is renamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub formerly: Option<HomeName>,
    /// `time_zone:`; the zone in force is [`State::time_zone`](crate::State::time_zone).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// `address:`, the floating address: the router forwards its ports there.
    pub address: Option<AddressSpec>,
    /// `router: forward`: the home keeps those forwards itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub router_forwards: bool,
    /// `radiators:`, and the members that it does not list.
    pub radiators: BTreeMap<RadiatorName, RadiatorSpec>,
    /// The members that `radiators:` does not list.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unlisted: BTreeSet<RadiatorName>,
    /// `placement:`
    pub placement: PlacementSpec,
    /// `services:`
    pub services: BTreeMap<ServiceName, ServiceSpec>,
    /// `volumes:`
    pub volumes: BTreeMap<VolumeName, VolumeSpec>,
    /// `notify:`
    pub notify: Option<super::NotifySpec>,
    /// `silence:`
    #[serde(default, skip_serializing_if = "std::collections::BTreeSet::is_empty")]
    pub silence: std::collections::BTreeSet<super::Reminder>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub backup: HomeBackup,
    /// `backup.up:`. It is empty if there is no limit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backup_up: Vec<UploadLimit>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub backup_places: BTreeMap<HomeName, BackupPlaceSpec>,
    /// `tie_breaker:`, one of `backup_places` or a friend.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tie_breaker: Option<HomeName>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub heating: HomeHeating,
    /// `registries:`, by host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub registries: BTreeMap<String, RegistrySpec>,
    /// `page:`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<super::PageSpec>,
    /// `gateway:`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<crate::gateway::GatewaySpec>,
}

/// An entry of `backup_places:`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPlaceSpec {
    pub address: crate::place_address::PlaceAddress,
    /// A password, the secret key of a bucket, or a private key for SSH.
    pub password: Option<SecretName>,
    /// The keys of an SFTP server, each as `TYPE BASE64`.
    pub host_keys: Vec<String>,
    /// The only certificate that the server may show. Without it, the radiators' authorities decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<crate::fingerprint::Fingerprint>,
    /// The disk with which this disk takes turns; see [`HomeSpec::disks_in_turn`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes_turns_with: Option<HomeName>,
}

impl BackupPlaceSpec {
    /// A place of which only the address is known.
    pub fn at(address: crate::place_address::PlaceAddress) -> Self {
        Self { address, password: None, host_keys: Vec::new(), certificate: None, takes_turns_with: None }
    }

    /// The key in a line of `ssh-keyscan`, of `known_hosts` or of a `.pub` file.
    pub fn host_key_in(line: &str) -> Option<String> {
        let words: Vec<_> = line.split_whitespace().collect();
        words.windows(2).find(|pair| pair[1].starts_with("AAAA")).map(|pair| pair.join(" "))
    }
}

/// Whether a value is its type's default. Fields that are not stored while they have their default use this.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A login at a registry of images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrySpec {
    pub user: String,
    pub password: SecretName,
}

/// An address and the prefix length of its network: `192.168.1.50/24`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressSpec {
    pub ip: IpAddr,
    pub prefix: u8,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RadiatorSpec {
    pub heats: Heats,
    /// The electric power at full load.
    pub power_w: f64,
    /// Without a sensor the heat demand is unknown.
    pub sensor: Option<SensorSpec>,
    pub comfort: Option<ComfortSpec>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub heating: RadiatorHeating,
}

impl HomeSpec {
    /// Whether the household has set up anything for heating: a sensor, filler or an element. Until then, heat and
    /// watts are not shown.
    pub fn heats(&self) -> bool {
        !self.sensors().is_empty()
            || !self.heating.filler.is_empty()
            || self.radiators.values().any(|radiator| radiator.heating.element.is_some())
    }

    /// Whether a radiator of this home can make heat on demand: with its element, or with filler that may run there.
    pub fn makes_heat(&self, radiator: &RadiatorSpec) -> bool {
        radiator.heating.element.is_some()
            || !self.heating.filler.is_empty()
            || self.services.values().any(|service| service.heat == HeatClass::Elastic)
    }
}

/// What a radiator heats.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Heats {
    Room,
    /// A hot-water tank of this many litres.
    Water {
        tank_l: f64,
    },
}

/// Source of a temperature, or of another value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SensorSpec {
    /// Requests a URL and takes a field of its JSON. If `path` is empty, the whole body is the number.
    Http {
        url: String,
        /// Dotted path to the number: `a.b.0.c`.
        path: String,
        /// The age beyond which a reading is ignored.
        stale_s: u64,
        /// Sent as `Authorization: Bearer`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<SecretName>,
        /// Further headers of the request, by name.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        headers: BTreeMap<String, EnvValue>,
    },
    /// A command that prints the number.
    Command {
        /// Program and arguments, not a shell line.
        argv: Vec<String>,
        /// The age beyond which a reading is ignored.
        stale_s: u64,
    },
    /// A file that contains the number; the file's modification time is the time of the reading.
    File {
        path: String,
        /// The age beyond which a reading is ignored.
        stale_s: u64,
    },
    /// The messages of a topic at the home's broker.
    Mqtt {
        topic: String,
        /// A dotted path into JSON. If it is empty, the whole message or the usual key of the value is used.
        path: String,
        /// The age beyond which a reading is ignored.
        stale_s: u64,
    },
    /// An input of one of the kernel's hardware monitors.
    Hwmon {
        /// The monitor's `name`, such as `nct6775`.
        chip: String,
        /// A label such as `SYSTIN`, or `temp2`. If it is empty, the monitor's first input is used.
        input: String,
    },
    /// One of the kernel's thermal zones, by its `type`.
    Thermal { zone: String },
    /// Another sensor's number times `factor`, plus `offset`: `unit:` and `factor:`, or `offset:` around those.
    Converted { sensor: Box<SensorSpec>, factor: f64, offset: f64 },
    /// A simulated room or tank with one heat capacity, heated by the radiator's measured power.
    Simulated {
        /// The temperature at the start.
        start_c: f64,
        /// The heat loss to outdoors.
        loss_w_per_k: f64,
        /// The heat capacity.
        capacity_kj_per_k: f64,
        outdoor_c: f64,
        /// How many times faster than real time.
        speed: f64,
    },
}

/// Limits on moving services for heat.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct PlacementSpec {
    /// The least heat that a move must gain.
    pub move_gain_w: f64,
    /// The shortest stay after a start or a move.
    pub minimum_stay_s: u64,
    /// The most moves for heat that one service makes in 24 hours.
    pub moves_per_day: u32,
}

impl Default for PlacementSpec {
    fn default() -> Self {
        Self { move_gain_w: 60.0, minimum_stay_s: 1800, moves_per_day: 6 }
    }
}

/// A service: fields of the Compose Specification, and Thermidor's own.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// `recipe:` and `settings:`. The recipe provides defaults for other fields.
    pub recipe: Option<RecipeSpec>,
    /// `image:`
    pub image: Option<String>,
    /// `build:`
    pub build: Option<BuildSpec>,
    /// `command:`
    pub command: Option<Vec<String>>,
    /// `entrypoint:`
    pub entrypoint: Option<Vec<String>>,
    /// `environment:` and `env_file:`, merged.
    pub environment: BTreeMap<String, EnvValue>,
    /// `ports:`
    pub ports: Vec<PortSpec>,
    /// `volumes:`, and the mounts of its unnamed volume.
    pub volumes: Vec<MountSpec>,
    /// `healthcheck:`
    pub healthcheck: Option<HealthSpec>,
    /// `user:`
    pub user: Option<String>,
    /// `working_dir:`
    pub working_dir: Option<String>,
    /// `init:`: whether Docker's init is the first process in the container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub init: bool,
    pub memory_max_bytes: Option<u64>,
    /// `cpus:`
    pub cpus_max: Option<f64>,
    /// `stop_grace_period:`: how long a stop may take in a planned move.
    pub stop_grace_s: u64,
    /// Whether a container that ended is started again: `restart:` is not `no`.
    pub restart: bool,
    /// `heat:`
    pub heat: HeatClass,
    /// `place:`
    pub place: PlaceSpec,
    /// `backup:`, with what it inherits from the home.
    #[serde(default)]
    pub backup: Option<BackupSpec>,
    /// `lan:`, as written; see [`ServiceSpec::reaches_lan`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lan: Option<bool>,
    /// `internet:`; see [`HomeSpec::is_open_to_internet`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub internet: bool,
    /// `hold_replies:`, as written: whether its replies wait until its writes are on the replicas. By default they do,
    /// except for some recipes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_replies: Option<bool>,
    /// `disposable:`: paths in its containers whose files are in no volume, and may be lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disposable: Vec<String>,
    /// Whether the service has a network of its own instead of the engine's default bridge. This is not a key of
    /// home.yaml: `separate_networks` sets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_network: bool,
    /// The app, for an entry of `apps:`. Its containers are described here. Of the fields above, an app has only
    /// `heat`, `place`, `backup`, `lan`, `internet`, `disposable`, `hold_replies`, its one volume, its TCP ports, and
    /// the time that stopping all its parts may take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<Box<AppSpec>>,
    /// `web:`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub web: Vec<WebSite>,
}

impl ServiceSpec {
    /// Whether the radiator checks the service from outside, or queries the engine for its health.
    pub fn is_probed(&self) -> bool {
        self.recipe.is_some() || self.healthcheck.as_ref().is_some_and(|health| !health.is_off())
    }

    /// Whether the service may reach its radiator and private addresses from a network of its own.
    pub fn reaches_lan(&self) -> bool {
        let searches_lan = matches!(&self.recipe, Some(RecipeSpec::Yacy(yacy)) if yacy.network == "intranet");
        self.lan.unwrap_or(searches_lan)
    }
}

/// Whether a service's work may be adjusted for its heat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HeatClass {
    /// The service always runs at full speed.
    Steady,
    /// The service may be slowed down or sped up for its heat.
    Elastic,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RecipeSpec {
    Mail(MailSpec),
    /// The YaCy search engine.
    Yacy(super::YacySpec),
    /// Space for friends' backups.
    Vault(VaultSpec),
    /// The web server that shows the sites of `web:`. It reaches each at its own gateway, on the site's `inner_port`.
    Web(WebSpec),
    /// Keeps batch jobs, and hands their tasks to radiators.
    Jobs,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VaultSpec {
    /// Where friends reach this home: host, or host and port. If it is empty, the home's own address is used.
    pub addresses: Vec<String>,
    /// The space for each friend without terms of its own.
    pub lend_bytes: u64,
    pub friends: BTreeMap<HomeName, VaultTermsSpec>,
    /// The friends whose gateway this home is.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub passes: BTreeMap<HomeName, crate::gateway::Passage>,
}

/// Terms for the backups of one friend.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VaultTermsSpec {
    /// The friend's space, or `None` if it gets as much as any other friend.
    pub lend_bytes: Option<u64>,
    /// The upload limit in bytes a second, if there is one.
    pub up_bytes_s: Option<u64>,
    /// Upload limits by spans of the day, in place of `up_bytes_s`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub up_by_hours: Vec<UploadLimit>,
    /// The download limit in bytes a second, if there is one.
    pub down_bytes_s: Option<u64>,
    /// When the friend may send backups. If it is empty, the friend may do so at any time.
    pub hours: Vec<crate::backup::Window>,
}

impl VaultSpec {
    /// The space for a friend in bytes, and its other terms.
    pub fn terms(&self, friend: &HomeName) -> (u64, VaultTermsSpec) {
        let terms = self.friends.get(friend).cloned().unwrap_or_default();
        (terms.lend_bytes.unwrap_or(self.lend_bytes), terms)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MailSpec {
    /// The mail domain, `example.org`.
    pub domain: String,
    /// Postfix's `myhostname`; by default `mail.` and the domain.
    pub hostname: String,
    /// Accounts by local part.
    pub accounts: BTreeMap<String, MailAccountSpec>,
    pub message_max_bytes: u64,
    /// A person's own certificate. Without it, the home's authority signs one.
    #[serde(default)]
    pub certificate: Option<CertificateSpec>,
    /// The interval between the probe's test messages.
    #[serde(default = "default_probe_interval_s")]
    #[serde(rename = "probe_every_s")]
    pub probe_interval_s: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub features: Box<MailFeatures>,
}

/// The default interval between the mail probe's messages.
pub const PROBE_INTERVAL_DEFAULT_S: u64 = 3600;

const fn default_probe_interval_s() -> u64 {
    PROBE_INTERVAL_DEFAULT_S
}

/// A certificate that a person provides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateSpec {
    /// The server's certificate and its issuers, as PEM.
    pub chain_pem: String,
    /// The sealed secret that contains the private key, as PEM.
    pub key: SecretName,
    /// The file from which `apply` seals the key, or `None` if a person has set the secret.
    #[serde(skip)]
    pub key_file: Option<String>,
}

/// A mail account declared in home.yaml.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailAccountSpec {
    /// The secret's name, `mail/marie`.
    pub password: SecretName,
    /// Other local parts, or whole addresses, that belong to the account.
    pub aliases: BTreeSet<String>,
}

/// The name of a sealed secret, written `secret:NAME` in home.yaml.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SecretName(pub String);

/// A value of an environment variable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnvValue {
    Plain(String),
    Secret(SecretName),
}

/// `build:`: a folder beside home.yaml. `apply` packs it, and the radiators store it by its hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildSpec {
    /// The folder as written, relative to home.yaml.
    pub context: String,
    /// Path of the Dockerfile in the folder.
    pub dockerfile: String,
    pub args: BTreeMap<String, String>,
    /// BLAKE3 of the packed folder, once `apply` has packed it.
    pub hash: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortSpec {
    /// Port on the home's address and on every radiator.
    pub published: u16,
    /// Port in the container.
    pub target: u16,
    /// Whether the service expects a PROXY protocol v2 header on this port.
    pub proxy_protocol: bool,
}

/// A named volume, mounted in the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountSpec {
    pub volume: VolumeName,
    /// Absolute path in the container.
    pub path: String,
    /// `:ro`
    pub read_only: bool,
    /// `volume.subpath:`, the folder in the volume that is mounted instead of its root: relative, without `.` and `..`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    /// Whether the home has added the mount, for a `VOLUME` of the image. This is not a key of home.yaml.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unnamed: bool,
}

/// `healthcheck:`. An empty test or a 0 means that the value is not given. The image's own value then counts, else
/// Docker's default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthSpec {
    /// As Docker expects it: `["CMD", ...]`, `["CMD-SHELL", line]` or `["NONE"]`.
    pub test: Vec<String>,
    pub interval_ms: u64,
    pub timeout_ms: u64,
    pub start_period_ms: u64,
    /// Failures in a row that make the service unhealthy.
    pub retries: u32,
}

impl HealthSpec {
    /// Returns this check with Docker's defaults for the numbers that are not given.
    pub fn with_defaults(&self) -> Self {
        let or_30_s = |given_ms: u64| if given_ms == 0 { 30_000 } else { given_ms };
        Self {
            test: self.test.clone(),
            interval_ms: or_30_s(self.interval_ms),
            timeout_ms: or_30_s(self.timeout_ms),
            start_period_ms: self.start_period_ms,
            retries: if self.retries == 0 { 3 } else { self.retries },
        }
    }

    /// Whether the service is not checked, not even as its image says.
    pub fn is_off(&self) -> bool {
        self.test.first().is_some_and(|word| word == "NONE")
    }
}

/// `place:`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceSpec {
    /// The only radiators that the service may run on. If it is empty, all are allowed.
    pub only: BTreeSet<RadiatorName>,
    /// The radiators that the service may not run on.
    pub never: BTreeSet<RadiatorName>,
}

impl PlaceSpec {
    /// Whether the service may run on a radiator.
    pub fn allows(&self, radiator: &RadiatorName) -> bool {
        !self.never.contains(radiator) && (self.only.is_empty() || self.only.contains(radiator))
    }
}

/// A volume, with defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSpec {
    /// The volume's size, or 0 if it is a folder without a size.
    pub size_bytes: u64,
    /// Number of radiators that hold the data.
    pub replicas: u32,
    /// With fewer replicas in sync than this the volume is degraded.
    pub durability: u32,
    /// Whether home.yaml has `replicas:`. Otherwise their number follows that of the radiators.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replicas_given: bool,
    /// Whether home.yaml has `durability:`. Otherwise a default applies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_durability_given: bool,
    /// What to do while fewer than `durability` replicas are in sync.
    pub on_degraded: OnDegraded,
    pub driver: VolumeDriver,
}

/// What to do while fewer than `durability` replicas are in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OnDegraded {
    /// Keep the service running, and report it.
    Continue,
    /// Stop the container until enough replicas are in sync; the volume stays attached.
    Stop,
}

/// How a volume is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, derive_more::Display, Serialize, Deserialize)]
pub enum VolumeDriver {
    /// A replicated block device.
    #[default]
    #[display("replicated")]
    Replicated,
    /// A plain folder on one radiator: `replication: none`.
    #[display("on one radiator only")]
    Local,
    /// A folder on a file system that all radiators mount: `driver: shared`.
    #[display("shared in {path}")]
    Shared {
        /// Path on each radiator.
        path: String,
    },
}

impl VolumeDriver {
    /// Whether the volume is a plain folder. A folder has no size, no volume process and no resync.
    pub fn is_folder(&self) -> bool {
        !matches!(self, Self::Replicated)
    }
}

impl VolumeSpec {
    /// Returns why an existing volume with `current_driver` and `current_bytes` can't be changed to this declaration.
    pub fn change_refusal(
        &self,
        volume: &VolumeName,
        current_driver: &VolumeDriver,
        current_bytes: u64,
    ) -> Option<DeclarationRefusal> {
        let volume = volume.clone();
        if self.driver != *current_driver {
            return Some(DeclarationRefusal::OtherDriver {
                volume,
                has: current_driver.clone(),
                wanted: self.driver.clone(),
            });
        }

        let wanted_bytes = self.size_bytes;
        if wanted_bytes < current_bytes {
            return Some(DeclarationRefusal::Shrinks { volume, has_bytes: current_bytes, wanted_bytes });
        }
        None
    }
}

/// Port of a vault, to which friends' homes connect.
pub const VAULT_PORT: u16 = 7746;

/// The default of `stop_grace_period:`, which is the same as in Compose.
pub const STOP_GRACE_DEFAULT_S: u64 = 10;

impl ServiceSpec {
    /// An entry without any key.
    pub fn bare() -> Self {
        Self {
            recipe: None,
            image: None,
            build: None,
            command: None,
            entrypoint: None,
            environment: BTreeMap::new(),
            ports: Vec::new(),
            volumes: Vec::new(),
            healthcheck: None,
            user: None,
            working_dir: None,
            init: false,
            memory_max_bytes: None,
            cpus_max: None,
            stop_grace_s: STOP_GRACE_DEFAULT_S,
            restart: true,
            heat: HeatClass::Steady,
            place: PlaceSpec::default(),
            backup: None,
            lan: None,
            internet: false,
            disposable: Vec::new(),
            hold_replies: None,
            own_network: false,
            app: None,
            web: Vec::new(),
        }
    }
}
