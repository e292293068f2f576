//! How an update is undone: by its snapshot while that lasts, and for a week by the backup that was made before it.

use crate::backup::Subject;
use crate::backup_order::BackupOrder;
use crate::kept_backups::{Cutoff, KeepReason, KeptBackup, NamedBackup};
use crate::name::{HomeName, ServiceName, UnixMs};
use crate::spec::{AppSpec, is_default};
use crate::state::State;
use crate::update::{Update, UpdateEnd, UpdateStage};
use serde::{Deserialize, Serialize};

/// How long a volume keeps a snapshot.
pub const SNAPSHOT_MAX_MS: u64 = 24 * 3_600_000;

/// How long the old images and the backup are kept.
pub const UNDO_MAX_MS: u64 = 7 * 24 * 3_600_000;

/// The backup that was made just before an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateBackup {
    pub named: NamedBackup,
    pub order: BackupOrder,
    pub made_ms: UnixMs,
}

impl UpdateBackup {
    fn ends_ms(&self) -> UnixMs {
        self.made_ms.saturating_add(UNDO_MAX_MS)
    }

    fn kept(&self) -> KeptBackup {
        let next = BackupOrder { number: self.order.number + 1, ..self.order };
        KeptBackup {
            reason: KeepReason::Update,
            since_ms: self.made_ms,
            before: Cutoff::Order(next),
            newest: Some(self.named.clone()),
        }
    }
}

/// What an update remembers for going back. The record is emptied when going back is no longer possible.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UndoRecord {
    /// Whether the old version runs on until a backup is made, or a person waives the backup.
    #[serde(skip_serializing_if = "is_default")]
    pub awaits_backup: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<UpdateBackup>,
    /// The last update that has stayed, which is remembered until this update stays too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier: Option<Box<Update>>,
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_old_images: bool,
    /// The service's epoch in which the new version has passed its first check, and got its clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opened_in: Option<u64>,
    /// Whether a person has asked to go back, and so accepts that later writes are set aside.
    #[serde(skip_serializing_if = "is_default")]
    #[serde(rename = "is_asked")]
    pub is_requested: bool,
    /// Whether a restore of the backup is fetching its files.
    #[serde(skip_serializing_if = "is_default")]
    pub is_restoring: bool,
}

/// The means by which an update is undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WayBack<'a> {
    /// Only the image goes back, and the data stays as it is.
    Image,
    /// The data returns to the snapshot. If the snapshot turns out to be lost, the backup takes its place.
    Snapshot,
    Backup(&'a UpdateBackup),
}

impl Update {
    /// Whether the update has ended on the new version.
    pub fn has_stayed(&self) -> bool {
        matches!(self.stage.end(), Some(UpdateEnd::Good | UpdateEnd::StaysNew))
    }

    /// Whether the update has its snapshot, and the declaration that belongs to the snapshot.
    fn has_snapshot(&self) -> bool {
        self.snapshot.is_some() && (self.applied.is_none() || self.former().is_some())
    }

    /// Whether the update has ended, and keeps its snapshot for `--undo`.
    pub fn awaits_undo(&self) -> bool {
        self.has_stayed() && self.has_snapshot()
    }

    /// Returns the update that has brought the running version, which is this update or the one before.
    pub fn of_present_version(&self) -> Option<&Self> {
        let has_switched =
            !self.stage.is_before_the_switch() && self.stage.end() != Some(UpdateEnd::Unchanged);
        if has_switched && !self.has_gone_back() { Some(self) } else { self.undo.earlier.as_deref() }
    }

    /// The backup from before the version that runs.
    pub fn backup_to_go_back_to(&self) -> Option<&UpdateBackup> {
        self.of_present_version()?.undo.backup.as_ref()
    }

    /// Returns the update that `--undo` refers to. After a rollback this is not the earlier update, because undoing
    /// that would go back a second version.
    pub fn to_undo(&self) -> &Self {
        match &self.undo.earlier {
            Some(earlier) if self.stage.end() == Some(UpdateEnd::Unchanged) => earlier,
            _ => self,
        }
    }

    /// Returns how `--undo` would go back, if it still can.
    pub fn way_back(&self, now_ms: UnixMs) -> Option<WayBack<'_>> {
        self.to_undo().own_way_back(now_ms)
    }

    fn own_way_back(&self, now_ms: UnixMs) -> Option<WayBack<'_>> {
        if self.stage != UpdateStage::Trying && !self.has_stayed() {
            return None;
        }

        let age_ms = now_ms.saturating_sub(self.since_ms);
        if self.keeps_data {
            (self.undo.keeps_old_images && age_ms <= UNDO_MAX_MS).then_some(WayBack::Image)
        } else if self.has_snapshot() && age_ms <= SNAPSHOT_MAX_MS {
            Some(WayBack::Snapshot)
        } else {
            self.undo.backup.as_ref().filter(|backup| now_ms <= backup.ends_ms()).map(WayBack::Backup)
        }
    }

    /// Returns this update as a later update remembers it. Nothing keeps the secrets and files of an earlier update's
    /// former declaration, so only its backup stays usable.
    fn as_earlier(&self) -> Box<Self> {
        let mut earlier = Box::new(self.clone());
        earlier.undo.earlier = None;
        if let Some(applied) = &mut earlier.applied {
            applied.former = None;
            earlier.snapshot = None;
        }
        earlier
    }

    /// Whether the update has ended on the new version, and its backup leads back.
    pub(crate) fn has_backup_to_return_to(&self) -> bool {
        self.has_stayed() && self.undo.backup.is_some()
    }

    /// Forgets the snapshot, which is left to grow too old. The former declaration stays for as long as the backup
    /// needs it.
    pub(crate) fn drop_snapshot(&mut self) {
        self.snapshot = None;
        if !self.has_backup_to_return_to()
            && let Some(applied) = &mut self.applied
        {
            applied.former = None;
        }
    }

    /// Updates the references to a backup that has another id after a repair.
    pub(crate) fn rename_backup(&mut self, old: &NamedBackup, new: &NamedBackup) {
        if let Some(backup) = self.undo.backup.as_mut().filter(|backup| backup.named == *old) {
            backup.named = new.clone();
        }
        if let Some(earlier) = &mut self.undo.earlier {
            earlier.rename_backup(old, new);
        }
    }

    /// Returns when the home forgets the [`UndoRecord`]. `None` while the update is under way, and once the record is
    /// forgotten.
    pub fn undo_ends_ms(&self) -> Option<UnixMs> {
        if !self.stage.is_over() || self.undo == UndoRecord::default() {
            return None;
        }

        let update = self.of_present_version().unwrap_or(self);
        let period_ms = if update.keeps_data { UNDO_MAX_MS } else { SNAPSHOT_MAX_MS };
        let without_backup = update.since_ms + period_ms;
        match &update.undo.backup {
            Some(backup) => Some(backup.ends_ms().max(without_backup)),
            None => Some(without_backup),
        }
    }
}

impl State {
    /// Returns the places at which a service is backed up before its update. A first upload may take weeks, so only
    /// places that have a backup of it already count.
    pub fn places_before_update(&self, service: &ServiceName) -> Vec<&HomeName> {
        let declared = self.declared_service(service).and_then(|spec| spec.backup.as_ref());
        let Some(declared) = declared else { return Vec::new() };
        if self.keeps_data_in_update(service) {
            return Vec::new();
        }

        let is_used = |place: &HomeName| {
            let is_spread = self.is_spread(place) && !declared.spread.is_empty();
            is_spread || (declared.to.contains(place) && self.takes_backups(place))
        };
        let records = self.backups.get(&Subject::Service(service.clone())).into_iter().flatten();
        records
            .filter(|(place, record)| record.made.is_some() && is_used(place))
            .map(|(place, _)| place)
            .collect()
    }

    /// The record with which an update of a service begins.
    pub(crate) fn first_undo_record(&self, service: &ServiceName) -> UndoRecord {
        let earlier = self
            .updates
            .get(service)
            .and_then(Update::of_present_version)
            .filter(|update| update.has_stayed());
        UndoRecord {
            awaits_backup: !self.places_before_update(service).is_empty(),
            earlier: earlier.map(Update::as_earlier),
            keeps_old_images: true,
            ..UndoRecord::default()
        }
    }

    /// Whether the old version has to run on, because the backup before its update is not made yet.
    pub fn awaits_backup(&self, service: &ServiceName) -> bool {
        self.updates
            .get(service)
            .is_some_and(|update| update.stage == UpdateStage::Fetching && update.undo.awaits_backup)
    }

    /// Whether clients wait, because a rollback would take their writes away: the new version has passed no check yet,
    /// or is about to be stopped. Recipes are probed through their ports, which therefore stay open.
    pub fn holds_clients(&self, service: &ServiceName) -> bool {
        let is_closed = |update: &Update| match update.stage {
            UpdateStage::Trying => {
                update.snapshot.is_some() && update.rolls_back() && update.undo.opened_in.is_none()
            }
            UpdateStage::Copying | UpdateStage::Swapping => true,
            _ => false,
        };
        self.updates.get(service).is_some_and(is_closed)
            && self.declared_service(service).is_some_and(|spec| spec.recipe.is_none())
    }

    /// Returns the epoch since which clients may have reached a service's new version. The clients of a recipe, and
    /// clients on the host's or a shared network, never wait.
    pub fn reachable_since(&self, service: &ServiceName) -> Option<u64> {
        let update = self.updates.get(service)?;
        let spec = self.declared_service(service)?;
        let has_other_ways =
            |app: &AppSpec| app.uses_host_network() || app.shared_networks().next().is_some();
        if spec.recipe.is_some() || spec.app.as_deref().is_some_and(has_other_ways) {
            return update.snapshot.as_ref().map(|snapshot| snapshot.epoch);
        }
        update.undo.opened_in
    }

    /// Whether `update --undo` or `restore --undo` may need the images of a service's replaced containers.
    pub fn keeps_replaced_images(&self, service: &ServiceName) -> bool {
        let update = self.updates.get(service).and_then(Update::of_present_version);
        self.is_update_undecided(service)
            || update.is_some_and(|update| update.undo.keeps_old_images)
            || self.restores.get(service).is_some_and(|restore| !restore.images.is_empty())
    }

    /// Returns the backup that retention has to spare for `--undo`.
    pub(crate) fn backup_kept_for_undo(&self, service: &ServiceName) -> Option<KeptBackup> {
        self.updates.get(service)?.backup_to_go_back_to().map(UpdateBackup::kept)
    }

    /// What a person has to know before an update: for how long it can be undone.
    pub fn undo_promise(&self, service: &ServiceName, has_snapshot: bool, skips_backup: bool) -> String {
        let no_backup_reason =
            if skips_backup { "`--no-backup` skips its backup" } else { "it has no backup yet" };
        if !skips_backup && !self.places_before_update(service).is_empty() {
            format!("it is backed up first, and for a week `thermidor update {service} --undo` goes back")
        } else if has_snapshot {
            format!(
                "there is no way back after a day, or after its radiators have restarted, because {no_backup_reason}"
            )
        } else {
            format!("there is no way back, because {no_backup_reason}")
        }
    }
}
