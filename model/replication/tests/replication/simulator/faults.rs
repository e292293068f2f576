//! Faults, the leader's reactions to them, and the invariants.

use crate::simulator::disk::{BLOCK, Disk};
use crate::simulator::world::{LEASE_MS, MARGIN_MS, MS, Machine, Node, SimulatedEvent, World};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use thermidor_model::NodeId;
use thermidor_model::command::{ActivationReason, Command, Outcome};
use thermidor_model::placement::{StartReason, StopReason};
use thermidor_model::testing::{box_volume, mail};
use thermidor_replication::{EXTENT_BYTES, PrimaryEvent, ProposalResult};

impl World {
    // ---- Raft

    /// Sends the applied state to every radiator, each with a delay of its own.
    pub fn announce(&mut self) {
        let volume = Rc::new(self.raft.volume().clone());
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in nodes {
            let high = if self.dice.permille(100) { 300 } else { 15 };
            self.after(0, high, SimulatedEvent::View { node, volume: volume.clone() });
        }
    }

    pub fn propose(&mut self, id: NodeId, command: Command) {
        self.log(|| format!("{id} proposes {command:?}"));
        let command = Box::new(command);
        let life = self.node(id).life;
        let isolated = self.nodes[&id].isolated_until;
        let lost = !self.calm && self.dice.permille(80);
        let late = !self.calm && self.dice.permille(100);

        if isolated > self.now_us || lost || late {
            let wait = self.dice.range(1, 1000) * MS;
            if !lost && self.dice.permille(700) {
                let us = isolated.max(self.now_us) + wait;
                self.at(us, SimulatedEvent::Apply { node: id, life, command, silent: true });
            }
            self.after(
                30,
                150,
                SimulatedEvent::ProposalResult { node: id, life, answer: ProposalResult::Unknown },
            );
        } else {
            self.after(0, 12, SimulatedEvent::Apply { node: id, life, command, silent: false });
        }
    }

    pub fn apply(&mut self, node: NodeId, life: u64, command: Command, silent: bool) {
        // It takes longer to replace a disk than any proposal stays under way.
        if self.nodes[&node].life != life && self.lacks_acknowledged_data(node) {
            return;
        }

        let outcome = self.raft.apply(command.clone());
        self.log(|| format!("applied {command:?}: {outcome:?} -> {:?}", self.raft.volume().in_sync));
        self.check_members();
        self.announce();

        if silent {
            return;
        }
        let answer = match outcome {
            _ if !self.calm && self.dice.permille(100) => ProposalResult::Unknown,
            Outcome::Set(version) => ProposalResult::Set(version),
            _ => ProposalResult::Refused,
        };
        self.after(0, 12, SimulatedEvent::ProposalResult { node, life, answer });
    }

    pub fn renew_lease(&mut self, id: NodeId) {
        let epoch = self.raft.volume().epoch;
        let active = self.raft.volume().active;
        let until = self.now_us + LEASE_MS * MS;
        let now_us = self.now_us;
        let lost = !self.calm && self.dice.permille(100);

        let node = self.node(id);
        let known = node.view.as_ref().is_some_and(|view| view.epoch == epoch);
        let usable = match &node.machine {
            Machine::Active(active) => active.epoch() == epoch && !node.fenced,
            // A radiator whose disk failed or has an old state releases its lease.
            Machine::Follower(follower) => {
                let header = follower.header();
                header.promised < epoch && !header.failed && !header.torn
            }
            Machine::Down => node.life == 0,
        };
        if active != Some(id) || node.isolated_until > now_us || !node.up || !known || !usable || lost {
            return;
        }

        node.lease = (epoch, until);
        let resumes = matches!(&node.machine, Machine::Active(active) if active.is_paused());
        self.resumed += u64::from(resumes);
        self.raft.lease_until_us = self.raft.lease_until_us.max(until);
        self.handle_primary(id, PrimaryEvent::Lease { until_ms: until / MS });
    }

    pub fn plan(&mut self) {
        self.after(10, 30, SimulatedEvent::Plan);
        if self.now_us < self.grace_until_us {
            return;
        }

        let volume = self.raft.volume().clone();
        let usable: Vec<NodeId> = volume.in_sync.iter().copied().filter(|id| self.is_usable(*id)).collect();
        let cause = self.activation_reason();

        // The candidate is drawn even without a cause: skipping the draw would change the run of every seed.
        let candidate = self.dice.pick(&usable);
        if let (Some(cause), Some(to)) = (cause, candidate) {
            self.activate(to, cause);
        }

        self.replace_bad_disks();
    }

    /// Whether the leader can reach this radiator, and its disk is fit to serve.
    fn is_usable(&self, id: NodeId) -> bool {
        let node = &self.nodes[&id];
        let whole = node.disk.as_ref().is_none_or(|d| !d.bad && !d.is_outdated()) && !node.harm.emptied;
        node.up && node.isolated_until <= self.now_us && whole
    }

    /// Returns why the leader would activate a radiator now, if it would.
    fn activation_reason(&self) -> Option<ActivationReason> {
        let volume = self.raft.volume();
        let Some(id) = volume.active else { return Some(ActivationReason::Start) };

        let node = &self.nodes[&id];
        let lease_ended = self.now_us > self.raft.lease_until_us + MARGIN_MS * MS;
        let is_paused = lease_ended && self.pauses();
        let is_primary = matches!(&node.machine, Machine::Active(a) if a.epoch() == volume.epoch);
        let serves = !is_paused && is_primary && !node.fenced;
        let lease_returned = is_primary && node.fenced;
        let is_starting = self.now_us < self.activated_us + 120 * MS;
        (!serves && !is_starting && (lease_ended || lease_returned)).then_some(ActivationReason::Failover)
    }

    fn activate(&mut self, to: NodeId, cause: ActivationReason) {
        let volume = self.raft.volume();
        let sets = [(box_volume(), volume.set_version)].into();
        let epoch_was = self.raft.state.services[&mail()].epoch;

        let proved = match &self.nodes[&to].machine {
            Machine::Follower(follower) => follower.is_known_current(),
            _ => false,
        };
        let cause = match cause {
            _ if volume.active == Some(to) => ActivationReason::Again,
            // The new primary asks the others first, so no replica leaves the set for being unreachable.
            ActivationReason::Failover if !proved => ActivationReason::Unfit,
            cause => cause,
        };

        let command =
            Command::Activate { service: mail(), epoch_was, to, sets, cause, reason: StartReason::Requested };
        let outcome = self.raft.apply(command);
        self.log(|| format!("{to} is to be active ({cause:?}): {outcome:?}"));
        self.activated_us = self.now_us;
        self.announce();
    }

    fn replace_bad_disks(&mut self) {
        let volume = self.raft.volume().clone();
        let bad = |id: &NodeId| self.nodes[id].disk.as_ref().is_some_and(|d| d.bad);
        if let Some(id) = volume.replicas.keys().find(|id| bad(id) && !volume.in_sync.contains(id)).copied() {
            if let Some(disk) = &mut self.node(id).disk {
                disk.bad = false;
            }
            self.raft.remove_replica(id);
            self.raft.add_replica(id);
            self.log(|| format!("{id} gets a new disk"));
            self.announce();
        } else if self.calm && volume.in_sync.iter().all(bad) {
            // No other replica has the data: the service waits until this disk works again.
            self.repaired = true;
            for id in volume.in_sync {
                // The process crashes first, and may still write the header as failed.
                self.crash(id, false, 50);
                if let Some(disk) = &mut self.node(id).disk {
                    disk.bad = false;
                    disk.header.failed = false;
                }
            }
        }
    }

    pub fn fenced(&mut self, id: NodeId) {
        let epoch = self.epoch_of(id);
        self.node(id).fenced = true;
        if self.client.at == Some((id, epoch)) {
            self.client.detach();
        }
        self.hang_up(id);
    }

    pub fn detached(&mut self, id: NodeId) {
        let life = self.node(id).life;
        let epoch_was = self.raft.state.services[&mail()].epoch;
        self.log(|| format!("{id} has detached"));
        self.fenced(id);
        if self.epoch_of(id) == epoch_was {
            let command = Box::new(Command::Stopped { service: mail(), epoch_was, node: id });
            self.after(0, 20, SimulatedEvent::Apply { node: id, life, command, silent: true });
        }
    }

    // ---- faults

    pub fn crash(&mut self, id: NodeId, power: bool, back_ms: u64) {
        if !self.nodes[&id].up {
            return;
        }
        self.log(|| format!("{id} {}", if power { "loses power" } else { "is killed" }));

        let epoch = self.epoch_of(id);
        if self.client.at == Some((id, epoch)) {
            self.client.detach();
        }

        let mut dice = self.dice.clone();
        let node = self.node(id);
        node.up = false;
        node.life += 1;
        node.machine = Machine::Down;
        node.lease = (0, 0);
        if let Some(disk) = &mut node.disk {
            disk.crash(power, &mut dice);
            if dice.permille(60) {
                disk.lose_map();
            }
            if node.harm.backup.is_none() {
                node.harm.backup = Some(disk.clone());
            }
        }
        self.dice = dice;

        self.check_member(id, 0..(self.size_bytes / BLOCK) as usize);
        self.hang_up(id);
        self.after(back_ms / 2, back_ms, SimulatedEvent::Start { node: id });
    }

    pub fn fault(&mut self) {
        if self.calm {
            return;
        }
        self.after(10, 160, SimulatedEvent::Fault);

        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let Some(id) = self.dice.pick(&nodes) else { return };
        let longest_ms = [30, 120, 400, 900][self.dice.range(0, 4) as usize];
        let until = self.now_us + self.dice.range(5, longest_ms) * MS;
        let volume = self.raft.volume().clone();

        self.rot_something(id);
        self.grow_something(id);
        self.harm_disk(id, longest_ms);
        self.spoil_disk(id);
        if self.pauses() && self.dice.permille(100) {
            self.black_out(longest_ms);
        }

        match self.dice.range(0, 20) {
            0..=3 => self.crash(id, true, longest_ms),
            4 => self.crash(id, false, longest_ms),
            5..=8 => {
                let Some(other) = self.dice.pick(&nodes) else { return };
                self.log(|| format!("{id} and {other} are cut until {}", until / MS - 1000));
                self.cut_until.insert((id.min(other), id.max(other)), until);
            }
            9 | 10 => {
                self.log(|| format!("{id} is isolated from Raft until {}", until / MS - 1000));
                self.node(id).isolated_until = until;
            }
            11 | 12 => {
                self.log(|| format!("{id} is frozen until {}", until / MS - 1000));
                self.node(id).frozen_until = until;
            }
            13 => self.node(id).slow_until = until,
            14 | 15 => self.change_replicas(id),
            16 if self.disk_errors == 0 && volume.in_sync.len() >= 2 && volume.in_sync.contains(&id) => {
                self.disk_errors += 1;
                self.log(|| format!("{id}'s disk fails"));
                if let Some(disk) = &mut self.node(id).disk {
                    disk.bad = true;
                }
            }
            17 => {
                for id in nodes {
                    let back_ms = self.dice.range(20, 400);
                    self.crash(id, true, back_ms);
                }
            }
            18 | 19 => self.move_away(),
            _ => {}
        }
    }

    /// Cuts the connections or the power of a replica that is being resynced.
    pub fn interrupt_resync(&mut self, id: NodeId) {
        if self.calm {
            return;
        }
        if self.dice.permille(500) {
            self.crash(id, true, 30);
        } else {
            self.log(|| format!("{id} loses its connections"));
            self.hang_up(id);
        }
    }

    fn change_replicas(&mut self, id: NodeId) {
        let volume = self.raft.volume().clone();
        if !volume.replicas.contains_key(&id) {
            self.log(|| format!("{id} gets a replica"));
            self.raft.add_replica(id);
        } else if !volume.in_sync.contains(&id) || (self.disk_errors == 0 && self.dice.permille(200)) {
            self.log(|| format!("{id} loses its replica"));
            self.raft.remove_replica(id);
        }
        self.announce();
    }

    fn move_away(&mut self) {
        let epoch_was = self.raft.state.services[&mail()].epoch;
        let Some(id) = self.raft.volume().active else { return };
        if self.epoch_of(id) != epoch_was
            || self.detaching == epoch_was
            || self.client.at != Some((id, epoch_was))
        {
            return;
        }

        let stop = Command::Stop { service: mail(), epoch_was, next: None, reason: StopReason::Requested };
        self.raft.apply(stop);
        self.log(|| format!("{id} is to hand over"));
        self.detaching = epoch_was;
        self.handle_primary(id, PrimaryEvent::Detach);
    }

    pub fn calm_down(&mut self) {
        self.calm = true;
        self.log(|| "faults end".into());
        self.cut_until.clear();

        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in nodes {
            let node = self.node(id);
            node.isolated_until = 0;
            node.frozen_until = 0;
            node.slow_until = 0;
            node.short_until = 0;
            self.after(0, 20, SimulatedEvent::Start { node: id });
        }
        self.announce();
    }

    // ---- invariants

    pub fn check_single_active(&mut self) {
        let now_ms = self.now_us / MS;
        let serving = |node: &&Node| matches!(&node.machine, Machine::Active(a) if a.serving(now_ms));
        if self.nodes.values().filter(serving).count() > 1 {
            let active: Vec<NodeId> = self.nodes.values().filter(serving).map(|n| n.id).collect();
            self.violate(format!("invariant 1: {active:?} serve at once"));
        }
    }

    /// Checks that no member of the in-sync set could lose flushed data if it lost power now.
    pub fn check_members(&mut self) {
        self.check_maps();
        let members: Vec<NodeId> = self.raft.volume().in_sync.iter().copied().collect();
        for member in members {
            self.check_member(member, 0..(self.size_bytes / BLOCK) as usize);
        }
    }

    /// Checks that two images of one line are equal outside of their maps, whatever a power failure leaves.
    fn check_maps(&mut self) {
        let replicas = &self.raft.volume().replicas;
        let disk = |(id, replica): (&NodeId, _)| {
            let node = &self.nodes[id];
            node.disk.as_ref().filter(|d| d.header.replica == replica && !self.lacks_acknowledged_data(*id))
        };
        let disks: Vec<(NodeId, &Disk)> =
            replicas.iter().filter_map(|(id, replica)| Some((*id, disk((id, *replica))?))).collect();

        let keeps_map = |disk: &Disk| disk.header.line != 0 && !disk.header.failed;
        let mut wrong = None;
        for (at, (one, disk)) in disks.iter().enumerate().filter(|(_, (_, disk))| keeps_map(disk)) {
            for (other, other_disk) in disks[at + 1..]
                .iter()
                .filter(|(_, other)| keeps_map(other) && other.header.line == disk.header.line)
            {
                let differs = (0..(self.size_bytes / BLOCK) as usize).find(|block| {
                    let extent = *block as u64 * BLOCK / EXTENT_BYTES;
                    // Rot is for the search to find; no map contains it.
                    let could_be = disk.could_be(*block).chain(other_disk.could_be(*block));
                    let held: BTreeSet<u64> = could_be.map(|tag| self.rot.was(tag)).collect();
                    held.len() > 1 && !disk.either_notes(other_disk, extent)
                });
                if let Some(block) = differs {
                    wrong.get_or_insert_with(|| format!("the maps of {one} and {other} miss block {block}"));
                }
            }
        }

        if let Some(text) = wrong {
            self.violate(text);
        }
    }

    /// Checks that a radiator could lose no flushed data in these blocks, if it is a member.
    pub fn check_member(&mut self, id: NodeId, mut within: Range<usize>) {
        let volume = self.raft.volume();
        let Some(disk) = &self.nodes[&id].disk else { return };
        let is_member =
            volume.in_sync.contains(&id) && volume.replicas.get(&id) == Some(&disk.header.replica);
        if self.lacks_acknowledged_data(id) || !is_member {
            return;
        }

        let allows = |block, tag| self.client.allows(block, self.rot.was(tag));
        let bad = |block: &usize| disk.could_be(*block).any(|tag| !allows(*block, tag));
        if let Some(block) = within.find(bad) {
            let could_be: Vec<u64> = disk.could_be(block).collect();
            let may_hold = self.client.may_hold(block);
            self.violate(format!(
                "invariant 2: block {block} on {id}, a member, could be {could_be:?}, not {may_hold:?}"
            ));
        }
    }

    pub fn healed(&mut self) -> bool {
        self.now_us > self.faults_until_us + 250 * MS
            && self.client.idle()
            && self.client.at.is_some()
            && self.is_whole()
    }

    /// Whether every replica is in sync and equal, and the device attached.
    fn is_whole(&self) -> bool {
        let volume = self.raft.volume();
        volume.in_sync.len() == volume.replicas.len() && self.unhealed_reason().is_empty()
    }

    pub fn unhealed_reason(&self) -> String {
        let volume = self.raft.volume();
        let replicas: BTreeSet<NodeId> = volume.replicas.keys().copied().collect();
        if volume.in_sync != replicas {
            let machines: Vec<String> = self.nodes.values().map(|n| n.describe()).collect();
            return format!(
                "in sync {:?} of {replicas:?}, active {:?}\n{}",
                volume.in_sync,
                volume.active,
                machines.join("\n")
            );
        }

        let Some(active) = volume.active.filter(|a| self.client.at == Some((*a, volume.epoch))) else {
            return format!("active {:?}, client at {:?}", volume.active, self.client.at);
        };
        let Some(truth) = &self.nodes[&active].disk else { return "no disk".into() };

        for id in &replicas {
            let Some(disk) = &self.nodes[id].disk else { return format!("{id} has no disk") };
            if disk.header.size_bytes != volume.size_bytes {
                return format!("{id} has {} bytes, not {}", disk.header.size_bytes, volume.size_bytes);
            }
            for extent in 0..self.size_bytes.div_ceil(thermidor_replication::EXTENT_BYTES) {
                if disk.extent(extent) != truth.extent(extent) && !self.is_reported_undecided(active, extent)
                {
                    return format!("extent {extent} differs on {id} from the active's on {active}");
                }
            }
        }
        String::new()
    }
}
