//! Invariants of the home's state. Tests check them after every command.

use crate::name::ServiceName;
use crate::state::{EVENTS_MAX, Phase, STATE_VERSION, State, TOKENS_MAX};
use std::collections::BTreeSet;

impl State {
    /// Lists the broken invariants. The list is empty if all hold.
    pub fn check(&self) -> Vec<String> {
        let mut broken = Vec::new();
        let mut claim = |holds: bool, text: String| {
            if !holds {
                broken.push(text);
            }
        };

        self.check_limit_invariants(&mut claim);
        self.check_member_invariants(&mut claim);
        self.check_key_invariants(&mut claim);
        self.check_service_invariants(&mut claim);
        self.check_volume_invariants(&mut claim);
        self.check_backup_invariants(&mut claim);

        if let Some(holder) = self.address.holder {
            claim(self.members.contains_key(&holder), format!("address: holder {holder} is not a member"));
        }
        if let Some(round) = &self.tie_round {
            claim(round.number == self.tie_rounds_opened, format!("round {} is not the last", round.number));
            claim(round.preferred != round.other, format!("round {} has one radiator", round.number));
        }
        broken
    }

    fn check_limit_invariants(&self, claim: &mut impl FnMut(bool, String)) {
        claim(self.version == STATE_VERSION, format!("version {}", self.version));
        claim(self.events.len() <= 2 * EVENTS_MAX, format!("{} events", self.events.len()));
        claim(self.tokens.len() <= TOKENS_MAX, format!("{} tokens", self.tokens.len()));
    }

    fn check_member_invariants(&self, claim: &mut impl FnMut(bool, String)) {
        for (id, member) in &self.members {
            claim(*id < self.next_node, format!("member {id} has a number that was never assigned"));
            let twins = self.members.values().filter(|m| m.name == member.name).count();
            claim(twins == 1, format!("{twins} members are named {}", member.name));
        }
    }

    /// Checks the recovery kit, the members' keys and the secrets.
    fn check_key_invariants(&self, claim: &mut impl FnMut(bool, String)) {
        let has_old_kit = self.secrets.contains_key(crate::friends::OLD_KIT_SECRET);
        claim(
            self.kit_change.is_some() == has_old_kit,
            "there is an old recovery kit without its entropy, or the other way round".into(),
        );
        if let Some(change) = &self.kit_change {
            let is_needed = !change.waiting.is_empty() || self.closed_to_new_kit().next().is_some();
            claim(is_needed, "no friend still needs the old recovery kit".into());
            let are_all_known =
                change.waiting.keys().all(|home| self.friends.contains_key(home) || self.is_place(home));
            claim(are_all_known, "a home that is not a friend has to confirm the recovery kit".into());
            claim(self.kit.as_ref().is_some_and(|kit| kit.key != change.before.key), "no new kit".into());
        }

        let keys = &self.keys;
        claim(
            keys.members.keys().chain(&keys.holders).all(|id| self.members.contains_key(id)),
            "there are keys of a former member".into(),
        );
        claim(
            keys.sealed_under <= keys.number,
            format!("sealed under {} of {}", keys.sealed_under, keys.number),
        );
        claim(
            self.secrets.values().all(|s| s.key <= keys.number),
            "a secret is sealed under a future key".into(),
        );
    }

    fn check_service_invariants(&self, claim: &mut impl FnMut(bool, String)) {
        for (name, service) in &self.services {
            if let Some(active) = service.active {
                let is_radiator = self.is_radiator(active);
                claim(is_radiator, format!("{name}: active {active} is not a radiator of this home"));
            } else {
                claim(service.phase == Phase::Run, format!("{name}: stopping without an active"));
            }
        }

        let runs = |s: &crate::state::Service| s.active.is_some() && s.phase == Phase::Run;
        claim(
            self.superseded_by().is_none() || !self.services.values().any(runs),
            "a service should run although a newer generation of the home exists".into(),
        );
    }

    fn check_volume_invariants(&self, claim: &mut impl FnMut(bool, String)) {
        for (name, volume) in &self.volumes {
            let mut listed = volume.in_sync.iter().chain(volume.passed_over.keys());
            claim(
                listed.all(|n| volume.replicas.contains_key(n)),
                format!("{name}: in sync or passed over without a replica"),
            );
            claim(
                volume.replicas.keys().all(|n| self.members.contains_key(n)),
                format!("{name}: a replica without a member"),
            );
            claim(
                volume.replicas.is_empty() || !volume.in_sync.is_empty(),
                format!("{name}: no replica is in sync"),
            );

            if let Some(active) = volume.active {
                claim(volume.in_sync.contains(&active), format!("{name}: active {active} is not in sync"));
                let of_service = self.active_radiator(&volume.service);
                claim(
                    of_service == Some(active),
                    format!("{name}: active {active}, but {}'s is {of_service:?}", volume.service),
                );
            } else if let Some(user) = self.service_of_volume(name) {
                claim(
                    *user == volume.service,
                    format!("{name}: detached and {}'s, but home.yaml gives it to {user}", volume.service),
                );
            }

            let twins = self.volumes.values().filter(|v| v.port == volume.port).count();
            claim(twins == 1, format!("{name}: port {} is taken twice", volume.port));
        }

        for spare in &self.spare_images {
            let volume = self.volumes.get(&spare.volume);
            claim(
                volume.is_some_and(|v| v.replicas.values().all(|id| *id != spare.id)),
                format!("{}: the spare image {} has no volume or is a replica", spare.volume, spare.id),
            );
        }
    }

    /// Checks the restores, and the folders in which services have their backups.
    fn check_backup_invariants(&self, claim: &mut impl FnMut(bool, String)) {
        for (name, restore) in &self.restores {
            let has_data = self.volumes.values().any(|v| v.service == *name);
            claim(
                has_data || self.services.contains_key(name),
                format!("{name}: a restore without a service and without data"),
            );
            claim(restore.number <= self.restores_begun, format!("{name}: a restore that never began"));
        }

        let folders: BTreeSet<&ServiceName> = self.backup_folders.values().collect();
        claim(
            self.backup_folders.keys().collect::<BTreeSet<_>>() == folders,
            "two services have their backups in one folder".into(),
        );
    }
}
