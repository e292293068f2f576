//! A log gives the state that the program of format 11 got from it.

use crate::old_home::{founded, raw, replay, tell, with_events};
use serde_json::{Value, json};
use thermidor_migrate::MigrateError;

fn raise(level: u32, after: u64, state: &Value) -> Value {
    json!({"RaiseFeatureLevel": {"level": level, "after": after, "state": state}})
}

#[test]
fn a_command_that_was_refused_in_its_format_stays_refused() {
    let away = [(2, json!({"SetMode": {"mode": {"mode": "away"}}}))];
    assert_eq!(replay(Some(&founded(7)), &away).unwrap(), founded(7));
    assert_eq!(replay(Some(&founded(8)), &away).unwrap()["overrides"]["mode"]["mode"], "away");
}

#[test]
fn a_raise_counts_only_directly_after_the_entry_that_it_names() {
    let own = founded(10);
    let leaders = with_events(10, &[("home", "only the leader has this")]);
    for (index, after, counts) in [(8, 7, true), (9, 7, false), (7, 7, false), (0, 0, true)] {
        let mut raised = leaders.clone();
        raised["feature_level"] = json!(11);
        let replayed = replay(Some(&own), &[(index, raise(11, after, &leaders))]).unwrap();
        assert_eq!(replayed, if counts { raised } else { own.clone() }, "entry {index}");
    }
}

#[test]
fn a_log_can_be_replayed_in_parts() {
    let log = [(2, tell("a", "one")), (3, tell("b", "two"))];
    let half = replay(Some(&founded(11)), &log[..1]).unwrap();
    assert_eq!(replay(Some(&half), &log[1..]).unwrap(), replay(Some(&founded(11)), &log).unwrap());
}

#[test]
fn floating_point_numbers_survive_replay_and_conversion_exactly() {
    let home = founded(11);
    for step in 0..200 {
        let celsius = 15.0 + f64::from(step).sqrt() / 3.0;
        let target = json!({"Target": {"radiator": "salon", "celsius": celsius}});
        let state = thermidor_migrate::state(&raw(&replay(Some(&home), &[(2, target)]).unwrap())).unwrap();
        assert_eq!(state.overrides.targets_c["salon"].to_bits(), celsius.to_bits());
    }
}

#[test]
fn a_later_format_is_neither_replayed_nor_reached() {
    let later = json!({"feature_level": 12});
    assert!(matches!(replay(Some(&later), &[]), Err(MigrateError::NotFrozen(12))));

    let home = founded(11);
    assert!(matches!(replay(Some(&home), &[(2, raise(12, 1, &home))]), Err(MigrateError::NotFrozen(12))));
    assert_eq!(replay(Some(&home), &[(3, raise(12, 1, &home))]).unwrap(), home, "a stale one is refused");
}

#[test]
fn a_damaged_entry_is_named() {
    for command in [json!({"Unheard": {}}), json!({"Tell": {"key": 1}}), json!(null)] {
        let error = replay(None, &[(1, tell("a", "one")), (2, command)]).unwrap_err();
        assert_eq!(error.to_string(), "entry 2 of the home's log is damaged");
    }
}
