//! Friends: pairing, confirming and removing them; the recovery kit; the results of backups.

use super::{Applied, refuse};
use crate::backup::{BackupRecord, Subject};
use crate::command::Outcome;
use crate::event::{BackupEvent, Fact, FriendEvent};
use crate::friends::{
    ADDRESSES_MAX, Friend, FriendIdentity, KIT_SECRET, KitRecord, KitSplit, PairingInvitation,
};
use crate::gateway::{GatewayOffer, PORTS_MAX};
use crate::kept_backups::NamedBackup;
use crate::name::{HomeName, ServiceName, UnixMs};
use crate::refusal::{BackupRefusal, FriendRefusal};
use crate::state::{Sealed, State};

/// For how long after a backup has shrunk the household is not notified of further places that see the same.
const SHRINKING_QUIET_PERIOD_MS: u64 = 3_600_000;

impl State {
    /// Returns why no friend at all can be given this name with `--as`.
    pub fn given_name_refusal(&self, name: &HomeName) -> Option<FriendRefusal> {
        (self.home.as_ref() == Some(name)).then(|| FriendRefusal::OwnName(name.clone()))
    }

    /// Returns why a home can't become a friend under the name `home`. A pairing checks this before it ends, so that
    /// both homes learn of a refusal.
    pub fn friend_refusal(&self, home: &HomeName, identity: &FriendIdentity) -> Option<FriendRefusal> {
        if self.home.as_ref() == Some(home) {
            return Some(FriendRefusal::SameName(home.clone()));
        }
        if self.is_place(home) {
            return Some(FriendRefusal::NameOfPlace(home.clone()));
        }
        if self.is_name_of_spread(home) {
            return Some(FriendRefusal::NameOfSpread);
        }
        if identity.addresses.len() > ADDRESSES_MAX {
            return Some(FriendRefusal::TooManyAddresses(home.clone()));
        }

        let with_same_key = self.friends.iter().find(|(name, friend)| {
            *name != home
                && (friend.identity.key == identity.key || friend.identity.transport == identity.transport)
        });
        if let Some((name, _)) = with_same_key {
            return Some(FriendRefusal::KnownKey { home: home.clone(), known: name.clone() });
        }

        let known = &self.friends.get(home).filter(|known| known.is_confirmed())?.identity;
        if known.key != identity.key || known.transport != identity.transport {
            return Some(FriendRefusal::OtherKey(home.clone()));
        }
        // The backups of both homes are stored and encrypted under the names that they had for each other.
        if known.calls_us == identity.calls_us {
            return None;
        }
        Some(FriendRefusal::OtherNameThere { friend: home.clone(), before: self.name_at(home)?.clone() })
    }

    pub(super) fn invite_friend(&mut self, at: UnixMs, invitation: &PairingInvitation) -> Applied {
        if invitation.expires_ms <= at {
            return refuse(FriendRefusal::InvitationExpired);
        }
        if invitation.sealed.key != self.keys.sealed_under {
            return refuse(FriendRefusal::HomeKeyChanged);
        }
        if let Some(refusal) = invitation.name.as_ref().and_then(|name| self.given_name_refusal(name)) {
            return refuse(refusal);
        }

        // Only one code is valid at a time, so this one replaces the last.
        self.pairing = Some(invitation.clone());
        Ok(Outcome::Done)
    }

    /// Uses the code up. Only the first guess gets `Done`, and only that guess may be checked.
    pub(super) fn use_up_pairing_code(&mut self, at: UnixMs, id: u64) -> Applied {
        match &mut self.pairing {
            Some(open) if open.id == id && !open.burnt && open.expires_ms > at => {
                open.burnt = true;
                Ok(Outcome::Done)
            }
            _ => refuse(FriendRefusal::CodeSpent),
        }
    }

    pub(super) fn meet_friend(
        &mut self,
        at: UnixMs,
        home: &HomeName,
        identity: &FriendIdentity,
        words: &[String; 4],
    ) -> Applied {
        if let Some(refusal) = self.friend_refusal(home, identity) {
            return refuse(refusal);
        }

        let friend = Friend {
            identity: identity.clone(),
            words: words.clone(),
            confirmed_ms: None,
            claimed_generation: None,
            kit_claims: Vec::new(),
        };
        self.friends.insert(home.clone(), friend);
        self.record(at, FriendEvent::Paired { friend: home.clone(), words: words.clone() });
        Ok(Outcome::Done)
    }

    pub(super) fn confirm_friend(&mut self, at: UnixMs, home: &HomeName, words: &[String; 4]) -> Applied {
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        if friend.words != *words {
            return refuse(FriendRefusal::PairedAgain(home.clone()));
        }
        if friend.is_confirmed() {
            return Ok(Outcome::Done);
        }

        friend.confirmed_ms = Some(at);
        // Backups from an earlier friendship that the vault has not deleted yet are kept.
        self.parted.remove(home);
        self.record(at, FriendEvent::Confirmed { friend: home.clone() });
        Ok(Outcome::Done)
    }

    /// Removes a friend. With `delete_data`, the vault also deletes the backups that the friend has kept here.
    pub(super) fn remove_friend(&mut self, at: UnixMs, home: &HomeName, delete_data: bool) -> Applied {
        if let Some(refusal) = self.removal_refusal(home)
            && self.friends.contains_key(home)
        {
            return refuse(refusal);
        }
        if self.is_tie_friend(home) {
            return refuse(FriendRefusal::TieBreaker(home.clone()));
        }

        let was_friend = self.friends.remove(home).is_some();
        if delete_data && self.parted.insert(home.clone(), at).is_none() {
            self.record(at, FriendEvent::DataDeleted { friend: home.clone() });
        }
        if !was_friend {
            return if delete_data { Ok(Outcome::Done) } else { unknown_friend(home) };
        }

        self.forget_backups_at(home);
        self.gateway_offer.take_if(|offer| offer.via == *home);
        self.record(at, FriendEvent::Removed { friend: home.clone() });
        self.finish_kit_change_for(at, home);
        Ok(Outcome::Done)
    }

    fn forget_backups_at(&mut self, name: &HomeName) {
        for records in self.backups.values_mut() {
            records.remove(name);
        }
        self.backups.retain(|_, records| !records.is_empty());
    }

    pub(super) fn forget_removed_places(&mut self, at: UnixMs, spec: &crate::spec::HomeSpec) {
        let names = Vec::from_iter(self.backup_places().map(|(name, _)| name.clone()));
        for name in names.iter().filter(|name| !spec.backup_places.contains_key(*name)) {
            self.forget_backups_at(name);
            if self.accepts_only_old_kit(name) {
                self.record(at, FriendEvent::PlaceRemovedWithOldKit { place: name.clone() });
            }
            self.finish_kit_change_for(at, name);
        }
    }

    pub(super) fn readdress_friend(&mut self, home: &HomeName, addresses: &[String]) -> Applied {
        if addresses.len() > ADDRESSES_MAX {
            return refuse(FriendRefusal::TooManyAddresses(home.clone()));
        }
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        friend.identity.addresses = addresses.to_vec();
        Ok(Outcome::Done)
    }

    /// Records a gateway's offer. The gateway alone decides about it, so the household is notified of a change.
    pub(super) fn record_gateway_offer(&mut self, at: UnixMs, offer: &GatewayOffer) -> Applied {
        let GatewayOffer { via, passage, .. } = offer;
        if passage.ports.len() > PORTS_MAX {
            return refuse(FriendRefusal::TooManyPorts(via.clone()));
        }
        if !self.friends.contains_key(via) {
            return unknown_friend(via);
        }

        let before = self.gateway_offer.replace(offer.clone());
        if before.as_ref().is_none_or(|it| (&it.via, &it.passage) != (via, passage)) {
            let is_change = before.is_some_and(|it| it.via == *via);
            self.record(at, FriendEvent::GatewayOffered { offer: Box::new(offer.clone()), is_change });
        }
        Ok(Outcome::Done)
    }

    /// Records, once, that a friend reports a higher generation. It is accepted only when a person confirms it.
    pub(super) fn record_friend_generation(
        &mut self,
        at: UnixMs,
        home: &HomeName,
        generation: u64,
    ) -> Applied {
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        if generation <= friend.identity.generation
            || friend.claimed_generation.is_some_and(|known| known >= generation)
        {
            return Ok(Outcome::Done);
        }

        friend.claimed_generation = Some(generation);
        self.record(at, FriendEvent::RecoveryClaimed { friend: home.clone(), generation });
        Ok(Outcome::Done)
    }

    pub(super) fn confirm_generation(&mut self, at: UnixMs, home: &HomeName, generation: u64) -> Applied {
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        if friend.claimed_generation != Some(generation) {
            return refuse(FriendRefusal::RecoveryNotClaimed(home.clone()));
        }

        friend.identity.generation = generation;
        friend.claimed_generation = None;
        self.record(at, FriendEvent::RecoveryConfirmed { friend: home.clone() });
        Ok(Outcome::Done)
    }

    /// Sets the recovery kit. `was` is the key of the kit that it replaces: if another radiator has made a kit
    /// meanwhile, that kit stays.
    pub(super) fn set_kit(
        &mut self,
        at: UnixMs,
        was: Option<crate::friends::PublicKey>,
        record: &KitRecord,
        sealed: &Sealed,
    ) -> Applied {
        if self.kit.as_ref().map(|kit| kit.key) != was {
            return refuse(FriendRefusal::OtherKit);
        }
        if self.kit_change.is_some() {
            return refuse(FriendRefusal::KitBeingReplaced);
        }
        if sealed.key != self.keys.sealed_under {
            return refuse(FriendRefusal::HomeKeyChanged);
        }

        let is_new = was != Some(record.key);
        if is_new && was.is_some() {
            self.record(at, FriendEvent::KitChanged);
        }
        self.kit = Some(record.clone());
        self.secrets.insert(KIT_SECRET.into(), sealed.clone());
        Ok(Outcome::Done)
    }

    pub(super) fn record_kit_use(
        &mut self,
        printed_ms: Option<UnixMs>,
        rehearsed_ms: Option<UnixMs>,
        split: Option<KitSplit>,
    ) -> Applied {
        let Some(kit) = &mut self.kit else { return refuse(FriendRefusal::NoKit) };
        kit.printed_ms = kit.printed_ms.max(printed_ms);
        kit.rehearsed_ms = kit.rehearsed_ms.max(rehearsed_ms);
        kit.split = [kit.split, split].into_iter().flatten().max_by_key(|split| split.at_ms);
        Ok(Outcome::Done)
    }

    pub(super) fn record_backup(
        &mut self,
        at: UnixMs,
        subject: &Subject,
        friend: &HomeName,
        was: &BackupRecord,
        record: &BackupRecord,
    ) -> Applied {
        let is_spread = self.is_spread(friend);
        if !self.friends.contains_key(friend) && !is_spread && !self.is_place(friend) {
            return unknown_friend(friend);
        }
        let known = self.backups.get(subject).and_then(|records| records.get(friend));
        if known.cloned().unwrap_or_default() != *was {
            return refuse(BackupRefusal::RecordChanged { subject: subject.clone(), place: friend.clone() });
        }

        self.record_lost_shares(at, subject, was, record);
        if let (Subject::Service(service), Some(made)) = (subject, record.made)
            && record.made != was.made
        {
            self.redate_loss(service, made);
            self.record_shrinking(at, service, friend, was, record);
        }
        if record.made.is_some() && record.made != was.made {
            self.backup_days.record(subject, friend, at);
        }

        self.backups.entry(subject.clone()).or_default().insert(friend.clone(), record.clone());
        if let Subject::Service(service) = subject
            && was.made.is_some()
            && record.made.is_none()
        {
            self.forget_kept_backups_at(service, friend);
        }
        if is_spread {
            self.record_forgotten_spread(at, subject, was, record);
        }
        Ok(Outcome::Done)
    }

    fn record_shrinking(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        friend: &HomeName,
        was: &BackupRecord,
        record: &BackupRecord,
    ) {
        let Some((before, now)) = record.shrinking_since(was) else { return };
        let is_kept = record.order.is_some_and(|order| self.kept_between(service, was, order).is_some());
        let fuller = match &was.snapshot {
            Some(id) if is_kept => Some(NamedBackup::new(friend.clone(), id).snapshot),
            _ => None,
        };

        // Each place sees the same loss, and the household needs one message about it.
        let last = self.last_event(
            |fact| matches!(fact, Fact::Backup(BackupEvent::Shrunk { service: of, .. }) if of == service),
        );
        let is_reported = last.is_some_and(|event| at.abs_diff(event.at_ms) < SHRINKING_QUIET_PERIOD_MS);

        let service = service.clone();
        let place = friend.clone();
        if is_reported {
            self.record(at, BackupEvent::ShrunkToo { service, place, before, now });
        } else {
            self.record(at, BackupEvent::Shrunk { service, place, before, now, fuller });
        }
    }
}

pub(super) fn unknown_friend(home: &HomeName) -> Applied {
    refuse(FriendRefusal::Unknown(home.clone()))
}
