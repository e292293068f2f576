//! Tables for both sides, then both against a simple check of who serves when, with skewed clocks, delays, losses,
//! freezes, sleeps, restarts and changes of leader.

use super::{
    ADDRESS_DRAIN_MAX_MS, GrantedLeases, Holder, HolderAction, LeaseScope, LeaseStatus, MS, TermStart,
    moment_ago,
};
use crate::name::NodeId;
use crate::spec::{AddressSpec, HomeSpec};
use crate::state::{Phase, Role, Service, State};
use crate::telemetry::{LeaseGrant, LeaseRequest, LeaseState};
use crate::testing::{declare, done, home_spec, joined, mail};
use crate::timing::Timing;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

pub(super) fn right() -> LeaseScope {
    LeaseScope::Service(mail())
}

pub(super) fn home(epoch: u64, active: Option<NodeId>) -> State {
    let mut state = joined(3);
    let service = Service {
        epoch,
        active,
        phase: Phase::Run,
        since_ms: 0,
        requested_move: None,
        moved_ms: vec![],
        avoid: BTreeMap::new(),
        moving: None,
    };
    state.services.insert(mail(), service);
    state
}

pub(super) fn request_from(node: NodeId) -> LeaseRequest {
    LeaseRequest { node, daemon_alive: true, ..LeaseRequest::default() }
}

pub(super) fn grant(epoch: u64) -> LeaseGrant {
    LeaseGrant { services: BTreeMap::from([(mail(), epoch)]), lease_ms: 900, ..LeaseGrant::default() }
}

pub(super) fn fences(changes: &[HolderAction]) -> Vec<u64> {
    let epoch = |change: &HolderAction| match change {
        HolderAction::Fence { epoch, .. } => Some(*epoch),
        _ => None,
    };
    changes.iter().filter_map(epoch).collect()
}

#[test]
fn a_lease_starts_when_its_request_was_sent_and_its_pause_begins_before_its_end() {
    let mut holder = Holder::new(1, Timing::default(), 0);
    let changes = holder.handle_grant(1000 * MS, 1500 * MS, &grant(3));
    assert_eq!(changes, [HolderAction::Serve { right: right(), epoch: 3, until_ns: 1850 * MS }]);
    assert_eq!(holder.due_ns(), Some(1800 * MS));
    assert!(holder.tick(1799 * MS, 0).is_empty());
    assert_eq!(holder.tick(1800 * MS, 0), [HolderAction::Pause { right: right(), epoch: 3 }]);
    assert!(holder.tick(1801 * MS, 0).is_empty(), "told once");

    assert_eq!(fences(&holder.give_up(&right(), 3)), [3]);
    assert_eq!(holder.status(&right(), 1801 * MS), LeaseStatus::Fencing { epoch: 3 });
    assert!(holder.request(1802 * MS).returned.is_empty(), "not given back while something may run");

    holder.record_fenced(&right(), 3);
    assert_eq!(holder.request(1803 * MS).returned, BTreeMap::from([(mail(), 3)]));
    assert!(holder.handle_grant(1810 * MS, 1811 * MS, &grant(3)).is_empty(), "an ended epoch stays ended");
    assert_eq!(holder.handle_grant(1820 * MS, 1821 * MS, &grant(4)).len(), 1, "a newer one does not");
}

#[test]
fn late_outdated_and_foreign_answers_change_nothing() {
    let mut holder = Holder::new(1, Timing::default(), 0);
    assert!(holder.handle_grant(0, 800 * MS, &grant(3)).is_empty(), "too late to be of use");

    holder.handle_grant(1000 * MS, 1001 * MS, &grant(4));
    assert!(
        holder.handle_grant(900 * MS, 1002 * MS, &grant(4)).is_empty(),
        "an answer overtaken by a later one"
    );
    assert!(holder.handle_grant(1100 * MS, 1101 * MS, &grant(3)).is_empty(), "an older epoch");

    let endless = LeaseGrant { lease_ms: u64::MAX, ..grant(4) };
    let changes = holder.handle_grant(1100 * MS, 1101 * MS, &endless);
    assert_eq!(
        changes,
        [HolderAction::Serve { right: right(), epoch: 4, until_ns: 1950 * MS }],
        "no more than its own"
    );
}

#[test]
fn a_newer_epoch_fences_the_older_one_first() {
    let mut holder = Holder::new(1, Timing::default(), 0);
    holder.handle_grant(0, MS, &grant(3));
    assert_eq!(fences(&holder.handle_grant(100 * MS, 101 * MS, &grant(4))), [3]);
    assert!(holder.handle_grant(150 * MS, 151 * MS, &grant(4)).is_empty(), "not before the old one is dead");
    assert!(!holder.release(&right(), 3), "the guard itself sees the end of what it fences");
    holder.record_fenced(&right(), 3);
    assert_eq!(holder.handle_grant(200 * MS, 201 * MS, &grant(4)).len(), 1);
    assert!(holder.holds(&right(), 4, 201 * MS));
}

#[test]
fn a_released_lease_is_fenced_at_once_and_returned_when_everything_has_ended() {
    let mut holder = Holder::new(1, Timing::default(), 0);
    holder.handle_grant(0, MS, &LeaseGrant { address: Some(7), lease_ms: 900, ..LeaseGrant::default() });
    assert!(holder.give_up(&LeaseScope::Address, 6).is_empty(), "a stale word");
    assert_eq!(fences(&holder.give_up(&LeaseScope::Address, 7)), [7]);
    assert!(
        holder.give_up(&LeaseScope::Address, 7).is_empty() && !holder.holds(&LeaseScope::Address, 7, 2 * MS)
    );

    assert_eq!(holder.request(2 * MS).returned_address, None);
    holder.record_fenced(&LeaseScope::Address, 7);
    assert_eq!(holder.request(3 * MS).returned_address, Some(7));
}

#[test]
fn waking_from_suspend_ends_all_leases_but_a_preempted_clock_read_does_not() {
    let mut holder = Holder::new(1, Timing::default(), 0);
    holder.tick(0, 5000 * MS);
    holder.handle_grant(0, MS, &grant(3));
    assert!(holder.tick(2 * MS, 5009 * MS).is_empty());
    assert_eq!(fences(&holder.tick(3 * MS, 5020 * MS)), [3]);
}

#[test]
fn a_radiator_without_its_daemon_gets_no_lease() {
    let timing = Timing::default();
    let mut holder = Holder::new(1, timing, 0);
    let late = (timing.daemon_absent_timeout_ms + 1) * MS;
    assert!(holder.request(late - MS).daemon_alive && !holder.request(late).daemon_alive);
    assert!(holder.handle_grant(late, late, &grant(3)).is_empty());
    holder.record_daemon_response(late);
    assert_eq!(holder.handle_grant(late, late, &grant(3)).len(), 1);
}

#[test]
fn a_stored_lease_is_resumed_and_an_ended_one_is_returned() {
    let mut holder = Holder::new(1, Timing::default(), 0);
    holder.resume(right(), 3, 500 * MS);
    assert!(holder.holds(&right(), 3, MS));
    assert_eq!(holder.handle_grant(100 * MS, 101 * MS, &grant(3)).len(), 1);

    let mut late = Holder::new(1, Timing::default(), 0);
    late.resume(right(), 3, 500 * MS);
    assert_eq!(late.tick(600 * MS, 0), [HolderAction::Pause { right: right(), epoch: 3 }]);
    assert_eq!(late.handle_grant(600 * MS, 601 * MS, &grant(3)).len(), 1);

    let mut fenced = Holder::new(1, Timing::default(), 0);
    fenced.resume(right(), 3, 0);
    assert!(fenced.has_ended(&right(), 3) && fenced.request(0).returned.contains_key(&mail()));
}

#[test]
fn leases_are_granted_only_to_the_active_radiator() {
    let timing = Timing::default();
    let new_leader = || GrantedLeases::begin(timing, 0, TermStart::Elected);
    let granted = |state: &State, request: &LeaseRequest| new_leader().grant(state, request, 0, 0).services;

    let state = home(3, Some(1));
    assert_eq!(granted(&state, &request_from(1)), BTreeMap::from([(mail(), 3)]));
    assert!(granted(&state, &request_from(2)).is_empty(), "not the active");
    assert!(granted(&state, &request_from(9)).is_empty(), "no member");
    assert!(granted(&home(3, None), &request_from(1)).is_empty(), "nobody is active");
    assert!(granted(&state, &LeaseRequest { daemon_alive: false, ..request_from(1) }).is_empty());
    let returned = LeaseRequest { returned: BTreeMap::from([(mail(), 3)]), ..request_from(1) };
    assert!(granted(&state, &returned).is_empty(), "given back");

    let mut stopping = state.clone();
    stopping.services.get_mut("mail").unwrap().phase = Phase::Stop { next: Some(2) };
    assert_eq!(granted(&stopping, &request_from(1)).len(), 1, "what stops needs its lease till the end");

    let mut holder = state.clone();
    holder.address = crate::state::Address { epoch: 7, holder: Some(1) };
    assert_eq!(new_leader().grant(&holder, &request_from(1), 0, 0).address, Some(7));
    assert_eq!(new_leader().grant(&holder, &request_from(2), 0, 0).address, None);

    let mut witness = state.clone();
    witness.members.get_mut(&1).unwrap().role = Role::Witness;
    assert!(granted(&witness, &request_from(1)).is_empty());
}

#[test]
fn only_a_lease_that_this_leader_granted_in_the_same_epoch_can_be_renewed() {
    let state = home(3, Some(1));
    let mut ledger = GrantedLeases::begin(Timing::default(), 0, TermStart::Elected);
    assert!(!ledger.only_renews(&state, 1), "granted by an earlier leader, if at all");
    assert!(ledger.only_renews(&state, 2), "there is nothing to grant");
    ledger.grant(&state, &request_from(1), 1000 * MS, 0);
    assert!(ledger.only_renews(&state, 1));
    assert!(!ledger.only_renews(&home(4, Some(1)), 1), "a newer epoch begins with its first answer");
}

#[test]
fn a_lease_ends_after_its_duration_and_margin_or_when_returned() {
    let state = home(3, Some(1));
    let mut ledger = GrantedLeases::begin(Timing::default(), 0, TermStart::Elected);
    assert_eq!(
        ledger.lease_of(&state, &mail(), 649 * MS),
        LeaseState::MayBeHeld,
        "a fresh leader knows nothing"
    );
    assert_eq!(ledger.lease_of(&state, &mail(), 650 * MS), LeaseState::Ended);

    let handed = GrantedLeases::begin(Timing::default(), 0, TermStart::Handed);
    assert_eq!(handed.lease_of(&state, &mail(), 949 * MS), LeaseState::MayBeHeld);
    assert_eq!(handed.lease_of(&state, &mail(), 950 * MS), LeaseState::Ended);

    ledger.grant(&state, &request_from(1), 1000 * MS, 0);
    assert_eq!(ledger.lease_of(&state, &mail(), 1949 * MS), LeaseState::MayBeHeld);
    assert_eq!(ledger.lease_of(&state, &mail(), 1950 * MS), LeaseState::Ended);

    ledger.grant(&state, &request_from(1), 2000 * MS, 0);
    let release =
        |node, epoch| LeaseRequest { returned: BTreeMap::from([(mail(), epoch)]), ..request_from(node) };
    assert!(!ledger.record_releases(&state, &release(2, 3)));
    assert!(!ledger.record_releases(&state, &release(1, 2)));
    assert_eq!(
        ledger.lease_of(&state, &mail(), 2001 * MS),
        LeaseState::MayBeHeld,
        "not its holder, not its epoch"
    );

    assert!(ledger.record_releases(&state, &release(1, 3)));
    assert!(!ledger.record_releases(&state, &release(1, 3)), "said again with every request: no news");
    assert_eq!(ledger.lease_of(&state, &mail(), 2001 * MS), LeaseState::Ended);
    assert!(ledger.grant(&state, &request_from(1), 2002 * MS, 0).services.is_empty(), "and it stays ended");

    assert_eq!(
        ledger.lease_of(&home(4, Some(2)), &mail(), 2003 * MS),
        LeaseState::MayBeHeld,
        "a newer epoch"
    );
    assert_eq!(ledger.lease_of(&home(0, None), &mail(), 0), LeaseState::Ended, "before the first epoch");
}

#[test]
fn a_new_leader_waits_only_for_leases_that_earlier_leaders_may_have_granted() {
    let state = home(3, Some(1));
    let mut ledger = GrantedLeases::begin(Timing::default(), 1000 * MS, TermStart::Elected);
    ledger.earlier_leaders_silent_since(900 * MS);
    assert_eq!(ledger.earlier_leases_end_ns(), 1650 * MS, "what it knew already is not forgotten");

    ledger.earlier_leaders_silent_since(500 * MS);
    assert_eq!(ledger.lease_of(&state, &mail(), 1449 * MS), LeaseState::MayBeHeld);
    assert_eq!(ledger.lease_of(&state, &mail(), 1450 * MS), LeaseState::Ended);

    ledger.grant(&state, &request_from(1), 1440 * MS, 0);
    ledger.earlier_leaders_silent_since(0);
    assert_eq!(ledger.lease_of(&state, &mail(), 2389 * MS), LeaseState::MayBeHeld, "it granted one itself");

    assert_eq!(moment_ago(1000 * MS, 400 * MS), 620 * MS, "another's clock may run 5 % faster");
    assert_eq!(moment_ago(5, 400), 0);
}

#[test]
fn a_revoked_address_is_free_as_soon_as_it_is_returned() {
    let mut state = home(3, Some(1));
    state.address = crate::state::Address { epoch: 7, holder: Some(1) };
    let mut ledger = GrantedLeases::begin(Timing::default(), 0, TermStart::Elected);
    assert_eq!(ledger.grant(&state, &request_from(1), 2000 * MS, 0).address, Some(7));

    state.address = crate::state::Address { epoch: 8, holder: None };
    assert_eq!(ledger.lease_of_address(&state, 2001 * MS), LeaseState::MayBeHeld, "not given back yet");
    let release = |epoch| LeaseRequest { returned_address: Some(epoch), ..request_from(1) };
    ledger.record_releases(&state, &release(6));
    assert_eq!(ledger.lease_of_address(&state, 2002 * MS), LeaseState::MayBeHeld, "an older one came back");
    ledger.record_releases(&state, &release(7));
    assert_eq!(ledger.lease_of_address(&state, 2003 * MS), LeaseState::Ended);

    state.address = crate::state::Address { epoch: 9, holder: Some(2) };
    assert_eq!(ledger.grant(&state, &request_from(2), 2004 * MS, 0).address, Some(9));
    assert_eq!(ledger.lease_of_address(&state, 2005 * MS), LeaseState::MayBeHeld);
}

#[test]
fn a_revoked_address_is_renewed_while_it_is_drained_and_no_longer() {
    let mut state = joined(3);
    let address = Some(AddressSpec { ip: "10.0.0.50".parse().unwrap(), prefix: 24 });
    let declared = declare(&state, HomeSpec { address, ..home_spec(3) });
    done(&mut state, declared);
    state.address = crate::state::Address { epoch: 8, holder: None };

    let mut holder = Holder::new(1, Timing::default(), 0);
    holder.resume(LeaseScope::Address, 7, 2500 * MS);
    let draining = holder.request(2000 * MS);
    // The leader that renews the lease need not be the one that has granted it.
    let new_leader = || GrantedLeases::begin(Timing::default(), 0, TermStart::Elected);

    let mut ledger = new_leader();
    assert_eq!(ledger.grant(&state, &request_from(2), 2000 * MS, 0).address, None, "it does not hold it");
    assert_eq!(ledger.grant(&state, &draining, 2000 * MS, 0).address, Some(7));
    assert!(!ledger.stop_granting(LeaseScope::Address, 8, 2900 * MS), "nobody else gets it meanwhile");

    let late = (2000 + ADDRESS_DRAIN_MAX_MS) * MS;
    assert_eq!(ledger.grant(&state, &draining, late - MS, 0).address, Some(7));
    assert_eq!(ledger.grant(&state, &draining, late, 0).address, None);

    holder.record_fenced(&LeaseScope::Address, 7);
    ledger.record_releases(&state, &holder.request(late));
    assert_eq!(ledger.lease_of_address(&state, late), LeaseState::Ended);

    let mut ledger = new_leader();
    assert!(ledger.stop_granting(LeaseScope::Address, 8, 2000 * MS));
    assert_eq!(ledger.grant(&state, &draining, 2000 * MS, 0).address, None, "the next holder is proposed");

    for (epoch, holder) in [(8, Some(2)), (9, None), (7, None)] {
        state.address = crate::state::Address { epoch, holder };
        assert_eq!(new_leader().grant(&state, &draining, 2000 * MS, 0).address, None, "{epoch}, {holder:?}");
    }
}

#[test]
fn no_lease_is_granted_while_the_epoch_is_being_raised() {
    let state = home(3, Some(1));
    let mut ledger = GrantedLeases::begin(Timing::default(), 0, TermStart::Elected);
    assert!(!ledger.stop_granting(right(), 3, 600 * MS), "it may be held");
    assert!(ledger.stop_granting(right(), 3, 700 * MS));
    assert!(ledger.grant(&state, &request_from(1), 701 * MS, 0).services.is_empty());
    assert_eq!(ledger.grant(&home(4, Some(1)), &request_from(1), 702 * MS, 0).services.len(), 1);
    ledger.resume_granting(&right());
    assert_eq!(ledger.grant(&home(4, Some(1)), &request_from(1), 703 * MS, 0).services.len(), 1);
}

/// A machine's clock, with a fixed rate and offset from true time.
#[derive(Clone, Copy)]
struct Clock {
    rate_permille: u64,
    offset_ns: u64,
}

impl Clock {
    fn at(self, true_ns: u64) -> u64 {
        self.offset_ns + true_ns / 1000 * self.rate_permille
    }
}

/// The state of a request.
enum RequestStage {
    ToLeader,
    /// The leader has it, and waits for the quorum round.
    Confirming {
        term: u64,
        received_ns: u64,
    },
    ToGuard(LeaseGrant),
}

struct Message {
    arrives_ns: u64,
    node: NodeId,
    sent_ns: u64,
    request: LeaseRequest,
    stage: RequestStage,
}

/// Simulates a home for 20 s of true time in steps of 1 ms. After every step at most one radiator may serve, according
/// to a simple check that sees all guards at once.
struct World {
    rng: StdRng,
    timing: Timing,
    true_ns: u64,
    clocks: BTreeMap<NodeId, Clock>,
    holders: BTreeMap<NodeId, Holder>,
    /// The epoch and the deadline on each lease page.
    pages: BTreeMap<NodeId, (u64, u64)>,
    frozen_until_ns: BTreeMap<NodeId, u64>,
    cut_until_ns: u64,
    cut: NodeId,
    in_flight: Vec<Message>,
    state: State,
    leader: NodeId,
    term: u64,
    ledger: GrantedLeases,
    /// When the command for the next epoch will be committed.
    commit_ns: Option<u64>,
    /// When a majority last confirmed the present leader: until some time later the voters refuse others.
    confirmed_ns: u64,
    served: u64,
    activations: u64,
    /// Whether the leader counts leases as shorter than it grants them. The check must notice that.
    hasty: bool,
}

impl World {
    fn new(seed: u64, hasty: bool) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let timing = Timing::default();
        let clocks: BTreeMap<NodeId, Clock> = (1..=3)
            .map(|node| {
                let rate_permille = rng.random_range(1000..=1050);
                (node, Clock { rate_permille, offset_ns: rng.random_range(0..1 << 40) })
            })
            .collect();
        let holders = clocks.iter().map(|(n, c)| (*n, Holder::new(*n, timing, c.at(0)))).collect();
        let ledger =
            GrantedLeases::begin(Self::counted_timing(timing, hasty), clocks[&1].at(0), TermStart::Handed);

        Self {
            rng,
            timing,
            true_ns: 0,
            clocks,
            holders,
            pages: BTreeMap::new(),
            frozen_until_ns: BTreeMap::new(),
            cut_until_ns: 0,
            cut: 1,
            in_flight: Vec::new(),
            state: home(0, None),
            leader: 1,
            term: 1,
            ledger,
            commit_ns: None,
            confirmed_ns: 0,
            served: 0,
            activations: 0,
            hasty,
        }
    }

    fn counted_timing(timing: Timing, hasty: bool) -> Timing {
        if hasty { Timing { lease_ms: timing.lease_ms - 150, ..timing } } else { timing }
    }

    fn is_frozen(&self, node: NodeId) -> bool {
        self.frozen_until_ns.get(&node).is_some_and(|until| *until > self.true_ns)
    }

    fn are_apart(&self, a: NodeId, b: NodeId) -> bool {
        self.cut_until_ns > self.true_ns && a != b && (a == self.cut || b == self.cut)
    }

    fn inject_faults(&mut self) {
        if self.rng.random_bool(0.001) {
            let node = self.rng.random_range(1..=3);
            let ms = self.rng.random_range(1..3000);
            self.frozen_until_ns.insert(node, self.true_ns + ms * MS);
        }

        if self.rng.random_bool(0.0008) {
            self.cut = self.rng.random_range(1..=3);
            self.cut_until_ns = self.true_ns + self.rng.random_range(1..4000) * MS;
        }

        if self.rng.random_bool(0.0005) {
            // The guard is killed, and restarts with what the lease file contains.
            let node = self.rng.random_range(1..=3);
            let now = self.clocks[&node].at(self.true_ns);
            let old = &self.holders[&node];
            let mut new = Holder::new(node, self.timing, now);
            if let Some(&(epoch, until_ns)) = self.pages.get(&node) {
                new.resume(right(), epoch, until_ns);
            }
            for (name, epoch) in old.request(now).returned {
                new.record_fenced(&LeaseScope::Service(name), epoch);
            }
            self.holders.insert(node, new);
        }
    }

    /// A leader that is cut off or frozen is followed by another, but not before the voters allow it: the fastest
    /// clock among them must have counted election_max_ms since it confirmed the old one.
    fn elect(&mut self) {
        let reachable =
            |w: &Self, n: NodeId| (1..=3).filter(|o| !w.are_apart(n, *o) && !w.is_frozen(*o)).count() >= 2;
        if reachable(self, self.leader) && !self.is_frozen(self.leader) {
            return;
        }

        let refuse_ns = self.timing.election_max_ms * MS * 1000 / 1050;
        let next = (1..=3).find(|n| *n != self.leader && !self.is_frozen(*n) && reachable(self, *n));
        if let Some(next) = next
            && self.true_ns >= self.confirmed_ns + refuse_ns
        {
            // The new leader commits a pending activation before it grants anything, or has never seen it.
            if self.commit_ns.take().is_some() && self.rng.random_bool(0.5) {
                self.activate();
            }

            self.leader = next;
            self.term += 1;
            let now = self.clocks[&next].at(self.true_ns);
            self.ledger =
                GrantedLeases::begin(Self::counted_timing(self.timing, self.hasty), now, TermStart::Elected);

            if self.rng.random_bool(0.7) {
                // A voter of the last round reports how long ago that was, by its own clock.
                let voter = self.clocks[&self.rng.random_range(1..=3)];
                let ago_ns = voter.at(self.true_ns) - voter.at(self.confirmed_ns);
                self.ledger.earlier_leaders_silent_since(moment_ago(now, ago_ns));
            }
        }
    }

    fn send(&mut self) {
        for node in 1..=3 {
            if self.is_frozen(node) || !self.rng.random_bool(0.01) {
                continue;
            }

            let now = self.clocks[&node].at(self.true_ns);
            let request = {
                let holder = self.holders.get_mut(&node).unwrap();
                holder.record_daemon_response(now);
                holder.request(now)
            };

            let delay_ms = if self.rng.random_bool(0.1) { 600 } else { 5 };
            let arrives_ns = self.true_ns + self.rng.random_range(0..=delay_ms) * MS;
            self.in_flight.push(Message {
                arrives_ns,
                node,
                sent_ns: now,
                request,
                stage: RequestStage::ToLeader,
            });
        }
    }

    fn deliver(&mut self) {
        let due = |m: &Message| m.arrives_ns <= self.true_ns;
        let (due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.in_flight).into_iter().partition(due);
        self.in_flight = later;

        for mut message in due {
            let node = message.node;
            let receiver = if matches!(message.stage, RequestStage::ToGuard(_)) { node } else { self.leader };
            if self.are_apart(node, self.leader) || self.rng.random_bool(0.05) {
                continue;
            }

            if self.is_frozen(receiver) {
                message.arrives_ns = self.frozen_until_ns[&receiver];
                self.in_flight.push(message);
                continue;
            }

            let now = self.clocks[&receiver].at(self.true_ns);
            match message.stage {
                RequestStage::ToLeader => {
                    self.ledger.record_releases(&self.state, &message.request);
                    if self.has_quorum() {
                        // Voters receive the round at this time at the earliest.
                        self.confirmed_ns = self.true_ns;
                        message.arrives_ns = self.true_ns + self.rng.random_range(0..60) * MS;
                        message.stage = RequestStage::Confirming { term: self.term, received_ns: now };
                        self.in_flight.push(message);
                    }
                }
                RequestStage::Confirming { term, received_ns } if term == self.term => {
                    let mut grant = self.ledger.grant(&self.state, &message.request, received_ns, 0);
                    grant.lease_ms = self.timing.lease_ms;
                    message.arrives_ns = self.true_ns + self.rng.random_range(0..60) * MS;
                    message.stage = RequestStage::ToGuard(grant);
                    self.in_flight.push(message);
                }
                RequestStage::Confirming { .. } => {}
                RequestStage::ToGuard(grant) => {
                    let changes =
                        self.holders.get_mut(&node).unwrap().handle_grant(message.sent_ns, now, &grant);
                    self.execute(node, &changes);
                }
            }
        }
    }

    fn has_quorum(&self) -> bool {
        (1..=3).filter(|o| !self.are_apart(self.leader, *o) && !self.is_frozen(*o)).count() >= 2
    }

    fn execute(&mut self, node: NodeId, changes: &[HolderAction]) {
        for change in changes {
            match change {
                HolderAction::Serve { epoch, until_ns, .. } => {
                    assert!(*until_ns > self.clocks[&node].at(self.true_ns), "thawed by an expired answer");
                    self.pages.insert(node, (*epoch, *until_ns));
                }
                HolderAction::Pause { .. } => {}
                HolderAction::Fence { right, epoch, .. } => {
                    self.pages.insert(node, (*epoch, 0));
                    self.holders.get_mut(&node).unwrap().record_fenced(right, *epoch);
                }
            }
        }
    }

    fn plan(&mut self) {
        if self.is_frozen(self.leader) || !self.has_quorum() {
            return;
        }

        let now = self.clocks[&self.leader].at(self.true_ns);
        let epoch = self.state.services["mail"].epoch;
        if self.commit_ns.take_if(|at_ns| *at_ns <= self.true_ns).is_some() {
            self.activate();
        } else if self.commit_ns.is_none()
            && self.rng.random_bool(0.02)
            && self.ledger.stop_granting(right(), epoch, now)
        {
            self.commit_ns = Some(self.true_ns + self.rng.random_range(0..30) * MS);
        }
    }

    fn activate(&mut self) {
        let service = self.state.services.get_mut("mail").unwrap();
        service.epoch += 1;
        service.active = Some(self.rng.random_range(1..=3));
        self.activations += 1;
    }

    /// Simulates one millisecond. Returns an error if two radiators serve, or one that is not the active.
    fn step(&mut self) -> Result<(), String> {
        self.true_ns += MS;
        self.inject_faults();
        self.elect();

        for node in 1..=3 {
            if !self.is_frozen(node) {
                let now = self.clocks[&node].at(self.true_ns);
                let changes = self.holders.get_mut(&node).unwrap().tick(now, 0);
                self.execute(node, &changes);
            }
        }

        self.send();
        self.deliver();
        self.plan();

        // Other processes read the lease file, so the lease of a frozen guard counts until its end.
        let serving: Vec<NodeId> = (1..=3)
            .filter(|node| {
                let now = self.clocks[node].at(self.true_ns);
                self.pages.get(node).is_some_and(|(_, until_ns)| *until_ns > now)
            })
            .collect();

        let active = self.state.services["mail"].active;
        if serving.len() > 1 || serving.first().is_some_and(|one| Some(*one) != active) {
            return Err(format!("at {} ms {serving:?} serve, active is {active:?}", self.true_ns / MS));
        }
        self.served += serving.len() as u64;
        Ok(())
    }
}

#[test]
fn two_radiators_never_hold_the_same_lease_at_once() {
    let mut served = 0;
    let mut activations = 0;
    for seed in 0..60 {
        let mut world = World::new(seed, false);
        for _ in 0..20_000 {
            world.step().unwrap_or_else(|e| panic!("seed {seed}: {e}"));
        }
        served += world.served;
        activations += world.activations;
    }

    assert!(activations > 300, "only {activations} failovers were tried");
    assert!(served > 60 * 10_000, "served only {served} ms of {}", 60 * 20_000);
}

#[test]
fn the_simulation_detects_a_leader_that_counts_leases_too_short() {
    let caught = |seed| {
        let mut world = World::new(seed, true);
        (0..20_000).any(|_| world.step().is_err())
    };
    assert!((0..60).any(caught), "the account above would let two serve at once");
}
