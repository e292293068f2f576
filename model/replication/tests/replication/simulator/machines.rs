//! The processes on each radiator: which machine runs, and what its effects do to the disk.

use crate::simulator::disk::{BLOCK, Disk, Job, blocks};
use crate::simulator::world::{MS, Machine, SimulatedEvent, World};
use std::rc::Rc;
use thermidor_model::NodeId;
use thermidor_model::scrub::{ChecksumState, ExtentScan};
use thermidor_model::state::Volume;
use thermidor_model::testing::box_volume;
use thermidor_replication::{
    Chunks, EXTENT_BYTES, Frame, Image, ImageHeader, LocalEffect, LocalEvent, OpKind, Primary, PrimaryEffect,
    PrimaryEvent, Secondary, SecondaryEffect, SecondaryEvent,
};

impl World {
    // ---- machines

    pub fn start(&mut self, id: NodeId) {
        if self.nodes[&id].up {
            return;
        }
        self.node(id).up = true;
        self.log(|| format!("{id} starts"));
        self.renew_machine(id);
    }

    /// Starts the machine that the applied state requires, if a radiator has none, or an idle one.
    pub fn renew_machine(&mut self, id: NodeId) {
        let rules = self.rules;
        let now_ms = self.now_us / MS;
        let now_us = self.now_us;
        let node = self.node(id);
        if matches!(&node.machine, Machine::Active(_) if !node.fenced) {
            return;
        }
        if !node.up {
            return;
        }
        let Some(view) = node.view.clone() else { return };
        let leased = node.lease.0 == view.epoch && node.lease.1 > now_us;
        let Some(replica) = view.replicas.get(&id).copied() else { return };

        // The present machine hands over its image once it is idle.
        let mut image = match std::mem::replace(&mut node.machine, Machine::Down) {
            Machine::Active(active) if node.fenced && active.is_idle() => Some(active.into_image()),
            Machine::Active(active) => {
                node.machine = Machine::Active(active);
                return;
            }
            Machine::Follower(mut follower) => {
                let known = follower.header().replica == replica;
                let wanted = leased && view.active == Some(id) && view.epoch > follower.header().promised;
                if known && !(wanted && !follower.header().failed && !follower.header().torn) {
                    node.machine = Machine::Follower(follower);
                    return;
                }

                let effects = follower.retire();
                let idle = follower.is_idle();
                if !idle {
                    node.machine = Machine::Follower(follower);
                    return self.secondary_effects(id, effects);
                }
                node.machine = Machine::Down;
                self.secondary_effects(id, effects);
                Some(follower.into_image())
            }
            Machine::Down => None,
        };

        let node = self.node(id);
        // According to the header it has an image. A missing one is reported, and never created again.
        if node.harm.emptied && view.in_sync.contains(&id) {
            return;
        }
        if node.disk.as_ref().is_none_or(|disk| disk.header.replica != replica) {
            node.harm.renewed();
            node.disk = Some(Disk::new(ImageHeader::new(box_volume(), replica, view.size_bytes)));
            image = None;
        }

        let Some(disk) = &node.disk else { return };
        // A running process knows what it wrote; a new one reads the disk.
        let mut image: Image = image.unwrap_or_else(|| disk.image(now_ms));

        // Events and payloads of the previous machine no longer count.
        node.fenced = false;
        node.attached = false;
        node.life += 1;
        node.payloads.clear();
        node.buffers.clear();
        node.requests.clear();
        let life = node.life;
        let until_ms = node.lease.1 / MS;
        let limits = self.limits;

        if view.active == Some(id) && leased {
            // No time passes here: the daemon reads the home's state before it attaches the volume.
            let is_current = view.set_version == self.raft.volume().set_version;
            if rules.ask_who_is_in_sync && image.opened_ms.is_some() && !is_current {
                self.log(|| format!("{id} does not know yet who is in sync"));
                self.node(id).machine =
                    Machine::Follower(Box::new(Secondary::with_rules(image, limits, rules)));
                return;
            }

            self.lengthen(id, &mut image);
            let started =
                Primary::with_rules(id, &box_volume(), &view, image.clone(), until_ms, limits, rules, now_ms);
            match started {
                Ok((active, effects)) => {
                    self.node(id).machine = Machine::Active(Box::new(active));
                    self.failovers += 1;
                    self.log(|| format!("{id} is active in epoch {} marks {:?}", view.epoch, image.marked));
                    self.primary_effects(id, effects);
                    self.begin_to_scrub(id);
                    for to in view.replicas.keys().filter(|to| **to != id) {
                        self.after(0, 10, SimulatedEvent::Connect { node: id, life, to: *to });
                    }
                    return;
                }
                Err(error) => self.log(|| format!("{id} can't serve: {error}")),
            }
        }
        self.node(id).machine = Machine::Follower(Box::new(Secondary::with_rules(image, limits, rules)));
    }

    pub fn handle_primary(&mut self, id: NodeId, event: PrimaryEvent) {
        let now_ms = self.now_us / MS;
        if let Machine::Active(active) = &mut self.node(id).machine {
            let effects = active.handle(now_ms, event);
            self.primary_effects(id, effects);
        }
    }

    pub fn handle_secondary(&mut self, id: NodeId, event: SecondaryEvent) {
        let now_ms = self.now_us / MS;
        if let Machine::Follower(follower) = &mut self.node(id).machine {
            let effects = follower.handle(now_ms, event);
            self.secondary_effects(id, effects);
        }
    }

    pub fn tick(&mut self, id: NodeId) {
        self.after(8, 12, SimulatedEvent::Tick { node: id });
        self.renew_lease(id);
        self.handle_primary(id, PrimaryEvent::Tick);
        self.renew_machine(id);
        self.grow_device(id);

        let active = matches!(&self.nodes[&id].machine, Machine::Active(a) if a.serving(self.now_us / MS));
        let doubts = matches!(&self.nodes[&id].machine, Machine::Active(a) if a.in_doubt());
        let started = active
            && !doubts
            && self.nodes[&id].disk.as_ref().is_some_and(|d| d.header.promised == self.epoch_of(id));
        if started && !self.nodes[&id].attached {
            if self.is_unreadable(id, 0..self.size_bytes.div_ceil(EXTENT_BYTES)) {
                return self.give_disk_up(id);
            }

            self.node(id).attached = true;
            let epoch = self.epoch_of(id);
            let disk = self.nodes[&id].disk.as_ref().unwrap();
            self.client.resized((disk.header.size_bytes / BLOCK) as usize);
            let rot = &self.rot;
            if let Err(broken) = self.client.attach(id, epoch, |block| rot.was(disk.read(block))) {
                self.violate(broken);
            }
        }
    }

    pub fn epoch_of(&self, id: NodeId) -> u64 {
        match &self.nodes[&id].machine {
            Machine::Active(active) => active.epoch(),
            _ => 0,
        }
    }

    pub fn receive_view(&mut self, id: NodeId, volume: Rc<Volume>) {
        if self.nodes[&id].isolated_until > self.now_us {
            let until = self.nodes[&id].isolated_until;
            return self.at(until, SimulatedEvent::View { node: id, volume });
        }

        // A volume only grows, and its set version does not change with it.
        let age = |of: &Rc<Volume>| (of.epoch, of.set_version, of.size_bytes);
        let is_newer = |old: &Rc<Volume>| age(old) > age(&volume);
        if self.nodes[&id].view.as_ref().is_some_and(is_newer) {
            return;
        }

        self.node(id).view = Some(volume.clone());
        let life = self.node(id).life;
        if let Machine::Active(_) = self.node(id).machine {
            for to in volume.replicas.keys().filter(|to| **to != id) {
                self.after(0, 10, SimulatedEvent::Connect { node: id, life, to: *to });
            }
        }
        if let Machine::Active(_) = self.node(id).machine {
            self.handle_primary(id, PrimaryEvent::Config(Volume::clone(&volume)));
        }
        self.renew_machine(id);
    }

    // ---- effects

    pub fn primary_effects(&mut self, id: NodeId, effects: Vec<PrimaryEffect>) {
        for effect in effects {
            match effect {
                PrimaryEffect::Local(local) => self.local(id, local, true),
                PrimaryEffect::Number { request, seq } => {
                    if let Some(tags) = self.node(id).requests.remove(&request) {
                        self.check_repair(id, request, &tags);
                        self.node(id).buffers.insert(seq, tags);
                    }
                }
                PrimaryEffect::Forget { up_to } => {
                    let buffers = &mut self.node(id).buffers;
                    *buffers = buffers.split_off(&(up_to + 1));
                }
                PrimaryEffect::Send { session, frame, .. } => {
                    let payload = match &frame {
                        Frame::Op { seq, op } if op.kind == OpKind::Write => {
                            match self.node(id).buffers.get(seq) {
                                Some(tags) => tags.clone(),
                                None => return self.violate(format!("{id} sends {seq} but forgot it")),
                            }
                        }
                        _ => vec![],
                    };
                    self.queue(session, 0, Some((frame, payload)));
                }
                PrimaryEffect::Close { session, reason, replica } => {
                    self.log(|| format!("{id} closes {session} to {replica}: {reason}"));
                    self.queue(session, 0, None);
                    if let Some(connection) = self.connections.get_mut(&session) {
                        connection.closed = true;
                    }
                    let life = self.node(id).life;
                    self.after(10, 60, SimulatedEvent::Connect { node: id, life, to: replica });
                }
                PrimaryEffect::Compare { replica, session, hashes } => {
                    self.job(id, Job::Compare { replica, session, hashes });
                }
                PrimaryEffect::ReadExtent { extent } => self.job(id, Job::Read { extent }),
                PrimaryEffect::Differs { extent, found } => self.differs(id, extent, &found),
                PrimaryEffect::Reply { request, ok } => self.reply(id, request, ok),
                PrimaryEffect::Propose(command) => self.propose(id, command),
                PrimaryEffect::Fenced { reason } => {
                    self.log(|| format!("{id} is fenced: {reason}"));
                    self.fenced(id);
                }
                PrimaryEffect::Detached => self.detached(id),
            }
        }
    }

    pub fn secondary_effects(&mut self, id: NodeId, effects: Vec<SecondaryEffect>) {
        for effect in effects {
            match effect {
                SecondaryEffect::Local(local) => self.local(id, local, false),
                SecondaryEffect::Send { session, frame } => self.queue(session, 1, Some((frame, vec![]))),
                SecondaryEffect::Hash { session, extents } => self.job(id, Job::Hash { session, extents }),
                SecondaryEffect::Close { session, reason } => {
                    self.log(|| format!("{id} closes {session}: {reason:?}"));
                    self.queue(session, 1, None);
                }
                SecondaryEffect::Failed { error } => self.log(|| format!("{id}'s disk failed: {error}")),
            }
        }
    }

    pub fn local(&mut self, id: NodeId, effect: LocalEffect, active: bool) {
        let job = match effect {
            LocalEffect::Store { id: number, op } => {
                let node = self.node(id);
                let tags =
                    if active { node.buffers.get(&number).cloned() } else { node.payloads.remove(&number) };
                match tags {
                    Some(tags) if op.kind != OpKind::Write || tags.len() == blocks(&op).len() => {
                        Job::Store { id: number, op, tags }
                    }
                    None if op.kind != OpKind::Write => Job::Store { id: number, op, tags: vec![] },
                    other => return self.violate(format!("{id} has {other:?} for {number} {op:?}")),
                }
            }
            LocalEffect::Mark { mark, ahead, unmark, note, forget } => {
                Job::Mark { mark, ahead, declined: vec![], unmark, note, forget }
            }
            LocalEffect::Sync { id, header } => Job::Sync { id, header: Some(header), seen: vec![] },
            LocalEffect::SaveHeader { header, note } => Job::Save { header, note },
            LocalEffect::Scrub { id, extent } => Job::Scrub { id, extent },
            LocalEffect::StoreChecksum { extent, hash } => {
                if let Some(disk) = &mut self.node(id).disk {
                    disk.store_checksum(extent, hash);
                }
                return;
            }
            LocalEffect::SetCopy { extent, is_copy } => {
                if let Some(disk) = &mut self.node(id).disk {
                    disk.copies.insert(extent, is_copy);
                }
                return;
            }
            LocalEffect::Note(record) => {
                if let Some(disk) = &mut self.node(id).disk {
                    disk.record = record;
                }
                return;
            }
        };
        self.job(id, job);
    }

    pub fn job(&mut self, id: NodeId, job: Job) {
        let token = self.count();
        if let (Job::Store { op, .. }, Some(disk)) = (&job, &self.nodes[&id].disk)
            && op.offset + op.len > disk.header.size_bytes
        {
            let has = disk.header.size_bytes;
            return self.violate(format!("{id} is to store {op:?}, and its image has {has} bytes"));
        }

        let (now, low, high) = match &job {
            Job::Store { .. } => (self.now_us, 20, 800),
            Job::Sync { .. } => (self.now_us, 200, 8000),
            _ => (self.now_us, 100, 3000),
        };
        let node = self.node(id);
        let factor = if node.slow_until > now { 20 } else { 1 };
        let life = node.life;
        if let Some(disk) = &mut node.disk {
            disk.begin(token, job);
        }

        let us = now + self.dice.range(low * factor, high * factor);
        self.at(us, SimulatedEvent::Disk { node: id, life, token });
    }

    pub fn disk_done(&mut self, id: NodeId, life: u64, token: u64) {
        let store = self.nodes[&id].life == life
            && self.nodes[&id].disk.as_ref().is_some_and(|disk| !disk.bad && disk.is_store(token));
        if store && self.finds_no_room(id) {
            return;
        }

        let node = self.node(id);
        if node.life != life {
            return;
        }
        let Some(disk) = &mut node.disk else { return };
        let bad = disk.bad;
        let job = if bad { None } else { disk.finish(token) };
        let event = match job {
            None if bad => LocalEvent::Failed { error: "EIO".into() },
            None => return,
            Some(Job::Store { id: number, op, .. }) => {
                self.written(id, &op);
                self.check_member(id, blocks(&op));
                LocalEvent::Stored { id: number }
            }
            Some(Job::Sync { id, .. }) => LocalEvent::Synced { id },
            Some(Job::Mark { declined, .. }) => LocalEvent::Marked { declined },
            Some(Job::Save { .. }) => LocalEvent::HeaderSaved,
            Some(Job::Scrub { id: number, extent }) => {
                let found = disk.scrub_extent(extent);
                let holes_after = disk.holes_after(extent);
                let unread = ExtentScan { hash: None, checksum: ChecksumState::Absent, is_copy: false };
                let found = if self.is_unreadable(id, [extent]) { unread } else { found };
                LocalEvent::Scrubbed { id: number, found, holes_after }
            }
            Some(Job::Read { extent }) => {
                let tags = disk.extent(extent);
                if self.is_unreadable(id, [extent]) {
                    return self.not_fetched(id, extent);
                }
                return self.fetched(id, id, extent, tags);
            }
            Some(Job::Hash { session, extents }) => {
                let hashes: Vec<_> = extents.into_iter().map(|x| (x, disk.chunk_hashes(x))).collect();
                if self.is_unreadable(id, hashes.iter().map(|(x, _)| *x)) {
                    return self.give_disk_up(id);
                }
                return self.handle_secondary(id, SecondaryEvent::Hashed { session, hashes });
            }
            Some(Job::Compare { replica, session, hashes }) => {
                let compared_extents: Vec<u64> = hashes.iter().map(|(x, _)| *x).collect();
                let mut differing = disk.compare(&hashes);
                if self.copies_whole_extents {
                    for chunks in differing.values_mut() {
                        *chunks = Chunks::ALL;
                    }
                }
                if self.is_unreadable(id, compared_extents) {
                    return self.give_disk_up(id);
                }
                return self.handle_primary(id, PrimaryEvent::Compared { replica, session, differing });
            }
        };

        match self.node(id).machine {
            Machine::Active(_) => self.handle_primary(id, PrimaryEvent::Local(event)),
            _ => self.handle_secondary(id, SecondaryEvent::Local(event)),
        }
    }
}
