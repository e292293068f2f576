//! The new state of a home of which only an export is left. What people declared and set stays; members, replicas and
//! the places of services do not.

use crate::backup::HOME_INTERVAL_MS;
use crate::event::RestoreEvent;
use crate::name::{NodeId, RadiatorName, ServiceName, UnixMs};
use crate::replica::Position;
use crate::restore::{Restore, RestoreOptions};
use crate::spec::VolumeDriver;
use crate::state::{Member, Phase, Role, State};
use crate::volume_history::Branch;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The new member's number is this much higher than the highest one in the export. Members that joined after the
/// export know a number only by its owner's key, so a number above all of theirs lets them learn that the home was
/// recovered.
const NODE_ID_GAP: NodeId = 1000;

/// How many numbers are skipped for restores that began after the state was exported, or left behind. Backups and the
/// journals in shared folders name those restores.
pub(crate) const RESTORE_NUMBER_GAP: u64 = 1000;

/// The first member of a recovered home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recoverer {
    pub radiator: RadiatorName,
    pub address: SocketAddr,
    /// The BLAKE3 hash of the member's public key, in hex.
    pub key: String,
}

impl State {
    /// Returns the number of the home's only member, and the state with which it starts, one generation later.
    ///
    /// Kept: name, timing, keys, declaration, overrides, secrets, mail accounts, build contexts, friends, kit, backup
    /// records, events, versions of images, and the epochs of services, raised. Dropped: members, invitations,
    /// requested moves, where services ran, and every replica. Services whose volumes were kept in the home wait until
    /// they are restored.
    pub fn recovered(&self, at: UnixMs, recoverer: &Recoverer) -> (NodeId, State) {
        let mut state = self.clone();
        let node = state.next_node + NODE_ID_GAP;
        state.generation += 1;
        state.generation_ms = at;
        state.newer_generation = None;
        state.next_node = node + 1;

        // The recoverer becomes the only member.
        let Recoverer { radiator, address, key } = recoverer.clone();
        state.members =
            [(node, Member { name: radiator.clone(), address, role: Role::Radiator, off: None })].into();
        state.fit_declaration_to_members();
        state.keys.holders = BTreeSet::from([node]);
        state.keys.members = BTreeMap::from([(node, key)]);
        state.tokens.clear();
        state.page.end_all();
        state.pairing = None;
        state.tie_round = None;

        state.detach_backup_records();
        state.forget_last_backups();
        if let Some(kit) = &mut state.kit {
            kit.rehearsed_ms = Some(at);
        }

        // These records are about the replicas and runs of the lost home.
        state.removed_images.clear();
        state.spare_images.clear();
        state.former_replicas.clear();
        state.rescued_replicas.clear();
        state.rewound.clear();
        state.backup_checks.clear();
        state.completed_services.clear();
        for volume in self.volumes.keys() {
            state.begin_branch(volume, Branch { id: at, from: Position::default(), is_restored: true });
        }

        // After such a loss nobody needs mails about older events.
        state.notified = state.next_event - 1;
        state.outbox.clear();
        state.problems.clear();

        state.address.epoch += 1;
        state.address.holder = None;
        state.reset_recovered_services(at);
        state.reset_recovered_volumes();

        // Services that had left home.yaml and were still stopping are gone.
        let declared: BTreeSet<_> = self.spec().map(|s| s.services.keys().collect()).unwrap_or_default();
        let gone: Vec<_> = self.services.keys().filter(|name| !declared.contains(name)).collect();
        for name in gone {
            if let Some(service) = state.services.remove(name) {
                state.retired_epochs.insert(name.clone(), service.epoch);
            }
        }

        state.reassign_volumes();
        state.hold_until_restored(at);
        state.record(at, RestoreEvent::HomeRecovered { home: self.home.clone(), radiator });
        (node, state)
    }

    /// Clears radiators and failures from the backup records. The radiators that made the backups are gone, and the
    /// old failures say nothing about the new home.
    fn detach_backup_records(&mut self) {
        for record in self.backups.values_mut().flat_map(|records| records.values_mut()) {
            record.by = None;
            record.disk_on = None;
            record.failure = None;
            for holder in record.spread.iter_mut().flat_map(|spread| spread.holders.values_mut()) {
                holder.failure = None;
            }
        }
    }

    /// Raises the epoch of every service, and forgets where it ran.
    fn reset_recovered_services(&mut self, at: UnixMs) {
        for epoch in self.retired_epochs.values_mut() {
            *epoch += 1;
        }

        for service in self.services.values_mut() {
            service.epoch += 1;
            service.active = None;
            service.phase = Phase::Run;
            service.since_ms = at;
            service.requested_move = None;
            service.moving = None;
            service.moved_ms.clear();
            service.avoid.clear();
        }
    }

    /// Forgets the replicas of every volume.
    fn reset_recovered_volumes(&mut self) {
        for volume in self.volumes.values_mut() {
            volume.active = None;
            volume.replicas.clear();
            volume.passed_over.clear();
            volume.in_sync.clear();
            volume.set_version += 1;

            // Only epoch 0 allows a new image; a shared folder still has its data.
            let is_shared = matches!(volume.driver, VolumeDriver::Shared { .. });
            volume.epoch = if is_shared { volume.epoch + 1 } else { 0 };
        }
    }

    /// The places may have newer backups than this state knows of, so what they show next is taken as it is.
    pub(crate) fn forget_last_backups(&mut self) {
        for record in self.backups.values_mut().flat_map(|records| records.values_mut()) {
            record.head = None;
            record.snapshot = None;
            record.content = None;
            record.challenges = None;
        }
    }

    /// Returns until when the lost home made backups, given when it was recovered by the clock of the new machine.
    /// That clock is wrong if it is behind the last backup in the export. The export itself may be
    /// [`HOME_INTERVAL_MS`] old, and services were backed up until then.
    pub fn backed_up_until(&self, recovered_ms: UnixMs) -> UnixMs {
        match self.last_backup_of_the_lost_home() {
            Some(last) if last >= recovered_ms => last.saturating_add(HOME_INTERVAL_MS),
            _ => recovered_ms,
        }
    }

    fn last_backup_of_the_lost_home(&self) -> Option<UnixMs> {
        // Backups of the recovered home name the radiator that made them.
        let before =
            self.backups.values().flat_map(|records| records.values()).filter(|record| record.by.is_none());
        before.filter_map(|record| record.made).max()
    }

    /// A service that started without its data was backed up at `made`. If its loss is dated much later, the home was
    /// recovered by a clock that was ahead, and this backup would pass for one with that data.
    pub(crate) fn redate_loss(&mut self, service: &ServiceName, made: UnixMs) {
        let is_plausible = self.last_backup_of_the_lost_home().is_some_and(|last| last < made);
        if let Some(lost) = self.unrestored.get_mut(service)
            && is_plausible
            && lost.saturating_sub(made) > HOME_INTERVAL_MS
        {
            *lost = made;
        }
    }

    /// Makes every service that had volumes kept in the home wait for its restore. One without a backup waits too,
    /// until a person starts it empty, unless home.yaml says that it needs none.
    fn hold_until_restored(&mut self, at: UnixMs) {
        self.restores.clear();
        self.updates.clear();
        self.restores_begun += RESTORE_NUMBER_GAP;
        let begun_ms = self.backed_up_until(at);

        let is_in_home = |driver: &VolumeDriver| !matches!(driver, VolumeDriver::Shared { .. });
        let names: BTreeSet<_> =
            self.volumes.values().filter(|v| is_in_home(&v.driver)).map(|v| v.service.clone()).collect();
        for name in names {
            // A service that is out of home.yaml for now waits when it comes back.
            let is_declared = self.services.contains_key(&name);
            let is_backed_up = self.is_backed_up(&name);
            if !is_declared && !is_backed_up {
                continue;
            }

            let is_unprotected =
                self.spec().is_some_and(|spec| spec.services_without_backup().any(|it| *it == name));
            if !is_backed_up && !is_unprotected {
                self.record(at, RestoreEvent::NeverBackedUp { service: name });
                continue;
            }

            self.restores_begun += 1;
            let restore = Restore::new(self.restores_begun, RestoreOptions::default(), true, begun_ms);
            self.restores.insert(name, restore);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::{BackupRecord, BackupSpec, HeadMark, Subject};
    use crate::command::{ActivationReason, Command};
    use crate::name::{HomeName, ReplicaId};
    use crate::restore::RestoreStage;
    use crate::state::{MailAccount, RemovedImage, Sealed};
    use crate::testing::{box_volume, declare, done, home_spec, mail, serving_home};

    fn recoverer() -> Recoverer {
        let radiator = RadiatorName::new("neuf").unwrap();
        Recoverer { radiator, address: ([10, 0, 0, 99], 7470).into(), key: "k9".into() }
    }

    #[test]
    fn a_recovered_home_does_not_repeat_the_number_of_a_restore_that_began_after_the_export() {
        let export = serving_home(3, 2);
        let mut lost = export.clone();
        for _ in 0..20 {
            let order = crate::restore::RestoreOrder::Begin { options: RestoreOptions::default() };
            done(&mut lost, Command::Restore { service: mail(), order });
        }
        let (_, recovered) = export.recovered(9_000_000, &recoverer());
        assert!(recovered.restores_begun >= lost.restores[&mail()].number);
    }

    fn busy_home() -> State {
        let mut state = serving_home(3, 2);
        done(&mut state, Command::Invite { token_hash: "t".into(), expires_ms: 9_000_000 });
        done(&mut state, Command::RequestMove { service: mail(), to: 1 });
        done(&mut state, Command::HoldAddress { epoch_was: 0, to: Some(2) });
        let sealed = Sealed { nonce: [7; 12], bytes: vec![1, 2], key: 0 };
        done(&mut state, Command::SetSecret { name: "mail/marie".into(), sealed: Some(sealed) });
        let avoid = Command::Avoid { service: mail(), epoch_was: 1, node: 3, until_ms: 9_000_000 };
        done(&mut state, avoid);
        for node in 1..=3 {
            done(&mut state, Command::PinKey { node, key: format!("k{node}") });
        }

        let spec = &mut state.declared.as_mut().unwrap().spec;
        spec.services.get_mut(&mail()).unwrap().backup = Some(BackupSpec {
            spread: Vec::new(),
            interval_ms: 3_600_000,
            to: vec![HomeName::new("alpes").unwrap()],
            windows: vec![],
            test_restore_interval_ms: 0,
            retry_ms: 120_000,
            ..BackupSpec::default()
        });

        let account = MailAccount { password_hash: "$6$".into(), aliases: ["post".to_owned()].into() };
        state.mail_accounts.entry(mail()).or_default().insert("luc".into(), account);
        state.removed_images.push(RemovedImage {
            volume: box_volume(),
            node: 3,
            id: ReplicaId(77),
            driver: VolumeDriver::Replicated,
        });
        state
    }

    #[test]
    fn recovery_keeps_declarations_and_settings_but_no_placement() {
        let before = busy_home();
        let (node, after) = before.recovered(5_000_000, &recoverer());
        assert_eq!(after.check(), Vec::<String>::new());
        assert_eq!(after.generation, before.generation + 1);
        assert_eq!(after.home, before.home);
        let mut declared = before.declared.clone().unwrap();
        declared.spec.radiators.insert(recoverer().radiator, crate::spec::RadiatorSpec::undescribed());
        declared.spec.unlisted.insert(recoverer().radiator);
        assert_eq!(after.declared, Some(declared));
        assert_eq!(after.secrets, before.secrets);
        assert_eq!(after.mail_accounts, before.mail_accounts);
        assert_eq!(after.authority_pem, before.authority_pem);
        assert_eq!(
            (after.keys.number, after.keys.sealed_under),
            (before.keys.number, before.keys.sealed_under)
        );
        assert_eq!(after.keys.members, [(node, "k9".to_owned())].into());

        assert_eq!(after.members.keys().collect::<Vec<_>>(), [&node]);
        assert!(node > before.next_node + 100, "members added after the export may have the next numbers");
        assert!(after.tokens.is_empty() && after.removed_images.is_empty());
        assert_eq!((after.address.holder, after.address.epoch), (None, before.address.epoch + 1));
        let service = &after.services[&mail()];
        assert_eq!(service.epoch, before.services[&mail()].epoch + 1, "no guard ever serves an epoch twice");
        assert!(service.active.is_none() && service.requested_move.is_none() && service.avoid.is_empty());
        let volume = &after.volumes[&box_volume()];
        assert!(volume.replicas.is_empty() && volume.in_sync.is_empty() && volume.active.is_none());
        assert_eq!((volume.epoch, volume.size_bytes), (0, before.volumes[&box_volume()].size_bytes));
        assert!(volume.set_version > before.volumes[&box_volume()].set_version);
        assert_eq!(after.restores[&mail()].stage, RestoreStage::Filling { held: true });
        let recovered =
            RestoreEvent::HomeRecovered { home: before.home.clone(), radiator: recoverer().radiator };
        assert_eq!(*crate::testing::last_fact(&after), recovered.into());
        assert_eq!(after.events.len(), before.events.len() + 1, "what happened before is still told");
    }

    #[test]
    fn the_first_replica_after_a_recovery_is_new_and_in_sync() {
        let (node, mut state) = busy_home().recovered(5_000_000, &recoverer());
        let set_was = state.volumes[&box_volume()].set_version;
        done(&mut state, Command::AddReplica { volume: box_volume(), set_was, node, id: ReplicaId(500) });
        let volume = &state.volumes[&box_volume()];
        assert_eq!((volume.in_sync.len(), volume.epoch), (1, 0));

        let sets = [(box_volume(), volume.set_version)].into();
        let epoch_was = state.services[&mail()].epoch;
        let reason = crate::placement::StartReason::Requested;
        done(
            &mut state,
            Command::Activate {
                service: mail(),
                epoch_was,
                to: node,
                sets,
                cause: ActivationReason::Start,
                reason,
            },
        );
        assert_eq!(state.services[&mail()].epoch, epoch_was + 1);
    }

    #[test]
    fn a_recovered_service_with_a_shared_folder_needs_no_restore() {
        let mut before = busy_home();
        let volume = before.volumes.get_mut(&box_volume()).unwrap();
        volume.driver = VolumeDriver::Shared { path: "/mnt/ceph".into() };
        let (_, after) = before.recovered(5_000_000, &recoverer());
        assert_eq!(after.volumes[&box_volume()].epoch, before.volumes[&box_volume()].epoch + 1);
        assert!(after.restores.is_empty());
        assert_eq!(after.check(), Vec::<String>::new());
    }

    #[test]
    fn recovery_drops_removed_services_and_keeps_their_epochs() {
        let mut before = busy_home();
        let mut spec = home_spec(3);
        spec.services.clear();
        let removed = declare(&before, spec);
        done(&mut before, removed);
        assert!(before.services.contains_key(&mail()), "it is still stopping");

        let (_, after) = before.recovered(5_000_000, &recoverer());
        assert!(!after.services.contains_key(&mail()) && after.restores.is_empty());
        assert_eq!(after.retired_epochs[&mail()], before.services[&mail()].epoch + 1);
        assert_eq!(after.check(), Vec::<String>::new());
    }

    #[test]
    fn a_commented_out_service_waits_for_its_restore_when_it_returns() {
        let mut before = busy_home();
        let kept =
            [(HomeName::new("alpes").unwrap(), BackupRecord { made: Some(7), ..BackupRecord::default() })]
                .into();
        before.backups.insert(Subject::Service(mail()), kept);
        let mut spec = home_spec(3);
        spec.services.clear();
        let removed = declare(&before, spec);
        done(&mut before, removed);

        let (_, mut after) = before.recovered(5_000_000, &recoverer());
        assert_eq!(after.check(), Vec::<String>::new());
        let back = declare(&after, home_spec(3));
        done(&mut after, back);
        assert!(after.blocked_by_restore(&mail()).is_some(), "it would start on an empty volume");
    }

    #[test]
    fn services_without_a_backup_do_not_wait_for_a_restore() {
        let mut before = busy_home();
        let record = BackupRecord {
            made: Some(7),
            proven: Some(7),
            head: Some(HeadMark { number: 4, hash: "h".into() }),
            ..BackupRecord::default()
        };
        let records = [(HomeName::new("alpes").unwrap(), record)].into();
        before.backups.insert(Subject::Service(mail()), records);

        let (_, after) = before.recovered(5_000_000, &recoverer());
        let record = &after.backups[&Subject::Service(mail())][&HomeName::new("alpes").unwrap()];
        assert_eq!((record.made, record.head.clone()), (Some(7), None));

        before.backups.clear();
        before.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap().backup = None;
        let (_, after) = before.recovered(5_000_000, &recoverer());
        assert!(after.blocked_by_restore(&mail()).is_some(), "it must not start empty unasked");

        before.declared.as_mut().unwrap().spec.backup.declined.insert(mail());
        let (_, after) = before.recovered(5_000_000, &recoverer());
        assert!(after.restores.is_empty());
        let starts_empty = RestoreEvent::NeverBackedUp { service: mail() }.into();
        assert!(after.events.iter().any(|event| event.fact == starts_empty));
    }

    #[test]
    fn recovery_with_a_slow_clock_still_finds_the_last_backup() {
        let mut before = busy_home();
        let alpes = HomeName::new("alpes").unwrap();
        let made = |at| BackupRecord { made: Some(at), by: Some(2), ..BackupRecord::default() };
        before.backups.insert(Subject::Service(mail()), [(alpes.clone(), made(5_000_000))].into());
        let begun = |state: &State| state.restores[&mail()].begun_ms;
        assert_eq!(begun(&before.recovered(5_000_001, &recoverer()).1), 5_000_001);

        let (_, mut after) = before.recovered(4_000_000, &recoverer());
        let export_is_older = 5_000_000 + HOME_INTERVAL_MS;
        assert_eq!(begun(&after), export_is_older);

        // The same holds for a restore that begins later by the same clock.
        assert_eq!(after.backed_up_until(4_100_000), export_is_older);

        // Backups of the recovered home say nothing about the lost one.
        after.backups.insert(Subject::Service(mail()), [(alpes, made(9_000_000))].into());
        assert_eq!(after.backed_up_until(4_100_000), 4_100_000);
    }

    #[test]
    fn a_home_can_be_recovered_again() {
        let (first, once) = busy_home().recovered(5_000_000, &recoverer());
        let (second, twice) = once.recovered(6_000_000, &recoverer());
        assert!(second > first);
        assert_eq!(twice.generation, 3);
        assert_eq!(twice.check(), Vec::<String>::new());
    }

    #[test]
    fn the_first_backup_corrects_a_loss_that_was_dated_by_a_clock_ahead() {
        const DAY: UnixMs = HOME_INTERVAL_MS;
        let after_backup = |made| {
            let mut state = busy_home();
            let record = BackupRecord { made: Some(100 * DAY), ..BackupRecord::default() };
            state
                .backups
                .insert(Subject::Service(mail()), [(HomeName::new("alpes").unwrap(), record)].into());
            state.unrestored.insert(mail(), 900 * DAY);
            state.redate_loss(&mail(), made);
            state.unrestored[&mail()] / DAY
        };
        assert_eq!(after_backup(103 * DAY), 103);
        assert_eq!(after_backup(3 * DAY), 900, "this clock is behind");
        assert_eq!(after_backup(901 * DAY), 900);
    }
}
