//! Backups that neither expire nor count as old: the last ones before something that may have cost data.
//!
//! The home records a cutoff and not a backup's name, because each place has a history of its own, and may have
//! backups that the home does not know. At each place the last complete backup before the cutoff is kept.

use crate::backup::{BackupRecord, Subject};
use crate::backup_order::BackupOrder;
use crate::command::{Command, Proposal};
use crate::event::BackupEvent;
use crate::name::{HomeName, ServiceName, UnixMs, VolumeName};
use crate::state::State;
use serde::{Deserialize, Serialize};

/// How many characters of a snapshot's id people type.
const SHORT_ID_LENGTH: usize = 8;

/// Stands for one backup of a service at each place and friend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBackup {
    pub reason: KeepReason,
    pub since_ms: UnixMs,
    pub before: Cutoff,
    /// The newest of these backups, if the home knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest: Option<NamedBackup>,
}

/// What may have cost data. Its text follows "before".
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "snake_case")]
pub enum KeepReason {
    #[display("the repair of {volume}")]
    Repair { volume: VolumeName, epoch: u64 },
    #[display("the rescue")]
    Rescue,
    #[display("the promotion of an older replica of {volume}")]
    Promotion { volume: VolumeName },
    #[display("its data shrank")]
    Shrinking,
    /// The service started empty in a recovered home. The backup is kept until it is restored, and can't be released.
    #[display("the home was lost")]
    HomeLost,
    /// The service was updated. The backup is kept for a week, and can't be released.
    #[display("its update")]
    Update,
}

impl KeepReason {
    pub fn can_be_released(&self) -> bool {
        !matches!(self, Self::HomeLost | Self::Update)
    }
}

/// Divides the backups of a service into earlier and later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cutoff {
    Order(BackupOrder),
    Time(UnixMs),
}

impl Cutoff {
    /// Returns the cutoff that comes after all backups of the generations before this one.
    pub fn generation(generation: u64) -> Self {
        Self::Order(BackupOrder { generation, number: 0, restore: 0 })
    }

    /// Whether the cutoff comes after this backup. A backup without an order is older than all that have one.
    pub fn is_after(self, order: Option<BackupOrder>, made_ms: UnixMs) -> bool {
        match self {
            Self::Order(first_later) => order < Some(BackupOrder { restore: 0, ..first_later }),
            Self::Time(time) => made_ms < time,
        }
    }

    /// Whether the cutoff comes after the last backup at a place. Returns `false` if there is no backup.
    pub fn is_after_last(self, record: &BackupRecord) -> bool {
        record.made.is_some_and(|made| self.is_after(record.order, made))
    }
}

/// A backup as `restore --snapshot` takes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("{snapshot} at {place}")]
pub struct NamedBackup {
    pub place: HomeName,
    pub snapshot: String,
}

impl NamedBackup {
    pub fn new(place: HomeName, id: &str) -> Self {
        Self { place, snapshot: id.chars().take(SHORT_ID_LENGTH).collect() }
    }
}

/// A change of the kept backups of a service. None is refused, and each may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeepOrder {
    /// Keeps the last backups that have been made so far.
    Keep(KeepReason),
    /// The backup that is about to be recorded for this place contains far less than the one before it.
    Shrunk {
        place: HomeName,
        order: BackupOrder,
    },
    /// `backup repair` has replaced a snapshot with one that has another id.
    Replaced {
        old: NamedBackup,
        new: NamedBackup,
    },
    Release(Vec<KeptBackup>),
}

impl KeptBackup {
    /// Returns the command with which a person releases the backup.
    pub fn release_command(&self, service: &ServiceName) -> String {
        match &self.newest {
            Some(newest) => format!("thermidor backup release {service} {}", newest.snapshot),
            None => format!("thermidor backup release {service}"),
        }
    }

    /// Returns a sentence for people, without its full stop.
    pub fn describe(&self, service: &ServiceName) -> String {
        let until = match self.reason {
            KeepReason::HomeLost => format!("{service} is restored"),
            KeepReason::Update => "a week has passed".to_owned(),
            _ => format!("you run `{}`", self.release_command(service)),
        };
        format!("{} is kept until {until}", self.name(service))
    }

    /// Returns what people call the backup, as the beginning of a sentence.
    pub fn name(&self, service: &ServiceName) -> String {
        let newest = self.newest.as_ref().map(|newest| format!(", {newest},")).unwrap_or_default();
        format!("the last backup of {service} from before {}{newest}", self.reason)
    }

    /// Whether the backup is from before a repair of this volume.
    pub fn is_for_repair_of(&self, name: &VolumeName) -> bool {
        matches!(&self.reason, KeepReason::Repair { volume, .. } if volume == name)
    }
}

impl State {
    /// Returns all kept backups of a subject, the oldest first.
    pub fn kept_backups_of(&self, subject: &Subject) -> Vec<KeptBackup> {
        let Subject::Service(service) = subject else { return Vec::new() };
        let mut all = Vec::new();

        // The time of a loss may come from a wrong clock, and the home may have been rescued since. So both count.
        if let Some(since_ms) = self.unrestored_since(service) {
            for before in [Cutoff::generation(self.generation), Cutoff::Time(since_ms)] {
                all.push(KeptBackup { reason: KeepReason::HomeLost, since_ms, before, newest: None });
            }
        }

        all.extend_from_slice(self.releasable_backups(service));
        all.extend(self.backup_kept_for_undo(service));
        all
    }

    /// Returns the backups that are kept until a person releases them.
    pub fn releasable_backups(&self, service: &ServiceName) -> &[KeptBackup] {
        self.kept_backups.get(service).map_or(&[], Vec::as_slice)
    }

    /// Whether [`KeepOrder::Keep`] would change anything. A repair may take several attempts, each of which restarts
    /// the service.
    pub fn needs_keeping(&self, service: &ServiceName, reason: &KeepReason) -> bool {
        let has_backups = self.backup_records(service).any(|(_, record)| record.made.is_some());

        let is_kept = |kept: &KeptBackup| {
            let mut made = self.backup_records(service).filter(|(_, record)| record.made.is_some());
            let has_none_since = made.all(|(_, record)| kept.before.is_after_last(record));
            match reason {
                KeepReason::Repair { volume, .. } => {
                    kept.reason == *reason || (kept.is_for_repair_of(volume) && has_none_since)
                }
                _ => kept.reason == *reason && has_none_since,
            }
        };

        has_backups && !self.releasable_backups(service).iter().any(is_kept)
    }

    /// Returns the command to apply before a promotion, if the promotion will take a volume back in time.
    pub fn keeping_before(&self, promotion: &Command) -> Option<Command> {
        let Command::Promote { volume, .. } = promotion else { return None };

        let mut promoted = self.clone();
        promoted.apply(&Proposal { at_ms: 0, command: promotion.clone() });
        let record = self.volumes.get(volume)?;
        let goes_back = promoted.volumes.get(volume)?.in_sync != record.in_sync;

        let order = KeepOrder::Keep(KeepReason::Promotion { volume: volume.clone() });
        goes_back.then(|| Command::KeepBackups { service: record.service.clone(), order })
    }

    /// Returns the entry that keeps the backup in `record`, given that the next backup at its place has the order
    /// `next`.
    pub(crate) fn kept_between(
        &self,
        service: &ServiceName,
        record: &BackupRecord,
        next: BackupOrder,
    ) -> Option<&KeptBackup> {
        let mut all = self.releasable_backups(service).iter();
        all.find(|kept| kept.before.is_after_last(record) && !kept.before.is_after(Some(next), UnixMs::MAX))
    }

    pub(crate) fn change_kept_backups(&mut self, at: UnixMs, service: &ServiceName, order: &KeepOrder) {
        let subject = Subject::Service(service.clone());
        match order {
            KeepOrder::Keep(reason) => {
                if self.needs_keeping(service, reason) {
                    let next = self.next_backup_order(&subject);
                    let kept = self.keep_before(at, service, reason.clone(), next);
                    // The results of a repair and of a backup have events of their own.
                    if matches!(reason, KeepReason::Promotion { .. }) {
                        self.record(at, BackupEvent::Kept { service: service.clone(), kept });
                    }
                }
            }
            KeepOrder::Shrunk { place, order } => {
                if self.kept_between(service, &self.backup_record(&subject, place), *order).is_none() {
                    self.keep_before(at, service, KeepReason::Shrinking, *order);
                }
            }
            KeepOrder::Replaced { old, new } => {
                let all = self.kept_backups.get_mut(service).into_iter().flatten();
                for kept in all.filter(|kept| kept.newest.as_ref() == Some(old)) {
                    kept.newest = Some(new.clone());
                }
                if let Some(update) = self.updates.get_mut(service) {
                    update.rename_backup(old, new);
                }
            }
            KeepOrder::Release(released) => {
                if let Some(all) = self.kept_backups.get_mut(service) {
                    all.retain(|kept| !released.contains(kept));
                }
                self.kept_backups.retain(|_, all| !all.is_empty());
            }
        }
    }

    /// Keeps the last backups of the generation that a rescue has just ended. This state may be months behind them, so
    /// it can't name any.
    pub(crate) fn keep_backups_before_rescue(&mut self, at: UnixMs) {
        let before = Cutoff::generation(self.generation);
        let has_backups = |name: &&ServiceName| self.is_backed_up(name) || self.may_have_backups(name);
        let services: Vec<_> = self.services.keys().filter(has_backups).cloned().collect();

        for service in services {
            let kept = KeptBackup { reason: KeepReason::Rescue, since_ms: at, before, newest: None };
            self.kept_backups.entry(service).or_default().push(kept);
        }
    }

    /// All backups of a service at a place were deleted, so no advice may name one of them.
    pub(crate) fn forget_kept_backups_at(&mut self, service: &ServiceName, place: &HomeName) {
        let is_declared = self.declared_service(service).is_some_and(|spec| spec.backup.is_some());
        if !is_declared && self.backup_records(service).all(|(_, record)| record.made.is_none()) {
            self.kept_backups.remove(service);
        }

        for kept in self.kept_backups.get_mut(service).into_iter().flatten() {
            kept.newest.take_if(|newest| newest.place == *place);
        }
    }

    fn keep_before(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        reason: KeepReason,
        first_later: BackupOrder,
    ) -> KeptBackup {
        let before = Cutoff::Order(first_later);
        let earlier = self.backup_records(service).filter(|(_, record)| before.is_after_last(record));
        let newest = earlier
            .max_by_key(|(_, record)| (record.order, record.made))
            .and_then(|(place, record)| Some(NamedBackup::new(place.clone(), record.snapshot.as_ref()?)));

        let kept = KeptBackup { reason, since_ms: at, before, newest };
        self.kept_backups.entry(service.clone()).or_default().push(kept.clone());
        kept
    }

    fn backup_records(&self, service: &ServiceName) -> impl Iterator<Item = (&HomeName, &BackupRecord)> {
        self.backups.get(&Subject::Service(service.clone())).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{box_volume, done, mail, serving_home};

    fn subject() -> Subject {
        Subject::Service(mail())
    }

    fn home() -> State {
        serving_home(3, 1)
    }

    /// Records the next backup at a place.
    fn back_up(state: &mut State, place: &str, id: &str) -> BackupRecord {
        let order = Some(state.next_backup_order(&subject()));
        let record = BackupRecord { made: Some(1), order, snapshot: Some(id.into()), ..Default::default() };
        state.backups.entry(subject()).or_default().insert(place.parse().unwrap(), record.clone());
        record
    }

    fn change(state: &mut State, order: KeepOrder) {
        done(state, Command::KeepBackups { service: mail(), order });
    }

    fn repair(epoch: u64) -> KeepOrder {
        KeepOrder::Keep(KeepReason::Repair { volume: box_volume(), epoch })
    }

    #[test]
    fn all_attempts_at_a_repair_keep_one_backup_until_it_is_released() {
        let mut state = home();
        change(&mut state, repair(1));
        assert_eq!(state.kept_backups_of(&subject()), [], "there is no backup yet");

        let at_disk = back_up(&mut state, "disk", "aaaaaaaa11");
        let in_bucket = back_up(&mut state, "bucket", "bbbbbbbb22");

        change(&mut state, repair(2));
        change(&mut state, repair(3));
        let later = back_up(&mut state, "disk", "cccccccc33");
        let [kept] = &state.kept_backups_of(&subject())[..] else { panic!("{:?}", state.kept_backups) };
        assert_eq!(
            [&at_disk, &in_bucket, &later].map(|it| kept.before.is_after_last(it)),
            [true, true, false]
        );
        assert_eq!(
            kept.describe(&mail()),
            "the last backup of mail from before the repair of box, bbbbbbbb at bucket, is kept until you run \
             `thermidor backup release mail bbbbbbbb`"
        );

        change(&mut state, repair(4));
        change(&mut state, KeepOrder::Release(vec![kept.clone()]));
        let [remaining] = state.releasable_backups(&mail()) else { panic!("{:?}", state.kept_backups) };
        assert_eq!(remaining.newest.as_ref().unwrap().snapshot, "cccccccc");
    }

    #[test]
    fn a_rescue_keeps_backups_that_its_state_has_never_heard_of() {
        let mut state = home();
        let known = back_up(&mut state, "disk", "aaaaaaaa");
        let unknown = known.order.map(|order| BackupOrder { number: order.number + 4000, ..order });

        done(&mut state, Command::RaiseGeneration { generation_was: 1, remain: vec![1] });

        let [kept] = &state.kept_backups_of(&subject())[..] else { panic!("{:?}", state.kept_backups) };
        assert!(kept.before.is_after(unknown, UnixMs::MAX) && kept.newest.is_none());
        assert!(!kept.before.is_after_last(&back_up(&mut state, "disk", "bbbbbbbb")));
    }

    #[test]
    fn a_kept_backup_that_a_person_has_deleted_is_no_longer_named() {
        let mut state = home();
        back_up(&mut state, "disk", "aaaaaaaa");
        back_up(&mut state, "bucket", "bbbbbbbb");
        change(&mut state, repair(2));

        let mut remaining_without = |place: &str| {
            let place = place.parse().unwrap();
            state.backups.entry(subject()).or_default().remove(&place);
            state.forget_kept_backups_at(&mail(), &place);
            Vec::from_iter(state.releasable_backups(&mail()).iter().map(|kept| kept.newest.clone()))
        };
        assert_eq!(remaining_without("bucket"), [None]);
        assert_eq!(remaining_without("disk"), []);
    }

    #[test]
    fn only_a_promotion_that_goes_back_in_time_keeps_a_backup() {
        let mut state = home();
        back_up(&mut state, "disk", "aaaaaaaa");

        let volume = state.volumes.get_mut(&box_volume()).unwrap();
        volume.in_sync = [1].into();
        let epoch = volume.epoch;
        let set_was = volume.set_version;
        let promote =
            Command::Promote { volume: box_volume(), epoch, set_was, node: 2, positions: [].into() };
        assert!(state.keeping_before(&promote).is_none(), "it is refused while the volume is active");

        state.volumes.get_mut(&box_volume()).unwrap().active = None;
        state.services.get_mut(&mail()).unwrap().active = None;
        let keep = state.keeping_before(&promote).unwrap();
        done(&mut state, keep);
        let kept = state.releasable_backups(&mail())[0].clone();
        assert_eq!(kept.reason, KeepReason::Promotion { volume: box_volume() });
        assert_eq!(kept.newest, Some(NamedBackup::new("disk".parse().unwrap(), "aaaaaaaa")));
        assert_eq!(*crate::testing::last_fact(&state), BackupEvent::Kept { service: mail(), kept }.into());
    }

    #[test]
    fn one_shrinking_is_kept_once_although_each_place_sees_it() {
        let mut state = home();
        let full = ["disk", "bucket"].map(|place| back_up(&mut state, place, "aaaaaaaa"));
        for place in ["disk", "bucket"] {
            let order = state.next_backup_order(&subject());
            change(&mut state, KeepOrder::Shrunk { place: place.parse().unwrap(), order });
            back_up(&mut state, place, "bbbbbbbb");
        }

        let [kept] = state.releasable_backups(&mail()) else { panic!("{:?}", state.kept_backups) };
        assert!(full.iter().all(|record| kept.before.is_after_last(record)));
    }

    #[test]
    fn backups_at_a_new_place_are_later_ones_although_the_old_place_is_forgotten() {
        let mut state = home();
        for _ in 0..5 {
            back_up(&mut state, "disk", "aaaaaaaa");
        }
        change(&mut state, repair(2));
        state.backups.clear();
        let first = back_up(&mut state, "bucket", "bbbbbbbb");
        assert!(!state.releasable_backups(&mail())[0].before.is_after_last(&first));
    }
}
