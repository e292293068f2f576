//! Radiators that make heat: their outlook and limit count, and what yields covers no demand.

use super::fixture::*;
use crate::placement::rank::worth_on;
use crate::placement::view::View;
use thermidor_model::NodeId;
use thermidor_model::heat::{Activity, HeatReport};
use thermidor_model::spec::{FillerSpec, HeatClass, HomeSpec};

fn heat(outlook_w: f64, limit_w: f64) -> HeatReport {
    HeatReport { outlook_w: Some(outlook_w), limit_w, ..HeatReport::default() }
}

fn set_outlooks(home: &mut Home, outlooks_w: [f64; 3]) {
    home.heat = [SALON, BUREAU, CAVE].into_iter().zip(outlooks_w.map(|w| heat(w, 250.0))).collect();
    home.observe();
}

fn edit(home: &mut Home, change: impl FnOnce(&mut HomeSpec)) {
    let mut spec = home.state.spec().unwrap().clone();
    change(&mut spec);
    home.declare(spec);
}

fn with_filler(node: NodeId) -> Home {
    let mut home = Home::running_in(node);
    edit(&mut home, |spec| spec.heating.filler = vec![FillerSpec::Load]);
    home
}

#[test]
fn the_next_hours_count_and_not_this_minute() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 0.0), (BUREAU, 250.0), (CAVE, 0.0)].into();
    set_outlooks(&mut home, [180.0, 20.0, 0.0]);
    assert_eq!(home.sentence(), "mail stays on salon: salon wants 180 W, and no other radiator is better");
    assert_eq!(home.words_for(BUREAU), "wants 20 W over the next hours (its demand is 250 W now)");

    home.demand_w = [(SALON, 250.0), (BUREAU, 0.0), (CAVE, 0.0)].into();
    set_outlooks(&mut home, [20.0, 180.0, 0.0]);
    assert_eq!(home.sentence(), "mail moves from salon to bureau: bureau wants 160 W more");
}

#[test]
fn a_radiator_is_worth_no_more_than_its_limit() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 100.0), (BUREAU, 240.0), (CAVE, 0.0)].into();
    home.heat = [(BUREAU, heat(240.0, 60.0))].into();
    home.observe();
    assert_eq!(home.sentence(), "mail stays on salon: salon wants 100 W, and no other radiator is better");
    assert_eq!(home.words_for(BUREAU), "wants 240 W but its limit leaves 60 W");
}

#[test]
fn an_elastic_service_covers_no_demand_where_it_yields() {
    let mut home = Home::running_in(SALON);
    let batch = service("batch");
    let elastic =
        thermidor_model::spec::ServiceSpec { heat: HeatClass::Elastic, ports: vec![], ..service_spec(None) };
    edit(&mut home, |spec| drop(spec.services.insert(batch.clone(), elastic)));
    home.state.services.get_mut(&batch).unwrap().active = Some(SALON);

    let worths = |home: &mut Home| {
        home.observe();
        let report = home.observed.reports.get_mut(&SALON).unwrap();
        report.service_w = [(batch.clone(), 80.0), (mail(), 10.0)].into();
        let view = View::new(&home.state, &home.observed, home.now(), home.state.spec().unwrap());
        [mail(), batch.clone()].map(|name| worth_on(&view, &name, SALON).unwrap())
    };

    assert_eq!(worths(&mut home), [20.0, 90.0], "a radiator that reports no heat throttles nothing");
    home.heat = [(SALON, heat(100.0, 250.0))].into();
    assert_eq!(worths(&mut home), [100.0, 90.0]);
}

#[test]
fn with_filler_a_service_stays_while_its_heat_is_of_use() {
    let mut home = with_filler(SALON);
    set_outlooks(&mut home, [30.0, 240.0, 0.0]);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: bureau wants 210 W more, but it heats without mail, whose heat is of use here"
    );

    set_outlooks(&mut home, [-10.0, 240.0, 0.0]);
    assert_eq!(home.sentence(), "mail moves from salon to bureau: bureau wants 250 W more");
}

#[test]
fn with_filler_a_small_service_changes_rooms_once_in_two_weeks_unless_a_person_sets_a_target() {
    let mut home = with_filler(SALON);
    set_outlooks(&mut home, [-100.0, 200.0, 0.0]);
    home.run(1_000);
    home.now_ms += 13 * 86_400_000;
    set_outlooks(&mut home, [200.0, -100.0, 0.0]);
    assert_eq!(
        home.sentence(),
        "mail stays on bureau: salon wants 300 W more, but it heats without mail, which has moved in the last 14 days"
    );

    let moves = "mail moves from bureau to salon: salon wants 300 W more";
    home.observed.reports.get_mut(&BUREAU).unwrap().service_w = [(mail(), 90.0)].into();
    assert_eq!(home.sentence(), moves, "a large one does not wait");

    home.observe();
    home.state.overrides.targets_c.insert(radiator("salon"), 23.0);
    assert_eq!(home.sentence(), moves);

    home.state.overrides.targets_c.clear();
    home.now_ms += 86_400_000;
    assert_eq!(home.sentence(), moves);
}

#[test]
fn with_filler_a_service_leaves_a_limit_that_it_exceeds() {
    let mut home = with_filler(SALON);
    set_outlooks(&mut home, [200.0, 200.0, 0.0]);
    home.heat.insert(SALON, heat(200.0, 40.0));
    home.observe();
    assert_eq!(home.commands(), []);
    home.observed.reports.get_mut(&SALON).unwrap().service_w = [(mail(), 90.0)].into();
    assert_eq!(home.sentence(), "mail moves from salon to bureau: bureau wants 160 W more");
}

#[test]
fn with_filler_a_service_leaves_a_tank_only_when_that_is_too_hot() {
    let mut home = with_filler(CAVE);
    set_outlooks(&mut home, [240.0, 0.0, -50.0]);
    assert_eq!(home.commands(), []);
    home.heat.insert(CAVE, HeatReport { activity: Activity::TooHot, ..heat(-50.0, 0.0) });
    home.run(1_000);
    assert_eq!(home.active(), Some(SALON));
}

#[test]
fn switching_the_heat_off_moves_nothing_away_and_draws_nothing() {
    for (off, name) in [(SALON, "salon"), (BUREAU, "bureau")] {
        let mut home = with_filler(SALON);
        set_outlooks(&mut home, [-100.0, 200.0, -100.0]);
        home.heat.insert(off, HeatReport { heat_off: true, ..home.heat[&off].clone() });
        home.observe();
        assert_eq!(home.commands(), []);
        assert!(home.sentence().ends_with(&format!("the heat of {name} is off, which moves nothing")));
    }
}

#[test]
fn a_tank_gets_one_of_the_replicas() {
    let mut home = Home::declared(|spec| spec.volumes.get_mut(&maildir()).unwrap().replicas = 2);
    home.demand_w = [(SALON, 200.0), (BUREAU, 100.0), (CAVE, 0.0)].into();
    set_outlooks(&mut home, [200.0, 100.0, 0.0]);
    home.run(3_000);
    assert_eq!(home.state.volumes[&maildir()].in_sync, [SALON, CAVE].into());
}
