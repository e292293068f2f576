//! An old state becomes one of the present format, and means the same.

use crate::old_home::{founded, raw, with_events};
use serde_json::{Value, json};
use thermidor_migrate::{LAST_FROZEN, MigrateError};
use thermidor_model::State;

fn converted(stored: &Value) -> State {
    thermidor_migrate::state(&raw(stored)).unwrap()
}

fn converted_json(stored: &Value) -> Value {
    serde_json::to_value(converted(stored)).unwrap()
}

#[test]
fn every_old_format_becomes_the_present_one() {
    for format in 0..=LAST_FROZEN {
        let mut state = converted_json(&founded(format));
        assert_eq!(state["feature_level"], 12);
        assert_eq!(converted_json(&state), state);

        let mut old = founded(format);
        for changed in ["feature_level", "memory"] {
            state[changed] = json!(null);
            old[changed] = json!(null);
        }
        assert_eq!(state, old, "format {format}");
    }
}

#[test]
fn a_state_without_a_memory_gets_one_from_its_events() {
    let mut old = with_events(9, &[("members", "cave left the home"), ("late/mail", "mail is late")]);
    assert_eq!(old.get("memory"), None);
    let volume = json!({
        "service": "mail", "size_bytes": 4096, "replicas_wanted": 2, "durability": 1, "on_degraded": "Stop",
        "port": 7500, "epoch": 1, "replicas": {}, "in_sync": [], "set_version": 3,
    });
    old["volumes"]["box"] = volume;
    let removal = json!({
        "number": 9, "at_ms": 2000, "weight": "Note", "key": "volume/box", "text": "box is kept on salon no more",
    });
    old["events"].as_array_mut().unwrap().push(removal);

    let state = converted(&old);
    assert!(state.has_left(&"cave".parse().unwrap()));
    assert_eq!(state.last_told("late/mail").unwrap().text, "mail is late");
    assert_eq!(state.replica_removals(&"box".parse().unwrap(), 1), [2000]);
}

#[test]
fn a_memory_keeps_what_the_events_no_longer_have() {
    let mut old = with_events(10, &[("late/mail", "mail is late")]);
    old["events"] = json!([]);
    assert!(converted(&old).last_told("late/mail").is_some());
}

#[test]
fn events_get_their_turns_also_in_the_memory() {
    for (text, turn) in [
        ("the backup of mail at alpes fails: no answer", json!("Failure")),
        ("alpes takes no shares of mail", json!("Failure")),
        ("box has 1 replica, below its durability of 2", json!("Failure")),
        ("the backup of mail at alpes works again", json!("Recovery")),
        ("box is in sync on salon (2 of 2 replicas)", json!("Recovery")),
        ("mail was backed up", json!(null)),
    ] {
        for format in [0, 10, 11] {
            let state = converted_json(&with_events(format, &[("backup/mail", text)]));
            assert_eq!(state["events"].as_array().unwrap().last().unwrap()["turn"], turn, "{text}");
            assert_eq!(state["memory"]["told"]["backup"][0]["turn"], turn, "{text}");
        }
    }
}

#[test]
fn a_recorded_turn_counts_more_than_the_text() {
    let mut old = with_events(11, &[("backup/mail", "the backup fails: wait until the disk works again")]);
    old["memory"]["told"]["backup"][0]["turn"] = json!("Failure");
    assert_eq!(converted_json(&old)["memory"]["told"]["backup"][0]["turn"], "Failure");
}

#[test]
fn a_failure_says_whether_the_quota_is_used_up() {
    for (why, quota_used) in
        [("alpes has no room left for this home", json!(true)), ("no answer", json!(null))]
    {
        let failure = json!({"at": 2, "since": 1, "count": 2, "passes": "by_a_person", "why": why});
        let holder = json!({"number": 0, "is_former": false, "lacks": 0, "damaged": [], "is_away": false, "trouble": failure});
        let record = json!({
            "failure": failure,
            "drill": {"at": 2, "files": 0, "bytes": 0, "failure": failure},
            "spread": {"needed": 1, "holders": {"jura": holder}, "looked": 2, "is_filling": false},
        });
        let mut old = founded(9);
        old["backups"] = json!([["home_itself", {"alpes": record, "vosges": {}}]]);

        let state = converted_json(&old);
        for place in ["failure", "drill/failure", "spread/holders/jura/trouble"] {
            let failure = state.pointer(&format!("/backups/0/1/alpes/{place}")).unwrap();
            assert_eq!(failure["quota_used"], quota_used, "{place}: {why}");
        }
    }
}

#[test]
fn build_contexts_stay_and_their_pieces_go() {
    let mut old = founded(4);
    old["contexts"] = json!({"ab12": "AQID", "cd34/0": "AQID"});
    assert_eq!(converted_json(&old)["contexts"], json!({"ab12": "AQID"}));
}

#[test]
fn an_address_loses_a_password_that_had_passed_for_a_part_of_the_user() {
    for (stored, expected) in [
        (
            "rest:https://marie@example.org:sesame@nas:8000/b",
            Some("rest:https://marie@example.org@nas:8000/b"),
        ),
        ("rest:https://marie@nas:8000/b", None),
        ("sftp:marie@nas:/a//b:c@d", None),
        ("/mnt//b:c@d", None),
    ] {
        let mut spec = json!(thermidor_model::testing::home_spec(1));
        spec["backup_places"] = json!({"nas": {"address": stored, "host_keys": []}});
        let mut old = founded(11);
        old["declared"] = json!({"revision": 1, "text": "", "spec": spec});
        let state = converted_json(&old);
        assert_eq!(state["declared"]["spec"]["backup_places"]["nas"]["address"], expected.unwrap_or(stored));
    }
}

#[test]
fn a_state_of_the_present_format_is_only_decoded() {
    let mut state = with_events(11, &[("backup/mail", "the backup works again")]);
    state["feature_level"] = json!(12);
    assert_eq!(converted_json(&state), state);
}

#[test]
fn a_newer_format_is_refused_whatever_its_state_looks_like() {
    let error = thermidor_migrate::state(&raw(&json!({"feature_level": 13, "members": "new"}))).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the home's state has format 13 and this program reads up to format 12: install the newer thermidor"
    );
}

#[test]
fn a_damaged_state_is_an_error() {
    let mut states = vec![json!(null), json!([]), json!({}), json!({"feature_level": -1})];
    for format in [11, 12] {
        let mut state = founded(11);
        state["feature_level"] = json!(format);
        state["events"] = json!([7]);
        states.push(state);
    }
    for state in states {
        assert!(
            matches!(thermidor_migrate::state(&raw(&state)), Err(MigrateError::DamagedState(_))),
            "{state}"
        );
    }
}
