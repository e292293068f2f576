//! A year of the reference room in Mannheim's weather.

use thermidor_planner::simulate::WeatherYear;
use thermidor_rooms::{ControlRule, RoomTrial, TrialFigures};

fn year(trial: RoomTrial) -> TrialFigures {
    trial.run(WeatherYear::parse(include_str!("../../../../examples/weather/mannheim.csv")).unwrap().hours())
}

#[test]
fn the_other_rules_give_their_known_figures() {
    for (rule, kwh, under_kh) in [
        (ControlRule::Hysteresis, 788.0, 302.0),
        (ControlRule::Tpi, 756.0, 1558.0),
        (ControlRule::Qarnot, 789.0, 1049.0),
    ] {
        let ours = year(RoomTrial { rule, ..RoomTrial::default() });
        assert!(
            (ours.kwh / kwh - 1.0).abs() < 0.01 && (ours.under_kh / under_kh - 1.0).abs() < 0.01,
            "{ours:?}"
        );
    }
}

#[test]
fn the_room_is_held_better_than_by_hysteresis_with_no_more_energy() {
    let plain = RoomTrial::default();
    for trial in [
        plain,
        RoomTrial { without_outdoor_sensor: true, ..plain },
        RoomTrial { massive: true, sensor_step_k: 0.1, ..plain },
    ] {
        let ours = year(trial);
        let theirs = year(RoomTrial { rule: ControlRule::Hysteresis, ..trial });
        assert!(ours.under_kh <= theirs.under_kh.min(302.0), "{trial:?}: {ours:?}");
        assert!(ours.within_share >= 0.95 && ours.kwh <= 1.01 * theirs.kwh, "{trial:?}: {ours:?}");
    }
}

#[test]
fn it_is_warm_on_time_on_nine_days_of_ten() {
    for without_outdoor_sensor in [false, true] {
        let ours = year(RoomTrial { night_setback: true, without_outdoor_sensor, ..RoomTrial::default() });
        assert!(ours.mornings > 150 && ours.on_time_share() >= 0.9, "{ours:?}");
    }
}

#[test]
fn a_massive_room_with_a_coarser_sensor_is_on_time_too_and_learned_in_two_days() {
    let ours =
        year(RoomTrial { night_setback: true, massive: true, sensor_step_k: 0.1, ..RoomTrial::default() });
    assert!(f64::from(ours.mornings_warm) >= 0.9 * f64::from(ours.mornings), "{ours:?}");
    assert!(ours.on_time_share() >= 0.9, "{ours:?}");
    let (loss, capacity) = ours.learned.unwrap();
    assert!((loss / 18.0 - 1.0).abs() < 0.25 && (capacity / 2400.0 - 1.0).abs() < 0.1, "{ours:?}");
}
