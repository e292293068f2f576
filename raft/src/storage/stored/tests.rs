//! Logs that lead from 0.2.0 to this version.

use super::*;
use openraft::testing::log_id;
use serde_json::{Value, json};
use thermidor_model::timing::Timing;
use thermidor_model::{Command, Proposal};

const THIS: Version = Version { format: FORMAT, round: 0 };

/// A command that both versions have, and that leaves its text in the state.
fn invite(text: &str) -> Command {
    Command::Invite { token_hash: text.into(), expires_ms: 1_000 }
}

/// Returns a command as 0.2.0 has it in its log.
fn old(command: Value) -> Logged {
    serde_json::from_str(&json!({ "at_ms": 1, "command": command }).to_string()).unwrap()
}

fn new(command: Command, version: Version) -> Logged {
    Logged::of(&codec::encode(&Proposal { at_ms: 2, command }).unwrap(), version).unwrap()
}

fn apply(stored: &mut StoredState, logged: Logged) -> io::Result<()> {
    let log_id = log_id::<C>(1, 1, stored.applied.map_or(0, |id| id.index + 1));
    stored.apply(EntryOf::<C> { log_id, payload: EntryPayload::Normal(logged) }, THIS)?;
    stored.replay()
}

fn invited(stored: &StoredState) -> Vec<&str> {
    stored.state.tokens.keys().map(String::as_str).collect()
}

fn old_home() -> StoredState {
    let mut stored = StoredState::empty(Version::FROZEN);
    let found = json!({ "Found": {
        "home": "maison", "radiator": "salon", "address": "192.0.2.1:7470", "authority_pem": "pem",
        "timing": Timing::default(), "feature_level": 11,
    } });
    apply(&mut stored, old(found)).unwrap();
    apply(&mut stored, old(json!(invite("before")))).unwrap();
    stored
}

fn begin_after(leader: &StoredState, version: Version) -> Logged {
    Logged::begin(version, leader.applied.unwrap().index, &leader.stored_state().unwrap()).unwrap()
}

fn as_json(bytes: &[u8]) -> Value {
    codec::decode(bytes).unwrap()
}

#[test]
fn a_trial_knows_the_home_and_writes_only_what_the_old_program_reads() {
    let stored = old_home();
    assert_eq!((invited(&stored), stored.state.members.len()), (vec!["before"], 1));

    let snapshot = stored.to_bytes().unwrap();
    assert_eq!(as_json(&snapshot)["state"]["feature_level"], 11);
    let mut restarted = StoredState::from_bytes(&snapshot, THIS).unwrap();
    assert_eq!((restarted.version(), &restarted.state), (Version::FROZEN, &stored.state));
    apply(&mut restarted, old(json!(invite("the tail")))).unwrap();
    assert_eq!(invited(&restarted), ["before", "the tail"]);

    assert_eq!(json!(old(json!("EndTargets"))), json!({ "at_ms": 1, "command": "EndTargets" }));
    let raise = &json!(begin_after(&stored, THIS))["command"]["RaiseFeatureLevel"];
    assert_eq!((&raise["level"], &raise["after"]), (&json!(FORMAT), &json!(1)));
    assert_eq!(raise["state"], as_json(&snapshot)["state"]);
}

#[test]
fn every_member_begins_with_the_leaders_state_and_ignores_what_an_old_leader_added() {
    let mut leader = old_home();
    let mut other = old_home();
    apply(&mut leader, old(json!(invite("its words")))).unwrap();
    apply(&mut other, old(json!(invite("another release's words")))).unwrap();
    let begin = begin_after(&leader, THIS);

    for member in [&mut leader, &mut other] {
        for logged in
            [begin.clone(), old(json!(invite("never answered"))), new(invite("after"), THIS), begin.clone()]
        {
            apply(member, logged).unwrap();
        }
        assert_eq!((member.version(), invited(member)), (THIS, vec!["after", "before", "its words"]));
    }

    assert_eq!(leader.to_bytes().unwrap(), other.to_bytes().unwrap());
    assert_eq!(as_json(&leader.to_bytes().unwrap())["state"]["feature_level"], FORMAT);
}

#[test]
fn a_begin_that_an_old_leader_has_passed_on_is_still_one() {
    let mut stored = old_home();
    let begin = begin_after(&stored, THIS);
    apply(&mut stored, old(json!(begin.command))).unwrap();
    assert_eq!((stored.version(), invited(&stored)), (THIS, vec!["before"]));
}

#[test]
fn a_program_stops_at_the_begin_of_a_newer_one_and_refuses_its_snapshot() {
    for newer in [THIS.next(FORMAT), THIS.next(FORMAT + 1)] {
        let mut stored = old_home();
        let begin = begin_after(&stored, newer);
        let before = stored.applied;

        let refusals = [
            apply(&mut stored, begin).unwrap_err(),
            StoredState::from_bytes(&StoredState::empty(newer).to_bytes().unwrap(), THIS).err().unwrap(),
        ];
        assert!(
            refusals.iter().all(|e| e.to_string().ends_with("install the newer thermidor")),
            "{refusals:?}"
        );
        assert_eq!(stored.applied, before);
    }
}

#[test]
fn a_new_member_makes_no_state_of_another_versions_entries() {
    assert!(apply(&mut StoredState::empty(THIS), old(json!(invite("old")))).is_err());
}
