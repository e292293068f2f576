//! Restores from friends, as part of the home's state: what was asked for, and the stage of each. The radiator on which
//! the service is active copies and swaps the files; after a failover the next active continues at the same stage.

use crate::name::{HomeName, ServiceName, UnixMs, VolumeName};
use crate::spec::RecipeSpec;
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Where a mail service mounts its volume.
pub const MAIL_DATA: &str = "/srv/mail";
/// The folder of that volume with the mailboxes.
pub const MAIL_BOXES: &str = "boxes";

/// What a person asked to restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// The friend to restore from; `None`: the one with the newest backup.
    pub from: Option<HomeName>,
    /// The snapshot; `None`: the newest.
    pub snapshot: Option<String>,
    /// Restore the last backup made until this time, seconds since the Unix epoch.
    pub as_of_s: Option<u64>,
    /// One folder, `VOLUME/PATH`, to merge with the present files; `None`: all files are swapped.
    pub path: Option<String>,
    /// Restore only what is missing at `path`, from all backups since this time, seconds since the Unix epoch. Only with
    /// feature level `Feature::RestoreSources`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_since_s: Option<u64>,
    /// Finish without the files that are damaged in the backup. Only with feature level `Feature::DamagedRestores`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_damaged: bool,
}

/// The backup that a restore uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreSource {
    pub friend: HomeName,
    pub snapshot: String,
    pub made_ms: UnixMs,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
}

impl fmt::Display for RestoreSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let made = i64::try_from(self.made_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let made = made.unwrap_or_default().strftime("%Y-%m-%d %H:%M UTC");
        write!(f, "{}'s backup {} of {made}", self.friend, self.snapshot)
    }
}

/// A restore under way, or one whose replaced files are still kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// Number of the restore in this home: later commands name it.
    pub number: u64,
    pub wish: RestoreOptions,
    pub stage: RestoreStage,
    /// How often files were swapped: raised with each undo, so that no swap is done twice.
    pub turn: u32,
    pub begun_ms: UnixMs,
    /// Why the restore makes no progress; empty if it does.
    pub trouble: String,
    /// Whether no friend has ever had a backup of the service: there is nothing to wait for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_kept: bool,
    /// Whether the restored backup was made after the service started with empty volumes: its older data is still
    /// missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_since: bool,
    /// The backup, once the active has chosen it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<RestoreSource>,
    /// The first of the restores of the same files that this one has replaced. Only with feature level
    /// `Feature::OrderedBackups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStage {
    /// The files are copied beside the service's data.
    Filling {
        /// After `recover`: the service does not run, because its data is missing.
        held: bool,
    },
    /// The copied files are merged with the present ones, while the service runs.
    Merging,
    /// The service is stopped while files are swapped.
    Swapping,
    /// The service runs on one set of files, and the other is kept until a person decides: see `Restore::is_undone`.
    Swapped,
    /// The service is stopped while the two sets change places.
    Undoing,
    /// Files that are no longer needed are deleted.
    Cleaning,
}

/// A command about a service's restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreOrder {
    /// `thermidor restore`. Replaces a restore that has changed nothing yet.
    Begin { wish: RestoreOptions },
    /// `thermidor restore --undo`: puts the replaced files back, and keeps the restored ones instead.
    Undo,
    /// `thermidor restore --keep`: deletes the files that are set aside.
    Keep,
    /// `thermidor restore --cancel`: gives up a restore that has changed nothing yet. A service that waited for it
    /// starts with empty volumes, and `State::unrestored` remembers that its earlier data is missing.
    Cancel,
    /// From the active: it fetches the files from this backup. Only with feature level `Feature::RestoreSources`.
    Chosen {
        /// The restore's number.
        number: u64,
        source: RestoreSource,
    },
    /// From the active: this stage is complete.
    Done {
        /// The restore's number.
        number: u64,
        /// The completed stage.
        stage: RestoreStage,
        /// Whether there were earlier files, which are now kept. For `Filling`: whether the backup was made after the
        /// service started with empty volumes.
        earlier: bool,
    },
    /// From the active: the merge is complete. Only with feature level `Feature::BackupPlaces`.
    Merged {
        /// The restore's number.
        number: u64,
        /// What has come back, for people.
        summary: String,
    },
    /// From the active: the restore makes no progress.
    Trouble {
        /// The restore's number.
        number: u64,
        /// Why; empty: it makes progress again.
        why: String,
        /// Whether all friends answer and none has ever had a backup of the service.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        never_kept: bool,
    },
    /// From the active: what a person asked for does not exist, so the restore ends before it has changed anything. Only
    /// with feature level `Feature::RestoresEnd`.
    Impossible {
        /// The restore's number.
        number: u64,
        why: String,
    },
}

impl RestoreStage {
    /// Whether the service's data is still unchanged in this stage.
    pub fn is_before_the_swap(self) -> bool {
        matches!(self, Self::Filling { .. })
    }
}

impl Restore {
    /// A new restore; `held`: the service waits for it.
    pub fn new(number: u64, wish: RestoreOptions, held: bool, begun_ms: UnixMs) -> Self {
        Self {
            number,
            wish,
            stage: RestoreStage::Filling { held },
            turn: 0,
            begun_ms,
            trouble: String::new(),
            never_kept: false,
            is_since: false,
            source: None,
            replaces: None,
        }
    }

    /// Whether the earlier files are in use, or are being put back, and the restored ones are set aside.
    pub fn is_undone(&self) -> bool {
        !self.turn.is_multiple_of(2)
    }

    /// Which files are in use and which are set aside, and the commands that decide about them.
    pub fn choice_text(&self, service: &ServiceName) -> String {
        format!("{service} runs with {}. {}", self.files_used_and_aside().0, self.aside_text(service))
    }

    pub fn aside_text(&self, service: &ServiceName) -> String {
        let aside = self.files_used_and_aside().1;
        format!(
            "Set aside are {aside}: `thermidor restore {service} --keep` deletes those for \
             good, `--undo` swaps the two sets"
        )
    }

    /// Names for the files that the service uses after the swap, and for those that `--keep` deletes.
    pub fn files_used_and_aside(&self) -> (&'static str, &'static str) {
        match self.is_undone() {
            false => (
                "the restored files",
                "the files from before the restore, with everything newer than the backup",
            ),
            true => (
                "the files from before the restore",
                "the restored files, with everything that arrived while they were in use",
            ),
        }
    }

    /// The number that marks the backups made since these files were first asked for.
    pub fn first_number(&self) -> u64 {
        self.replaces.unwrap_or(self.number)
    }
}

/// The key of the events about a service's restores.
pub(crate) fn event_key(service: &ServiceName) -> String {
    format!("restore/{service}")
}

/// The key of the event about a restore of what does not exist.
pub(crate) fn impossible_event_key(service: &ServiceName) -> String {
    format!("restore/{service}/impossible")
}

impl State {
    /// Whether the restore of a service has brought back all data from before the home was lost, or is certain to: all
    /// files were swapped, or all mailboxes merged.
    pub(crate) fn restores_everything(&self, service: &ServiceName) -> bool {
        self.restores.get(service).is_some_and(|restore| {
            let brings_all = match &restore.wish.path {
                None => !restore.stage.is_before_the_swap() && !restore.is_undone(),
                Some(path) => {
                    restore.stage == RestoreStage::Cleaning && self.mailboxes(service).as_ref() == Some(path)
                }
            };
            brings_all && !restore.is_since && restore.wish.deleted_since_s.is_none()
        })
    }

    /// The folder with all mailboxes of a mail service, `VOLUME/PATH`: it can be merged message by message.
    pub fn mailboxes(&self, service: &ServiceName) -> Option<String> {
        self.place_of_mailboxes(service).map(|(volume, folder)| format!("{volume}/{folder}"))
    }

    /// The same as the volume and the path in it.
    pub fn place_of_mailboxes(&self, service: &ServiceName) -> Option<(&VolumeName, String)> {
        let spec = self.declared_service(service)?;
        let is_data = |path: &str| path.trim_end_matches('/') == MAIL_DATA;
        let mount = spec.volumes.iter().find(|mount| is_data(&mount.path))?;
        let above =
            mount.subpath.iter().flat_map(|path| path.split('/')).filter(|name| !matches!(*name, "" | "."));
        let folder = above.chain([MAIL_BOXES]).collect::<Vec<_>>().join("/");
        matches!(spec.recipe, Some(RecipeSpec::Mail(_))).then_some((&mount.volume, folder))
    }

    /// Keeps the restores of services that left home.yaml until they return: files may be half swapped, or still
    /// missing. A restore that has changed nothing yet is dropped.
    pub(crate) fn keep_open_restores(&mut self, is_declared: impl Fn(&ServiceName) -> bool) {
        self.restores.retain(|name, restore| {
            is_declared(name) || restore.stage != RestoreStage::Filling { held: false }
        });
    }

    /// The restore that fetches files, or waits to, while its service goes on.
    pub(crate) fn fetching_restore(&self, service: &ServiceName) -> Option<&Restore> {
        self.restores.get(service).filter(|restore| restore.stage == RestoreStage::Filling { held: false })
    }

    /// That restore, if it is about the same files as `wish`.
    pub fn fetching_restore_of(&self, service: &ServiceName, wish: &RestoreOptions) -> Option<&Restore> {
        self.fetching_restore(service).filter(|restore| restore.wish.path == wish.path)
    }
}
