//! An old state becomes one of the present format, and means the same.

use crate::old_home::{founded, raw, with_events};
use serde_json::{Value, json};
use thermidor_migrate::{LAST_FROZEN, MigrateError};
use thermidor_model::State;
use thermidor_model::event::Fact;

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
        for changed in ["version", "feature_level", "memory", "events"] {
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
    assert_eq!(state.replica_removals(&"box".parse().unwrap(), 1), [2000]);
}

#[test]
fn events_keep_their_numbers_times_and_words() {
    for format in [0, 10, 11] {
        let old = with_events(format, &[("late/mail", "mail is late")]);
        let state = converted(&old);

        assert_eq!(state.events.len(), old["events"].as_array().unwrap().len());
        for (event, old) in state.events.iter().zip(old["events"].as_array().unwrap()) {
            let Fact::Migrated { weight, text } = &event.fact else { panic!("{event:?}") };
            let kept = json!([event.number, event.at_ms, weight, text]);
            assert_eq!(kept, json!([old["number"], old["at_ms"], old["weight"], old["text"]]));
        }
    }
}

#[test]
fn open_problems_stay_open_also_if_the_events_no_longer_have_them() {
    let events = [
        ("apply", "home.yaml was applied"),
        ("problem/disk-full/radiator/cave", "it is full"),
        ("problem/engine/radiator/cave", "it has no engine"),
        ("solved/engine/radiator/cave", "solved"),
        ("sick/mail", "it is unhealthy"),
        ("sick/wiki", "it is unhealthy"),
        ("well/wiki", "it works again"),
    ];
    let mut old = with_events(11, &events);
    old["events"] = json!([]);
    let state = converted(&old);

    let open: Vec<String> = state.problems.keys().map(ToString::to_string).collect();
    assert_eq!(open, ["service-sick/service/mail", "disk-full/radiator/cave"]);
    assert!(state.problems.keys().all(|id| state.is_reported(id)));
    assert!(state.applied_ms.is_some());
}

#[test]
fn only_the_outcomes_of_commands_that_have_acted_are_kept() {
    let mut old = founded(11);
    old["once"] =
        json!([[1, "Done"], [2, {"Refused": {"Invalid": "there is no such service"}}], [3, {"Epoch": 4}]]);
    assert_eq!(converted_json(&old)["once"], json!([[1, "Done"], [3, {"Epoch": 4}]]));
}

#[test]
fn a_failure_says_whether_the_quota_is_used_up() {
    for (reason, quota_used) in
        [("alpes has no room left for this home", json!(true)), ("no answer", json!(null))]
    {
        let failure = json!({"at": 2, "since": 1, "count": 2, "passes": "by_a_person", "why": reason});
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
            assert_eq!(failure["quota_used"], quota_used, "{place}: {reason}");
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
    let state = json!(thermidor_model::testing::serving_home(3, 1));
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
