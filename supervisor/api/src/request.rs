//! The table of the command line's requests, each with the type of its response.

use crate::backups::{self, BackupList, BackupTask, ChangeRequest, FoundBackup, PreparedPlace, StartedTasks};
use crate::energy::EnergyReport;
use crate::friends::{FriendInvitation, FriendList, PairedHome};
use crate::mail::MailRequest;
use crate::page::logins::{LoginList, PageInvitation};
use crate::peers::PeerReport;
use crate::recovery::{KitPrint, KitReplaced, KitShares};
use crate::response::{Done, TypedRequest, requests};
use crate::scrub::StartedCheck;
use crate::sources::SourceFiles;
use crate::status::{AccountLine, Explanation, HomeStatus, RemovedStolenRadiator, SnapshotList, Trimmed};
use crate::updates::UpdateRequest;
use crate::upgrade::UpgradeStep;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::backup::Subject;
use thermidor_model::base64_bytes::SharedBytes;
use thermidor_model::energy_ledger::CalendarMonth;
use thermidor_model::kept_backups::KeptBackup;
use thermidor_model::name::HomeName;
use thermidor_model::page::PageRole;
use thermidor_model::restore::RestoreOptions;
use thermidor_model::spec::{BackupPlaceSpec, HomeSpec};
use thermidor_model::tie_breaker::TiePlace;
use thermidor_model::{NodeId, RadiatorName, ServiceName, SnapshotName, VolumeName};

/// A target whose temperature or end the home has chosen.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct SetTarget {
    pub celsius: f64,
    pub until_ms: Option<u64>,
}

requests! {
    #[serde(tag = "do", rename_all = "kebab-case")]
    pub enum Request {
        /// The state of the whole home.
        Status -> HomeStatus,
        /// The processor time, memory and disk space that the services use.
        Usage -> crate::usage::HomeUsage,
        /// How the workers of this member's daemon are doing.
        Workers -> Vec<thermidor_worker::WorkerStatus>,
        /// What fills the disks of a radiator, or of this one if none is given.
        Disks { radiator: Option<RadiatorName> } -> crate::usage::DiskSurvey,
        /// Why a service runs where it does.
        Explain { service: ServiceName } -> Explanation,
        /// What the heat was good for and what it cost.
        Energy {
            /// `None` for all months that are kept.
            month: Option<CalendarMonth>,
        } -> EnergyReport,
        /// A radiator's temperatures and heat from a time on, for [`crate::history::CHUNK_MS`] at most.
        History { radiator: RadiatorName, from_ms: u64, until_ms: u64 } -> crate::history::HistoryChunk,
        /// The replicated state as applied on this member, with the declaration opened as far as this member can.
        State -> thermidor_model::State,
        /// What the last `apply` has read, if the home has kept that.
        Sources -> Option<SourceFiles>,
        /// What an export from this radiator is made of, with the service's secrets in clear.
        Export { service: ServiceName } -> crate::export::ExportResponse,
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
            sources: Option<Box<SourceFiles>>,
        } -> Done,
        /// Copies data into an app's volume: the connection goes on with the messages of a copy.
        CopyData { app: ServiceName } -> (),
        /// Changes every service to the newest version of its image; the replies are lines of progress.
        RenewImages -> (),
        /// Runs a command in a service: the connection goes on with the messages of [`crate::command_stream`].
        Attach -> (),
        Update {
            #[serde(rename = "ask")]
            request: UpdateRequest,
        },
        /// Lets this member look for another one at an address.
        TryAddress {
            radiator: RadiatorName,
            ip: std::net::IpAddr,
            /// `None`: the port that it had.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            port: Option<u16>,
        } -> (),
        /// Creates a token with which a machine can join.
        Invite {
            /// How long the token is valid.
            ttl_s: u64,
        } -> String,
        /// Like `Invite`, for a machine that may only be a witness.
        InviteWitness { ttl_s: u64 } -> String,
        /// Compares clocks with the other members, which also try these ports of this machine.
        CheckPeers { ports: Vec<u16> } -> PeerReport,
        /// The short code for the token that this radiator created last; `None`: there is none.
        JoinCode -> Option<String>,
        /// Removes a member.
        Leave { radiator: RadiatorName } -> Done,
        /// Removes a stolen member and replaces the keys that are on its disk.
        LeaveStolen { radiator: RadiatorName } -> RemovedStolenRadiator,
        /// Moves a radiator's services away, then stops heating with it.
        Off {
            radiator: RadiatorName,
            /// When it is switched on again, Unix ms.
            until_ms: Option<u64>,
            /// Gives up the vote, because the power will be cut.
            power_off: bool,
        } -> Done,
        /// The services that would not leave a radiator after `Off`.
        Staying { radiator: RadiatorName, power_off: bool } -> Vec<ServiceName>,
        On { radiator: RadiatorName } -> Done,
        /// Overrides a radiator's target temperature.
        Target {
            radiator: RadiatorName,
            /// °C; `None` clears it.
            celsius: Option<f64>,
        } -> Done,
        /// Overrides a radiator's target temperature for a while.
        TargetUntil { radiator: RadiatorName, celsius: f64, until_ms: u64 } -> Done,
        /// Overrides a radiator's target temperature until the schedule's next step. Without a schedule it stays.
        Dial { radiator: RadiatorName, celsius: f64 } -> SetTarget,
        /// Makes a room or a tank warmer for a while.
        Boost { radiator: RadiatorName, until_ms: u64 } -> SetTarget,
        /// Switches a radiator's heat, and leaves its services where they are.
        SetHeat { radiator: RadiatorName, on: bool } -> Done,
        /// What the sensors of one radiator, or of all, have said last.
        TestSensors { radiator: Option<RadiatorName> } -> Vec<crate::sensors::RadiatorSensors>,
        /// How a command reaches the server of jobs.
        Jobs -> crate::jobs::JobsAccess,
        /// Sends a test message by each channel of `notify:`.
        NotifyTest -> Vec<crate::notify::ChannelTest>,
        /// Sends a test message to a topic that was typed on the web page. Answered with the URL to keep.
        TryNtfy { url: String, token: Option<String> } -> String,
        /// Sets the mode of the whole home.
        SetMode { mode: thermidor_model::heat::ModeOverride } -> Done,
        Move { service: ServiceName, radiator: RadiatorName } -> Done,
        /// A sentence for each service whose data outside its volumes that move would leave behind.
        LeftByMove { service: ServiceName, radiator: RadiatorName } -> Vec<String>,
        /// Has these jobs of an app run at their next start, although they have completed.
        RepeatJobs { app: ServiceName, jobs: Vec<String> } -> Done,
        /// Stops a service until a person starts it again, or starts it.
        SetStopped { service: ServiceName, stopped: bool } -> Done,
        /// Like `SetStopped`, for one part of an app.
        SetPartStopped { app: ServiceName, part: String, stopped: bool } -> Done,
        /// Takes an app's folders under `host:` as they are on this radiator. Answered with a sentence for each change.
        AcceptFolders { app: ServiceName } -> Vec<String>,
        SetSecret {
            name: String,
            /// `None` deletes the secret.
            value: Option<String>,
        } -> Done,
        /// Names of all secrets.
        Secrets -> Vec<String>,
        /// The root certificate for the names of the LAN, PEM, if the home has one.
        WebAuthority -> Option<String>,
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
            /// Whether a new account may have the mailbox of a removed one.
            reopen: bool,
        } -> Done,
        /// Mail accounts, from home.yaml and from the command line.
        MailAccounts { service: ServiceName } -> Vec<AccountLine>,
        Mail {
            service: ServiceName,
            #[serde(rename = "ask")]
            request: MailRequest,
        },
        /// Continues with an older replica; everything written later is lost.
        Promote { volume: VolumeName, radiator: RadiatorName } -> Done,
        /// The state of all backups.
        Backups -> BackupList,
        /// Tests a place for backups from this radiator, and claims it for the home.
        PreparePlace {
            name: HomeName,
            place: Box<BackupPlaceSpec>,
            /// `None` to use the sealed password.
            password: Option<String>,
        } -> PreparedPlace,
        /// Tests from every radiator that is on whether a place can break a tie.
        TestTieBreaker {
            place: TiePlace,
            /// `None` to use the sealed password.
            password: Option<String>,
        } -> (),
        /// Makes a backup, reads part of one back, or tests its restore.
        RunBackup {
            /// `None` for everything that home.yaml backs up.
            subject: Option<Subject>,
            /// `None` for all friends that home.yaml names for the subject.
            to: Option<HomeName>,
            task: BackupTask,
        } -> StartedTasks,
        /// Lets kept backups expire.
        ReleaseBackups { service: ServiceName, kept: Vec<KeptBackup> } -> Done,
        /// Deletes or repairs backups.
        ChangeBackups {
            #[serde(flatten)]
            request: ChangeRequest,
        } -> StartedTasks,
        /// Starts a comparison of a volume's replicas, or a check of the last copy if that has failed.
        CheckVolume {
            volume: VolumeName,
            /// The radiator whose failed replica is checked; needed if several have failed.
            on: Option<RadiatorName>,
            /// Use the last copy again even if parts of it are lost.
            accept_loss: bool,
        } -> StartedCheck,
        /// The check of a failed replica.
        ImageCheck { volume: VolumeName, node: NodeId } -> thermidor_volume::image_check::ImageCheck,
        /// Begins a full check of a volume's file system, or asks for its progress.
        RepairVolume {
            volume: VolumeName,
            begin: Option<thermidor_volume::health::FullCheck>,
        } -> Option<crate::repair::RepairProgress>,
        /// Deletes a volume and its images on every radiator.
        RemoveVolume { volume: VolumeName } -> Done,
        /// Frees the disk space that a volume's file system does not use.
        Trim { volume: VolumeName } -> Trimmed,
        /// Lists or changes the snapshots of a volume.
        Snapshot {
            volume: VolumeName,
            /// `None` lets the daemon choose the radiator.
            on: Option<RadiatorName>,
            order: SnapshotCommand,
        } -> SnapshotList,
        /// Creates a code with which another home becomes a friend.
        InviteFriend {
            /// How long the code is valid.
            ttl_s: u64,
            /// What this home will call the other one; `None`: by its own name.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            name: Option<HomeName>,
        } -> FriendInvitation,
        /// Pairs with the home that created the code.
        AcceptFriend {
            code: String,
            /// Addresses of the other home, tried in turn.
            addresses: Vec<String>,
            /// What this home will call the other one; `None`: by its own name.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            name: Option<HomeName>,
        } -> PairedHome,
        /// All friends.
        Friends {
            /// Connects to each friend to see whether it is reachable.
            look: bool,
        } -> FriendList,
        /// Confirms a friend after both people read the same words.
        ConfirmFriend { home: HomeName, words: [String; 4] } -> Done,
        /// Confirms that a friend's home was recovered or rescued by its own people.
        ConfirmGeneration {
            home: HomeName,
            /// The generation that the friend reports.
            generation: u64,
        } -> Done,
        /// Confirms that a friend's recovery kit was replaced by its own people.
        ConfirmKit {
            home: HomeName,
            /// Words that identify the new kit, as the friend's person read them.
            words: [String; 4],
        } -> Done,
        /// Restarts this home's services although a thief created a later generation of it.
        Resume -> Done,
        /// Changes a friend's addresses.
        ReaddressFriend {
            home: HomeName,
            /// The preferred one first.
            addresses: Vec<String>,
        } -> Done,
        /// Removes a friend.
        RemoveFriend {
            home: HomeName,
            /// Also deletes its backups here; `home` may then be a friend that was removed before.
            delete_data: bool,
        } -> Done,
        /// All backups of a service, as the friends list them.
        BackupHistory { subject: Subject } -> backups::BackupHistory,
        /// The backup that a restore would use; `None` if that can't be determined now.
        FindBackup {
            service: ServiceName,
            #[serde(rename = "wish")]
            options: RestoreOptions,
        } -> Option<FoundBackup>,
        /// Starts a restore of a service, or decides about one.
        Restore {
            service: ServiceName,
            #[serde(rename = "ask")]
            request: RestoreRequest,
        } -> Done,
        /// Restores a service's files into a folder of this radiator; the replies are lines of progress.
        RestoreTo {
            service: ServiceName,
            #[serde(rename = "wish")]
            options: RestoreOptions,
            /// An absolute path.
            dir: std::path::PathBuf,
        } -> String,
        /// The recovery kit's page and words; creates the kit if there is none.
        PrintKit -> KitPrint,
        /// Replaces the recovery kit.
        ReplaceKit -> KitReplaced,
        /// Splits the recovery kit into shares, one page for each person.
        SplitKit {
            among: Vec<String>,
            /// Number of shares that are enough to recover the home.
            needed: usize,
        } -> KitShares,
        /// A service's log, line by line.
        Logs {
            service: ServiceName,
            /// One part of an app; `None` for all its parts.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            part: Option<String>,
            follow: bool,
            /// Number of lines from the end of the log.
            tail: u32,
            /// Only lines from this time on, Unix ms.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            since_ms: Option<u64>,
            /// Only lines up to this time. It needs a `tail` that takes all.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            until_ms: Option<u64>,
            /// Each line begins with its time.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            timestamps: bool,
        } -> (),
        /// Events of the home, as lines of [`crate::status::EventLine`].
        Events { follow: bool } -> (),
        Upgrade { radiator: Option<RadiatorName>, step: UpgradeStep },
        /// Makes a link with which one device can log in to the web page, and so opens the page.
        PageInvite { person: String, role: PageRole, ttl_s: u64 } -> PageInvitation,
        /// Makes a token for a program.
        PageToken { name: String, role: PageRole } -> PageInvitation,
        PageLogins -> LoginList,
        /// Ends a login by its number, or all logins and links of a person. Answered with what has ended.
        PageRevoke { who: String } -> LoginList,
        /// One linearizable write of `value`, answered once a majority has it.
        Put { value: String } -> Done,
    }
}

/// A request about a mail service: one of [`crate::mail`].
#[derive(Debug, Clone)]
pub struct Mail<A> {
    pub service: ServiceName,
    pub request: A,
}

impl<A: TypedRequest<Table: Into<MailRequest>>> TypedRequest for Mail<A> {
    type Table = Request;
    type Response = A::Response;

    fn into_table(self) -> Request {
        Request::Mail { service: self.service, request: self.request.into_table().into() }
    }
}

/// Looks for newer images, or begins, ends or shows an update: one of [`crate::updates`].
#[derive(Debug, Clone)]
pub struct Update<A>(pub A);

impl<A: TypedRequest<Table = UpdateRequest>> TypedRequest for Update<A> {
    type Table = Request;
    type Response = A::Response;

    fn into_table(self) -> Request {
        Request::Update { request: self.0.into_table() }
    }
}

/// One step of an upgrade: one of [`crate::upgrade`].
#[derive(Debug, Clone)]
pub struct Upgrade<A> {
    /// The member to upgrade; `None` for this one.
    pub radiator: Option<RadiatorName>,
    pub step: A,
}

impl<A: TypedRequest<Table = UpgradeStep>> TypedRequest for Upgrade<A> {
    type Table = Request;
    type Response = A::Response;

    fn into_table(self) -> Request {
        Request::Upgrade { radiator: self.radiator, step: self.step.into_table() }
    }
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
        #[serde(rename = "wish")]
        options: RestoreOptions,
    },
    /// Put the files from before the restore back.
    Undo,
    /// Delete the files from before the restore.
    Keep,
    /// Stop the restore before it changes anything.
    Cancel,
}

#[cfg(test)]
mod tests;
