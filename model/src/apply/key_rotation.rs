//! The public keys by which members know one another, and the replacement of the home's keys after a theft: new keys
//! are made, each member stores its part, then the secrets are sealed again.

use super::{Applied, no_member, refuse};
use crate::command::Outcome;
use crate::event::MemberEvent;
use crate::name::{NodeId, UnixMs};
use crate::refusal::MemberRefusal;
use crate::state::{Keys, Role, Sealed, State};
use std::collections::BTreeMap;

impl Keys {
    /// Whether a replacement is under way, so that secrets are still sealed under older keys.
    pub fn is_rotating_keys(&self) -> bool {
        self.sealed_under < self.number
    }
}

impl State {
    /// Returns the radiators that do not have the current keys yet.
    pub fn radiators_without_keys(&self) -> Vec<NodeId> {
        let radiators = self.members.iter().filter(|(_, m)| m.role == Role::Radiator);
        radiators.map(|(id, _)| *id).filter(|id| !self.keys.holders.contains(id)).collect()
    }

    /// Whether enough radiators hold the current home key to seal secrets under it: two, or the only one.
    pub fn keys_are_safe(&self) -> bool {
        let radiators = self.members.values().filter(|m| m.role == Role::Radiator).count();
        let holders = radiators - self.radiators_without_keys().len();
        holders >= radiators.min(2)
    }

    pub(super) fn pin_key(&mut self, node: NodeId, key: &str) -> Applied {
        if !self.members.contains_key(&node) {
            return no_member(node);
        }
        match self.keys.members.get(&node) {
            Some(known) if known != key => refuse(MemberRefusal::OtherKey { name: self.name_of(node) }),
            Some(_) => Ok(Outcome::Done),
            None => {
                self.keys.members.insert(node, key.to_string());
                Ok(Outcome::Done)
            }
        }
    }

    pub(super) fn change_keys(
        &mut self,
        at: UnixMs,
        number_was: u64,
        authority_pem: &str,
        home_key_hash: &str,
    ) -> Applied {
        if number_was != self.keys.number {
            return refuse(MemberRefusal::KeysChanged { number: self.keys.number });
        }

        // A member whose own key is unknown could only prove itself by the authority, whose key the thief has.
        let unknown = self.members.iter().filter(|(id, _)| !self.keys.members.contains_key(id));
        let unknown: Vec<_> = unknown.map(|(_, member)| member.name.clone()).collect();
        if let Some(first) = unknown.first().cloned() {
            return refuse(MemberRefusal::UnknownKeys { first, all: unknown });
        }

        self.authority_pem = authority_pem.to_string();
        self.keys.number += 1;
        self.keys.home_key_hash = home_key_hash.to_string();
        self.keys.holders.clear();
        // Invitations, logins to the page and the pairing code end with the old keys.
        self.tokens.clear();
        self.page.end_all();
        self.pairing = None;
        self.record(at, MemberEvent::KeysChanged);
        Ok(Outcome::Done)
    }

    pub(super) fn record_key_holder(&mut self, node: NodeId, number: u64) -> Applied {
        if number != self.keys.number {
            return refuse(MemberRefusal::KeysChanged { number: self.keys.number });
        }
        if !self.members.contains_key(&node) {
            return no_member(node);
        }

        self.keys.holders.insert(node);
        Ok(Outcome::Done)
    }

    pub(super) fn reseal(
        &mut self,
        at: UnixMs,
        number: u64,
        secrets_was: &BTreeMap<String, Sealed>,
        secrets: &BTreeMap<String, Sealed>,
    ) -> Applied {
        if number != self.keys.number || !self.keys.is_rotating_keys() {
            return refuse(MemberRefusal::Resealed { number: self.keys.sealed_under });
        }
        if *secrets_was != self.secrets {
            return refuse(MemberRefusal::SecretChanged);
        }
        if !self.keys_are_safe() {
            return refuse(MemberRefusal::KeyOnOneRadiator);
        }
        if !secrets.keys().eq(secrets_was.keys()) || secrets.values().any(|s| s.key > number) {
            return refuse(MemberRefusal::OtherSecrets);
        }

        self.secrets = secrets.clone();
        self.keys.sealed_under = number;
        self.record(at, MemberEvent::Resealed);
        Ok(Outcome::Done)
    }

    /// Deletes the keys of former members.
    pub(super) fn forget_keys(&mut self) {
        let members = &self.members;
        self.keys.members.retain(|id, _| members.contains_key(id));
        self.keys.holders.retain(|id| members.contains_key(id));
    }
}
