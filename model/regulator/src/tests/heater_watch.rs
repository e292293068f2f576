//! Three radiators that ask one another every 2 s. The first, salon, has a heater.

use super::*;
use crate::heater_watch::HeaterNotice::{Back, Cold, MayBeOn, SentOff};
use std::collections::BTreeMap;
use thermidor_model::event::{Fact, SilentHeater};
use thermidor_model::spec::FillerSpec;
use thermidor_model::state::{Off, Weight};
use thermidor_model::testing::{home_of, report_problem};
use thermidor_model::{NodeId, Problem, ProblemCode, ProblemSubject, State};

const ALL: [NodeId; 3] = [1, 2, 3];

/// What was done, and by which radiator.
#[derive(Debug, PartialEq)]
enum Action {
    Off(NodeId),
    Mailed(NodeId, HeaterNotice),
    Noted(NodeId, HeaterNotice),
    SentDirectly(NodeId, HeaterNotice),
}
use Action::{Mailed, Noted, SentDirectly};

struct Watchers {
    state: State,
    watches: BTreeMap<NodeId, HeaterWatch>,
    now_ms: i64,
    /// Pairs that can't reach each other, the lower number first.
    cut: Vec<(NodeId, NodeId)>,
    reach_the_plug: Vec<NodeId>,
    has_majority: bool,
    mailed: Vec<Fact>,
}

impl Watchers {
    fn of(salon: RadiatorSpec) -> Self {
        let mut state = home_of(3);
        let home = &mut state.declared.as_mut().unwrap().spec;
        home.heating.filler = vec![FillerSpec::Load];
        *home.radiators.get_mut("salon").unwrap() = salon;

        let watches = ALL.map(|id| (id, HeaterWatch::default())).into();
        let mut all = Self {
            state,
            watches,
            now_ms: 0,
            cut: Vec::new(),
            reach_the_plug: ALL.to_vec(),
            has_majority: true,
            mailed: Vec::new(),
        };
        assert_eq!(all.run(60, &ALL), []);
        all
    }

    fn with_plug(host: &str) -> Self {
        let on = format!("http://{host}/on");
        let off = format!("http://{host}/off");
        let switch = SwitchSpec::Http { on, off, body: None, token: None };
        let mut spec = salon();
        spec.heating.element =
            Some(ElementSpec { power_w: 1000.0, switch, lacks_timer: false, reports: None });
        Self::of(spec)
    }

    /// The time by one radiator's clock. No two clocks agree.
    fn clock_ms(&self, radiator: NodeId) -> i64 {
        self.now_ms + radiator as i64 * 7_777_777
    }

    fn run(&mut self, seconds: u32, alive: &[NodeId]) -> Vec<Action> {
        let mut actions = Vec::new();
        for _ in 0..seconds / 2 {
            self.now_ms += 2000;
            for &me in alive {
                self.poll_peers(me, alive);
                self.do_duties(me, &mut actions);
            }
        }
        actions
    }

    fn poll_peers(&mut self, me: NodeId, alive: &[NodeId]) {
        let is_reached = |to: &NodeId| alive.contains(to) && !self.cut.contains(&(me.min(*to), me.max(*to)));
        let respond = |to: NodeId| (to, Some(self.watches[&to].news(self.clock_ms(to))));
        let reached = HeaterWatch::peers_to_poll(&self.state, me).into_iter().filter(is_reached);
        let responses = reached.map(respond).collect();

        let at_ms = self.clock_ms(me);
        self.watches.get_mut(&me).unwrap().receive_round(&self.state, at_ms, responses);
    }

    fn do_duties(&mut self, me: NodeId, actions: &mut Vec<Action>) {
        let at_ms = self.clock_ms(me);
        let watch = self.watches.get_mut(&me).unwrap();
        let duties = watch.duties(&self.state, me);

        if self.reach_the_plug.contains(&me) {
            for id in duties.switch_off {
                watch.record_off(id, at_ms);
                actions.push(Action::Off(me));
            }
        }

        for (id, HeaterMessage { notice, event, is_direct_all_clear }) in duties.announce {
            let fact = Fact::from(event);
            let is_mail = fact.weight() == Weight::Mail;
            let is_direct = is_direct_all_clear || (is_mail && !self.has_majority);
            watch.record_announced(id, at_ms, notice, is_direct);
            if is_direct {
                actions.push(SentDirectly(me, notice));
            } else if is_mail {
                assert!(!self.mailed.contains(&fact), "it would be held back");
                self.mailed.push(fact);
                actions.push(Mailed(me, notice));
            } else {
                actions.push(Noted(me, notice));
            }
        }
    }

    fn silent_heaters(&self) -> Vec<SilentHeater> {
        self.watches[&3].silent_radiators(&self.state, 3).iter().map(|silent| silent.heater).collect()
    }
}

#[test]
fn each_silence_brings_one_off_and_one_mail_and_a_restart_brings_none() {
    let mut home = Watchers::with_plug("plug.lan");
    assert_eq!(home.run(6, &[2, 3]), []);
    assert_eq!(home.run(60, &ALL), []);

    for is_reported in [false, true] {
        assert_eq!(home.run(10, &[2, 3]), [Action::Off(2)]);
        assert_eq!(home.run(3600, &[2, 3]), [Mailed(2, SentOff)]);
        home.watches.insert(2, HeaterWatch::default());
        assert_eq!(home.run(3600, &[2, 3]), [], "the other one remembers");
        assert_eq!(home.silent_heaters(), [SilentHeater::SwitchedOff]);

        // The home has an all-clear of its own for a radiator that it has reported as missing.
        if is_reported {
            let missing = Problem::new(ProblemCode::RadiatorUnreachable, "salon does not answer");
            report_problem(
                &mut home.state,
                0,
                &missing.about(ProblemSubject::Radiator { name: "salon".into() }),
            );
        }
        let all_clear = if is_reported { Noted(2, Back) } else { Mailed(2, Back) };
        assert_eq!(home.run(60, &ALL), [all_clear]);
        assert_eq!(home.silent_heaters(), []);
    }
}

#[test]
fn the_last_radiator_does_it_alone_also_if_it_has_just_started() {
    let mut home = Watchers::with_plug("plug.lan");
    home.watches.insert(3, HeaterWatch::default());
    assert_eq!(home.run(3600, &[3]), [Action::Off(3), Mailed(3, SentOff)]);
}

#[test]
fn off_is_tried_by_all_until_it_has_succeeded() {
    let mut home = Watchers::with_plug("plug.lan");
    home.reach_the_plug.clear();
    assert_eq!(home.run(3600, &[2, 3]), [Mailed(2, MayBeOn)]);
    assert_eq!(home.silent_heaters(), [SilentHeater::PlugUnreachable]);
    home.reach_the_plug = vec![3];
    assert_eq!(home.run(3600, &[2, 3]), [Action::Off(3), Noted(2, SentOff)]);
}

#[test]
fn a_radiator_that_any_other_hears_is_not_silent() {
    let mut home = Watchers::with_plug("plug.lan");
    home.cut = vec![(1, 2)];
    assert_eq!(home.run(3600, &ALL), []);
}

#[test]
fn an_off_from_before_the_radiator_was_last_heard_does_not_count() {
    let mut home = Watchers::with_plug("plug.lan");
    home.cut = vec![(1, 3), (2, 3)];
    assert_eq!(home.run(20, &ALL), [Action::Off(3)]);
    home.cut.clear();
    assert_eq!(home.run(20, &[2, 3]), [Action::Off(2)]);
}

#[test]
fn a_radiator_that_has_slept_does_not_take_that_for_silence() {
    let mut home = Watchers::with_plug("plug.lan");
    assert_eq!(home.run(3600, &[1, 3]), []);
    assert_eq!(home.run(4, &[2]), []);
}

#[test]
fn a_switch_on_the_radiator_itself_is_not_used_elsewhere() {
    for mut home in [Watchers::with_plug("localhost:8080"), Watchers::of(with_element(salon(), 1000.0))] {
        assert_eq!(home.run(3600, &[2, 3]), [Mailed(2, MayBeOn)]);
        assert_eq!(home.silent_heaters(), [SilentHeater::SwitchIsLocal]);
    }
}

#[test]
fn a_room_that_filler_heats_is_told_of_later_and_one_that_nothing_heats_never() {
    let mut home = Watchers::of(salon());
    assert_eq!(home.run(300, &[2, 3]), []);
    assert_eq!(home.run(3600, &[2, 3]), [Mailed(2, Cold)]);
    home.state.declared.as_mut().unwrap().spec.heating.filler.clear();
    assert!(HeaterWatch::peers_to_poll(&home.state, 2).is_empty() && home.silent_heaters().is_empty());
}

#[test]
fn a_power_cut_that_was_announced_brings_an_off_but_no_mail() {
    let mut home = Watchers::with_plug("plug.lan");
    home.state.members.get_mut(&1).unwrap().off = Some(Off { until_ms: None, power_off: true });
    assert_eq!(home.run(3600, &[2, 3]), [Action::Off(2), Noted(2, SentOff)]);
    assert_eq!(home.silent_heaters(), []);
}

#[test]
fn a_heater_that_may_be_on_in_an_announced_power_cut_gets_a_mail_and_an_all_clear() {
    let mut home = Watchers::with_plug("localhost:8080");
    home.state.members.get_mut(&1).unwrap().off = Some(Off { until_ms: None, power_off: true });
    assert_eq!(home.run(3600, &[2, 3]), [Mailed(2, MayBeOn)]);
    assert_eq!(home.run(60, &ALL), [Mailed(2, Back)]);
}

#[test]
fn only_a_warning_that_was_sent_directly_gets_a_direct_all_clear() {
    let mut home = Watchers::with_plug("plug.lan");
    home.reach_the_plug.clear();
    home.has_majority = false;
    assert_eq!(home.run(60, &[3]), [SentDirectly(3, MayBeOn)]);

    home.reach_the_plug = vec![3];
    home.has_majority = true;
    assert_eq!(home.run(60, &[3]), [Action::Off(3), Noted(3, SentOff)]);
    home.watches.insert(2, HeaterWatch::default());
    assert_eq!(home.run(60, &ALL), [SentDirectly(2, Back)]);

    assert_eq!(home.run(60, &[2, 3]), [Action::Off(3), Mailed(2, SentOff)]);
    assert_eq!(home.run(60, &ALL), [Mailed(2, Back)]);
}
