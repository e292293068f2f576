//! Tests the replacement of a recovery kit: which friend accepts which kit, when the old kit is deleted, and which new
//! kit of a friend is accepted.

use crate::event::{FriendEvent, Weight};
use crate::friends::{
    FriendIdentity, KIT_CLAIMS_MAX, KIT_SECRET, KitClaim, KitRecord, OLD_KIT_SECRET, PublicKey,
};
use crate::name::HomeName;
use crate::state::{Sealed, State};
use crate::testing::joined;
use crate::testing::last_fact;
use crate::{Command, Outcome, Proposal};

fn home(name: &str) -> HomeName {
    HomeName::new(name).unwrap()
}

fn sealed(byte: u8) -> Sealed {
    Sealed { nonce: [0; 12], bytes: vec![byte], key: 0 }
}

fn words(word: &str) -> [String; 4] {
    std::array::from_fn(|n| format!("{word}{n}"))
}

fn record(n: u8) -> KitRecord {
    KitRecord {
        made_ms: n.into(),
        printed_ms: None,
        rehearsed_ms: None,
        split: None,
        key: PublicKey([n; 32]),
    }
}

fn apply(state: &mut State, command: Command) -> Outcome {
    let before = state.clone();
    let outcome = state.apply(&Proposal { at_ms: 50, command });
    if matches!(outcome, Outcome::Refused(_)) {
        assert_eq!(before, *state, "a refusal changed something");
    }
    assert_eq!(state.check(), Vec::<String>::new());
    let json = serde_json::to_string(state).unwrap();
    assert_eq!(serde_json::from_str::<State>(&json).unwrap(), *state);
    outcome
}

fn done(state: &mut State, command: Command) {
    assert_eq!(apply(state, command), Outcome::Done);
}

fn refused(state: &mut State, command: Command, expected_text: &str) {
    match apply(state, command) {
        Outcome::Refused(refusal) => assert!(refusal.to_string().contains(expected_text), "{refusal}"),
        other => panic!("{other:?} instead of: {expected_text}"),
    }
}

fn set(n: u8) -> Command {
    Command::SetKit { was: None, record: record(n), sealed: sealed(n) }
}

fn replace(was: u8, n: u8, friends: &[&str]) -> Command {
    let waiting = friends.iter().map(|name| (home(name), words(name))).collect();
    let was = PublicKey([was; 32]);
    Command::ReplaceKit { was, record: record(n), sealed: sealed(n), before: Box::new(sealed(99)), waiting }
}

fn accepted(friend: &str, n: u8) -> Command {
    Command::TookKit { friend: home(friend), key: PublicKey([n; 32]) }
}

fn claim(n: u8, word: &str) -> KitClaim {
    KitClaim {
        key: PublicKey([n; 32]),
        transport: PublicKey([n + 100; 32]),
        words: words(word),
        received_ms: 0,
    }
}

fn report_kit(claim: KitClaim) -> Command {
    Command::RecordFriendKit { home: home("alice"), claim }
}

fn confirm(word: &str) -> Command {
    Command::ConfirmKit { home: home("alice"), words: words(word) }
}

fn with_friends() -> State {
    let mut state = joined(1);
    done(&mut state, set(1));
    for (n, name) in [(30, "alice"), (40, "carol")] {
        let identity = FriendIdentity {
            key: PublicKey([n; 32]),
            transport: PublicKey([n + 100; 32]),
            generation: 1,
            addresses: vec!["friend.example".into()],
            calls_us: None,
        };
        done(&mut state, Command::MeetFriend { home: home(name), identity, words: words(name) });
        done(&mut state, Command::ConfirmFriend { home: home(name), words: words(name) });
    }
    state
}

#[track_caller]
fn assert_notified(state: &State, event: FriendEvent) {
    assert_eq!((last_fact(state), last_fact(state).weight()), (&event.into(), Weight::Mail));
}

#[test]
fn the_kit_before_stays_until_the_last_friend_has_taken_the_new_one() {
    let mut state = with_friends();
    done(&mut state, replace(1, 2, &["alice", "carol"]));
    assert_notified(
        &state,
        FriendEvent::KitReplaced { waiting: vec![home("alice"), home("carol")], has_places: false },
    );
    assert_eq!(
        (state.kit.as_ref().unwrap().key, state.secrets[KIT_SECRET].bytes[0]),
        (PublicKey([2; 32]), 2)
    );
    assert_eq!(state.secrets[OLD_KIT_SECRET].bytes, [99]);

    refused(&mut state, replace(2, 3, &["alice", "carol"]), "alice, carol must confirm that first");
    refused(&mut state, accepted("alice", 1), "has not been asked to confirm this kit");
    refused(
        &mut state,
        Command::AnnouncedKit { friend: home("alice"), key: PublicKey([1; 32]) },
        "has not been asked to confirm this kit",
    );

    let announced = Command::AnnouncedKit { friend: home("alice"), key: PublicKey([2; 32]) };
    done(&mut state, announced.clone());
    let acceptances = &state.kit_change.as_ref().unwrap().waiting;
    assert_eq!(
        (acceptances[&home("alice")].announced_ms, acceptances[&home("carol")].announced_ms),
        (Some(50), None)
    );

    done(&mut state, accepted("alice", 2));
    assert!(!state.accepts_only_old_kit(&home("alice")) && state.accepts_only_old_kit(&home("carol")));
    refused(&mut state, announced, "has not been asked to confirm this kit");
    refused(&mut state, accepted("alice", 2), "has not been asked to confirm this kit");

    done(&mut state, accepted("carol", 2));
    assert!(state.kit_change.is_none() && !state.secrets.contains_key(OLD_KIT_SECRET));
    assert_notified(&state, FriendEvent::OldKitDropped { has_places: false });
    done(&mut state, replace(2, 3, &["alice", "carol"]));
}

#[test]
fn removing_a_friend_ends_the_wait_for_its_acceptance() {
    let mut state = with_friends();
    done(&mut state, replace(1, 2, &["alice", "carol"]));
    done(&mut state, accepted("alice", 2));
    done(&mut state, Command::RemoveFriend { home: home("carol"), delete_data: false });
    assert!(state.kit_change.is_none() && !state.secrets.contains_key(OLD_KIT_SECRET));
}

#[test]
fn the_kit_before_stays_until_the_new_one_opens_each_spread_backup_or_that_is_forgotten() {
    use crate::backup::{BackupRecord, Subject};
    let spread = BackupRecord { spread: Some(Box::default()), ..BackupRecord::default() };
    let record_backup = |was: &BackupRecord, record: &BackupRecord| Command::RecordBackup {
        subject: Subject::Service(crate::testing::mail()),
        friend: HomeName::spread(),
        was: Box::new(was.clone()),
        record: Box::new(record.clone()),
    };
    let opens = |n| Command::KitOpensSpread { folder: "mail".into(), key: PublicKey([n; 32]) };

    for end in [opens(2), record_backup(&spread, &BackupRecord::default())] {
        let mut state = with_friends();
        done(&mut state, record_backup(&BackupRecord::default(), &spread));
        done(&mut state, replace(1, 2, &["alice", "carol"]));
        done(&mut state, accepted("alice", 2));
        done(&mut state, Command::RemoveFriend { home: home("carol"), delete_data: false });
        assert!(state.secrets.contains_key(OLD_KIT_SECRET));
        assert_notified(
            &state,
            FriendEvent::OldKitStillNeeded { subjects: vec![Subject::Service(crate::testing::mail())] },
        );

        refused(&mut state, replace(2, 3, &["alice"]), "does not open the spread backup of mail yet");
        refused(&mut state, opens(1), "not replacing");
        done(&mut state, end);
        assert!(state.kit_change.is_none() && !state.secrets.contains_key(OLD_KIT_SECRET));
        assert_notified(&state, FriendEvent::OldKitDropped { has_places: false });
    }
}

#[test]
fn a_kit_without_friends_is_replaced_at_once() {
    let mut state = joined(1);
    refused(&mut state, replace(1, 2, &[]), "`thermidor kit print` creates one");
    done(&mut state, set(1));
    done(&mut state, replace(1, 2, &[]));
    assert!(state.kit_change.is_none() && !state.secrets.contains_key(OLD_KIT_SECRET));
    assert_eq!(state.kit.as_ref().unwrap().made_ms, 2);
}

#[test]
fn a_kit_replacement_names_the_kit_it_replaces() {
    let mut state = with_friends();
    refused(&mut state, replace(9, 2, &["alice", "carol"]), "another kit by now");
    refused(&mut state, replace(1, 1, &["alice", "carol"]), "has this kit already");
    refused(&mut state, replace(1, 2, &["alice"]), "added or removed");

    let mut older = replace(1, 2, &["alice", "carol"]);
    let Command::ReplaceKit { before, .. } = &mut older else { unreachable!() };
    before.key = 7;
    refused(&mut state, older, "home key has been changed");
    let by_person = Command::SetSecret { name: OLD_KIT_SECRET.into(), sealed: Some(sealed(1)) };
    refused(&mut state, by_person, "recovery kit");

    done(&mut state, replace(1, 2, &["alice", "carol"]));
    let again = Command::SetKit { was: Some(PublicKey([2; 32])), record: record(3), sealed: sealed(3) };
    refused(&mut state, again, "being replaced");

    let mut elsewhere = with_friends();
    let generation = 2;
    let from = home("alice");
    done(&mut elsewhere, Command::StandDown { generation, since_ms: 1, from });
    refused(&mut elsewhere, replace(1, 2, &["alice", "carol"]), "recovered elsewhere");
}

#[test]
fn friends_that_accept_only_the_old_kit_get_a_state_without_the_new_one() {
    let mut state = with_friends();
    let before = state.clone();
    done(&mut state, replace(1, 2, &["alice", "carol"]));
    let exported = state.with_old_kit(sealed(1));
    assert_eq!(
        (&exported.kit, &exported.secrets, &exported.kit_change),
        (&before.kit, &before.secrets, &None)
    );
    assert_eq!(exported.check(), Vec::<String>::new());
    assert_eq!(before.with_old_kit(sealed(5)), before, "no kit is being replaced");
}

#[test]
fn a_friends_new_kit_is_reported_and_applied_only_after_a_person_confirms_it() {
    let mut state = with_friends();
    let known = state.friends[&home("alice")].identity.clone();

    for _ in 0..2 {
        done(&mut state, report_kit(claim(31, "new")));
    }
    let alice = &state.friends[&home("alice")];
    assert_eq!((&alice.identity, alice.kit_claims.len(), alice.kit_claims[0].received_ms), (&known, 1, 50));
    let claimed = FriendEvent::KitClaimed { friend: home("alice"), words: words("new"), is_rival: false };
    assert_eq!(*last_fact(&state), claimed.into());

    refused(&mut state, confirm("other"), "no kit with those words");
    done(&mut state, confirm("new"));
    let alice = &state.friends[&home("alice")];
    assert_eq!((alice.identity.key, alice.identity.transport), (PublicKey([31; 32]), PublicKey([131; 32])));
    assert!(alice.kit_claims.is_empty() && alice.is_confirmed());

    // A late copy of the report arrives again.
    done(&mut state, report_kit(claim(31, "new")));
    assert!(state.friends[&home("alice")].kit_claims.is_empty());

    let nobody = Command::RecordFriendKit { home: home("dave"), claim: claim(31, "new") };
    refused(&mut state, nobody, "thermidor friend ls");
    refused(
        &mut state,
        Command::ConfirmKit { home: home("dave"), words: words("new") },
        "thermidor friend ls",
    );
}

#[test]
fn a_second_claim_of_a_new_kit_is_reported_and_does_not_replace_the_first() {
    let mut state = with_friends();
    done(&mut state, report_kit(claim(31, "first")));
    done(&mut state, report_kit(claim(32, "second")));
    assert_notified(
        &state,
        FriendEvent::KitClaimed { friend: home("alice"), words: words("second"), is_rival: true },
    );
    assert_eq!(state.friends[&home("alice")].kit_claims.len(), 2);

    done(&mut state, report_kit(claim(33, "second")));
    refused(&mut state, confirm("second"), "pair again");
    done(&mut state, report_kit(claim(34, "fourth")));
    assert_eq!(state.friends[&home("alice")].kit_claims.len(), KIT_CLAIMS_MAX);
    refused(&mut state, report_kit(claim(35, "fifth")), "more than 4");

    done(&mut state, confirm("first"));
    assert_eq!(state.friends[&home("alice")].identity.key, PublicKey([31; 32]));

    // A kit with the keys of another friend is refused.
    done(&mut state, report_kit(claim(40, "carols")));
    refused(&mut state, confirm("carols"), "shows the key of carol");
}

#[test]
fn a_state_of_an_earlier_version_has_no_kit_rotation() {
    let state = with_friends();
    let json = serde_json::to_value(&state).unwrap();
    assert!(json.get("kit_change").is_none() && json["friends"]["alice"].get("kit_claims").is_none());
    assert_eq!(serde_json::from_value::<State>(json).unwrap(), state);
}
