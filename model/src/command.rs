//! Commands that can be proposed to the home. Each one names what it was computed from (an epoch, a set version, a
//! revision), and [`crate::apply`] refuses it if that has changed.

use crate::auto_update::AutoUpdateChange;
use crate::backup::{BackupRecord, Subject};
use crate::energy_ledger::Ledger;
use crate::folder_observation::KnownFolder;
use crate::friends::{FriendIdentity, KitClaim, KitRecord, KitSplit, PairingInvitation, PublicKey};
use crate::mail::MailChange;
use crate::mail::own_certificate::OwnCertificate;
use crate::name::{HomeName, NodeId, RadiatorName, ReplicaId, ServiceName, UnixMs, VolumeName};
use crate::placement::{Hindrance, StartReason, StopReason};
pub use crate::refusal::Refusal;
use crate::replica::Position;
use crate::restore::RestoreOrder;
use crate::spec::{HomeSpec, PartName};
use crate::state::{ImageVersion, MailAccount, Off, Role, Sealed};
use crate::timing::Timing;
use crate::update::UpdateOrder;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    /// The proposer's wall clock. It is for people and for waits of minutes; safety never depends on it.
    pub at_ms: UnixMs,
    pub command: Command,
}

/// A change of the home's state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// The first entry of a home: its founder becomes member 1.
    Found {
        home: HomeName,
        radiator: RadiatorName,
        address: SocketAddr,
        /// The authority's certificate, as PEM.
        authority_pem: String,
        timing: Timing,
    },
    Invite {
        /// The BLAKE3 hash of the token's secret, in hex.
        token_hash: String,
        expires_ms: UnixMs,
    },
    /// Uses an invitation up and adds the member. Answered with [`Outcome::Joined`].
    Join {
        /// The BLAKE3 hash of the token's secret, in hex.
        token_hash: String,
        name: RadiatorName,
        address: SocketAddr,
        role: Role,
    },
    /// Removes a member for good. Refused if it alone has the latest data of a volume.
    Leave {
        node: NodeId,
    },
    /// A member's listener has a new address.
    Readdress {
        node: NodeId,
        address: SocketAddr,
    },
    /// Records a member's public key; refused if another one is recorded.
    PinKey {
        node: NodeId,
        /// The BLAKE3 hash of the member's public key, in hex.
        key: String,
    },
    /// `thermidor leave --stolen`, once the stolen radiator is removed: a new authority and a new home key, which the
    /// proposer has on its disk. Open invitations become void.
    ChangeKeys {
        /// The number of the keys from which the command was computed.
        number_was: u64,
        /// The new authority's certificate, as PEM.
        authority_pem: String,
        /// The BLAKE3 hash of the new home key, in hex.
        home_key_hash: String,
    },
    /// A member reports that it has stored its part of the keys with this number.
    HoldsKeys {
        node: NodeId,
        number: u64,
    },
    /// Replaces the secrets with the same ones, sealed under the home key with this number.
    Reseal {
        number: u64,
        /// The secrets from which the command was computed.
        secrets_was: BTreeMap<String, Sealed>,
        /// The same secrets, sealed again.
        secrets: BTreeMap<String, Sealed>,
    },
    /// `thermidor rescue`: raises the generation; members that are not in `remain` are removed.
    RaiseGeneration {
        /// The generation from which the command was computed.
        generation_was: u64,
        remain: Vec<NodeId>,
    },
    Declare {
        /// The revision from which the command was computed, or 0 for the first declaration.
        revision_was: u64,
        /// The YAML as given.
        text: String,
        spec: Box<HomeSpec>,
        /// Whether to keep the overrides made by the CLI. Otherwise those that the file names are cleared.
        keep_overrides: bool,
        /// The volumes whose devices can't grow to their declared size, each with the size that it has, in bytes. Only
        /// a size that was never reached can be taken back.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        not_grown: BTreeMap<VolumeName, u64>,
        /// The values for the placeholders in `text` and `spec`, and the source files, by the names of their secrets.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        sealed: BTreeMap<String, Sealed>,
    },
    /// Replaces the stored declaration by the same one, with placeholders for what it had in clear.
    SealDeclaration {
        declared: Box<crate::state::Declared>,
        /// The values for all of its placeholders.
        values: Sealed,
    },
    /// `thermidor off`. Refused if the radiator alone has the latest data of a volume.
    Off {
        node: NodeId,
        off: Off,
    },
    On {
        node: NodeId,
    },
    /// Sets a radiator's target, for `thermidor target`. A target of `None` clears the override.
    Target {
        /// This may be a radiator that has not joined yet.
        radiator: RadiatorName,
        celsius: Option<f64>,
    },
    /// Sets a target that ends by itself, for `thermidor target --until`.
    TargetUntil {
        radiator: RadiatorName,
        celsius: f64,
        until_ms: UnixMs,
    },
    /// Clears the targets that have ended.
    EndTargets,
    /// Records a person's request to move a service to this radiator.
    #[serde(rename = "Wish")]
    RequestMove {
        service: ServiceName,
        to: NodeId,
    },
    /// Sets the home's mode, for `thermidor mode`.
    SetMode {
        mode: crate::heat::ModeOverride,
    },
    /// Stops or starts a service, for `thermidor service stop` and `service start`.
    SetStopped {
        service: ServiceName,
        stopped: bool,
    },
    SetPartStopped {
        app: ServiceName,
        part: crate::spec::PartName,
        stopped: bool,
    },
    /// `thermidor restart` has these jobs of an app run at their next start, although they have completed. Their
    /// radiator clears `due` once it has deleted their records. For a service that is a job itself, `jobs` is empty.
    RepeatJobs {
        app: ServiceName,
        jobs: std::collections::BTreeSet<crate::spec::PartName>,
        due: bool,
    },
    /// A radiator has started a container of a service in this epoch.
    #[serde(rename = "NoteRun")]
    RecordRun {
        service: ServiceName,
        node: NodeId,
        epoch: u64,
    },
    /// The active reports that a job service has exited with code 0, and that its writes are on the replicas.
    #[serde(rename = "NoteCompletion")]
    RecordCompletion {
        service: ServiceName,
        run: crate::completion::JobRun,
    },
    HoldApp {
        id: u64,
        hold: crate::app_hold::AppHold,
    },
    ReleaseApp {
        id: u64,
    },
    /// A radiator has found that a service's image declares these folders as `VOLUME`.
    AddUnnamedFolders {
        service: ServiceName,
        folders: BTreeSet<String>,
        /// The size that the volume needs for the files that the service has in them already.
        size_min_bytes: u64,
    },
    /// The active reports the version of an image, which all radiators run from then on.
    AgreeImageVersion {
        service: ServiceName,
        /// The epoch in which the service runs.
        epoch: u64,
        /// The part that has the image, or [`WHOLE_SERVICE`](crate::update::WHOLE_SERVICE).
        part: PartName,
        image: ImageVersion,
    },
    /// `thermidor apply --pull`: all radiators change to these versions.
    SetImageVersions {
        images: BTreeMap<ServiceName, ImageVersion>,
    },
    /// A step of an update, as of `thermidor update`.
    Update {
        service: ServiceName,
        order: UpdateOrder,
    },
    /// A member reports that its switch to a release of Thermidor has ended.
    #[serde(rename = "NoteUpgrade")]
    RecordUpgrade {
        node: NodeId,
        release: String,
        /// `None` if the member runs that release now.
        error: Option<String>,
    },
    /// A move that a person asked for is done, or given up.
    #[serde(rename = "ForgetWish")]
    ForgetMoveRequest {
        service: ServiceName,
        /// The radiator that was asked for.
        to: NodeId,
        /// Why the move was given up, or `None` if it is done.
        #[serde(default)]
        #[serde(rename = "why")]
        hindrance: Option<Hindrance>,
    },
    SetSecret {
        name: String,
        /// The sealed value, or `None` to remove the secret.
        sealed: Option<Sealed>,
    },
    /// Sets or removes an account, for `thermidor mail account add|password|rm`.
    SetMailAccount {
        service: ServiceName,
        account: String,
        /// The account, or `None` to remove it.
        value: Option<MailAccount>,
        /// Whether a new account may have the mailbox of a removed one.
        reopen: bool,
    },
    /// Changes a record of a mail service.
    Mail {
        service: ServiceName,
        change: Box<MailChange>,
    },
    /// Gives a service a new active and raises its epoch and those of its volumes. Answered with [`Outcome::Epoch`].
    /// Refused unless the service's epoch is `epoch_was` and `to` is in sync for each of its volumes.
    Activate {
        service: ServiceName,
        /// The epoch in which the command was decided.
        epoch_was: u64,
        /// The new active; may be the old one, after a crash or a reboot.
        to: NodeId,
        /// The set version of each volume, from which the command was decided.
        sets: BTreeMap<VolumeName, u64>,
        #[serde(rename = "why")]
        cause: ActivationReason,
        reason: StartReason,
    },
    /// Asks the active to stop, for a move or because the service was removed.
    Stop {
        service: ServiceName,
        /// The epoch in which the command was decided.
        epoch_was: u64,
        /// The next active, if that is known.
        next: Option<NodeId>,
        reason: StopReason,
    },
    /// The active reports that the container has ended, the volumes are flushed and detached, and the lease is
    /// released. The service then has no active.
    Stopped {
        service: ServiceName,
        /// The epoch that ended.
        epoch_was: u64,
        /// The sender, which must be the active.
        node: NodeId,
    },
    /// The service crashed too often on a radiator: avoid it for a while.
    Avoid {
        service: ServiceName,
        /// The epoch in which it crashed.
        epoch_was: u64,
        node: NodeId,
        until_ms: UnixMs,
    },
    /// Adds a replica of a volume. It is not in sync yet, unless it is the very first.
    AddReplica {
        volume: VolumeName,
        /// The set version from which the command was computed.
        set_was: u64,
        node: NodeId,
        /// A new identity.
        id: ReplicaId,
    },
    /// Removes a replica for good. Refused for the last one in sync.
    RemoveReplica {
        volume: VolumeName,
        /// The set version from which the command was computed.
        set_was: u64,
        node: NodeId,
    },
    /// A replica has finished its resync and joins the in-sync set. Answered with [`Outcome::Set`].
    JoinSet {
        volume: VolumeName,
        /// The epoch in which the command was computed.
        epoch: u64,
        /// The set version from which the command was computed.
        set_was: u64,
        node: NodeId,
        id: ReplicaId,
    },
    /// A replica is unreachable or failed and leaves the in-sync set. Refused for the last one. Answered with
    /// [`Outcome::Set`].
    DropFromSet {
        volume: VolumeName,
        /// The epoch in which the command was computed.
        epoch: u64,
        /// The set version from which the command was computed.
        set_was: u64,
        node: NodeId,
        /// The position of the image that is served, if the replica may hold later writes than that image. For a
        /// replica that has left the set already, it means that the replica does hold them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        passed_over_at: Option<Position>,
    },
    /// `thermidor volume promote --accept-loss`: this replica alone becomes the in-sync set.
    Promote {
        volume: VolumeName,
        /// The epoch in which the command was computed.
        epoch: u64,
        /// The set version from which the command was computed.
        set_was: u64,
        node: NodeId,
        /// Where that radiator's replicas of the service's volumes are, for the comparison with the backups.
        positions: BTreeMap<VolumeName, Position>,
    },
    /// The active reports that these contents of an app's volume are copied, and durable.
    DataArrived {
        app: ServiceName,
        /// The volume's epoch in which the active has observed that.
        epoch: u64,
        contents: BTreeSet<String>,
    },
    /// `thermidor volume rm`. Refused while a service uses the volume.
    RemoveVolume {
        volume: VolumeName,
    },
    /// A radiator reports that the image of a removed volume is gone from its disk.
    ImageRemoved {
        volume: VolumeName,
        node: NodeId,
        id: ReplicaId,
    },
    Restore {
        service: ServiceName,
        order: RestoreOrder,
    },
    /// Gives the floating address to another radiator.
    HoldAddress {
        /// The epoch in which the command was decided.
        epoch_was: u64,
        /// The next holder, or `None` if no radiator is to have the address.
        to: Option<NodeId>,
    },
    /// Records something that a radiator has observed or done.
    Record {
        fact: Box<crate::event::Fact>,
    },
    /// Follows the problems that the home has now, and fills the outbox.
    Review {
        review: Box<crate::notification::Review>,
    },
    /// A channel has taken the events of the outbox that have these numbers.
    Delivered {
        numbers: Vec<u64>,
    },
    /// Changes nothing. It is used to measure a write, or to prove that a majority responds.
    Put {
        /// Any bytes; they are not stored in the state.
        #[serde(with = "crate::base64_bytes")]
        value: Vec<u8>,
    },
    /// `thermidor friend invite`: a new pairing code, which replaces the last one.
    InviteFriend {
        invitation: PairingInvitation,
    },
    /// Somebody tries the pairing code. Refused unless it is the first guess, and in time.
    BurnPairing {
        id: u64,
    },
    /// A home was paired by code. It becomes a friend once the words are confirmed.
    MeetFriend {
        home: HomeName,
        identity: FriendIdentity,
        /// Four words that both people compare.
        words: [String; 4],
    },
    /// `thermidor friend confirm`: both people see the same words.
    ConfirmFriend {
        home: HomeName,
        /// The words that were compared.
        words: [String; 4],
    },
    RemoveFriend {
        /// May be a former friend, to delete what it kept here.
        home: HomeName,
        /// Also delete the backups that it kept in this home's vault.
        delete_data: bool,
    },
    /// A friend has new addresses.
    ReaddressFriend {
        home: HomeName,
        /// The addresses as host and port, the best first.
        addresses: Vec<String>,
    },
    /// Sets a secret that the home makes itself, unless another radiator has done so since `was` was read.
    ReplaceSecret {
        name: String,
        was: Option<Sealed>,
        sealed: Sealed,
    },
    /// Sets the home's own certificate for a mail host, in place of the one that was issued at `issued_was_ms`.
    SetMailCertificate {
        host: String,
        issued_was_ms: Option<UnixMs>,
        certificate: Box<OwnCertificate>,
        /// The certificate with its key.
        sealed: Sealed,
    },
    /// Records the URL of the web server's ACME account.
    #[serde(rename = "NoteAcmeAccount")]
    RecordAcmeAccount {
        url: String,
    },
    /// Records which DNS records at a name are the home's own from now on. `own` is `None` if none is.
    #[serde(rename = "NoteSiteRecords")]
    RecordSiteRecords {
        name: String,
        own: Option<crate::site_dns::OwnRecords>,
    },
    /// Records what the home's gateway offers to do for the home.
    #[serde(rename = "HearGateway")]
    RecordGatewayOffer {
        offer: crate::gateway::GatewayOffer,
    },
    /// A friend reports a higher generation than the known one.
    #[serde(rename = "HearGeneration")]
    RecordFriendGeneration {
        home: HomeName,
        generation: u64,
    },
    /// `thermidor friend confirm`, for a home that was recovered or rescued.
    ConfirmGeneration {
        home: HomeName,
        generation: u64,
    },
    /// Sets the home's recovery kit.
    SetKit {
        /// The signing key of the kit that it replaces.
        was: Option<PublicKey>,
        record: KitRecord,
        /// The kit's entropy, sealed as [`crate::friends::KIT_SECRET`].
        sealed: Sealed,
    },
    /// The kit was printed, tried or split.
    #[serde(rename = "NoteKit")]
    RecordKit {
        /// When it was printed.
        printed_ms: Option<UnixMs>,
        /// When it was tried.
        rehearsed_ms: Option<UnixMs>,
        /// How it was split, and when.
        #[serde(default)]
        split: Option<KitSplit>,
    },
    /// `thermidor kit replace`: a new kit. All friends accept only the old one for now.
    ReplaceKit {
        /// The signing key of the kit that it replaces.
        was: PublicKey,
        record: KitRecord,
        /// The new kit's entropy, sealed as [`crate::friends::KIT_SECRET`].
        sealed: Sealed,
        /// The old kit's entropy, sealed as [`crate::friends::OLD_KIT_SECRET`].
        before: Box<Sealed>,
        /// All friends, with the words that their person must see.
        waiting: BTreeMap<HomeName, [String; 4]>,
    },
    /// A friend's vault has received the announcement of the kit with this key.
    AnnouncedKit {
        friend: HomeName,
        /// The new kit's signing key.
        key: PublicKey,
    },
    /// A friend has accepted the kit with this key: connections and repositories there now use it.
    TookKit {
        friend: HomeName,
        /// The new kit's signing key.
        key: PublicKey,
    },
    /// The kit with this key opens a spread backup.
    KitOpensSpread {
        /// The [`State::backup_folder`](crate::state::State::backup_folder) of the subject, which outlasts a rename.
        folder: String,
        /// The new kit's signing key.
        key: PublicKey,
    },
    /// A friend reports a new kit, signed with the known one.
    #[serde(rename = "HearKit")]
    RecordFriendKit {
        home: HomeName,
        claim: KitClaim,
    },
    /// `thermidor friend confirm`, for a home whose kit was replaced.
    ConfirmKit {
        home: HomeName,
        /// The words that were compared.
        words: [String; 4],
    },
    /// The result of a backup or a test restore, from the radiator that ran it.
    #[serde(rename = "NoteBackup")]
    RecordBackup {
        subject: Subject,
        friend: HomeName,
        /// The record when the work began.
        was: Box<BackupRecord>,
        /// The record now.
        record: Box<BackupRecord>,
    },
    /// Keeps backups of a service, or releases them.
    KeepBackups {
        service: ServiceName,
        order: crate::kept_backups::KeepOrder,
    },
    /// A radiator reports the energy that it has counted beyond its ledger in the state.
    #[serde(rename = "NoteEnergy")]
    RecordEnergy {
        node: NodeId,
        ledger: Ledger,
    },
    /// This home was recovered or rescued elsewhere; the proposer has verified the notice, which the recovery kit has
    /// signed. All services stop, and none starts.
    StandDown {
        generation: u64,
        /// When that generation began, by its own clock; 0 if unknown.
        since_ms: UnixMs,
        /// The friend whose vault passed the notice on.
        from: HomeName,
    },
    /// A command that its proposer may send again if the answer is lost: it is applied once.
    Once {
        /// A random number that identifies this command.
        number: u64,
        /// Any command but another `Once`.
        command: Box<Command>,
    },
    /// `thermidor resume --kit-was-stolen`: services run again although that generation exists.
    Overrule {
        generation: u64,
    },
    /// A step of the web server's security update.
    WebAutoUpdate {
        service: ServiceName,
        change: AutoUpdateChange,
    },
    /// Switches a radiator's heat off, except against frost, or on again.
    SetHeat {
        radiator: RadiatorName,
        on: bool,
    },
    /// Sets the zone that `time_zone:` names, or the first zone of a home that names none.
    SetTimeZone {
        zone: crate::time_zone::HomeTimeZone,
        /// The radiators whose schedules have so far followed another zone.
        moved: Vec<RadiatorName>,
    },
    /// Tells the household, once, that `mqtt:` should say whether Home Assistant is wanted.
    #[serde(rename = "TellOfHomeAssistant")]
    NotifyOfHomeAssistant,
    ExtendLeases {
        number: u64,
    },
    EndLeaseExtension {
        number: u64,
    },
    Page {
        change: crate::page::PageChange,
    },
    /// Records what is known of an app's folder under `host:`.
    #[serde(rename = "NoteHostFolder")]
    RecordHostFolder {
        app: ServiceName,
        path: String,
        /// The record from which the command was computed.
        was: Option<KnownFolder>,
        now: KnownFolder,
        /// The radiator on which a person ran `thermidor service accept-folders`.
        accepted_on: Option<NodeId>,
    },
    /// Opens the next round at the declared tie-breaker. Refused while one is open.
    OpenTieRound {
        /// The only voter.
        preferred: NodeId,
        other: NodeId,
        nonce: u64,
    },
    /// Ends a round whose stand-in does not vote.
    CloseTieRound {
        number: u64,
    },
}

/// Why a service gets a new active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActivationReason {
    Start,
    Heat,
    /// A person asked for it, or the old radiator is off.
    Planned,
    /// The active's lease ended and its radiator is unreachable: it leaves the in-sync sets as well.
    Failover,
    /// The active's lease ended, and its radiator is reachable but can't serve. This is also used if the new active
    /// first has to ask the old one whether it holds later writes.
    Unfit,
    /// The active lost its lease and gets it again.
    Again,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    Joined(NodeId),
    Epoch(u64),
    /// The new set version.
    Set(u64),
    Refused(Refusal),
}

impl Command {
    /// Returns the command that a [`Command::Once`] wraps, or any other command as it is.
    pub fn inner(&self) -> &Self {
        match self {
            Self::Once { command, .. } => command,
            command => command,
        }
    }
}

/// Shows only the name of the command's variant.
impl std::fmt::Display for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = format!("{:?}", self.command.inner());
        f.write_str(text.split([' ', '{']).next().unwrap_or_default())
    }
}
