//! What the small home agrees on, and what each radiator does about it: requests, set changes, leases, roles.

use super::*;
use thermidor_model::placement::StartReason;

impl SmallHome {
    pub(super) fn has_stale_view(&self, id: NodeId) -> bool {
        let version = self.raft.volume().set_version;
        let node = &self.nodes[&id];
        matches!(node.machine, Machine::Active(_)) && !node.fenced && node.view != version
    }

    /// The pairs of a primary and a replica to which it could connect, but has no session.
    pub(super) fn missing_sessions(&self) -> Vec<(NodeId, NodeId)> {
        let volume = self.raft.volume();
        let mut missing_sessions = Vec::new();
        for (from, node) in &self.nodes {
            if !matches!(node.machine, Machine::Active(_)) || node.fenced {
                continue;
            }

            for to in volume.replicas.keys().filter(|to| *to != from) {
                let up = matches!(self.nodes[to].machine, Machine::Follower(_));
                if up && !self.sessions.values().any(|s| s.ends == [*from, *to] && s.open[0]) {
                    missing_sessions.push((*from, *to));
                }
            }
        }
        missing_sessions
    }

    pub(super) fn can_request(&self) -> bool {
        let free = match self.script.get(self.requests_made) {
            None => false,
            Some(DeviceOp::Flush) => true,
            Some(DeviceOp::Change(op)) => !blocks(op).any(|block| self.client.running(block)),
        };
        free && self.client.at.is_some()
    }

    // ---- the client and Raft

    pub(super) fn make_next_request(&mut self) {
        let Some((id, _)) = self.client.at else { return };
        let (request, op, tag) = Rc::make_mut(&mut self.client).make_request(self.script[self.requests_made]);
        self.requests_made += 1;
        if let DeviceOp::Change(change) = op {
            self.node(id).requests.insert(request, vec![tag; blocks(&change).len()]);
        }
        self.handle_primary(id, PrimaryEvent::Device { request, op });
    }

    pub(super) fn reply(&mut self, id: NodeId, request: u64, ok: bool) {
        let epoch = self.epoch_of(id);
        if ok && self.raft.volume().epoch != epoch {
            return self.violate(format!("invariant 1: {id} answers in epoch {epoch}, a newer has begun"));
        }
        if self.client.at == Some((id, epoch)) && Rc::make_mut(&mut self.client).answered(request, ok) {
            self.check_members();
        }
    }

    pub fn apply(&mut self, command: Command) -> Outcome {
        let outcome = Rc::make_mut(&mut self.raft).apply(command);
        self.check_members();
        outcome
    }

    pub(super) fn answer(&mut self, flight: usize) {
        let Flight { node, epoch, command, .. } = self.flights.remove(flight);
        let answer = match self.apply(command) {
            Outcome::Set(version) => ProposalResult::Set(version),
            _ => ProposalResult::Refused,
        };
        self.deliver_answer(node, epoch, answer);
    }

    pub(super) fn deliver_answer(&mut self, node: NodeId, epoch: u64, answer: ProposalResult) {
        if self.epoch_of(node) == epoch {
            self.handle_primary(node, PrimaryEvent::Answered(answer));
        }
    }

    pub(super) fn view(&mut self, id: NodeId) {
        let volume = self.raft.volume().clone();
        self.node(id).view = volume.set_version;
        self.handle_primary(id, PrimaryEvent::Config(volume));
    }

    pub fn activate(&mut self, to: NodeId) {
        let command = self.activation_of(to);
        // The leader never activates before the lease has ended.
        self.now_ms = self.now_ms.max(self.lease_until_ms + 1);
        self.lease_until_ms = self.now_ms + 1_000_000;

        self.apply(command);
        Rc::make_mut(&mut self.client).detach();
        self.handle_primary(to, PrimaryEvent::Tick);
        self.renew(to);
    }

    /// The command with which the leader would activate `to`, computed from the present set.
    pub fn activation_of(&self, to: NodeId) -> Command {
        let volume = self.raft.volume();
        let cause = match volume.active {
            None => ActivationReason::Start,
            Some(id) if id == to => ActivationReason::Again,
            Some(_) => ActivationReason::Failover,
        };

        let sets = [(box_volume(), volume.set_version)].into();
        let epoch_was = self.epoch_of_service();
        Command::Activate { service: mail(), epoch_was, to, sets, cause, reason: StartReason::Requested }
    }

    pub(super) fn epoch_of(&self, id: NodeId) -> u64 {
        match &self.nodes[&id].machine {
            Machine::Active(active) => active.epoch(),
            Machine::Follower(_) => 0,
        }
    }

    pub(super) fn wait(&mut self) {
        self.now_ms += WAIT_MS;
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in nodes {
            self.handle_primary(id, PrimaryEvent::Tick);
        }
    }

    // ---- machines

    /// Starts the machine that the applied state requires, once the present machine is idle.
    pub(super) fn renew(&mut self, id: NodeId) {
        let volume = self.raft.volume().clone();
        let node = self.node(id);
        let image = match &mut node.machine {
            Machine::Active(active) if node.fenced && active.is_idle() => active.clone().into_image(),
            Machine::Active(_) => return,
            Machine::Follower(follower) => {
                let header = follower.header();
                let fit = !header.torn && !header.failed && volume.epoch > header.promised;
                if volume.active != Some(id) || !fit {
                    return;
                }

                let effects = follower.retire();
                if !follower.is_idle() {
                    return self.secondary_effects(id, effects);
                }
                let image = follower.clone().into_image();
                self.secondary_effects(id, effects);
                image
            }
        };

        let rules = self.rules;
        let now_ms = self.now_ms;
        let until_ms = self.lease_until_ms;
        let node = self.node(id);
        node.fenced = false;
        node.attached = false;
        node.payloads.clear();
        node.requests.clear();

        let name = box_volume();
        match Primary::with_rules(id, &name, &volume, image.clone(), until_ms, LIMITS, rules, now_ms) {
            Ok((active, effects)) => {
                node.machine = Machine::Active(active);
                node.view = volume.set_version;
                self.primary_effects(id, effects);
                for (from, to) in self.missing_sessions().into_iter().filter(|(from, _)| *from == id) {
                    self.connect(from, to);
                }
            }
            Err(_) => node.machine = Machine::Follower(Secondary::with_rules(image, LIMITS, rules)),
        }
    }
}
