//! Restores from friends, as part of the home's state: what was asked for, and the stage of each. The radiator on which
//! the service is active copies and swaps the files; after a failover the next active continues at the same stage.

use crate::backup_check::BackupCheck;
use crate::backup_check::BackupVerdict;
use crate::backup_images::PartImage;
use crate::event::{Fact, RestoreEvent, RestoreStep};
use crate::name::{HomeName, ServiceName, UnixMs, VolumeName};
use crate::restore_impossible::Impossible;
use crate::restore_result::{MergeSummary, Remark, SearchSummary};
use crate::spec::RecipeSpec;
use crate::state::State;
use crate::update::FormerService;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Where a mail service mounts its volume.
pub const MAIL_DATA: &str = "/srv/mail";
/// The folder of the mail volume that holds the mailboxes.
pub const MAIL_BOXES: &str = "boxes";

/// What a person asked to restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// The friend to restore from, or `None` for the friend with the newest backup.
    pub from: Option<HomeName>,
    /// The snapshot to restore, or `None` for the newest.
    pub snapshot: Option<String>,
    /// Restore the last backup made until this time, in seconds since the Unix epoch.
    pub as_of_s: Option<u64>,
    /// One folder, `VOLUME/PATH`, to merge with the present files. If it is `None`, all files are swapped.
    pub path: Option<String>,
    /// Restore only what is missing at `path`, from all backups since this time, in seconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_since_s: Option<u64>,
    /// Finish without the files that are damaged in the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_damaged: bool,
    /// Swap the files at `path` with the restored ones, instead of merging them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
    /// Leave the present images, although the backup was made with others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_images: bool,
}

/// The backup that a restore uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct RestoreSource {
    pub friend: HomeName,
    /// The beginning of the snapshot's id.
    pub snapshot: String,
    pub made_ms: UnixMs,
    /// What the restore may lack, to be said at its end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
}

impl fmt::Display for RestoreSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let made = i64::try_from(self.made_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let made = made.unwrap_or_default().strftime("%Y-%m-%d %H:%M UTC");
        write!(f, "{}'s backup {} of {made}", self.friend, self.snapshot)
    }
}

/// A restore under way, or one whose replaced files are still kept.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Restore {
    /// The number of the restore in this home, by which later commands refer to it.
    pub number: u64,
    #[serde(rename = "wish")]
    pub options: RestoreOptions,
    pub stage: RestoreStage,
    /// A counter that is raised with each undo, so that no swap of files is done twice.
    pub turn: u32,
    pub begun_ms: UnixMs,
    /// Why the restore makes no progress; empty if it does.
    #[serde(rename = "trouble")]
    pub error: String,
    /// The kind of `error`, if it is a common one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
    /// Whether no friend has ever had a backup of the service, so that there is nothing to wait for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_kept: bool,
    /// Whether the restored backup was made after the service started with empty volumes, so that its older data is
    /// still missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_since")]
    pub is_after_empty_start: bool,
    /// The backup, once the active has chosen it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<RestoreSource>,
    /// The number of the first restore of the same files, if this restore has replaced any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
    /// The images of the files that are not in use, where they differ: first the backup's, and after the swap those
    /// that it has replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<PartImage>,
    /// The whole declaration of the files that are set aside, after going back from a changed tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declaration: Option<Box<FormerService>>,
    /// The restore before this one, whose files still wait for `--keep` or `--undo`. It is in force again if this one
    /// ends before its swap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undecided: Option<Box<Restore>>,
}

/// What a restore waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// These places or friends can't be asked.
    Places(Vec<HomeName>),
    /// A volume has no room for the restored files.
    Room,
    /// A person has to choose a backup.
    Choice,
    /// The backup is damaged.
    Damage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStage {
    /// The files are copied beside the service's data.
    Filling {
        /// Whether the service is kept from running because its data is missing, as after `recover`.
        held: bool,
    },
    /// The copied files are merged with the present ones, while the service runs.
    Merging,
    /// The service is stopped while files are swapped.
    Swapping,
    /// The service runs on one set of files, and the other is kept until a person decides: see [`Restore::is_undone`].
    Swapped,
    /// The service is stopped while the two sets change places.
    Undoing,
    /// Files that are no longer needed are deleted.
    Cleaning,
}

/// A command about a service's restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreOrder {
    /// `thermidor restore`. It replaces a restore that has changed nothing yet. A restore of all files may also follow
    /// an undecided restore.
    Begin {
        #[serde(rename = "wish")]
        options: RestoreOptions,
    },
    /// `thermidor restore --undo`: puts the replaced files back, and keeps the restored ones instead.
    Undo,
    /// `thermidor restore --keep`: deletes the files that are set aside.
    Keep,
    /// `thermidor restore --cancel`: gives up a restore that has changed nothing yet. A service that waited for it
    /// starts with empty volumes, and [`State::unrestored`] remembers that its earlier data is missing. A service that
    /// is held after a rescue or a promotion starts on its replica.
    Cancel,
    /// The active reports the backup from which it fetches the files.
    Chosen {
        /// The restore's number.
        number: u64,
        source: RestoreSource,
    },
    /// The active has fetched these images of the backup, which replace the present ones together with the files.
    Images {
        /// The restore's number.
        number: u64,
        images: Vec<PartImage>,
    },
    /// Any radiator reports that the service waits for its data, and that its images can't be had. The service gets
    /// these images at once, because no radiator takes a service that it could not start.
    ReplaceImages {
        /// The restore's number.
        number: u64,
        images: Vec<PartImage>,
    },
    /// The active has completed a stage.
    Done {
        /// The restore's number.
        number: u64,
        /// The completed stage.
        stage: RestoreStage,
        /// Whether there were earlier files, which are now kept. For `Filling`: whether the backup was made after the
        /// service started with empty volumes.
        earlier: bool,
    },
    /// The active has completed the merge.
    Merged {
        /// The restore's number.
        number: u64,
        summary: MergeSummary,
    },
    /// The active reports that the restore makes no progress.
    #[serde(rename = "Trouble")]
    Stalled {
        /// The restore's number.
        number: u64,
        /// Why the restore makes no progress, or empty if it makes progress again.
        #[serde(rename = "why")]
        error: String,
        /// Whether all friends answer and none has ever had a backup of the service.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        never_kept: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        obstacle: Option<Obstacle>,
    },
    /// The active has searched all backups, and they have nothing that is missing here.
    NothingMissing {
        /// The restore's number.
        number: u64,
        summary: SearchSummary,
    },
    /// The active reports what the places' responses mean for a service that is held after a rescue or a promotion.
    Checked {
        /// The check's number.
        number: u64,
        verdict: BackupVerdict,
    },
    /// The active has found that what a person asked for does not exist, so the restore ends before it has changed
    /// anything.
    Impossible {
        /// The restore's number.
        number: u64,
        #[serde(rename = "why")]
        reason: Impossible,
    },
}

impl RestoreStage {
    /// Whether the service must not run in this stage.
    pub fn holds_service(self) -> bool {
        matches!(self, Self::Filling { held: true } | Self::Swapping | Self::Undoing)
    }

    /// Whether the service's data is still unchanged in this stage.
    pub fn is_before_the_swap(self) -> bool {
        matches!(self, Self::Filling { .. })
    }
}

impl RestoreOptions {
    /// Whether the restored files are added to the present ones, and not swapped with them.
    pub fn merges(&self) -> bool {
        self.path.is_some() && !self.replace
    }

    /// Whether the newest backup of any friend may be used.
    pub fn accepts_any_backup(&self) -> bool {
        self.from.is_none() && self.snapshot.is_none() && self.as_of_s.is_none()
    }

    /// Whether the options ask for the state at `time_ms` or later.
    pub fn asks_for_later_than(&self, time_ms: UnixMs) -> bool {
        self.as_of_s.is_some_and(|as_of| as_of.saturating_mul(1000) >= time_ms)
    }
}

impl Restore {
    /// Creates a restore in its first stage. `held` says whether the service waits for it.
    pub fn new(number: u64, options: RestoreOptions, held: bool, begun_ms: UnixMs) -> Self {
        Self {
            number,
            options,
            stage: RestoreStage::Filling { held },
            turn: 0,
            begun_ms,
            error: String::new(),
            obstacle: None,
            never_kept: false,
            is_after_empty_start: false,
            source: None,
            replaces: None,
            images: Vec::new(),
            declaration: None,
            undecided: None,
        }
    }

    /// Whether the earlier files are in use, or are being put back, and the restored ones are set aside.
    pub fn is_undone(&self) -> bool {
        !self.turn.is_multiple_of(2)
    }

    pub fn file_sets(&self) -> FileSets {
        FileSets::new(self.is_undone())
    }

    /// The number that marks the backups made since these files were first asked for.
    pub fn first_number(&self) -> u64 {
        self.replaces.unwrap_or(self.number)
    }
}

/// What people call the files that a service uses after a swap, and those that `--keep` deletes.
#[derive(Debug, Clone, Copy)]
pub struct FileSets {
    pub used: &'static str,
    pub aside: &'static str,
}

impl FileSets {
    pub fn new(is_undone: bool) -> Self {
        if is_undone {
            Self {
                used: "the files from before the restore",
                aside: "the restored files, with everything that arrived while they were in use",
            }
        } else {
            Self {
                used: "the restored files",
                aside: "the files from before the restore, with everything newer than the backup",
            }
        }
    }

    pub fn describe(self, service: &ServiceName) -> String {
        format!("{service} runs with {}. Set aside are {}", self.used, self.aside)
    }

    /// Returns the hint with the commands that decide between the two sets.
    pub fn hint(service: &ServiceName) -> String {
        format!("`thermidor restore {service} --keep` deletes those for good, `--undo` swaps the two sets")
    }
}

impl State {
    /// Returns since when a service's backups lack its earlier data. They do if it started with empty volumes after the
    /// home was recovered, and that data has not been restored since.
    pub fn unrestored_since(&self, service: &ServiceName) -> Option<UnixMs> {
        let since_ms = *self.unrestored.get(service)?;
        if self.restores_everything(service) { None } else { Some(since_ms) }
    }

    /// Whether a restore of everything is meant to add to what has arrived since the home was lost. Mail that started
    /// with empty mailboxes then gets its earlier messages merged with the new ones, so that no new message is lost.
    /// Somebody who names a snapshot, or a time after that start, wants everything as it was then.
    pub fn adds_to_new_data(&self, service: &ServiceName, options: &RestoreOptions) -> bool {
        let wants_earlier_data =
            self.unrestored_since(service).is_some_and(|began| !options.asks_for_later_than(began));
        let is_held = self.blocked_by_restore(service).is_some();
        options.path.is_none() && options.snapshot.is_none() && wants_earlier_data && !is_held
    }

    /// Whether the restore of a service has brought back all data from before the home was lost, or is certain to: all
    /// files were swapped, or all mailboxes merged.
    pub(crate) fn restores_everything(&self, service: &ServiceName) -> bool {
        let Some(restore) = self.restores.get(service) else { return false };
        let brings_all = match &restore.options.path {
            None => !restore.stage.is_before_the_swap(),
            Some(path) => {
                restore.stage == RestoreStage::Cleaning && self.mailboxes(service).as_ref() == Some(path)
            }
        };
        brings_all
            && !restore.is_undone()
            && !restore.is_after_empty_start
            && restore.options.deleted_since_s.is_none()
    }

    /// Why the last restore of a service ended without restoring anything, if what was asked for did not exist.
    pub fn impossible_restore(&self, service: &ServiceName) -> Option<&Impossible> {
        match self.last_restore_event(service)? {
            Fact::Restore(RestoreEvent::Step { step: RestoreStep::Impossible(reason), .. }) => Some(reason),
            _ => None,
        }
    }

    /// The event that names the files which `--keep` would delete although no backup has them.
    pub fn excluded_set_aside(&self, service: &ServiceName) -> Option<&Fact> {
        let restore = self.restores.get(service)?;
        let event = self.last_event(|fact| {
            matches!(fact, Fact::Restore(RestoreEvent::ExcludedSetAside { number, turn, .. })
                if (*number, *turn) == (restore.number, restore.turn))
        });
        Some(&event?.fact)
    }

    /// Returns the event that records how the last restore of a service has begun or ended.
    pub fn last_restore_event(&self, service: &ServiceName) -> Option<&Fact> {
        let event = self.last_event(
            |fact| matches!(fact, Fact::Restore(RestoreEvent::Step { service: subject, .. }) if subject == service),
        );
        Some(&event?.fact)
    }

    /// Whether a service has no data to back up until a backup has arrived, or a person has decided.
    pub fn waits_for_restore(&self, service: &ServiceName) -> bool {
        let stage = self.restores.get(service).map(|restore| restore.stage);
        // A comparison with the backups that has found nothing so far ends by itself in a moment.
        let is_held =
            |check: &BackupCheck| check.question.is_some() || self.fetching_restore(service).is_some();
        stage == Some(RestoreStage::Filling { held: true }) || self.backup_check(service).is_some_and(is_held)
    }

    /// Returns the folder with all mailboxes of a mail service, as `VOLUME/PATH`. It can be merged message by message.
    pub fn mailboxes(&self, service: &ServiceName) -> Option<String> {
        self.mailboxes_location(service).map(|(volume, folder)| format!("{volume}/{folder}"))
    }

    /// Returns the volume with the mailboxes of a mail service, and the path of their folder in it.
    pub fn mailboxes_location(&self, service: &ServiceName) -> Option<(&VolumeName, String)> {
        let spec = self.declared_service(service)?;
        let is_data = |path: &str| path.trim_end_matches('/') == MAIL_DATA;
        let mount = spec.volumes.iter().find(|mount| is_data(&mount.path))?;

        let subpath =
            mount.subpath.iter().flat_map(|path| path.split('/')).filter(|name| !matches!(*name, "" | "."));
        let folder = subpath.chain([MAIL_BOXES]).collect::<Vec<_>>().join("/");
        matches!(spec.recipe, Some(RecipeSpec::Mail(_))).then_some((&mount.volume, folder))
    }

    /// Keeps the restores of services that left home.yaml until they return: files may be half swapped, or still
    /// missing. A restore that has changed nothing yet is dropped.
    pub(crate) fn keep_open_restores(&mut self, is_declared: impl Fn(&ServiceName) -> bool) {
        let is_dropped = |name: &&ServiceName| !is_declared(name) && self.fetching_restore(name).is_some();
        let dropped: Vec<_> = self.restores.keys().filter(is_dropped).cloned().collect();
        for name in dropped {
            self.drop_unswapped_restore(&name);
        }
    }

    /// The restores of services that have neither their data nor a radiator.
    pub fn unplaced_recoveries(&self) -> impl Iterator<Item = (&ServiceName, &Restore)> {
        self.restores.iter().filter(|(service, restore)| {
            restore.stage == RestoreStage::Filling { held: true } && self.active_radiator(service).is_none()
        })
    }

    /// Ends a restore that has not exchanged any files.
    pub(crate) fn drop_unswapped_restore(&mut self, service: &ServiceName) {
        if let Some(undecided) = self.restores.remove(service).and_then(|restore| restore.undecided) {
            self.restores.insert(service.clone(), *undecided);
        }
    }

    /// Returns the restore whose files wait for `--keep` or `--undo`, also while a later restore is fetching.
    pub fn undecided_restore(&self, service: &ServiceName) -> Option<&Restore> {
        let restore = self.restores.get(service)?;
        let candidate = restore.undecided.as_deref().unwrap_or(restore);
        (candidate.stage == RestoreStage::Swapped).then_some(candidate)
    }

    /// Returns a service's restore, unless it is just the undecided restore that the service had in `earlier` too.
    pub fn restore_since(&self, earlier: &State, service: &ServiceName) -> Option<&Restore> {
        let identity = |restore: &Restore| (restore.number, restore.turn, restore.stage);
        let known = earlier.undecided_restore(service).map(identity);
        self.restores.get(service).filter(|restore| known != Some(identity(restore)))
    }

    /// The restore that fetches files, or waits to, while its service goes on.
    pub fn fetching_restore(&self, service: &ServiceName) -> Option<&Restore> {
        self.restores.get(service).filter(|restore| restore.stage == RestoreStage::Filling { held: false })
    }

    /// Returns the [fetching restore](Self::fetching_restore), if it is about the same files as `options`.
    pub fn fetching_restore_of(&self, service: &ServiceName, options: &RestoreOptions) -> Option<&Restore> {
        self.fetching_restore(service).filter(|restore| restore.options.path == options.path)
    }

    /// What a restore is about, as a person would say it: a mailbox, a path in the container, or all files.
    pub fn restored_part(&self, service: &ServiceName, options: &RestoreOptions) -> String {
        let all = if options.path.is_none() { "all files" } else { "all mailboxes" };
        self.typed_part(service, options).unwrap_or_else(|| all.into())
    }

    /// Returns what a restore is about as a person would type it, or `None` for all files or all mailboxes.
    pub fn typed_part(&self, service: &ServiceName, options: &RestoreOptions) -> Option<String> {
        let path = options.path.as_ref()?;
        (options.path != self.mailboxes(service)).then(|| self.part_at(service, path))
    }

    /// Whether a service's backups include plain folders, which exist only on the radiator that runs it, and have no
    /// snapshots.
    pub fn has_backups_read_in_place(&self, service: &ServiceName) -> bool {
        self.volumes_of(service).any(|(_, volume)| volume.driver.is_folder())
            || self.declared_service(service).is_some_and(|spec| spec.backed_up_folders().next().is_some())
    }

    /// Whether a restore or an update keeps a service from being backed up: its files are missing, or could be exchanged
    /// while they are read.
    pub fn pauses_backups(&self, service: &ServiceName) -> bool {
        // A backup of the replica would pass for newer than those that it has to be compared with.
        if self.backup_check(service).is_some() {
            return true;
        }

        let Some(restore) = self.restores.get(service) else { return self.is_between_versions(service) };
        match restore.stage {
            RestoreStage::Swapped => false,
            RestoreStage::Filling { held: false } if !restore.options.merges() => {
                self.has_backups_read_in_place(service)
            }
            stage => stage.holds_service(),
        }
    }

    /// Whether a restore or an update has begun to exchange a service's files since an earlier state.
    pub fn has_swapped_since(&self, earlier: &State, service: &ServiceName) -> bool {
        let swap_in = |state: &State| {
            let restore = state.restores.get(service)?;
            let has_begun = !restore.options.merges() && !restore.stage.is_before_the_swap();
            has_begun.then_some((restore.number, restore.turn))
        };
        swap_in(self).is_some_and(|now| Some(now) != swap_in(earlier))
            || self.has_gone_back_since(earlier, service)
    }

    /// Whether a restore of the service has not put its files in place yet. None of its backups is deleted meanwhile.
    pub fn is_restoring(&self, service: &ServiceName) -> bool {
        self.restores.get(service).is_some_and(|restore| restore.stage != RestoreStage::Swapped)
            || self.backup_check(service).is_some()
    }

    /// Returns why a restore keeps a service from running. Its volumes are then attached, but no container runs.
    pub fn blocked_by_restore(&self, service: &ServiceName) -> Option<&'static str> {
        if self.backup_check(service).is_some() {
            return Some(match self.fetching_restore(service) {
                Some(_) => "waits until a backup has replaced the files of its replica",
                None => "waits until it is known that no backup is newer than its replica",
            });
        }

        let restore = self.restores.get(service)?;
        match restore.stage {
            RestoreStage::Filling { held: true } => Some("waits until its data is restored from a backup"),
            RestoreStage::Undoing if restore.is_undone() => {
                Some("waits while its earlier files are put back")
            }
            RestoreStage::Swapping | RestoreStage::Undoing => {
                Some("waits while restored files are swapped in")
            }
            _ => None,
        }
    }
}
