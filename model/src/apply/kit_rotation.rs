//! Replacing the recovery kit. Each friend accepts the old kit until its person has confirmed the new one. In the other
//! direction, a friend's new kit is only a claim until a person here has confirmed it.

use super::friends::unknown_friend;
use super::{Applied, refuse};
use crate::backup::Subject;
use crate::command::Outcome;
use crate::event::FriendEvent;
use crate::friends::{
    KIT_CLAIMS_MAX, KIT_SECRET, KitAcceptance, KitChange, KitClaim, KitRecord, OLD_KIT_SECRET, PublicKey,
};
use crate::name::{HomeName, UnixMs};
use crate::refusal::FriendRefusal;
use crate::state::{Sealed, State};
use std::collections::{BTreeMap, BTreeSet};

impl State {
    /// Whether a friend still accepts only the old kit.
    pub fn accepts_only_old_kit(&self, friend: &HomeName) -> bool {
        self.kit_change.as_ref().is_some_and(|change| change.waiting.contains_key(friend))
    }

    /// Returns the spread backups that may open only with the old kit.
    pub fn closed_to_new_kit(&self) -> impl Iterator<Item = &Subject> {
        self.backups.keys().filter(|subject| {
            let is_closed = |change: &KitChange| !change.opens.contains(self.backup_folder(subject));
            self.recorded_spread(subject).is_some() && self.kit_change.as_ref().is_some_and(is_closed)
        })
    }

    /// Returns the state for a friend that still accepts only the old kit. It holds the old kit, sealed as
    /// [`KIT_SECRET`], and nothing of the new one, because anyone with the old paper can read what is stored there.
    pub fn with_old_kit(&self, sealed: Sealed) -> Self {
        let mut state = self.clone();
        if let Some(change) = state.kit_change.take() {
            state.kit = Some(change.before);
            state.secrets.insert(KIT_SECRET.into(), sealed);
            state.secrets.remove(OLD_KIT_SECRET);
        }
        state
    }

    pub(super) fn replace_kit(
        &mut self,
        at: UnixMs,
        was: PublicKey,
        record: &KitRecord,
        sealed: &Sealed,
        before: &Sealed,
        waiting: &BTreeMap<HomeName, [String; 4]>,
    ) -> Applied {
        let Some(kit) = &self.kit else {
            return refuse(FriendRefusal::NoKitToReplace);
        };
        if self.superseded_by().is_some() {
            return refuse(FriendRefusal::KitOfSupersededHome);
        }
        if let Some(change) = &self.kit_change {
            if change.waiting.is_empty()
                && let Some(subject) = self.closed_to_new_kit().next()
            {
                return refuse(FriendRefusal::SpreadOnOldKit(subject.clone()));
            }
            return refuse(FriendRefusal::KitUnconfirmed(change.waiting.keys().cloned().collect()));
        }

        if kit.key != was {
            return refuse(FriendRefusal::OtherKit);
        }
        if record.key == was {
            return refuse(FriendRefusal::SameKit);
        }
        if [sealed, before].iter().any(|sealed| sealed.key != self.keys.sealed_under) {
            return refuse(FriendRefusal::HomeKeyChanged);
        }
        if !waiting.keys().eq(self.friends.keys()) {
            return refuse(FriendRefusal::FriendsChanged);
        }

        let old_record = kit.clone();
        self.kit = Some(record.clone());
        self.secrets.insert(KIT_SECRET.into(), sealed.clone());

        // The old kit is kept until every friend and every place has accepted the new one.
        let places: Vec<_> =
            self.backup_places().map(|(name, _)| (name.clone(), Default::default())).collect();
        let has_places = !places.is_empty();
        let unannounced = |(name, words)| (name, KitAcceptance { words, announced_ms: None });
        let waiting: BTreeMap<_, _> = waiting.clone().into_iter().chain(places).map(unannounced).collect();
        self.record(at, FriendEvent::KitReplaced { waiting: waiting.keys().cloned().collect(), has_places });
        if !waiting.is_empty() {
            self.secrets.insert(OLD_KIT_SECRET.into(), before.clone());
            self.kit_change =
                Some(KitChange { begun_ms: at, before: old_record, waiting, opens: BTreeSet::new() });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn friend_received_kit_notice(
        &mut self,
        at: UnixMs,
        friend: &HomeName,
        key: PublicKey,
    ) -> Applied {
        let is_current_kit = self.kit.as_ref().map(|kit| kit.key) == Some(key);
        match self.kit_change.as_mut().and_then(|change| change.waiting.get_mut(friend)) {
            Some(acceptance) if is_current_kit => {
                acceptance.announced_ms.get_or_insert(at);
                Ok(Outcome::Done)
            }
            _ => refuse(FriendRefusal::KitNotAnnounced(friend.clone())),
        }
    }

    pub(super) fn friend_accepted_kit(&mut self, at: UnixMs, friend: &HomeName, key: PublicKey) -> Applied {
        if !self.accepts_only_old_kit(friend) || self.kit.as_ref().map(|kit| kit.key) != Some(key) {
            return refuse(FriendRefusal::KitNotAnnounced(friend.clone()));
        }

        if self.is_place(friend) {
            self.record(at, FriendEvent::PlaceAcceptedKit { place: friend.clone() });
        } else {
            self.record(at, FriendEvent::FriendAcceptedKit { friend: friend.clone() });
        }
        self.finish_kit_change_for(at, friend);
        Ok(Outcome::Done)
    }

    pub(super) fn kit_opens_spread(&mut self, at: UnixMs, folder: &str, key: PublicKey) -> Applied {
        let is_current_kit = self.kit.as_ref().map(|kit| kit.key) == Some(key);
        let change = match &mut self.kit_change {
            Some(change) if is_current_kit => change,
            _ => return refuse(FriendRefusal::KitNotReplacing),
        };
        change.opens.insert(folder.into());
        self.drop_unused_old_kit(at);
        Ok(Outcome::Done)
    }

    /// Stops waiting for a friend, because it has confirmed the new kit or was removed.
    pub(super) fn finish_kit_change_for(&mut self, at: UnixMs, friend: &HomeName) {
        let Some(change) = &mut self.kit_change else { return };
        let was_last = change.waiting.remove(friend).is_some() && change.waiting.is_empty();
        let subjects = Vec::from_iter(self.closed_to_new_kit().cloned());
        if was_last && !subjects.is_empty() {
            self.record(at, FriendEvent::OldKitStillNeeded { subjects });
        }
        self.drop_unused_old_kit(at);
    }

    /// Deletes the old kit once no friend and no spread backup needs it.
    pub(super) fn drop_unused_old_kit(&mut self, at: UnixMs) {
        let Some(change) = &self.kit_change else { return };
        if change.waiting.is_empty() && self.closed_to_new_kit().next().is_none() {
            self.kit_change = None;
            self.secrets.remove(OLD_KIT_SECRET);
            let has_places = self.backup_places().next().is_some();
            self.record(at, FriendEvent::OldKitDropped { has_places });
        }
    }

    /// Records that a friend reports a new kit, which is accepted only when a person confirms it. Different reports are
    /// kept side by side.
    pub(super) fn record_friend_kit(&mut self, at: UnixMs, home: &HomeName, claim: &KitClaim) -> Applied {
        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        let is_same = |known: &KitClaim| known.key == claim.key && known.transport == claim.transport;
        if friend.identity.key == claim.key || friend.kit_claims.iter().any(is_same) {
            return Ok(Outcome::Done);
        }
        if friend.kit_claims.len() >= KIT_CLAIMS_MAX {
            return refuse(FriendRefusal::TooManyKitClaims(home.clone()));
        }

        let is_rival = !friend.kit_claims.is_empty();
        friend.kit_claims.push(KitClaim { received_ms: at, ..claim.clone() });
        self.record(
            at,
            FriendEvent::KitClaimed { friend: home.clone(), words: claim.words.clone(), is_rival },
        );
        Ok(Outcome::Done)
    }

    pub(super) fn confirm_kit(&mut self, at: UnixMs, home: &HomeName, words: &[String; 4]) -> Applied {
        let Some(friend) = self.friends.get(home) else { return unknown_friend(home) };
        let matching: Vec<&KitClaim> =
            friend.kit_claims.iter().filter(|claim| claim.words == *words).collect();
        let claim = match matching[..] {
            [] => return refuse(FriendRefusal::KitNotClaimed(home.clone())),
            [claim] => claim.clone(),
            [..] => return refuse(FriendRefusal::KitClaimForged(home.clone())),
        };

        let with_same_key = self.friends.iter().find(|(name, friend)| {
            *name != home
                && (friend.identity.key == claim.key || friend.identity.transport == claim.transport)
        });
        if let Some((name, _)) = with_same_key {
            return refuse(FriendRefusal::KitClaimOfOther { friend: home.clone(), known: name.clone() });
        }

        let Some(friend) = self.friends.get_mut(home) else { return unknown_friend(home) };
        friend.identity.key = claim.key;
        friend.identity.transport = claim.transport;
        friend.kit_claims.clear();
        self.record(at, FriendEvent::KitClaimConfirmed { friend: home.clone() });
        Ok(Outcome::Done)
    }
}
