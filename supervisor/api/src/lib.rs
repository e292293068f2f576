//! Requests of the command line to the local daemon, and its replies: one JSON line each way over a Unix socket, and
//! several lines back for a request that is followed.

#![forbid(unsafe_code)]

pub mod advice;
pub mod backup_change;
pub mod backups;
pub mod client;
pub mod energy;
pub mod format;
pub mod friends;
pub mod leader_view;
pub mod mail;
pub mod peers;
pub mod recovery;
pub mod refusal;
pub mod restores;
pub mod scrub;
pub mod sources;
pub mod status;
pub mod updates;
pub mod upgrade;

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::backup::Subject;
use thermidor_model::base64_bytes::SharedBytes;
use thermidor_model::energy_ledger::CalendarMonth;
use thermidor_model::name::HomeName;
use thermidor_model::restore::RestoreOptions;
use thermidor_model::spec::HomeSpec;
use thermidor_model::{NodeId, RadiatorName, ServiceName, SnapshotName, VolumeName};

/// Longest line that either side accepts, bytes: a declaration with its build contexts fits.
pub const LINE_MAX: usize = 32 << 20;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum Request {
    /// The state of the whole home: [`status::HomeStatus`].
    Status,
    /// Why a service runs where it does: [`status::Explanation`].
    Explain {
        service: ServiceName,
    },
    /// What the heat was good for and what it cost: [`energy::EnergyReport`].
    Energy {
        /// `None`: all that are kept.
        month: Option<CalendarMonth>,
    },
    /// The replicated state as applied on this member, with the declaration opened as far as this member can.
    State,
    /// What the last `apply` has read: [`sources::SourceFiles`], if the home has kept that.
    Sources,
    /// Replaces the home's declaration.
    Apply {
        /// Revision of the declaration that the user saw; the request fails if another one was applied since.
        revision_was: u64,
        text: String,
        spec: Box<HomeSpec>,
        keep_overrides: bool,
        /// Packed build contexts that this radiator does not have yet, by hash.
        contexts: BTreeMap<String, SharedBytes>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sources: Option<Box<sources::SourceFiles>>,
    },
    /// Copies data into an app's volume: the connection goes on with the messages of a copy.
    CopyData {
        app: ServiceName,
    },
    /// Changes every service to the newest version of its image; the replies are lines of progress.
    RenewImages,
    /// Looks for newer images, or begins, ends or shows an update.
    Update {
        ask: updates::UpdateRequest,
    },
    /// Lets this member look for another one at an address.
    TryAddress {
        radiator: RadiatorName,
        ip: std::net::IpAddr,
        /// `None`: the port that it had.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        port: Option<u16>,
    },
    /// Creates a token with which a machine can join.
    Invite {
        /// How long the token is valid, s.
        ttl_s: u64,
    },
    /// The same for a machine that may only be a witness.
    InviteWitness {
        ttl_s: u64,
    },
    /// Compares clocks with the other members, which also try these ports of this machine: [`peers::PeerReport`].
    CheckPeers {
        ports: Vec<u16>,
    },
    /// The short code for the token that this radiator created last; `null`: there is none.
    JoinCode,
    /// Removes a member.
    Leave {
        radiator: RadiatorName,
    },
    /// Removes a stolen member and replaces the keys that are on its disk: [`status::RemovedStolenRadiator`].
    LeaveStolen {
        radiator: RadiatorName,
    },
    /// Moves a radiator's services away, then stops heating with it.
    Off {
        radiator: RadiatorName,
        /// When it is switched on again, Unix ms.
        until_ms: Option<u64>,
        /// Gives up the vote, because the power will be cut.
        power_off: bool,
    },
    On {
        radiator: RadiatorName,
    },
    /// Overrides a radiator's target temperature.
    Target {
        radiator: RadiatorName,
        /// °C; `None` clears it.
        celsius: Option<f64>,
    },
    /// Sets the mode of the whole home.
    SetMode {
        mode: thermidor_model::heat::ModeOverride,
    },
    Move {
        service: ServiceName,
        radiator: RadiatorName,
    },
    /// Stops a service until a person starts it again, or starts it.
    SetStopped {
        service: ServiceName,
        stopped: bool,
    },
    /// Takes an app's folders under `host:` as they are on this radiator. Answered with a sentence for each change.
    AcceptFolders {
        app: ServiceName,
    },
    SetSecret {
        name: String,
        /// `None` deletes the secret.
        value: Option<String>,
    },
    /// Names of all secrets.
    Secrets,
    /// The root certificate for the names of the LAN, PEM, if the home has one.
    WebAuthority,
    /// Adds a mail account, or changes its password or aliases.
    MailAccount {
        service: ServiceName,
        account: String,
        /// New password; `None` with `remove: false` keeps the old one.
        password: Option<String>,
        /// Other local parts whose mail it receives; `None` keeps the old ones.
        aliases: Option<Vec<String>>,
        /// Deletes the account.
        remove: bool,
    },
    /// Mail accounts, from home.yaml and from the command line.
    MailAccounts {
        service: ServiceName,
    },
    Mail {
        service: ServiceName,
        ask: mail::MailRequest,
    },
    /// Continues with an older replica; everything written later is lost.
    Promote {
        volume: VolumeName,
        radiator: RadiatorName,
    },
    /// The state of all backups: [`backups::BackupList`].
    Backups,
    /// Makes a backup, reads part of one back, or tests its restore: [`backups::StartedTasks`].
    RunBackup {
        /// `None`: everything that home.yaml backs up.
        subject: Option<Subject>,
        /// `None`: all friends that home.yaml names for it.
        to: Option<HomeName>,
        task: backups::BackupTask,
    },
    /// Deletes or repairs backups: [`backups::StartedTasks`].
    ChangeBackups(backup_change::ChangeRequest),
    /// Starts a comparison of a volume's replicas, or a check of the last copy if that has failed:
    /// [`scrub::StartedCheck`].
    CheckVolume {
        volume: VolumeName,
        /// The radiator whose failed replica is checked; needed if several have failed.
        #[serde(default)]
        on: Option<RadiatorName>,
        /// Use the last copy again even if parts of it are lost.
        #[serde(default)]
        accept_loss: bool,
    },
    /// The check of a failed replica: `ImageCheck`.
    ImageCheck {
        volume: VolumeName,
        node: NodeId,
    },
    /// Deletes a volume and its images on every radiator.
    RemoveVolume {
        volume: VolumeName,
    },
    /// Frees the disk space that a volume's file system does not use: [`status::Trimmed`].
    Trim {
        volume: VolumeName,
    },
    /// Lists or changes the snapshots of a volume: [`status::SnapshotList`].
    Snapshot {
        volume: VolumeName,
        /// `None`: the daemon chooses the radiator.
        on: Option<RadiatorName>,
        order: SnapshotCommand,
    },
    /// Creates a code with which another home becomes a friend: [`friends::FriendInvitation`].
    InviteFriend {
        /// How long the code is valid, s.
        ttl_s: u64,
        /// What this home will call the other one; `None`: by its own name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<HomeName>,
    },
    /// Pairs with the home that created the code: [`friends::PairedHome`].
    AcceptFriend {
        code: String,
        /// Addresses of the other home, tried in turn.
        addresses: Vec<String>,
        /// What this home will call the other one; `None`: by its own name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<HomeName>,
    },
    /// All friends: [`friends::FriendList`].
    Friends {
        /// Connects to each friend to see whether it is reachable.
        look: bool,
    },
    /// Confirms a friend after both people read the same words.
    ConfirmFriend {
        home: HomeName,
        words: [String; 4],
    },
    /// Confirms that a friend's home was recovered or rescued by its own people.
    ConfirmGeneration {
        home: HomeName,
        /// The generation that the friend reports.
        generation: u64,
    },
    /// Confirms that a friend's recovery kit was replaced by its own people.
    ConfirmKit {
        home: HomeName,
        /// Words that identify the new kit, as the friend's person read them.
        words: [String; 4],
    },
    /// Restarts this home's services although a thief created a later generation of it.
    Resume,
    /// Changes a friend's addresses.
    ReaddressFriend {
        home: HomeName,
        /// The preferred one first.
        addresses: Vec<String>,
    },
    /// Removes a friend.
    RemoveFriend {
        home: HomeName,
        /// Also deletes its backups here; `home` may then be a friend that was removed before.
        #[serde(default)]
        delete_data: bool,
    },
    /// All backups of a service, as the friends list them: [`restores::BackupHistory`].
    BackupHistory {
        subject: Subject,
    },
    /// The backup that a restore would use: [`restores::FoundBackup`]; `null`: that can't be told now.
    FindBackup {
        service: ServiceName,
        wish: RestoreOptions,
    },
    /// Starts a restore of a service, or decides about one.
    Restore {
        service: ServiceName,
        ask: RestoreRequest,
    },
    /// Restores a service's files into a folder of this radiator; the replies are lines of progress.
    RestoreTo {
        service: ServiceName,
        wish: RestoreOptions,
        /// An absolute path.
        dir: std::path::PathBuf,
    },
    /// The recovery kit's page and words; creates the kit if there is none: [`recovery::KitPrint`].
    PrintKit,
    /// Replaces the recovery kit: [`recovery::KitReplaced`].
    ReplaceKit,
    /// Splits the recovery kit into shares, one page for each person: [`recovery::KitShares`].
    SplitKit {
        among: Vec<String>,
        /// Number of shares that are enough to recover the home.
        needed: usize,
    },
    /// A service's log, line by line.
    Logs {
        service: ServiceName,
        /// Of an app; `None`: all its parts.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        part: Option<String>,
        follow: bool,
        /// Number of lines from the end of the log.
        tail: u32,
    },
    /// Events of the home, as lines of [`status::EventLine`].
    Events {
        follow: bool,
    },
    /// One step of an upgrade.
    Upgrade {
        /// `None`: this member.
        radiator: Option<RadiatorName>,
        step: upgrade::UpgradeStep,
    },
    /// One linearizable write of `value`, answered once a majority has it.
    Put {
        value: String,
    },
}

/// What to do with a volume's snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotCommand {
    List,
    Take { name: SnapshotName },
    Mount { name: SnapshotName },
    Unmount { name: SnapshotName },
    Remove { name: SnapshotName },
}

/// What to do about a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreRequest {
    Begin {
        wish: RestoreOptions,
    },
    /// Put the files from before the restore back.
    Undo,
    /// Delete the files from before the restore.
    Keep,
    /// Stop the restore before it changes anything.
    Cancel,
}

/// A reply of the daemon; a request that is followed has several.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// The result; the last reply.
    Ok(serde_json::Value),
    /// One line of a log, or of progress.
    Line(String),
    Refused(CommandError),
}

/// An error as the command line prints it, and the exit code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct CommandError {
    /// What happened, to what.
    pub text: String,
    /// What to do next, with the command to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// 1 refused or failed, 2 wrong usage, 3 no quorum.
    pub exit: u8,
}

impl CommandError {
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), hint: None, exit: 1 }
    }

    pub fn no_quorum(text: impl Into<String>) -> Self {
        Self { text: text.into(), hint: None, exit: 3 }
    }

    pub fn is_no_quorum(&self) -> bool {
        self.exit == 3
    }

    /// Adds what to do next.
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}
