//! The machines of the radiators: their events and effects, disks and crashes.

use super::*;

impl SmallHome {
    pub(super) fn handle_primary(&mut self, id: NodeId, event: PrimaryEvent) {
        let now_ms = self.now_ms;
        let node = self.node(id);
        let Machine::Active(active) = &mut node.machine else { return };
        let effects = active.handle(now_ms, event);
        self.primary_effects(id, effects);
        self.attach(id);
        if self.nodes[&id].fenced {
            self.renew(id);
        }
    }

    /// Attaches the device if this radiator has begun to serve. The client then reads everything back.
    pub(super) fn attach(&mut self, id: NodeId) {
        let epoch = self.epoch_of(id);
        let now_ms = self.now_ms;
        let node = &self.nodes[&id];
        let serves = matches!(&node.machine, Machine::Active(active) if active.serving(now_ms));
        if !serves || node.attached || node.fenced || node.disk.header.promised != epoch {
            return;
        }

        let disk = node.disk.clone();
        self.node(id).attached = true;
        if let Err(broken) = Rc::make_mut(&mut self.client).attach(id, epoch, |block| disk.read(block)) {
            self.violate(broken);
        }
    }

    pub(super) fn handle_secondary(&mut self, id: NodeId, event: SecondaryEvent) {
        let now_ms = self.now_ms;
        let Machine::Follower(follower) = &mut self.node(id).machine else { return };
        let effects = follower.handle(now_ms, event);
        self.secondary_effects(id, effects);
        self.renew(id);
    }

    pub(super) fn primary_effects(&mut self, id: NodeId, effects: Vec<PrimaryEffect>) {
        let mut compared = Vec::new();
        for effect in effects {
            match effect {
                PrimaryEffect::Local(local) => self.local(id, local, true),
                PrimaryEffect::Number { request, seq } => {
                    if let Some(tags) = self.node(id).requests.remove(&request) {
                        self.node(id).payloads.insert(seq, tags);
                    }
                }
                PrimaryEffect::Forget { up_to } => {
                    let payloads = &mut self.node(id).payloads;
                    *payloads = payloads.split_off(&(up_to + 1));
                }
                PrimaryEffect::Send { session, frame, .. } => self.send(id, session, frame),
                PrimaryEffect::Close { session, .. } => self.hang_up(session, 0),
                PrimaryEffect::Compare { replica, session, hashes } => {
                    let differing = self.nodes[&id].disk.compare(&hashes);
                    compared.push(PrimaryEvent::Compared { replica, session, differing });
                }
                PrimaryEffect::ReadExtent { .. } | PrimaryEffect::Differs { .. } => {
                    self.violate("nobody asked for a search for bit rot".into());
                }
                PrimaryEffect::Reply { request, ok } => self.reply(id, request, ok),
                PrimaryEffect::Propose(command) => {
                    let epoch = self.epoch_of(id);
                    self.flights.push(Flight { node: id, epoch, command, silent: false });
                }
                PrimaryEffect::Fenced { .. } | PrimaryEffect::Detached => {
                    self.node(id).fenced = true;
                    if self.client.at.is_some_and(|(at, _)| at == id) {
                        Rc::make_mut(&mut self.client).detach();
                    }
                    self.hang_up_all(id);
                }
            }
        }

        for event in compared {
            self.handle_primary(id, event);
        }
    }

    pub(super) fn secondary_effects(&mut self, id: NodeId, effects: Vec<SecondaryEffect>) {
        let mut hashed = Vec::new();
        for effect in effects {
            match effect {
                SecondaryEffect::Local(local) => self.local(id, local, false),
                SecondaryEffect::Send { session, frame } => self.queue(session, 1, Some((frame, vec![]))),
                SecondaryEffect::Hash { session, extents } => {
                    let disk = &self.nodes[&id].disk;
                    let hashes = extents.into_iter().map(|x| (x, disk.chunk_hashes(x))).collect();
                    hashed.push(SecondaryEvent::Hashed { session, hashes });
                }
                SecondaryEffect::Close { session, .. } => self.hang_up(session, 1),
                SecondaryEffect::Failed { error } => self.violate(format!("{id}'s disk failed: {error}")),
            }
        }

        for event in hashed {
            self.handle_secondary(id, event);
        }
    }

    // ---- disks

    pub(super) fn local(&mut self, id: NodeId, effect: LocalEffect, active: bool) {
        let node = self.node(id);
        let job = match effect {
            LocalEffect::Store { id: number, op } => {
                let payload = match op.kind {
                    OpKind::Write if active => node.payloads.get(&number).cloned(),
                    OpKind::Write => node.payloads.remove(&number),
                    _ => Some(vec![]),
                };
                match payload {
                    Some(tags) => Job::Store { id: number, op, tags },
                    None => return self.violate(format!("{id} has no payload for {number} {op:?}")),
                }
            }
            LocalEffect::Mark { mark, ahead, unmark, note, forget } => {
                Job::Mark { mark, ahead, declined: vec![], unmark, note, forget }
            }
            LocalEffect::Sync { id, header } => Job::Sync { id, header: Some(header), seen: vec![] },
            LocalEffect::SaveHeader { header, note } => Job::Save { header, note },
            LocalEffect::SetCopy { .. } => return,
            LocalEffect::Scrub { .. } | LocalEffect::StoreChecksum { .. } | LocalEffect::Note(_) => {
                return self.violate("nobody asked for a search for bit rot".into());
            }
        };

        node.tokens += 1;
        node.disk.begin(node.tokens, job);
    }

    pub(super) fn disk_done(&mut self, id: NodeId, token: u64) {
        let event = match self.node(id).disk.finish(token) {
            Some(Job::Store { id: number, op, .. }) => {
                self.check_member(id, blocks(&op));
                LocalEvent::Stored { id: number }
            }
            Some(Job::Sync { id, .. }) => LocalEvent::Synced { id },
            Some(Job::Mark { declined, .. }) => LocalEvent::Marked { declined },
            Some(Job::Save { .. }) => LocalEvent::HeaderSaved,
            Some(_) | None => return,
        };

        match self.nodes[&id].machine {
            Machine::Active(_) => self.handle_primary(id, PrimaryEvent::Local(event)),
            Machine::Follower(_) => self.handle_secondary(id, SecondaryEvent::Local(event)),
        }
    }

    /// Counts the possible outcomes of a power failure. The last factor is whether sent frames still arrive.
    pub(super) fn outcomes(&self, id: NodeId) -> u64 {
        let mut outcomes = Outcomes { remaining: 0, all: 1 };
        self.nodes[&id].disk.clone().crash(true, &mut outcomes);
        let has_frames_in_flight =
            self.sessions.values().any(|s| (0..2).any(|way| s.ends[way] == id && !s.pipes[way].is_empty()));
        outcomes.all * if has_frames_in_flight { 2 } else { 1 }
    }

    /// Cuts the power. The radiator is back at once, since any later event is the same as a later return.
    pub(super) fn crash(&mut self, id: NodeId, outcome: u64) {
        let mut outcomes = Outcomes { remaining: outcome, all: 1 };
        let rules = self.rules;
        let node = self.node(id);
        node.disk.crash(true, &mut outcomes);
        let loses_sent_frames = outcomes.remaining % 2 == 1;

        node.machine = Machine::Follower(Secondary::with_rules(opened(&node.disk), LIMITS, rules));
        node.fenced = false;
        node.attached = false;
        node.payloads.clear();
        node.requests.clear();
        self.check_members();

        if self.client.at.is_some_and(|(at, _)| at == id) {
            Rc::make_mut(&mut self.client).detach();
        }
        for flight in self.flights.iter_mut().filter(|f| f.node == id) {
            flight.silent = true;
        }

        if loses_sent_frames {
            let numbers: Vec<u64> = self.sessions.keys().copied().collect();
            for number in numbers {
                let session = self.session(number);
                for way in (0..2).filter(|way| session.ends[*way] == id).collect::<Vec<_>>() {
                    session.pipes[way].clear();
                }
            }
        }

        self.hang_up_all(id);
        self.renew(id);
    }
}
