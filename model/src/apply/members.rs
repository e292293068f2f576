//! Members: founding the home, invitations, joining, leaving, off and on, generations.

use super::{Applied, advise, invalid, no_member, refuse, stale};
use crate::command::Outcome;
use crate::name::{HomeName, NodeId, RadiatorName, UnixMs, VolumeName};
use crate::problem::{Problem, ProblemCode};
use crate::state::{Invitation, Member, Off, Phase, Role, State, TOKENS_MAX, Volume, Weight};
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
            return invalid(format!("the home {already} exists already"));
        }
        self.home = Some(home.clone());
        self.authority_pem = authority_pem.to_string();
        self.timing = timing;
        let node = self.next_node;
        self.next_node += 1;
        let member = Member { name: radiator.clone(), address, role: Role::Radiator, off: None };
        self.members.insert(node, member);
        self.record_event(at, Weight::Note, "home", format!("{radiator} created the home {home}"));
        Ok(Outcome::Joined(node))
    }

    pub(super) fn invite(&mut self, at: UnixMs, token_hash: &str, expires_ms: UnixMs) -> Applied {
        let open = self.tokens.values().filter(|t| t.expires_ms > at).count();
        if open >= TOKENS_MAX {
            return advise(format!("{open} invitations are open"), ": ", "wait until one is used or expires");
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
            return advise(
                "this token is not known: it was used, has expired, or was never given out",
                ". ",
                "ask for a new one with `thermidor invite`",
            );
        };
        if invitation.expires_ms <= at {
            return advise("this token has expired", ". ", "ask for a new one with `thermidor invite`");
        }
        if let Some((id, _)) = self.members.iter().find(|(_, m)| m.name == *name) {
            let taken = Problem::new(ProblemCode::NameTaken, format!("member {id} is named {name} already"));
            let hint = format!("choose another name, or run `thermidor leave {name}` on a member first");
            return refuse(taken.about(name).advise(": ", hint).without_command());
        }
        if let Some((_, twin)) = self.members.iter().find(|(_, m)| m.address == address) {
            return invalid(format!("{} already uses the address {address}", twin.name));
        }
        self.tokens.remove(token_hash);
        let node = self.next_node;
        self.next_node += 1;
        self.members.insert(node, Member { name: name.clone(), address, role, off: None });
        self.follow_membership(Some(name));
        let text = match role {
            Role::Radiator => format!("{name} joined"),
            Role::Witness => format!("{name} joined as a witness"),
        };
        self.record_event(at, Weight::Note, "home", text);
        Ok(Outcome::Joined(node))
    }

    /// Volumes whose only in-sync replica a member holds: their data would be lost with it.
    fn volumes_only_on(&self, node: NodeId) -> impl Iterator<Item = (&VolumeName, &Volume)> {
        self.volumes.iter().filter(move |(_, v)| v.is_only_on(node) && !self.is_empty_on(v, node))
    }

    /// The names of volumes that only one member has, and what ends that for the first. `None`: there are none.
    fn sole_copies(&self, alone: &[(&VolumeName, &Volume)]) -> Option<(String, String)> {
        let (name, volume) = alone.first()?;
        let is_declared = self.spec().is_some_and(|spec| spec.volumes.contains_key(*name));
        let hint = if !is_declared {
            format!("declare {name} again, or delete it with `thermidor volume rm {name}`")
        } else if volume.driver.is_folder() {
            format!(
                "{name} is not replicated, so save its data with `thermidor export`, remove it from home.yaml, and run \
                 `thermidor volume rm {name}`"
            )
        } else if volume.replicas_wanted < 2 {
            format!(
                "give {name} `replicas: 2`, and wait until another radiator is in sync (`thermidor volume ls`)"
            )
        } else {
            "wait until another radiator is in sync (`thermidor volume ls`)".to_owned()
        };
        Some((Vec::from_iter(alone.iter().map(|(name, _)| name.as_str())).join(", "), hint))
    }

    /// Whether a member is known to have no data of a volume. One that a rescue has left powered off may have used the
    /// volume without this state knowing.
    pub fn is_empty_on(&self, volume: &Volume, node: NodeId) -> bool {
        volume.is_empty() && !self.is_powered_off(node)
    }

    /// Lets the empty volumes that depend on a member be created elsewhere. No image is deleted.
    fn release_empty_volumes(&mut self, node: NodeId) {
        let images = self.drop_empty_replicas(|volume| volume.is_only_on(node));
        self.list_spare_images(images);
    }

    /// Volumes whose data may be lost with a member, because no other in-sync radiator answers. Each with these others.
    /// Only the primary of a volume drops silent radiators from the in-sync set, so one without a primary keeps them.
    pub fn last_answering(
        &self,
        node: NodeId,
        answers: impl Fn(NodeId) -> bool,
    ) -> Vec<(VolumeName, Vec<String>)> {
        let others = |v: &Volume| v.in_sync.iter().copied().filter(|n| *n != node).collect::<Vec<_>>();
        let held = self.volumes.iter().filter(|(_, v)| !v.driver.is_folder() && v.in_sync.contains(&node));
        held.map(|(name, v)| (name, others(v)))
            .filter(|(_, others)| !others.is_empty() && !others.iter().any(|n| answers(*n)))
            .map(|(name, others)| (name.clone(), others.iter().map(|n| self.name_of(*n)).collect()))
            .collect()
    }

    /// Why nobody can leave a home that has only one member.
    pub fn last_member_problem(&self) -> Option<Problem> {
        let name = &self.members.values().next().filter(|_| self.members.len() == 1)?.name;
        let text = format!("{name} is the last member: a home can't be left empty");
        Some(Problem::new(ProblemCode::LastMember, text).about(name))
    }

    pub(super) fn leave(&mut self, at: UnixMs, node: NodeId) -> Applied {
        let Some(member) = self.members.get(&node) else {
            return no_member(node);
        };
        let name = member.name.clone();
        if let Some(problem) = self.last_member_problem() {
            return refuse(problem);
        }
        if let Some((volumes, hint)) = self.sole_copies(&Vec::from_iter(self.volumes_only_on(node))) {
            return advise(
                format!("{name} alone has the latest data of {volumes}"),
                ": ",
                format!(
                    "{hint}. If {name} is gone for good, continue with an older copy first (`thermidor volume promote`)"
                ),
            );
        }
        if let Some((service, _)) = self.services.iter().find(|(_, s)| s.active == Some(node)) {
            return advise(
                format!("{service} is active on {name}"),
                ": ",
                format!("run `thermidor off {name}` first"),
            );
        }
        self.release_empty_volumes(node);
        self.list_former_replicas(node);
        for volume in self.volumes.values_mut() {
            if volume.lose_replica(node) {
                volume.set_version += 1;
            }
        }
        for service in self.services.values_mut() {
            service.avoid.remove(&node);
            service.wish = service.wish.filter(|to| *to != node);
        }
        if self.address.holder == Some(node) {
            self.address.holder = None;
        }
        self.members.remove(&node);
        self.follow_membership(None);
        self.forget_keys();
        self.forget_removals();
        self.record_event(at, Weight::Mail, "home", format!("{name} left the home"));
        self.memory.note_departure(name);
        Ok(Outcome::Done)
    }

    /// The address may be another member's: a router gives that of a radiator that is off to another one.
    pub(super) fn readdress(&mut self, at: UnixMs, node: NodeId, address: SocketAddr) -> Applied {
        let Some(member) = self.members.get_mut(&node) else {
            return invalid(format!("there is no member {node}"));
        };
        let (name, old) = (member.name.clone(), std::mem::replace(&mut member.address, address));
        if old.ip() != address.ip() {
            let text = format!("{name} has another address: {}, before {}", address.ip(), old.ip());
            self.record_event(at, Weight::Note, "home", text);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn raise_generation(&mut self, at: UnixMs, generation_was: u64, remain: &[NodeId]) -> Applied {
        if generation_was != self.generation {
            return stale(format!("the home's generation is {} by now", self.generation));
        }
        if remain.is_empty() || remain.iter().any(|n| !self.members.contains_key(n)) {
            return invalid("at least one member must remain in the home");
        }
        self.generation += 1;
        self.generation_ms = at;
        self.keep_backups_before_rescue(at);
        self.page.end_all();
        self.tie_round = None;
        self.former_replicas.clear();
        self.rescued_replicas.clear();
        self.note_rescue(at);
        let gone: Vec<NodeId> = self.members.keys().filter(|n| !remain.contains(n)).copied().collect();
        for text in gone.iter().filter_map(|node| self.may_have_later_writes(*node)).collect::<Vec<_>>() {
            self.record_event(at, Weight::Mail, "home", text);
        }
        for node in gone {
            // A member that alone has the latest data of a volume stays listed, as powered off: `status` can then name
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
        self.follow_membership(None);
        self.forget_keys();
        let members = &self.members;
        self.spare_images.retain(|image| members.contains_key(&image.node));
        // A volume's active follows its service's, also if only one of the two was on a removed member.
        for volume in self.volumes.values_mut() {
            if self.services.get(&volume.service).is_some_and(|s| s.active.is_none()) {
                volume.active = None;
            }
        }
        let text = "the home was rescued, and goes on without its lost members";
        self.record_event(at, Weight::Mail, "home", text.into());
        Ok(Outcome::Done)
    }

    /// What a person must know about a member that a rescue leaves out: it was in sync too. The members that remain may
    /// have been dropped from the in-sync sets without knowing it.
    pub fn may_have_later_writes(&self, node: NodeId) -> Option<String> {
        let shared = |v: &Volume| !v.driver.is_folder() && v.in_sync.contains(&node) && v.in_sync.len() > 1;
        let volumes: Vec<&str> =
            self.volumes.iter().filter(|(_, v)| shared(v)).map(|(name, _)| name.as_str()).collect();
        let (name, volumes) = (self.name_of(node), Some(volumes.join(", ")).filter(|v| !v.is_empty())?);
        Some(format!(
            "{name} may have later writes of {volumes}: keep its disk until you have checked the data here"
        ))
    }

    pub(super) fn turn_off(&mut self, at: UnixMs, node: NodeId, off: Off) -> Applied {
        let Some(member) = self.members.get(&node) else {
            return no_member(node);
        };
        let name = member.name.clone();
        if off.until_ms.is_some_and(|until| until <= at) {
            return invalid(format!("{name} can't be off until a time in the past"));
        }
        let others_on =
            self.members.iter().any(|(id, m)| *id != node && m.off.is_none() && m.role == Role::Radiator);
        if member.role == Role::Radiator && !others_on && !self.services.is_empty() {
            return advise(
                format!("{name} is the last radiator that is on, and the services need one"),
                ". ",
                "run `thermidor on` for another first",
            );
        }
        // No second copy of a folder will come. It stays on its radiator, and its service waits for that.
        let alone = Vec::from_iter(self.volumes_only_on(node).filter(|(_, it)| !it.driver.is_folder()));
        if let Some((volumes, hint)) = self.sole_copies(&alone) {
            return advise(format!("{name} alone has the latest data of {volumes}"), ": ", hint);
        }
        self.release_empty_volumes(node);
        if let Some(member) = self.members.get_mut(&node) {
            member.off = Some(off);
        }
        self.record_event(at, Weight::Note, &format!("off/{name}"), format!("{name} is off"));
        Ok(Outcome::Done)
    }

    pub(super) fn turn_on(&mut self, at: UnixMs, node: NodeId) -> Applied {
        let Some(member) = self.members.get_mut(&node) else {
            return no_member(node);
        };
        if member.off.take().is_some() {
            let name = member.name.clone();
            self.record_event(at, Weight::Note, &format!("off/{name}"), format!("{name} is on again"));
        }
        Ok(Outcome::Done)
    }
}
