//! Homes with a tie-breaker. Every step checks that there are not two leases, and that no committed entry is lost.

use super::rounds::WRITE_TIMEOUT_MS;
use super::{APART_MS, Mutant, NS_PER_MS, STEP_MS, Verdict, World, mail_scope};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use thermidor_model::NodeId;
use thermidor_model::lease::LeaseStatus;
use thermidor_model::testing::declare_tie_breaker;
use thermidor_model::tie_breaker::round_of;

impl World {
    /// Member 1 leads and runs the service.
    fn with_tie_breaker(radiators: usize, mutant: Option<Mutant>) -> Self {
        let mut world = Self::new((radiators, false), mutant);
        world.at(1).disk.append(|entry| declare_tie_breaker(&mut entry.state));
        world.run_serving(APART_MS, 1).unwrap();
        assert_eq!(world.is_armed(), radiators == 2);
        world
    }

    fn is_armed(&self) -> bool {
        self.voters().into_iter().any(|voter| round_of(voter).is_some())
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Verdict {
        for _ in 0..APART_MS / STEP_MS {
            self.step()?;
            if is_done(self) {
                return Ok(());
            }
        }
        Err("it never happened")
    }

    fn set_place_away(&mut self, is_away: bool) {
        self.machines.values_mut().for_each(|it| it.claimant.misses_place = is_away);
    }

    fn stall_disk(&mut self, node: NodeId) {
        let machine = self.at(node);
        machine.unflushed_from.get_or_insert(machine.disk.log.len());
    }

    /// Ends all faults. A home of two must then be armed again.
    fn mend(&mut self) -> Verdict {
        self.set_place_away(false);
        self.place.delay_ms = 0;
        self.machines.values_mut().for_each(|it| it.unflushed_from = None);
        self.heal()?;
        self.run(APART_MS / 2)?;

        let should_be_armed = self.machines.len() == 2;
        if self.is_armed() == should_be_armed { Ok(()) } else { Err("the home is not armed as it should be") }
    }
}

#[test]
fn either_radiator_goes_on_alone_round_after_round() {
    let mut world = World::with_tie_breaker(2, None);
    for (dead, survivor) in [(2, 1), (1, 2), (1, 2), (2, 1)] {
        let was_serving = world.serving().contains(&survivor);
        world.toggle_power(dead);
        let verdict = if was_serving { world.run_serving(2_000, survivor) } else { world.run(2_000) };
        assert_eq!(
            (verdict, world.serving(), world.voters()),
            (Ok(()), [survivor].into(), [survivor].into())
        );

        world.toggle_power(dead);
        assert_eq!((world.run_serving(APART_MS, survivor), world.is_armed()), (Ok(()), true));
    }
}

#[test]
fn a_home_of_three_survives_two_plugs_in_any_order() {
    for (first, second, survivor) in [(3, 2, 1), (3, 1, 2), (2, 1, 3), (1, 2, 3), (1, 3, 2), (2, 3, 1)] {
        let mut world = World::with_tie_breaker(3, None);
        world.toggle_power(first);
        assert_eq!((world.run(2 * APART_MS), world.is_armed()), (Ok(()), true));
        world.toggle_power(second);
        assert_eq!((world.run(3_000), world.serving()), (Ok(()), [survivor].into()));
        assert_eq!(world.mend(), Ok(()));
    }
}

#[test]
fn a_place_that_is_slow_or_away_pauses_the_service_which_keeps_its_epoch() {
    for is_away in [false, true] {
        let mut world = World::with_tie_breaker(2, None);
        world.place.delay_ms = WRITE_TIMEOUT_MS;
        world.set_place_away(is_away);
        world.toggle_power(2);
        let status = |world: &World| {
            world.machines[&1].guard.as_ref().unwrap().status(&mail_scope(), world.now_ms * NS_PER_MS)
        };
        world.run(if is_away { APART_MS } else { 1_000 }).unwrap();
        assert_eq!(status(&world), LeaseStatus::Paused { epoch: 1 });

        world.set_place_away(false);
        world.run(2_000).unwrap();
        assert!(matches!(status(&world), LeaseStatus::Held { epoch: 1, .. }));
    }
}

#[test]
fn a_place_that_is_lost_before_the_partner_costs_nothing() {
    let mut world = World::with_tie_breaker(2, None);
    world.set_place_away(true);
    assert_eq!((world.run_serving(2_000, 1), world.is_armed()), (Ok(()), false));
    world.toggle_power(2);
    assert_eq!(world.run_serving(APART_MS, 1), Ok(()));
}

/// Simulates bursts of faults of machines, cables, disks and the place. Returns whether a round was won.
fn stormy_season(seed: u64) -> Result<bool, &'static str> {
    let mut rng = StdRng::seed_from_u64(seed);
    let radiators: NodeId = if seed.is_multiple_of(4) { 3 } else { 2 };
    let mut world = World::with_tie_breaker(radiators as usize, None);

    for _ in 0..4 {
        if radiators == 3 {
            world.toggle_power(rng.random_range(1..=radiators));
            world.run(2 * APART_MS)?;
        }
        for _ in 0..8 {
            let node = rng.random_range(1..=radiators);
            match rng.random_range(0..11) {
                0..3 => world.toggle_power(node),
                3..7 => world.at(node).side ^= true,
                7 => world.at(node).claimant.misses_place ^= true,
                8 => world.place.delay_ms = [0, 400, 2_500][rng.random_range(0..3)],
                9 => world.roll_place_back(),
                _ => world.stall_disk(node),
            }
            world.run([0, 100, 300, 500, 1_200, 3_000][rng.random_range(0..6)])?;
        }
        world.mend()?;
    }

    Ok(world.machines.values().any(|it| it.claimant.won.is_some()))
}

#[test]
fn no_fault_of_radiators_or_place_gives_two_leases_or_loses_a_committed_entry() {
    let has_takeover =
        |seed: &u64| stormy_season(*seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    assert!((0..40).filter(has_takeover).count() >= 20);
}

fn cable_is_cut(world: &mut World) -> Verdict {
    world.at(2).side = true;
    world.run(3_000)
}

fn claims_land_after_their_timeout(world: &mut World) -> Verdict {
    world.place.delay_ms = 3 * WRITE_TIMEOUT_MS;
    cable_is_cut(world)
}

fn winner_restarts_before_it_votes_alone(world: &mut World) -> Verdict {
    let term = world.at(1).disk.term;
    world.at(1).claimant.misses_place = true;
    world.at(2).side = true;
    world.run_until(|world| world.committed.last().unwrap().term > term)?;

    world.toggle_power(2);
    world.set_place_away(false);
    world.run(500)?;
    world.toggle_power(2);
    world.run(3_000)
}

fn place_is_rolled_back_after_a_win(world: &mut World) -> Verdict {
    world.at(2).claimant.misses_place = true;
    cable_is_cut(world)?;

    world.roll_place_back();
    world.set_place_away(false);
    world.run(3_000)
}

fn winner_loses_an_entry_that_the_loser_has(world: &mut World) -> Verdict {
    world.at(2).claimant.misses_place = true;
    world.at(2).side = true;
    world.run_until(|world| world.machines[&1].claimant.won.is_some())?;

    world.at(2).side = false;
    world.stall_disk(1);
    world.at(1).disk.append(|_| {});
    world.step()?;

    world.toggle_power(1);
    world.toggle_power(1);
    cable_is_cut(world)
}

#[test]
fn each_rule_of_a_round_is_missed_when_it_is_switched_off() {
    type Story = fn(&mut World) -> Verdict;
    let cases: [(Mutant, Story); 6] = [
        (Mutant::ListsAfterUnconfirmedWrite, claims_land_after_their_timeout),
        (Mutant::DoesNotStoreWin, winner_restarts_before_it_votes_alone),
        (Mutant::PlaceListsFromCache, cable_is_cut),
        (Mutant::PlaceLosesClaims, place_is_rolled_back_after_a_win),
        (Mutant::LoserPlaysStandIn, cable_is_cut),
        (Mutant::StandInConfirmsUnflushed, winner_loses_an_entry_that_the_loser_has),
    ];

    for (mutant, story) in cases {
        let mut world = World::with_tie_breaker(2, None);
        assert_eq!(story(&mut world).and_then(|()| world.mend()), Ok(()), "without {mutant:?}");

        let mut world = World::with_tie_breaker(2, Some(mutant));
        assert_eq!(story(&mut world), Err("a committed entry is lost"), "{mutant:?}");
    }
}
