//! Tables for a lease that has run out, on both sides.

use super::tests::{fences, grant, home, request_from, right};
use super::{GrantedLeases, Holder, HolderAction, LeaseScope, LeaseStatus, MS, PAUSE_MAX, TermStart};
use crate::state::{Address, State};
use crate::telemetry::{LeaseGrant, LeaseRequest, LeaseState, MissingGuard, Observed, Report};
use crate::testing::mail;
use crate::timing::Timing;

/// Returns a holder that has had epoch 3 of mail and epoch 7 of the address, and has paused both at 800 ms.
fn paused() -> Holder {
    let mut holder = Holder::new(1, Timing::default(), 0);
    holder.handle_grant(0, MS, &LeaseGrant { address: Some(7), ..grant(3) });
    assert_eq!(holder.tick(800 * MS, 0).len(), 2);
    holder
}

/// Returns a leader that has granted both leases at 1 s, so that they run out at 1950 ms.
fn ledger() -> (GrantedLeases, State) {
    let state = State { address: Address { epoch: 7, holder: Some(1) }, ..home(3, Some(1)) };
    let mut ledger = GrantedLeases::begin(Timing::default(), 0, TermStart::Elected);
    ledger.grant(&state, &request_from(1), 1000 * MS, 0);
    (ledger, state)
}

fn leases_at((ledger, state): &mut (GrantedLeases, State), observed: &Observed, ms: u64) -> LeaseState {
    ledger.observe_members(observed, ms * MS);
    let lease = ledger.lease_of(state, &mail(), ms * MS);
    assert_eq!(ledger.lease_of_address(state, ms * MS), lease);
    lease
}

fn silent_for(ms: u64) -> Observed {
    Observed { silent_ms: [(1, ms)].into(), ..Observed::default() }
}

#[test]
fn a_paused_lease_is_not_returned_and_goes_on_only_by_a_fresh_answer() {
    let mut holder = paused();
    let request = holder.request(5000 * MS);
    assert_eq!((request.returned.len(), request.returned_address, request.held_address), (0, None, None));
    assert_eq!((request.paused[&mail()], request.paused_address), (3, Some(7)));

    assert_eq!(holder.handle_grant(4200 * MS, 5000 * MS, &grant(3)), [], "it has expired on its way");
    assert_eq!(holder.status(&right(), 5000 * MS), LeaseStatus::Paused { epoch: 3 });
    let serve = HolderAction::Serve { right: right(), epoch: 3, until_ns: 5850 * MS };
    assert_eq!(holder.handle_grant(5000 * MS, 5001 * MS, &grant(3)), [serve]);
    assert_eq!(
        holder.status(&LeaseScope::Address, 5001 * MS),
        LeaseStatus::Paused { epoch: 7 },
        "only omitted"
    );
}

#[test]
fn a_pause_ends_at_its_limit_by_a_sleep_by_a_newer_epoch_and_when_it_is_given_up() {
    let limit_ns = (800 + PAUSE_MAX.as_secs() * 1000) * MS;
    let mut holder = paused();
    assert_eq!(holder.due_ns(), Some(limit_ns));
    assert_eq!(holder.tick(limit_ns - 1, 0), []);

    holder.record_daemon_response(limit_ns);
    assert_eq!(holder.handle_grant(limit_ns, limit_ns, &grant(3)), [], "the page's readers are giving it up");
    assert_eq!(fences(&holder.tick(limit_ns, 0)), [3, 7]);

    assert_eq!(fences(&paused().tick(9000 * MS, 5000 * MS)), [3, 7]);
    assert_eq!(fences(&paused().handle_grant(9000 * MS, 9000 * MS, &grant(4))), [3]);
    assert_eq!(fences(&paused().give_up(&right(), 3)), [3]);
}

#[test]
fn a_loser_learns_it_from_the_answer_also_without_its_daemon() {
    let fenced_by = |change: fn(&mut State)| {
        let mut holder = paused();
        let (mut ledger, mut state) = ledger();
        let now_ns = 100_000 * MS;
        change(&mut state);
        let request = holder.request(now_ns);
        assert!(!request.daemon_alive);
        fences(&holder.handle_grant(now_ns, now_ns, &ledger.grant(&state, &request, now_ns, 0)))
    };
    assert!(fenced_by(|_| {}).is_empty(), "it gets nothing, and has lost nothing");
    assert_eq!(fenced_by(|state| state.services = home(4, Some(2)).services), [3]);
    assert_eq!(fenced_by(|state| state.services = home(4, Some(1)).services), [3]);
    assert_eq!(fenced_by(|state| state.services = home(3, None).services), [3], "recorded as stopped");
    assert_eq!(fenced_by(|state| state.services.clear()), [3], "removed");
    assert_eq!(fenced_by(|state| state.address = Address { epoch: 8, holder: None }), [7]);
}

#[test]
fn a_dead_radiator_is_not_waited_for() {
    let mut leader = ledger();
    assert_eq!(leases_at(&mut leader, &silent_for(0), 1000), LeaseState::MayBeHeld);
    assert_eq!(leases_at(&mut leader, &silent_for(949), 1949), LeaseState::MayBeHeld);
    assert_eq!(leases_at(&mut leader, &silent_for(950), 1950), LeaseState::Ended);
}

#[test]
fn a_radiator_that_answers_has_two_seconds_to_ask() {
    let mut leader = ledger();
    let steady = [1000, 1950, 3949, 3950].map(|ms| leases_at(&mut leader, &silent_for(0), ms));
    assert_eq!(steady, [LeaseState::MayBeHeld, LeaseState::Paused, LeaseState::Paused, LeaseState::Ended]);

    assert_eq!(leases_at(&mut leader, &silent_for(1000), 9000), LeaseState::Ended);
    let returned = [10_000, 11_999, 12_000].map(|ms| leases_at(&mut leader, &silent_for(0), ms));
    assert_eq!(returned, [LeaseState::Paused, LeaseState::Paused, LeaseState::Ended]);

    let report = Report { missing_guard: Some(MissingGuard::default()), ..Report::default() };
    let unguarded = Observed { reports: [(1, report)].into(), ..silent_for(0) };
    assert_eq!(leases_at(&mut ledger(), &unguarded, 1950), LeaseState::Ended, "nobody there would ask");
}

#[test]
fn the_grace_does_not_keep_what_was_returned_or_barred() {
    let grace = Observed { is_in_grace: true, ..silent_for(60_000) };
    let mut leader = ledger();
    assert_eq!(leases_at(&mut leader, &grace, 61_000), LeaseState::Paused);

    let release =
        LeaseRequest { returned: [(mail(), 3)].into(), returned_address: Some(7), ..request_from(1) };
    leader.0.record_releases(&leader.1, &release);
    assert_eq!(leases_at(&mut leader, &grace, 61_000), LeaseState::Ended);

    let mut leader = ledger();
    assert!(
        leader.0.stop_granting(right(), 3, 2000 * MS)
            && leader.0.stop_granting(LeaseScope::Address, 7, 2000 * MS)
    );
    assert_eq!(leases_at(&mut leader, &grace, 61_000), LeaseState::Ended);
    assert!(leader.0.address_given_back(&leader.1), "so that its holder can get it in a new epoch");
}
