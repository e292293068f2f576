//! An update, by `thermidor update` or by a changed image in `apply`, as part of the home's state: the versions before
//! and after, and the stage. The radiator on which the service is active does each stage. After a failover the next
//! active continues at the same stage.

use crate::name::{NodeId, ServiceName, UnixMs, VolumeName};
use crate::refusal::{Refusal, UpdateRefusal};
use crate::spec::{MountSource, PartName, ServiceSpec, VolumeDriver, is_default};
use crate::state::{ImageVersion, State};
use crate::update_cause::UpdateCauses;
use crate::way_back::{UndoRecord, UpdateBackup};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The name of the one part of a service that is not an app.
pub const WHOLE_SERVICE: &str = "";

/// The version of a built image that was never built again, once the home has gone back to it. Without a version any
/// build would do, also the build that has failed.
pub const FIRST_BUILD: &str = "";

/// How long after its time limits an update may still go back, because a failover may come in between.
pub const GOING_BACK_GRACE_MS: u64 = 600_000;

/// The longest `--wait` and `--timeout`. Both together are well below the age at which a snapshot is given up.
pub const UPDATE_LIMIT_MAX_S: u64 = 6 * 3600;

/// The default of `--wait`.
pub const WAIT_DEFAULT_S: u64 = 60;
/// The default of `--timeout`.
pub const TIMEOUT_DEFAULT_S: u64 = 600;

/// The hint for the way out of [`UpdateStage::Swapping`], which can't be cancelled.
pub const FULL_VOLUME_HINT: &str = "if its volume is full, raise `size:` in home.yaml, leave the rest as it was before the update, and apply that";

/// What an [`ImageChange`] shows for an image without a name.
const BUILT_IMAGE: &str = "a built image";

/// A change from one version of an image to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionChange {
    /// The image's name, as in [`crate::state::ImageVersion`].
    pub image: String,
    /// The old version, or `None` if the home builds the image and has never rebuilt it.
    pub old: Option<String>,
    pub new: String,
}

impl VersionChange {
    /// Whether the home builds the image. Otherwise its versions are digests.
    pub fn is_rebuild(&self) -> bool {
        !self.new.starts_with("sha256:")
    }
}

/// The update that a person asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateOptions {
    /// The changes, by part or under [`WHOLE_SERVICE`].
    pub changes: BTreeMap<PartName, VersionChange>,
    /// How long the new version must be healthy.
    pub wait_s: u64,
    /// How long the new version may take to become healthy.
    pub timeout_s: u64,
}

/// A changed `image:` in a declaration. An image that is built may have the empty name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageChange {
    /// The part whose image changes, or [`WHOLE_SERVICE`].
    pub part: PartName,
    pub old: String,
    pub new: String,
}

impl fmt::Display for ImageChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let old = if self.old.is_empty() { BUILT_IMAGE } else { &self.old };
        let new = if self.new.is_empty() { BUILT_IMAGE } else { &self.new };
        f.write_str(format!("{} from {old} to {new}", self.part).trim_start())
    }
}

/// A service as it was before `apply` changed its images.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FormerService {
    pub spec: ServiceSpec,
    /// The versions of the images, by part or under [`WHOLE_SERVICE`].
    pub versions: BTreeMap<PartName, ImageVersion>,
}

/// The details of an update that `apply` has begun. Its options name no versions, because the declaration changes
/// instead.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AppliedChange {
    pub images: Vec<ImageChange>,
    /// Whether the update goes back by itself if it fails. The update of a stopped service waits for `--undo`.
    pub rolls_back: bool,
    /// The service before the change. `None` once that declaration is in force again, or never will be.
    pub former: Option<Box<FormerService>>,
}

/// The snapshots of all of a service's volumes, taken while it was stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateSnapshot {
    /// The service's epoch at that time.
    pub epoch: u64,
    /// The radiators that had their snapshots before the new version started. Another radiator's snapshot may be later.
    pub holders: BTreeSet<NodeId>,
}

/// An update under way, or a service's last one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Update {
    /// The update's number. Updates and restores are counted together, because both exchange files by their number.
    pub number: u64,
    #[serde(rename = "wish")]
    pub options: UpdateOptions,
    pub stage: UpdateStage,
    /// When this stage began.
    pub since_ms: UnixMs,
    /// `None` before the switch, and if there is no way back.
    pub snapshot: Option<UpdateSnapshot>,
    /// Whether only the image goes back, and no snapshot is taken. Mail that was accepted must stay in its mailboxes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keeps_data: bool,
    /// What has gone wrong; empty if nothing has.
    #[serde(rename = "why")]
    pub causes: UpdateCauses,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<AppliedChange>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub undo: UndoRecord,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateStage {
    /// The radiators get the new images and make a backup, while the old version runs.
    Fetching,
    /// The service is stopped for the snapshot.
    Stopping,
    /// The new version runs, and has yet to prove healthy.
    Trying,
    /// The service is stopped while the snapshot's files are put beside the present ones.
    Copying,
    /// The home has the old versions again; the service is stopped while the files change places.
    Swapping,
    /// The service runs, while snapshots and files that are no longer needed are deleted.
    Cleaning(UpdateEnd),
    Over(UpdateEnd),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateEnd {
    /// The new version has proved healthy.
    Good,
    /// The update ended before the switch.
    Unchanged,
    /// The old version runs on the snapshot's data, or with [`Update::keeps_data`] on the present data.
    WentBack,
    /// The new version stays although it has not proved healthy.
    StaysNew,
}

/// How an update has ended, and what is left of its way back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateOutcome {
    pub end: UpdateEnd,
    #[serde(rename = "why")]
    pub causes: UpdateCauses,
    /// Whether `apply` has begun the update.
    pub is_applied: bool,
    pub kept: Option<KeptData>,
    pub undo: Option<UndoPeriod>,
}

/// The data that a service keeps when only its image goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display, Serialize, Deserialize)]
pub enum KeptData {
    #[display("mail")]
    Mail,
    #[display("certificates")]
    Certificates,
}

/// For how long an update can be undone: a day by its snapshot, or a week by its backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndoPeriod {
    Day,
    Week,
}

/// Why a service's data can't be put back as it was.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display, Serialize, Deserialize)]
pub enum NoSnapshot {
    #[display("{volume} is {driver}, and only replicated volumes have snapshots")]
    Folder { volume: VolumeName, driver: VolumeDriver },
    #[display("it has data outside of its volumes")]
    LooseData,
}

/// Why a changed image starts at once, without an update.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum NoUpdate {
    #[display("it is a recipe")]
    Recipe,
    #[display("a restore of it is under way or undecided")]
    Restore,
    #[display("its volumes change too")]
    OtherVolumes,
    NoSnapshot(NoSnapshot),
}

/// A command about a service's update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateOrder {
    Begin {
        #[serde(rename = "wish")]
        options: UpdateOptions,
    },
    /// `thermidor update --cancel`: the version that the home has now stays.
    Cancel,
    /// The active reports the result of a stage.
    Report {
        number: u64,
        /// The service's epoch in which the stage was done.
        epoch: u64,
        stage: UpdateStage,
        result: StageResult,
    },
    /// `apply` sets the limits for going back, in place of the default ones.
    Watch { wait_s: u64, timeout_s: u64 },
    /// `thermidor apply --no-snapshot`: the update goes on without a snapshot.
    Waive,
    /// `thermidor update --undo`: go back now.
    Undo,
    /// The active has made the backup before the update.
    BackedUp { number: u64, backup: UpdateBackup },
    /// `--no-backup`: the update does not wait for a backup.
    SkipBackup,
    /// The active reports that the new version has passed its first check, and gets its clients.
    Open { number: u64, epoch: u64 },
    /// Any radiator reports that the time for `--undo` is over.
    Expire,
    /// `thermidor import` sets the versions with which the app begins.
    Adopt { versions: BTreeMap<PartName, ImageVersion> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StageResult {
    Done,
    /// Ends `Stopping` with a way back: these radiators have the snapshots.
    Snapshots(BTreeSet<NodeId>),
    Failed(UpdateCauses),
    /// Ends `Trying` without going back: nobody could see how the new version is, or clients may have written to it.
    Unjudged(UpdateCauses),
    /// Ends `Copying`: the snapshots are gone or of no use, and nothing of them is left in the volumes.
    SnapshotLost(UpdateCauses),
}

impl UpdateStage {
    /// Whether the service must not run in this stage.
    pub fn holds_service(self) -> bool {
        matches!(self, Self::Stopping | Self::Copying | Self::Swapping)
    }

    /// Returns how the update has ended, or `None` until it is decided which version stays.
    pub fn end(self) -> Option<UpdateEnd> {
        match self {
            Self::Cleaning(end) | Self::Over(end) => Some(end),
            _ => None,
        }
    }

    pub fn is_before_the_switch(self) -> bool {
        matches!(self, Self::Fetching | Self::Stopping)
    }

    pub fn is_over(self) -> bool {
        matches!(self, Self::Over(_))
    }
}

impl Update {
    /// Whether the home has returned to the old versions.
    pub fn has_gone_back(&self) -> bool {
        self.stage == UpdateStage::Swapping || self.stage.end() == Some(UpdateEnd::WentBack)
    }

    /// Whether the update goes back by itself if the new version fails.
    pub fn rolls_back(&self) -> bool {
        self.applied.as_ref().is_none_or(|applied| applied.rolls_back)
    }

    /// Returns the declaration to which the update may still go back.
    pub fn former(&self) -> Option<&FormerService> {
        self.applied.as_ref()?.former.as_deref()
    }

    /// Whether another `apply` or a restore ends the update instead of being refused, because a script does not expect
    /// an update.
    pub fn gives_way(&self) -> bool {
        self.applied.is_some()
            && (self.stage.is_before_the_switch()
                || !self.rolls_back()
                || (self.stage.is_over() && self.awaits_undo()))
    }

    /// Returns which data stays because of [`Self::keeps_data`].
    pub fn kept(&self) -> Option<KeptData> {
        let is_web = self.options.changes.values().any(|change| change.image.starts_with("thermidor/web:"));
        self.keeps_data.then_some(if is_web { KeptData::Certificates } else { KeptData::Mail })
    }

    /// Returns the outcome of the update when it has come to this end.
    pub fn outcome(&self, end: UpdateEnd) -> UpdateOutcome {
        let undo = match self.backup_to_go_back_to() {
            Some(_) => Some(UndoPeriod::Week),
            None => self.awaits_undo().then_some(UndoPeriod::Day),
        };
        UpdateOutcome {
            end,
            causes: self.causes.clone(),
            is_applied: self.applied.is_some(),
            kept: self.kept(),
            undo,
        }
    }
}

impl State {
    /// Whether any service or part runs this version of an image, or may go back to it.
    pub fn is_version_in_use(&self, version: &str) -> bool {
        let of_parts = self.part_versions.values().flat_map(BTreeMap::values);
        let former = self.former_services().flat_map(|(_, former)| former.versions.values());
        let is_agreed = of_parts.chain(former).any(|agreed| agreed.version == version);

        let undoable = self
            .updates
            .values()
            .filter_map(Update::of_present_version)
            .filter(|update| update.undo.keeps_old_images);
        let old = undoable.flat_map(|update| update.options.changes.values()).map(|change| &change.old);
        let restores = self
            .restores
            .values()
            .flat_map(|restore| [Some(restore), restore.undecided.as_deref()])
            .flatten();
        let of_restores = restores.flat_map(|restore| &restore.images).map(|image| &image.version);
        is_agreed || old.chain(of_restores).any(|kept| kept.as_deref() == Some(version))
    }

    /// The update of a service, unless it is over.
    pub fn open_update(&self, service: &ServiceName) -> Option<&Update> {
        self.updates.get(service).filter(|update| !update.stage.is_over())
    }

    /// Whether an update is under way that other commands have to wait for.
    pub fn is_update_in_the_way(&self, service: &ServiceName) -> bool {
        self.open_update(service).is_some_and(|update| !update.gives_way())
    }

    /// Whether the containers of the declaration must not start yet, although those of the former one may run on.
    pub fn awaits_snapshot(&self, service: &ServiceName) -> bool {
        self.updates
            .get(service)
            .is_some_and(|update| update.applied.is_some() && update.stage.is_before_the_switch())
    }

    /// Whether an update may still change the versions of a service.
    pub fn is_update_undecided(&self, service: &ServiceName) -> bool {
        self.updates.get(service).is_some_and(|update| update.stage.end().is_none())
    }

    /// Whether an update has stopped the service, and it is not decided yet which data stays.
    pub fn is_between_versions(&self, service: &ServiceName) -> bool {
        let is_between = |stage: UpdateStage| stage != UpdateStage::Fetching && stage.end().is_none();
        self.updates.get(service).is_some_and(|update| is_between(update.stage))
    }

    /// Returns why an update keeps a service from running. Its volumes are then attached, but no container runs.
    pub fn blocked_by_update(&self, service: &ServiceName) -> Option<&'static str> {
        match self.updates.get(service)?.stage {
            UpdateStage::Stopping => Some("is stopped for its update"),
            stage if stage.holds_service() => Some("waits while its data from before the update is put back"),
            _ => None,
        }
    }

    /// Whether an update has begun to exchange a service's files since an earlier state.
    pub(crate) fn has_gone_back_since(&self, earlier: &State, service: &ServiceName) -> bool {
        let rollback_in = |state: &State| {
            let update = state.updates.get(service)?;
            (update.has_gone_back() && !update.keeps_data).then_some(update.number)
        };
        rollback_in(self).is_some_and(|now| Some(now) != rollback_in(earlier))
    }

    /// A note for each place to which a service may write, and which going back leaves as it is.
    pub fn outside_of_snapshots(&self, service: &ServiceName) -> Vec<String> {
        let parts = self.declared_app(service).into_iter().flat_map(|app| app.parts.values());
        let mounts = parts.flat_map(|part| &part.mounts).filter(|mount| !mount.read_only);
        let places = mounts.filter_map(|mount| match &mount.source {
            MountSource::Host { path: place, .. } | MountSource::Remote { name: place, .. } => {
                Some(place.clone())
            }
            MountSource::Shared { folder, .. } => Some(format!("the shared folder {folder}")),
            _ => None,
        });

        places
            .map(|place| format!("{place} is not in the snapshot, and stays as the new version leaves it"))
            .collect()
    }

    /// Why a service's volumes can't be put back as they were.
    pub fn why_no_snapshots(&self, service: &ServiceName) -> Option<NoSnapshot> {
        let (name, volume) = self.volumes_of(service).find(|(_, volume)| volume.driver.is_folder())?;
        Some(NoSnapshot::Folder { volume: name.clone(), driver: volume.driver.clone() })
    }

    /// Why a service can't be updated now.
    pub fn update_refusal(&self, name: &ServiceName) -> Option<Refusal> {
        let (Some(placed), Some(_)) = (self.services.get(name), self.declared_service(name)) else {
            return Some(self.unknown_service(name));
        };

        let service = name.clone();
        let refusal = if self.is_shared_folder(name) {
            UpdateRefusal::SharedFolder { service }
        } else if self.is_update_in_the_way(name) || self.awaits_snapshot(name) {
            UpdateRefusal::UnderWay { service }
        } else if self.restores.contains_key(name) || self.backup_check(name).is_some() {
            UpdateRefusal::RestoreOpen { service }
        } else if self.has_pending_volume_change(name) || self.awaits_data(name) {
            UpdateRefusal::AwaitsData { service }
        } else if self.overrides.stopped_parts.contains_key(name) {
            UpdateRefusal::PartStopped { service }
        } else if placed.active.is_none() || self.overrides.stopped.contains(name) {
            UpdateRefusal::RunsNowhere { service }
        } else {
            return None;
        };
        Some(refusal.into())
    }
}
