//! Members: founding the home, invitations, joining, leaving, off and on, generations.

use super::{Applied, no_member, refuse};
use crate::command::Outcome;
use crate::event::{LaterWrites, MemberEvent};
use crate::name::{HomeName, NodeId, RadiatorName, UnixMs, VolumeName};
use crate::refusal::{MemberRefusal, Refusal, SoleCopies, SoleCopyReason};
use crate::state::{Invitation, Member, Off, Phase, Role, State, TOKENS_MAX, Volume};
use crate::timing::Timing;
use std::net::SocketAddr;

impl State {
    pub(super) fn create_home(
        &mut self,
        at: UnixMs,
        home: &HomeName,
        radiator: &RadiatorName,
        address: SocketAddr,
        authority_pem: &str,
        timing: Timing,
    ) -> Applied {
        if let Some(already) = &self.home {
            return refuse(MemberRefusal::HomeExists { home: already.clone() });
        }

        self.home = Some(home.clone());
        self.authority_pem = authority_pem.to_string();
        self.timing = timing;

        let node = self.next_node;
        self.next_node += 1;
        let member = Member { name: radiator.clone(), address, role: Role::Radiator, off: None };
        self.members.insert(node, member);
        self.record(at, MemberEvent::Founded { home: home.clone(), radiator: radiator.clone() });
        Ok(Outcome::Joined(node))
    }

    pub(super) fn invite(&mut self, at: UnixMs, token_hash: &str, expires_ms: UnixMs) -> Applied {
        let open = self.tokens.values().filter(|t| t.expires_ms > at).count();
        if open >= TOKENS_MAX {
            return refuse(MemberRefusal::TooManyInvitations { open });
        }

        self.tokens.retain(|_, t| t.expires_ms > at);
        self.tokens.insert(token_hash.to_string(), Invitation { expires_ms });
        Ok(Outcome::Done)
    }

    pub(super) fn join(
        &mut self,
        at: UnixMs,
        token_hash: &str,
        name: &RadiatorName,
        address: SocketAddr,
        role: Role,
    ) -> Applied {
        let Some(invitation) = self.tokens.get(token_hash) else {
            return refuse(MemberRefusal::UnknownToken);
        };
        if invitation.expires_ms <= at {
            return refuse(MemberRefusal::ExpiredToken);
        }
        if let Some((id, _)) = self.members.iter().find(|(_, m)| m.name == *name) {
            return refuse(MemberRefusal::NameTaken { node: *id, name: name.clone() });
        }
        if let Some((_, other)) = self.members.iter().find(|(_, m)| m.address == address) {
            return refuse(MemberRefusal::AddressTaken { by: other.name.clone(), address });
        }

        self.tokens.remove(token_hash);
        let node = self.next_node;
        self.next_node += 1;
        self.members.insert(node, Member { name: name.clone(), address, role, off: None });
        self.follow_membership(Some(name));
        self.record(at, MemberEvent::Joined { name: name.clone(), role });
        Ok(Outcome::Joined(node))
    }

    /// Returns the volumes whose only in-sync replica a member holds. Their data would be lost with that member.
    fn volumes_only_on(&self, node: NodeId) -> impl Iterator<Item = (&VolumeName, &Volume)> {
        self.volumes.iter().filter(move |(_, v)| v.is_only_on(node) && !self.is_empty_on(v, node))
    }

    /// Describes volumes that only one member has. Returns `None` if there are none.
    fn sole_copies(&self, alone: &[(&VolumeName, &Volume)]) -> Option<SoleCopies> {
        let (first, volume) = *alone.first()?;
        let is_declared = self.spec().is_some_and(|spec| spec.volumes.contains_key(first));
        let because = if !is_declared {
            SoleCopyReason::Undeclared
        } else if volume.driver.is_folder() {
            SoleCopyReason::NotReplicated
        } else if volume.replicas_wanted < 2 {
            SoleCopyReason::OneReplica
        } else {
            SoleCopyReason::OthersBehind
        };
        let volumes = alone.iter().map(|&(name, _)| name.clone()).collect();
        Some(SoleCopies { volumes, first: first.clone(), because })
    }

    /// Whether a member is known to have no data of a volume. A member that a rescue has left powered off may have used
    /// the volume without this state knowing.
    pub fn is_empty_on(&self, volume: &Volume, node: NodeId) -> bool {
        volume.is_empty() && !self.is_powered_off(node)
    }

    /// Lets the empty volumes that depend on a member be created elsewhere. No image is deleted.
    fn release_empty_volumes(&mut self, node: NodeId) {
        let images = self.drop_empty_replicas(|volume| volume.is_only_on(node));
        self.list_spare_images(images);
    }

    /// Returns the volumes whose data may be lost with a member, because no other in-sync radiator answers. Each comes
    /// with the names of these other radiators.
    ///
    /// Only the primary of a volume drops unreachable radiators from the in-sync set, so a volume without a primary
    /// keeps them.
    pub fn volumes_reachable_only_on(
        &self,
        node: NodeId,
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> Vec<(VolumeName, Vec<String>)> {
        let others = |v: &Volume| v.in_sync.iter().copied().filter(|n| *n != node).collect::<Vec<_>>();
        let held = self.volumes.iter().filter(|(_, v)| !v.driver.is_folder() && v.in_sync.contains(&node));
        held.map(|(name, v)| (name, others(v)))
            .filter(|(_, others)| !others.is_empty() && !others.iter().any(|n| is_reachable(*n)))
            .map(|(name, others)| (name.clone(), others.iter().map(|n| self.name_of(*n)).collect()))
            .collect()
    }

    /// Returns the refusal to leave if the home has only one member.
    pub fn last_member_refusal(&self) -> Option<Refusal> {
        if self.members.len() != 1 {
            return None;
        }
        let name = &self.members.values().next()?.name;
        Some(MemberRefusal::LastMember { name: name.clone() }.into())
    }

    pub(super) fn leave(&mut self, at: UnixMs, node: NodeId) -> Applied {
        let Some(member) = self.members.get(&node) else {
            return no_member(node);
        };
        let name = member.name.clone();
        if let Some(refusal) = self.last_member_refusal() {
            return Err(refusal);
        }
        if let Some(copies) = self.sole_copies(&Vec::from_iter(self.volumes_only_on(node))) {
            return refuse(MemberRefusal::LeavesWithData { name, copies });
        }
        if let Some((service, _)) = self.services.iter().find(|(_, s)| s.active == Some(node)) {
            return refuse(MemberRefusal::LeavesWithService { name, service: service.clone() });
        }

        // Nothing may refer to the member once it is gone.
        self.release_empty_volumes(node);
        self.list_former_replicas(node);
        for volume in self.volumes.values_mut() {
            if volume.lose_replica(node) {
                volume.set_version += 1;
            }
        }
        for service in self.services.values_mut() {
            service.avoid.remove(&node);
            service.requested_move = service.requested_move.filter(|to| *to != node);
        }
        if self.address.holder == Some(node) {
            self.address.holder = None;
        }

        self.members.remove(&node);
        self.follow_membership(None);
        self.forget_keys();
        self.forget_removals();
        self.record(at, MemberEvent::Left { name: name.clone() });
        self.memory.record_departure(name);
        Ok(Outcome::Done)
    }

    /// Changes a member's address. It may be another member's, because a router gives the address of a radiator that is
    /// off to another one.
    pub(super) fn readdress(&mut self, at: UnixMs, node: NodeId, address: SocketAddr) -> Applied {
        let Some(member) = self.members.get_mut(&node) else {
            return no_member(node);
        };
        let name = member.name.clone();
        let old = std::mem::replace(&mut member.address, address);
        if old.ip() != address.ip() {
            self.record(at, MemberEvent::Readdressed { name, old: old.ip(), new: address.ip() });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn raise_generation(&mut self, at: UnixMs, generation_was: u64, remain: &[NodeId]) -> Applied {
        if generation_was != self.generation {
            return refuse(MemberRefusal::OtherGeneration { generation: self.generation });
        }
        if remain.is_empty() || remain.iter().any(|n| !self.members.contains_key(n)) {
            return refuse(MemberRefusal::NobodyRemains);
        }

        self.generation += 1;
        self.generation_ms = at;
        self.keep_backups_before_rescue(at);
        self.page.end_all();
        self.tie_round = None;
        self.former_replicas.clear();
        self.rescued_replicas.clear();
        self.record_rescue(at);

        let gone: Vec<NodeId> = self.members.keys().filter(|n| !remain.contains(n)).copied().collect();
        let later_writes: Vec<_> = gone.iter().filter_map(|node| self.possible_later_writes(*node)).collect();
        for later in later_writes {
            self.record(at, MemberEvent::LeftOut(later));
        }
        for node in gone {
            self.leave_out_of_rescue(node);
        }

        self.follow_membership(None);
        self.forget_keys();
        let members = &self.members;
        self.spare_images.retain(|image| members.contains_key(&image.node));

        // A volume's active follows its service's, even if only one of the two was on a removed member.
        for volume in self.volumes.values_mut() {
            if self.services.get(&volume.service).is_some_and(|s| s.active.is_none()) {
                volume.active = None;
            }
        }
        self.record(at, MemberEvent::Rescued);
        Ok(Outcome::Done)
    }

    /// Takes from a member that a rescue leaves out all that it runs, and removes it unless it alone has some data.
    fn leave_out_of_rescue(&mut self, node: NodeId) {
        // A member that alone has the latest data of a volume stays listed, as powered off, so that `status` can name
        // it. A volume that looks empty counts too, since this state may be behind.
        if !self.volumes.values().any(|volume| volume.is_only_on(node)) {
            for volume in self.volumes.values_mut() {
                if volume.lose_replica(node) {
                    volume.set_version += 1;
                }
                if volume.active == Some(node) {
                    volume.active = None;
                }
            }
            self.members.remove(&node);
        } else if let Some(member) = self.members.get_mut(&node) {
            member.off = Some(Off { until_ms: None, power_off: true });
            for volume in self.volumes.values_mut().filter(|v| v.active == Some(node)) {
                volume.active = None;
            }
        }

        for service in self.services.values_mut().filter(|s| s.active == Some(node)) {
            service.active = None;
            service.phase = Phase::Run;
        }
        if self.address.holder == Some(node) {
            self.address.holder = None;
        }
    }

    /// Returns the volumes for which a member that a rescue leaves out was in sync too. A person must know of them,
    /// because the members that remain may have been dropped from the in-sync sets without knowing it.
    pub fn possible_later_writes(&self, node: NodeId) -> Option<LaterWrites> {
        let shared = |v: &Volume| !v.driver.is_folder() && v.in_sync.contains(&node) && v.in_sync.len() > 1;
        let volumes =
            Vec::from_iter(self.volumes.iter().filter(|(_, v)| shared(v)).map(|(name, _)| name.clone()));
        (!volumes.is_empty()).then(|| LaterWrites { radiator: self.name_of(node), volumes })
    }

    pub(super) fn turn_off(&mut self, at: UnixMs, node: NodeId, off: Off) -> Applied {
        let Some(member) = self.members.get(&node) else {
            return no_member(node);
        };
        let name = member.name.clone();

        if off.until_ms.is_some_and(|until| until <= at) {
            return refuse(MemberRefusal::OffInThePast { name });
        }
        let others_on =
            self.members.iter().any(|(id, m)| *id != node && m.off.is_none() && m.role == Role::Radiator);
        if member.role == Role::Radiator && !others_on && !self.services.is_empty() {
            return refuse(MemberRefusal::LastRadiatorOn { name });
        }

        // No second copy of a folder will come. It stays on its radiator, and its service waits for that radiator.
        let alone = Vec::from_iter(self.volumes_only_on(node).filter(|(_, it)| !it.driver.is_folder()));
        if let Some(copies) = self.sole_copies(&alone) {
            return refuse(MemberRefusal::OffWithData { name, copies });
        }

        self.release_empty_volumes(node);
        if let Some(member) = self.members.get_mut(&node) {
            member.off = Some(off);
        }
        self.record(at, MemberEvent::Off { name });
        Ok(Outcome::Done)
    }

    pub(super) fn turn_on(&mut self, at: UnixMs, node: NodeId) -> Applied {
        let Some(member) = self.members.get_mut(&node) else {
            return no_member(node);
        };
        if member.off.take().is_some() {
            let name = member.name.clone();
            self.record(at, MemberEvent::On { name });
        }
        Ok(Outcome::Done)
    }
}
