//! Arming and disarming, with a leader that carries out at once what the planner wants.

use crate::placement::{Action, Now, awaited_at_shutdown, plan};
use crate::simulate::obedient::healthy_report;
use crate::voters::{has_quorum, is_about_to_arm, tie_command, tie_status, voters, warning};
use thermidor_model::state::{Off, Role};
use thermidor_model::telemetry::Observed;
use thermidor_model::testing::{box_volume, declare_tie_breaker, done, join, serving_home};
use thermidor_model::tie_breaker::{TieReport, TieStatus, Unarmed, stand_in};
use thermidor_model::{NodeId, State};

struct TiedHome {
    state: State,
    observed: Observed,
}

type Change = fn(&mut TiedHome);

impl TiedHome {
    /// A home in which member 1 runs mail, leads and has the only vote. All radiators reach the place.
    fn new(radiators: usize) -> Self {
        let mut state = serving_home(radiators, 1);
        declare_tie_breaker(&mut state);
        let observed =
            Observed { leader: 1, voters: [1].into(), leading_ms: 1_000_000, ..Observed::default() };
        let mut home = Self { state, observed };
        (1..=radiators as NodeId).for_each(|node| home.receive_report(node));
        home
    }

    fn armed() -> Self {
        let mut home = Self::new(2);
        assert_eq!(home.settle(), [armed(1)]);
        home
    }

    fn receive_report(&mut self, node: NodeId) {
        let mut report = healthy_report(&self.state, node);
        report.tie = Some(TieReport { reaches_place: true, ..TieReport::default() });
        self.observed.reports.insert(node, report);
        self.observed.silent_ms.insert(node, 0);
    }

    fn set_silence(&mut self, node: NodeId, silent_ms: u64) {
        self.observed.silent_ms.insert(node, silent_ms);
        if silent_ms > 2_000 {
            self.observed.reports.remove(&node);
        }
    }

    fn tie(&mut self, node: NodeId) -> &mut TieReport {
        self.observed.reports.get_mut(&node).unwrap().tie.as_mut().unwrap()
    }

    fn fail_probe(&mut self, node: NodeId) {
        *self.tie(node) = TieReport { error: Some("refused".into()), ..TieReport::default() };
    }

    fn drop_from_set(&mut self, node: NodeId) {
        self.state.volumes.get_mut(&box_volume()).unwrap().in_sync.remove(&node);
    }

    fn shut_down(&mut self, node: NodeId) {
        self.observed.reports.get_mut(&node).unwrap().shutdown_ms = Some(0);
    }

    fn turn_off(&mut self, node: NodeId, power_off: bool) {
        self.state.members.get_mut(&node).unwrap().off = Some(Off { until_ms: None, power_off });
    }

    fn wanted(&self) -> Vec<NodeId> {
        voters(&self.state, &self.observed, &self.state.timing).into_iter().collect()
    }

    fn status(&self) -> Option<TieStatus> {
        tie_status(&self.state, &self.observed)
    }

    /// Goes on until nothing changes, and returns each new set of voters. Radiators find every new round at once.
    fn settle(&mut self) -> Vec<Vec<NodeId>> {
        let mut sets = Vec::new();
        for _ in 0..10 {
            let wanted = self.wanted();
            if !wanted.iter().eq(&self.observed.voters) {
                self.observed.voters = wanted.iter().copied().collect();
                self.observed.has_won_round = false;
                if !wanted.contains(&self.observed.leader) {
                    self.observed.leader = wanted[0];
                }
                sets.push(wanted);
            } else if let Some(command) = tie_command(&self.state, &self.observed, 7) {
                done(&mut self.state, command);
                for tie in self.observed.reports.values_mut().filter_map(|report| report.tie.as_mut()) {
                    tie.ready_for = self.state.tie_round.as_ref().map(|round| round.number);
                }
            } else {
                return sets;
            }
        }
        panic!("the home does not come to rest: {sets:?}");
    }
}

fn armed(round: u64) -> Vec<NodeId> {
    vec![1, 2, stand_in(round)]
}

#[test]
fn each_obstacle_prevents_arming_and_disarms() {
    let unreachable = Unarmed::PlaceUnreachable { node: 2, error: "refused".into() };
    let cases: [(&str, Change, Option<Unarmed>); 9] = [
        ("a failed probe", |home| home.fail_probe(2), Some(unreachable)),
        ("no probe yet", |home| *home.tie(2) = TieReport::default(), Some(Unarmed::Arming)),
        ("missing data", |home| home.drop_from_set(2), Some(Unarmed::LacksData(2))),
        ("the partner shuts down", |home| home.shut_down(2), Some(Unarmed::NotTwo)),
        ("both shut down", |home| (1..=2).for_each(|node| home.shut_down(node)), Some(Unarmed::NotTwo)),
        ("powered off", |home| home.turn_off(2, true), Some(Unarmed::NotTwo)),
        ("the partner leaves", |home| home.state.members.retain(|node, _| *node == 1), Some(Unarmed::NotTwo)),
        ("an upgrade", |home| home.observed.is_upgrading = true, Some(Unarmed::Upgrading)),
        ("not declared", |home| home.state.declared.as_mut().unwrap().spec.tie_breaker = None, None),
    ];

    for (case, change, reason) in cases {
        let status = reason.map(TieStatus::Disarmed);
        let mut home = TiedHome::new(2);
        change(&mut home);
        assert_eq!(tie_command(&home.state, &home.observed, 7), None, "{case}");
        assert_eq!((home.wanted(), home.status()), (vec![1], status.clone()), "{case}");

        let mut home = TiedHome::armed();
        change(&mut home);
        assert_eq!(tie_command(&home.state, &home.observed, 7), None, "{case}: the stand-in still votes");
        assert_eq!((home.wanted(), home.status()), (vec![1], status), "{case}");
    }
}

#[test]
fn a_round_is_armed_only_once_both_are_ready_for_it() {
    let mut home = TiedHome::new(2);
    let open = tie_command(&home.state, &home.observed, 7).unwrap();
    done(&mut home.state, open);

    for (first, second, wanted) in
        [(None, None, vec![1]), (Some(1), Some(0), vec![1]), (Some(1), Some(1), armed(1))]
    {
        home.tie(1).ready_for = first;
        home.tie(2).ready_for = second;
        assert_eq!((home.wanted(), tie_command(&home.state, &home.observed, 7)), (wanted, None));
        assert!(is_about_to_arm(&home.state, &home.observed));
    }

    assert_eq!(home.settle(), [armed(1)]);
    assert_eq!((home.status(), warning(&home.state, &home.observed)), (Some(TieStatus::Armed), None));
}

#[test]
fn a_spent_round_or_another_place_leads_through_one_voter_to_the_next_round() {
    let changes: [Change; 2] = [
        |home| home.tie(2).spent_round = Some(1),
        |home| {
            let places = &mut home.state.declared.as_mut().unwrap().spec.backup_places;
            places.values_mut().next().unwrap().address = "rest:https://other".parse().unwrap();
        },
    ];

    for change in changes {
        let mut home = TiedHome::armed();
        change(&mut home);
        assert_eq!(home.settle(), [vec![1], armed(2)]);
    }
}

#[test]
fn what_passes_by_itself_does_not_disarm() {
    let cases: [(&str, Change); 6] = [
        ("a new leader without reports", |home| {
            home.observed.leader = 2;
            home.observed.reports.clear();
        }),
        ("a late answer", |home| home.set_silence(2, 200)),
        ("off, but with power", |home| home.turn_off(2, false)),
        ("an earlier round was spent", |home| home.tie(2).spent_round = Some(0)),
        ("a third member that is away", |home| {
            join(&mut home.state, "cave", Role::Radiator);
        }),
        ("a third member on probation", |home| {
            let third = join(&mut home.state, "cave", Role::Radiator);
            home.receive_report(third);
            home.observed.on_probation.insert(third);
        }),
    ];

    for (case, change) in cases {
        let mut home = TiedHome::armed();
        change(&mut home);
        assert_eq!(home.settle().len(), 0, "{case}");
    }
}

#[test]
fn a_larger_home_arms_on_its_way_into_summer_and_passes_through_one_voter_both_ways() {
    let departures: [Change; 2] = [|home| home.turn_off(3, true), |home| home.set_silence(3, 700_000)];
    for depart in departures {
        let mut home = TiedHome::new(3);
        assert_eq!(home.settle(), [[1, 2, 3]]);
        home.set_silence(3, 500_000);
        assert_eq!((home.settle().len(), home.status()), (0, Some(TieStatus::Disarmed(Unarmed::NotTwo))));

        depart(&mut home);
        assert_eq!(home.settle(), [vec![1], armed(1)]);

        home.state.members.get_mut(&3).unwrap().off = None;
        home.receive_report(3);
        assert_eq!(home.settle(), [vec![1], vec![1, 2, 3]]);
        assert_eq!(home.state.tie_round, None);
    }
}

#[test]
fn a_radiator_and_a_witness_are_no_pair() {
    let mut home = TiedHome::new(1);
    let witness = join(&mut home.state, "witness", Role::Witness);
    home.observed.silent_ms.insert(witness, 0);
    assert_eq!((home.settle().len(), home.status()), (0, Some(TieStatus::Disarmed(Unarmed::NotTwo))));
}

#[test]
fn nothing_is_changed_for_a_silent_partner_until_the_round_is_won() {
    // The dead radiator is idle and has left the in-sync set; or it runs mail, and would get the vote.
    for (survivor, dead) in [(1, 2), (2, 1)] {
        let mut home = TiedHome::armed();
        home.observed.leader = survivor;
        home.tie(survivor).spent_round = Some(1);
        if dead == 2 {
            home.drop_from_set(dead);
        }

        for silent_ms in [300, 3_000, 700_000] {
            home.set_silence(dead, silent_ms);
            assert_eq!(home.settle().len(), 0, "{dead} is silent for {silent_ms} ms");
            assert!(home.state.tie_round.is_some() && home.state.may_claim(survivor));
        }
        assert!(!has_quorum(&home.observed));

        home.observed.has_won_round = true;
        assert!(has_quorum(&home.observed));
        let expected = format!("one more loss stops the home: {} is unreachable", home.state.name_of(dead));
        assert_eq!(warning(&home.state, &home.observed), Some(expected));
        assert_eq!(home.settle(), [[survivor]]);
        assert_eq!(home.state.tie_round, None);
    }
}

#[test]
fn the_radiator_that_gets_the_vote_leads_before_the_tie_breaker_disarms() {
    let mut home = TiedHome::armed();
    home.observed.leader = 2;
    home.fail_probe(2);
    let now = Now { unix_ms: 1_000_000, minute_of_day: 600, weekday: 0 };
    assert_eq!(plan(&home.state, &home.observed, now).actions[0], Action::TransferLeader(1));
}

#[test]
fn radiators_that_both_shut_down_wait_until_the_tie_breaker_is_disarmed() {
    let mut home = TiedHome::armed();
    home.state.services.values_mut().for_each(|service| service.active = None);
    (1..=2).for_each(|node| home.shut_down(node));
    assert_eq!(awaited_at_shutdown(&home.state, &home.observed, 2).unwrap(), "the tie-breaker to disarm");
    home.observed.voters = [1].into();
    assert_eq!(awaited_at_shutdown(&home.state, &home.observed, 2), None);
}
