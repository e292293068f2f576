//! The home's replicated state: what Raft agrees on, and nothing else. Reports from radiators stay out of it, so an
//! idle home writes next to nothing to disk.

use crate::auto_update::AutoUpdateRecord;
use crate::backup::{BackupRecord, Subject};
use crate::base64_bytes::SharedBytes;
use crate::command::{ActivationReason, Outcome};
use crate::energy_ledger::RadiatorLedger;
use crate::folder_observation::KnownFolder;
use crate::friends::{Friend, KitChange, KitRecord, PairingInvitation};
use crate::mail::MailRecords;
use crate::memory::Memory;
use crate::name::{HomeName, NodeId, RadiatorName, ReplicaId, ServiceName, UnixMs, VolumeName};
use crate::restore::Restore;
use crate::spec::{Arrival, HomeSpec, OnDegraded, PartName, ServiceSpec, VolumeDriver};
use crate::superseded::NewerGeneration;
use crate::timing::Timing;
use crate::update::{Update, WHOLE_SERVICE};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

pub use crate::event::{Event, Weight};
pub use crate::lease_extension::LeaseExtension;
pub use crate::replica::PassedOver;
pub use crate::sealed::Sealed;

/// The version of the state. It is above 1, so that the build 8816656, which knows no [`FORMAT`], refuses it too.
pub const STATE_VERSION: u32 = 2;

/// How many routine events are kept. The same limit applies to all other events.
pub const EVENTS_MAX: usize = 500;

/// How many events wait while no channel takes them.
pub const OUTBOX_MAX: usize = 500;

/// The format of this release's state and commands. Each release has its own.
pub const FORMAT: u32 = 12;

/// How many results of [`Command::Once`](crate::Command::Once) are remembered. A command that is sent again after its
/// result was pushed out is applied again. In practice a sender gives up within seconds.
pub const ONCE_MAX: usize = 64;

/// The most invitations that may be open at once.
pub const TOKENS_MAX: usize = 64;

/// Everything the members agree on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct State {
    pub version: u32,
    /// The [`FORMAT`] of this state. A stored state with a lower format is migrated before it is used.
    #[serde(default, rename = "feature_level")]
    pub format: u32,
    /// `None` until the home is founded.
    pub home: Option<HomeName>,
    /// Raised by `rescue` and `recover`; members of an older generation must join again.
    pub generation: u64,
    /// When this generation began; 0 if unknown.
    #[serde(default)]
    pub generation_ms: UnixMs,
    /// The newer generation of this home, if a notice of one arrived.
    #[serde(default)]
    #[serde(rename = "outlived")]
    pub newer_generation: Option<NewerGeneration>,
    pub timing: Timing,
    /// The public part of the home's certificate authority, as PEM.
    pub authority_pem: String,
    /// The members' public keys, and the progress of a replacement of the home's keys.
    #[serde(default)]
    pub keys: Keys,
    pub members: BTreeMap<NodeId, Member>,
    /// The number the next member gets.
    pub next_node: NodeId,
    /// The open invitations, by the hex BLAKE3 of their secret.
    pub tokens: BTreeMap<String, Invitation>,
    /// The last applied home.yaml.
    pub declared: Option<Declared>,
    /// `None` until the radiators have proposed one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<crate::time_zone::HomeTimeZone>,
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub inherited_heating: crate::heat::InheritedHeating,
    /// Whether the household has been notified that `mqtt:` leaves Home Assistant open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "has_told_of_assistant")]
    pub has_warned_of_assistant: bool,
    /// CLI changes to fields that home.yaml also sets.
    pub overrides: Overrides,
    pub services: BTreeMap<ServiceName, Service>,
    /// Where each service has last run, unless it is a recipe.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub last_runs: BTreeMap<ServiceName, crate::layer::LastRun>,
    /// The jobs of each app that run at their next start, although they have completed. No set is empty.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub repeated_jobs: BTreeMap<ServiceName, BTreeSet<PartName>>,
    /// The services that have completed as jobs, and are not started: see [`crate::completion`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub completed_services: BTreeSet<ServiceName>,
    /// The last epochs of services that left home.yaml. A service that comes back continues from there, because a guard
    /// never serves an epoch twice.
    #[serde(default)]
    pub retired_epochs: BTreeMap<ServiceName, u64>,
    /// The versions of the images that every radiator runs, by service and part. They stay for as long as the service
    /// or one of its volumes does, because the data may be too new for other versions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub part_versions: BTreeMap<ServiceName, BTreeMap<PartName, ImageVersion>>,
    /// Each service's update that is under way, or its last one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub updates: BTreeMap<ServiceName, Update>,
    /// The URL of the web server's ACME account, once the home has had a gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acme_account: Option<String>,
    /// What the home has written into the DNS for its sites, by the records' name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub site_records: BTreeMap<String, crate::site_dns::OwnRecords>,
    /// The home's own certificates for mail, by host name. An unused certificate stays, in case its name returns.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mail_certificates: BTreeMap<String, crate::mail::own_certificate::OwnCertificate>,
    /// The security updates of the web server. Mail keeps its security updates in its own records.
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub web_auto_update: AutoUpdateRecord,
    pub volumes: BTreeMap<VolumeName, Volume>,
    /// What the folders of each app under `host:` look like, by their paths.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_folders: BTreeMap<ServiceName, BTreeMap<String, KnownFolder>>,
    /// Images of deleted volumes that their radiators have not deleted yet.
    #[serde(default)]
    pub removed_images: Vec<RemovedImage>,
    /// Images that stayed when their replicas were removed, because they were in sync or may have later writes. They
    /// are deleted with their volume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spare_images: Vec<RemovedImage>,
    /// Replicas of members that left, oldest first, for as long as their images have nothing that the volume lacks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_replicas: BTreeMap<VolumeName, Vec<ReplicaId>>,
    /// Where each volume went on at the last rescue, for as long as it has lost no write since.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rescued_replicas: BTreeMap<VolumeName, crate::left_out::RescuedReplica>,
    /// When each volume last went on from a replica that may lack acknowledged writes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rewound: BTreeMap<VolumeName, UnixMs>,
    /// Where each volume's history has left an earlier one, oldest first.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_branches: BTreeMap<VolumeName, Vec<crate::volume_history::Branch>>,
    /// Replicas whose services are held until it is known that no backup is newer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backup_checks: Vec<crate::backup_check::BackupCheck>,
    /// Restores from friends that are under way, or whose replaced files are still kept. The restore of a service that
    /// left home.yaml waits with its volumes.
    #[serde(default)]
    pub restores: BTreeMap<ServiceName, Restore>,
    /// The number of the last restore or update.
    #[serde(default)]
    pub restores_begun: u64,
    /// Services that started with empty volumes instead of waiting for their restore, and when the home was recovered.
    /// Backups made since then lack their earlier data.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unrestored: BTreeMap<ServiceName, UnixMs>,
    pub address: Address,
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub lease_extension: LeaseExtension,
    /// The tie-breaker's open round. It is armed once its stand-in votes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tie_round: Option<crate::tie_breaker::Round>,
    /// The number of the last round.
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub tie_rounds_opened: u64,
    /// Secrets sealed under the home key, by name.
    pub secrets: BTreeMap<String, Sealed>,
    /// Mail accounts made by the CLI, by service and local part. Accounts of a service that left home.yaml are kept
    /// until its last volume is deleted.
    pub mail_accounts: BTreeMap<ServiceName, BTreeMap<String, MailAccount>>,
    /// The other records of each mail service, which are kept for as long as its accounts are.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mail: BTreeMap<ServiceName, MailRecords>,
    /// Homes that this one was paired with.
    #[serde(default)]
    pub friends: BTreeMap<HomeName, Friend>,
    /// Former friends whose backups the vault deletes, and since when.
    #[serde(default)]
    pub parted: BTreeMap<HomeName, UnixMs>,
    /// The gateway's offer. It stays while the gateway is away, so that mail waits for the gateway and DNS records go
    /// on naming it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway_offer: Option<crate::gateway::GatewayOffer>,
    /// The last pairing code.
    #[serde(default)]
    pub pairing: Option<PairingInvitation>,
    #[serde(default)]
    pub kit: Option<KitRecord>,
    /// The old kit, for as long as a friend accepts no other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kit_change: Option<KitChange>,
    /// For the folder of each spread backup that was deleted: the number up to which its heads are void.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub void_heads: BTreeMap<String, u64>,
    /// Backup records, by friend.
    #[serde(default, with = "by_subject")]
    pub backups: BTreeMap<Subject, BTreeMap<HomeName, BackupRecord>>,
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub backup_days: crate::backup_days::BackupDays,
    /// The backups that stay until a person releases them, the oldest first. No list is empty.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kept_backups: BTreeMap<ServiceName, Vec<crate::kept_backups::KeptBackup>>,
    /// The folders in the friends' vaults for the backups of services that had another name. Every other service has a
    /// folder of its own name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub backup_folders: BTreeMap<ServiceName, ServiceName>,
    /// Packed build contexts by their hex BLAKE3. Only the home's export and a migrated state have any here. All other
    /// contexts are files on the radiators.
    pub contexts: BTreeMap<String, SharedBytes>,
    /// The energy of each radiator, also of former members. Copies of the state share it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub energy: BTreeMap<NodeId, Arc<RadiatorLedger>>,
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub page: crate::page::PageRecords,
    /// Results of the last [`Command::Once`](crate::Command::Once) commands, oldest first, at most [`ONCE_MAX`].
    #[serde(default)]
    pub once: VecDeque<(u64, Outcome)>,
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub memory: Memory,
    /// When home.yaml was last applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_ms: Option<UnixMs>,
    /// The open problems, and what the household has been notified of.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub problems: BTreeMap<crate::problem::ProblemId, crate::problem::OpenProblem>,
    /// The last events, oldest first: see [`EVENTS_MAX`].
    pub events: VecDeque<Event>,
    pub next_event: u64,
    /// Events up to this number have gone into the outbox, or need no message.
    pub notified: u64,
    /// The events of the next message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outbox: Vec<Event>,
    /// The number of [reviews](crate::notification::review) that were applied.
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub reviews: u64,
}

impl Default for State {
    fn default() -> Self {
        Self {
            version: STATE_VERSION,
            format: FORMAT,
            home: None,
            generation: 1,
            generation_ms: 0,
            newer_generation: None,
            timing: Timing::default(),
            authority_pem: String::new(),
            keys: Keys::default(),
            members: BTreeMap::new(),
            next_node: 1,
            tokens: BTreeMap::new(),
            declared: None,
            time_zone: None,
            inherited_heating: Default::default(),
            has_warned_of_assistant: false,
            overrides: Overrides::default(),
            services: BTreeMap::new(),
            last_runs: BTreeMap::new(),
            repeated_jobs: BTreeMap::new(),
            completed_services: BTreeSet::new(),
            retired_epochs: BTreeMap::new(),
            part_versions: BTreeMap::new(),
            updates: BTreeMap::new(),
            web_auto_update: AutoUpdateRecord::default(),
            volumes: BTreeMap::new(),
            host_folders: BTreeMap::new(),
            removed_images: Vec::new(),
            spare_images: Vec::new(),
            former_replicas: BTreeMap::new(),
            rescued_replicas: BTreeMap::new(),
            rewound: BTreeMap::new(),
            volume_branches: BTreeMap::new(),
            backup_checks: Vec::new(),
            restores: BTreeMap::new(),
            restores_begun: 0,
            unrestored: BTreeMap::new(),
            address: Address::default(),
            lease_extension: LeaseExtension::default(),
            tie_round: None,
            tie_rounds_opened: 0,
            secrets: BTreeMap::new(),
            mail_accounts: BTreeMap::new(),
            mail: BTreeMap::new(),
            friends: BTreeMap::new(),
            parted: BTreeMap::new(),
            acme_account: None,
            site_records: BTreeMap::new(),
            mail_certificates: BTreeMap::new(),
            gateway_offer: None,
            pairing: None,
            kit: None,
            kit_change: None,
            void_heads: BTreeMap::new(),
            backups: BTreeMap::new(),
            backup_days: Default::default(),
            kept_backups: BTreeMap::new(),
            backup_folders: BTreeMap::new(),
            contexts: BTreeMap::new(),
            energy: BTreeMap::new(),
            page: Default::default(),
            once: VecDeque::new(),
            memory: Memory::default(),
            applied_ms: None,
            problems: BTreeMap::new(),
            events: VecDeque::new(),
            next_event: 1,
            notified: 0,
            outbox: Vec::new(),
            reviews: 0,
        }
    }
}

/// Serializes a map whose keys are not strings as a list of pairs.
mod by_subject {
    use super::{BTreeMap, BackupRecord, HomeName, Subject};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    type Map = BTreeMap<Subject, BTreeMap<HomeName, BackupRecord>>;

    pub fn serialize<S: Serializer>(map: &Map, serializer: S) -> Result<S::Ok, S::Error> {
        map.iter().collect::<Vec<_>>().serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Map, D::Error> {
        Vec::<(Subject, BTreeMap<HomeName, BackupRecord>)>::deserialize(deserializer).map(Map::from_iter)
    }
}

/// The home's keys: only public parts and hashes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// The number of the keys, which is raised with each replacement. An authority and a home key with the same number
    /// belong together.
    pub number: u64,
    /// The hex BLAKE3 of the home key with this number. It is empty for number 0, with which the home was founded.
    pub home_key_hash: String,
    /// The number of the home key under which the secrets are sealed; lower than `number` during a replacement.
    pub sealed_under: u64,
    /// Members that have stored their part of the current keys.
    pub holders: BTreeSet<NodeId>,
    /// The hex BLAKE3 of each member's public key. A certificate for another key is not accepted for that member,
    /// whoever signed it.
    pub members: BTreeMap<NodeId, String>,
}

/// A radiator or a witness of the home.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: RadiatorName,
    /// Where the other members reach its listener.
    pub address: SocketAddr,
    pub role: Role,
    /// Set by `thermidor off`.
    pub off: Option<Off>,
}

impl Member {
    /// Whether a person has turned it off in order to cut its power.
    pub fn is_powered_off(&self) -> bool {
        self.off.is_some_and(|off| off.power_off)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Heats, runs services and votes.
    Radiator,
    /// Only votes; has neither the home key nor the authority's key.
    Witness,
}

/// A radiator that should not heat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Off {
    /// When the radiator turns on again.
    pub until_ms: Option<UnixMs>,
    /// Whether the radiator also gives up its vote, because its power will be cut.
    pub power_off: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub expires_ms: UnixMs,
}

/// An applied home.yaml.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Declared {
    /// Raised with each `apply`.
    pub revision: u64,
    /// The YAML as given.
    pub text: String,
    pub spec: HomeSpec,
}

/// What people have changed with commands, on top of home.yaml.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Overrides {
    /// The targets set with `thermidor target`, in °C, by radiator.
    pub targets_c: BTreeMap<RadiatorName, f64>,
    /// When the targets set with `thermidor target --until` end.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub target_ends_ms: BTreeMap<RadiatorName, UnixMs>,
    /// The services stopped with `thermidor service stop`.
    #[serde(default)]
    pub stopped: BTreeSet<ServiceName>,
    /// The parts stopped with `thermidor stop APP/PART`. No set is empty.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stopped_parts: BTreeMap<ServiceName, BTreeSet<crate::spec::PartName>>,
    /// The commands that work on the volumes of apps, by random numbers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub holds: BTreeMap<u64, crate::app_hold::AppHold>,
    /// The mode set with `thermidor mode`.
    #[serde(default, skip_serializing_if = "crate::spec::is_default")]
    pub mode: crate::heat::ModeOverride,
    /// Radiators that heat only against frost, and keep their services.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub heat_off: BTreeSet<RadiatorName>,
}

impl Overrides {
    /// Returns the target that a person has set, in °C, unless it has ended. A target ends even without a majority.
    pub fn target_at(&self, radiator: &RadiatorName, now: UnixMs) -> Option<f64> {
        let has_ended = self.target_ends_ms.get(radiator).is_some_and(|end| *end <= now);
        if has_ended { None } else { self.targets_c.get(radiator).copied() }
    }
}

/// Where a service runs, and how it moves.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Service {
    /// Raised each time the service gets an active, even if it is the same one.
    pub epoch: u64,
    /// The only radiator that may run the service, or `None` if no radiator may.
    pub active: Option<NodeId>,
    /// What the active should do.
    pub phase: Phase,
    /// When the present active was chosen.
    pub since_ms: UnixMs,
    /// Where a person asked to move it (`thermidor move`), until the planner has done or refused that.
    #[serde(rename = "wish")]
    pub requested_move: Option<NodeId>,
    /// The times at which heat moved the service in the last 24 hours, at most 32 entries.
    pub moved_ms: Vec<UnixMs>,
    /// Radiators on which it crashed too often, and until when it avoids them.
    pub avoid: BTreeMap<NodeId, UnixMs>,
    /// A move that has stopped the service and ends with the next active.
    #[serde(default)]
    pub moving: Option<Moving>,
}

/// A version of a container's image. A tag such as `nextcloud:30` means a new version each time it is published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageVersion {
    /// The image as home.yaml names it, or the name of an image that the radiators build.
    pub image: String,
    /// The digest by which the registry keeps this version, or a mark of when the radiators were asked to rebuild it.
    pub version: String,
}

/// A move under way. It is part of the state so that a new leader can complete it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moving {
    /// The radiator on which the service was stopped.
    pub from: NodeId,
    /// Where it should go.
    pub to: Option<NodeId>,
    /// [`ActivationReason::Heat`], or [`ActivationReason::Planned`] if a person asked for the move, the radiator is
    /// off, or the service crashed on it.
    #[serde(rename = "why")]
    pub reason: ActivationReason,
}

/// What the active should do with a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    Run,
    /// Stop within the time limit, detach the volumes, then send [`crate::Command::Stopped`].
    Stop {
        /// The next active, if that is known.
        next: Option<NodeId>,
    },
}

/// A volume's settings, and where its replicas are.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Volume {
    /// The service that has the volume attached, or while none has, the service to which home.yaml gives it.
    pub service: ServiceName,
    /// The size of the device.
    pub size_bytes: u64,
    /// How it is stored. A shared or local folder has a "replica" on each radiator that may serve it, always in sync.
    #[serde(default)]
    pub driver: VolumeDriver,
    pub replicas_wanted: u32,
    /// With fewer in-sync replicas the volume is degraded.
    pub durability: u32,
    pub on_degraded: OnDegraded,
    /// TCP port of its volume process on every radiator.
    pub port: u16,
    /// Raised each time the volume gets an active, even if it is the same one.
    pub epoch: u64,
    /// The only radiator whose volume process may take writes.
    pub active: Option<NodeId>,
    /// The radiators that have a replica, each with the replica's identity.
    pub replicas: BTreeMap<NodeId, ReplicaId>,
    /// Radiators whose replica has every acknowledged write.
    pub in_sync: BTreeSet<NodeId>,
    /// Raised with every change of replicas or in-sync set; a command names the version it was computed from.
    pub set_version: u64,
    /// Replicas that may hold later writes than those in sync: after the whole home was off, the volume was served
    /// again before their radiators were reachable. They stay here, and their images on disk, until they are in sync or
    /// a person decides.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub passed_over: BTreeMap<NodeId, PassedOver>,
    /// The contents of an app's volume that have arrived or on which the app may have run, including former contents.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settled: BTreeMap<String, Arrival>,
}

impl Volume {
    /// Removes a replica, and returns whether it was in sync.
    pub(crate) fn lose_replica(&mut self, node: NodeId) -> bool {
        self.replicas.remove(&node);
        self.passed_over.remove(&node);
        self.in_sync.remove(&node)
    }

    /// Whether this radiator has the volume's only in-sync replica.
    pub(crate) fn is_only_on(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node) && self.in_sync.len() == 1
    }

    /// Whether it has replicas but was never attached, so that they hold nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.epoch == 0 && !self.driver.is_folder() && !self.replicas.is_empty()
    }

    /// Whether the volume's service must stop until enough replicas are in sync. It must with `on_degraded: stop`, if
    /// fewer than `durability` are.
    pub fn stops_its_service(&self) -> bool {
        self.on_degraded == OnDegraded::Stop && (self.in_sync.len() as u32) < self.durability
    }

    /// The images that have to be deleted if the volume is.
    pub(crate) fn images<'a>(&'a self, name: &'a VolumeName) -> impl Iterator<Item = RemovedImage> + 'a {
        self.replicas.iter().map(|(node, id)| RemovedImage {
            volume: name.clone(),
            node: *node,
            id: *id,
            driver: self.driver.clone(),
        })
    }
}

/// An image that has to be deleted, or that has to go with its volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedImage {
    pub volume: VolumeName,
    pub node: NodeId,
    pub id: ReplicaId,
    #[serde(default)]
    pub driver: VolumeDriver,
}

/// The floating address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// Raised with each new holder.
    pub epoch: u64,
    pub holder: Option<NodeId>,
}

/// A mail account made by the CLI.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailAccount {
    /// The password's SHA512-crypt hash, as Dovecot takes it.
    pub password_hash: String,
    pub aliases: BTreeSet<String>,
}

fn uses_volume(service: &ServiceSpec, volume: &VolumeName) -> bool {
    service.volumes.iter().any(|mount| mount.volume == *volume)
}

/// The service that uses a volume, according to a declaration.
pub fn declared_service_of<'a>(spec: &'a HomeSpec, volume: &VolumeName) -> Option<&'a ServiceName> {
    spec.services.iter().find(|(_, service)| uses_volume(service, volume)).map(|(name, _)| name)
}

impl State {
    pub fn spec(&self) -> Option<&HomeSpec> {
        self.declared.as_ref().map(|declared| &declared.spec)
    }

    /// What home.yaml says of a service.
    pub fn declared_service(&self, service: &ServiceName) -> Option<&ServiceSpec> {
        self.spec()?.services.get(service)
    }

    /// The radiator on which a service is active.
    pub fn active_radiator(&self, service: &ServiceName) -> Option<NodeId> {
        self.services.get(service)?.active
    }

    pub fn is_active_on(&self, service: &ServiceName, node: NodeId) -> bool {
        self.active_radiator(service) == Some(node)
    }

    /// The members without the witnesses.
    pub fn radiators(&self) -> impl Iterator<Item = (&NodeId, &Member)> {
        self.members.iter().filter(|(_, member)| member.role == Role::Radiator)
    }

    pub fn is_radiator(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.role == Role::Radiator)
    }

    /// A member's number by name.
    pub fn node(&self, name: &RadiatorName) -> Option<NodeId> {
        self.members.iter().find(|(_, member)| member.name == *name).map(|(id, _)| *id)
    }

    /// A member's name, or its number if it has left.
    pub fn name_of(&self, node: NodeId) -> String {
        self.members.get(&node).map_or_else(|| format!("member {node}"), |member| member.name.to_string())
    }

    /// Whether a person has turned the member off in order to cut its power.
    pub fn is_powered_off(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(Member::is_powered_off)
    }

    /// Returns the version that is on record for a part, whichever image that is of.
    pub(crate) fn pinned_image(&self, service: &ServiceName, part: &str) -> Option<&ImageVersion> {
        self.part_versions.get(service)?.get(part)
    }

    /// Like [`Self::agreed_version`] for a service's one container. A service that never ran begins with the version
    /// that another service runs of the same image.
    pub fn image_version(&self, service: &ServiceName, image: &str) -> Option<&str> {
        let version_of = |name: &ServiceName| self.agreed_version(name, WHOLE_SERVICE, image);
        let has_run = self.services.get(service)?.epoch > 0;
        match version_of(service) {
            None if !has_run => self.services.keys().find_map(version_of),
            agreed => agreed,
        }
    }

    /// Returns the version of an image that a part runs on every radiator, or `None` if none is agreed. A part without
    /// a version of its own has the version of another part with the same image.
    pub fn agreed_version(&self, service: &ServiceName, part: &str, image: &str) -> Option<&str> {
        let versions = self.part_versions.get(service)?;
        let app = self.declared_app(service);
        let others = app.into_iter().flat_map(|app| app.parts.keys()).filter_map(|other| versions.get(other));
        let agreed = versions.get(part).into_iter().chain(others).find(|agreed| agreed.image == image);
        agreed.map(|agreed| agreed.version.as_str())
    }

    /// The service to which home.yaml gives a volume.
    pub fn service_of_volume(&self, volume: &VolumeName) -> Option<&ServiceName> {
        self.spec().and_then(|spec| declared_service_of(spec, volume))
    }

    /// The volumes that home.yaml gives a service, attached yet or not. A service that left home.yaml keeps what it
    /// had.
    pub fn volumes_of<'a>(
        &'a self,
        service: &'a ServiceName,
    ) -> impl Iterator<Item = (&'a VolumeName, &'a Volume)> + 'a {
        let volumes: BTreeMap<&VolumeName, &Volume> = match self.declared_service(service) {
            Some(declared) => declared
                .volumes
                .iter()
                .filter_map(|mount| self.volumes.get_key_value(&mount.volume))
                .collect(),
            None => self.volumes.iter().filter(|(_, volume)| volume.service == *service).collect(),
        };
        volumes.into_iter()
    }

    /// The volumes that are attached for a service's present active. After a change of home.yaml they differ from
    /// [`State::volumes_of`] until the service has restarted.
    pub fn attached_volumes<'a>(
        &'a self,
        service: &'a ServiceName,
    ) -> impl Iterator<Item = (&'a VolumeName, &'a Volume)> + 'a {
        self.volumes.iter().filter(move |(_, volume)| volume.service == *service && volume.active.is_some())
    }

    /// Whether a service runs with other volumes than home.yaml gives it now.
    pub fn has_pending_volume_change(&self, service: &ServiceName) -> bool {
        let is_declared = self.declared_service(service).is_some();
        let is_active = self.active_radiator(service).is_some();
        let attached = self.attached_volumes(service).map(|(name, _)| name);
        is_declared && is_active && !attached.eq(self.volumes_of(service).map(|(name, _)| name))
    }

    /// Members that are in sync for every volume of a service; all radiators if it has none.
    pub fn members_with_data(&self, service: &ServiceName) -> BTreeSet<NodeId> {
        let mut members: BTreeSet<NodeId> = self.radiators().map(|(id, _)| *id).collect();
        for (_, volume) in self.volumes_of(service) {
            members.retain(|node| volume.in_sync.contains(node));
        }
        members
    }
}
