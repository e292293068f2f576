//! Tests which homes are friends and since when, and which backup records are accepted.

use crate::backup::{BackupFailure, BackupRecord, FailureEnds, Subject};
use crate::event::{BackupEvent, FriendEvent, Weight};
use crate::friends::{FriendIdentity, KIT_SECRET, KitRecord, KitSplit, PairingInvitation, PublicKey};
use crate::name::HomeName;
use crate::state::{Sealed, State};
use crate::testing::last_fact;
use crate::testing::{joined, mail};
use crate::{Command, Outcome, Proposal};

fn home(name: &str) -> HomeName {
    HomeName::new(name).unwrap()
}

fn sealed() -> Sealed {
    Sealed { nonce: [0; 12], bytes: vec![1], key: 0 }
}

fn identity(n: u8) -> FriendIdentity {
    FriendIdentity {
        key: PublicKey([n; 32]),
        transport: PublicKey([n + 100; 32]),
        generation: 1,
        addresses: vec!["alice.example:7746".into()],
        calls_us: None,
    }
}

fn words() -> [String; 4] {
    ["one", "two", "three", "four"].map(String::from)
}

fn apply(state: &mut State, at_ms: u64, command: Command) -> Outcome {
    let before = state.clone();
    let outcome = state.apply(&Proposal { at_ms, command });
    if matches!(outcome, Outcome::Refused(_)) {
        assert_eq!(before, *state, "a refusal changed something");
    }
    assert_eq!(state.check(), Vec::<String>::new());
    outcome
}

fn done(state: &mut State, command: Command) {
    assert_eq!(apply(state, 1000, command), Outcome::Done);
}

fn refused(state: &mut State, at_ms: u64, command: Command, expected_text: &str) {
    match apply(state, at_ms, command) {
        Outcome::Refused(refusal) => assert!(refusal.to_string().contains(expected_text), "{refusal}"),
        other => panic!("{other:?} instead of a refusal: {expected_text}"),
    }
}

fn meet(name: &str, n: u8) -> Command {
    Command::MeetFriend { home: home(name), identity: identity(n), words: words() }
}

fn with_alice() -> State {
    let mut state = joined(1);
    done(&mut state, meet("alice", 1));
    done(&mut state, Command::ConfirmFriend { home: home("alice"), words: words() });
    state
}

#[test]
fn a_pairing_code_allows_one_guess_until_it_expires_or_is_replaced() {
    let mut state = joined(1);
    let invite = |id| Command::InviteFriend {
        invitation: PairingInvitation { id, sealed: sealed(), expires_ms: 2000, burnt: false, name: None },
    };

    refused(&mut state, 2000, invite(7), "expired already");
    done(&mut state, invite(7));
    refused(&mut state, 2000, Command::BurnPairing { id: 7 }, "too old");

    done(&mut state, invite(8));
    refused(&mut state, 1000, Command::BurnPairing { id: 7 }, "replaced");
    done(&mut state, Command::BurnPairing { id: 8 });
    refused(&mut state, 1000, Command::BurnPairing { id: 8 }, "used");
}

#[test]
fn a_friend_is_confirmed_only_with_its_current_words() {
    let mut state = joined(1);
    refused(&mut state, 1, meet("maison", 1), "both homes are called `maison`");
    done(&mut state, meet("alice", 1));
    assert!(!state.friends[&home("alice")].is_confirmed());

    let others = ["a", "b", "c", "d"].map(String::from);
    refused(&mut state, 1, Command::ConfirmFriend { home: home("alice"), words: others }, "other words");
    done(&mut state, Command::ConfirmFriend { home: home("alice"), words: words() });
    assert!(state.friends[&home("alice")].is_confirmed());

    refused(&mut state, 1, meet("alice", 2), "with another key");
    refused(&mut state, 1, meet("carol", 1), "shows the key of alice");

    // After pairing again with the same keys, as for a new address, the words have to be compared again.
    done(&mut state, meet("alice", 1));
    assert!(!state.friends[&home("alice")].is_confirmed());
}

/// Returns the command that pairs with a home that calls this one `calls_us`.
fn meet_as(name: &str, n: u8, calls_us: &str) -> Command {
    let identity = FriendIdentity { calls_us: Some(home(calls_us)), ..identity(n) };
    Command::MeetFriend { home: home(name), identity, words: words() }
}

fn invite_as(name: &str) -> Command {
    let name = Some(home(name));
    let invitation = PairingInvitation { id: 1, sealed: sealed(), expires_ms: 2000, burnt: false, name };
    Command::InviteFriend { invitation }
}

#[test]
fn a_clash_of_names_is_refused_with_the_way_out() {
    let mut state = with_alice();
    refused(&mut state, 1, meet("maison", 2), "--as NAME` in the other");
    refused(&mut state, 1, meet("alice", 2), "give it another one here with `--as NAME`");
    refused(&mut state, 1, meet("annas", 1), "pair again with `--as alice`");
    refused(&mut state, 1, invite_as("maison"), "this home's own name");
    done(&mut state, invite_as("annas"));
}

#[test]
fn each_friend_keeps_the_name_that_it_has_for_this_home() {
    let mut state = with_alice();
    done(&mut state, meet_as("annas", 2, "bobs"));
    done(&mut state, Command::ConfirmFriend { home: home("annas"), words: words() });
    assert_eq!(state.name_at(&home("annas")), Some(&home("bobs")));
    assert_eq!(state.name_at(&home("alice")), Some(&home("maison")));

    refused(&mut state, 1, meet("annas", 2), "`--as bobs` in the other home");
    refused(&mut state, 1, meet_as("alice", 1, "bobs"), "`--as maison` in the other home");
    done(&mut state, meet_as("annas", 2, "bobs"));

    let json = serde_json::to_string(&state).unwrap();
    assert_eq!(serde_json::from_str::<State>(&json).unwrap(), state);
}

#[test]
fn removing_a_friend_deletes_its_records_and_allows_pairing_with_other_keys() {
    let mut state = with_alice();
    let record = BackupRecord { made: Some(5), ..BackupRecord::default() };
    done(&mut state, record_command(&BackupRecord::default(), &record));
    done(&mut state, remove("alice", false));
    assert!(state.friends.is_empty() && state.backups.is_empty() && state.parted.is_empty());
    refused(&mut state, 1, remove("alice", false), "thermidor friend ls");
    done(&mut state, meet("alice", 2));
}

fn remove(name: &str, delete_data: bool) -> Command {
    Command::RemoveFriend { home: home(name), delete_data }
}

#[test]
fn a_friend_stays_while_it_is_the_tie_breaker_or_has_an_open_round() {
    let mut state = crate::testing::serving_home(2, 1);
    let declare = |state: &State, tie_breaker| {
        crate::testing::declare(state, crate::spec::HomeSpec { tie_breaker, ..crate::testing::home_spec(2) })
    };
    let with = declare(&state, Some(home("alice")));

    done(&mut state, meet("alice", 1));
    refused(&mut state, 1000, with.clone(), "not confirmed");
    done(&mut state, Command::ConfirmFriend { home: home("alice"), words: words() });
    done(&mut state, with);
    refused(&mut state, 1000, remove("alice", false), "alice is the tie-breaker");

    done(&mut state, Command::OpenTieRound { preferred: 1, other: 2, nonce: 7 });
    let without = declare(&state, None);
    done(&mut state, without);
    refused(&mut state, 1000, remove("alice", false), "alice is the tie-breaker");
    done(&mut state, Command::CloseTieRound { number: 1 });
    done(&mut state, remove("alice", false));
}

#[test]
fn data_of_a_removed_friend_is_deleted_on_request_unless_it_is_paired_again() {
    let mut state = with_alice();
    done(&mut state, remove("alice", true));
    assert!(state.friends.is_empty() && state.parted.contains_key(&home("alice")));
    let deletion_events = |state: &State| {
        state
            .events
            .iter()
            .filter(|e| e.fact == FriendEvent::DataDeleted { friend: home("alice") }.into())
            .count()
    };
    assert_eq!(deletion_events(&state), 1);
    done(&mut state, remove("alice", true));
    assert_eq!(deletion_events(&state), 1, "said once");

    // While the friend is paired but not confirmed, the deletion is still due.
    done(&mut state, meet("alice", 1));
    assert!(state.parted.contains_key(&home("alice")));
    done(&mut state, Command::ConfirmFriend { home: home("alice"), words: words() });
    assert!(state.parted.is_empty());

    // The data may be deleted after the friendship has ended.
    done(&mut state, remove("alice", false));
    done(&mut state, remove("alice", true));
    assert!(state.parted.contains_key(&home("alice")));
}

#[test]
fn a_friends_higher_generation_is_reported_once_and_accepted_only_by_a_person() {
    let mut state = with_alice();
    let mails = |state: &State| state.events.iter().filter(|e| e.fact.weight() == Weight::Mail).count();
    let before = mails(&state);
    for _ in 0..2 {
        done(&mut state, Command::RecordFriendGeneration { home: home("alice"), generation: 3 });
    }
    assert_eq!(mails(&state), before + 1);
    assert_eq!(state.friends[&home("alice")].identity.generation, 1);

    refused(
        &mut state,
        1,
        Command::ConfirmGeneration { home: home("alice"), generation: 4 },
        "has not reported",
    );

    done(&mut state, Command::ConfirmGeneration { home: home("alice"), generation: 3 });
    let alice = &state.friends[&home("alice")];
    assert_eq!((alice.identity.generation, alice.claimed_generation), (3, None));
}

fn record_command(was: &BackupRecord, record: &BackupRecord) -> Command {
    let was = Box::new(was.clone());
    let record = Box::new(record.clone());
    Command::RecordBackup { subject: Subject::Service(mail()), friend: home("alice"), was, record }
}

#[test]
fn a_backup_record_replaces_only_the_record_it_was_computed_from() {
    let mut state = with_alice();
    let first = BackupRecord { made: Some(5), ..BackupRecord::default() };
    done(&mut state, record_command(&BackupRecord::default(), &first));
    refused(&mut state, 1, record_command(&BackupRecord::default(), &first), "meanwhile");
    let failure = BackupFailure::next(None, 9, FailureEnds::ByAPerson, "the vault is full".into());
    let failed = BackupRecord { failure: Some(failure), ..first.clone() };
    done(&mut state, record_command(&first, &failed));

    done(&mut state, record_command(&failed, &first));

    let json = serde_json::to_string(&state).unwrap();
    assert_eq!(serde_json::from_str::<State>(&json).unwrap(), state);
}

#[test]
fn a_shrinking_is_notified_once_although_each_place_sees_it() {
    let mut state = with_alice();
    done(&mut state, meet("carol", 9));
    let of_size = |files| BackupRecord {
        made: Some(files),
        size: Some(crate::backup::BackupSize { files, bytes: files }),
        ..BackupRecord::default()
    };

    let weights = ["alice", "carol"].map(|friend| {
        for (was, record) in [(BackupRecord::default(), of_size(900)), (of_size(900), of_size(3))] {
            state.record_backup(1000, &Subject::Service(mail()), &home(friend), &was, &record).unwrap();
        }
        last_fact(&state).weight()
    });
    assert_eq!(weights, [Weight::Mail, Weight::Note]);
}

#[test]
fn a_kit_is_set_once_and_no_person_sets_its_secret() {
    let mut state = joined(1);
    let record = |n| KitRecord {
        made_ms: 1,
        printed_ms: None,
        rehearsed_ms: None,
        key: PublicKey([n; 32]),
        split: None,
    };
    let record_command = |printed_ms, split| Command::RecordKit { printed_ms, rehearsed_ms: None, split };
    let set = |was: Option<u8>, n| Command::SetKit {
        was: was.map(|n| PublicKey([n; 32])),
        record: record(n),
        sealed: sealed(),
    };

    refused(&mut state, 1, record_command(Some(1), None), "no kit");
    done(&mut state, set(None, 1));
    refused(&mut state, 1, set(None, 2), "another kit");
    let by_person = Command::SetSecret { name: KIT_SECRET.into(), sealed: None };
    refused(&mut state, 1, by_person, "recovery kit");

    let split = |at_ms, of| KitSplit { at_ms, needed: 2, of };
    done(&mut state, record_command(Some(50), Some(split(60, 3))));
    done(&mut state, record_command(None, None));
    done(&mut state, record_command(Some(40), Some(split(55, 4))));
    let kit = state.kit.as_ref().unwrap();
    assert_eq!((kit.printed_ms, kit.split), (Some(50), Some(split(60, 3))), "the last of each");

    done(&mut state, set(Some(1), 2));
    assert_eq!(*last_fact(&state), FriendEvent::KitChanged.into());
    assert_eq!(state.kit.as_ref().unwrap().split, None, "shares of the kit before are void with it");

    let earlier =
        serde_json::json!({ "made_ms": 1, "printed_ms": null, "rehearsed_ms": null, "key": vec![1; 32] });
    assert_eq!(
        serde_json::from_value::<KitRecord>(earlier).unwrap(),
        record(1),
        "of a program before splits"
    );
}

#[test]
fn a_friend_is_not_removed_if_a_spread_backup_would_be_lost_with_it() {
    let mut state = joined(1);
    let friends = ["a", "b", "c", "d"].map(home);
    for (number, friend) in (1..).zip(&friends) {
        done(&mut state, meet(friend.as_str(), number));
    }

    let mut spread = crate::spread::SpreadRecord::for_friends(None, &friends);
    spread.head = Some(1);
    spread.holders.values_mut().take(3).for_each(|holder| holder.head = Some(1));
    spread.holders.get_mut("b").unwrap().fault = Some((5, "shows an older state".into()));
    let record = Box::new(BackupRecord { spread: Some(Box::new(spread)), ..BackupRecord::default() });
    let subject = Subject::Service(mail());
    let friend = HomeName::spread();
    done(&mut state, Command::RecordBackup { subject, friend, was: Box::default(), record });

    let lost = BackupEvent::SharesLost {
        subject: Subject::Service(mail()),
        friend: home("b"),
        error: "shows an older state".into(),
    };
    assert_eq!((last_fact(&state), last_fact(&state).weight()), (&lost.into(), Weight::Mail));

    refused(&mut state, 1000, meet("spread", 9), "`--as NAME`");
    let remove = |name| Command::RemoveFriend { home: home(name), delete_data: false };
    done(&mut state, remove("a"));
    refused(&mut state, 1000, remove("b"), "b is one of the last friends with shares of mail");
    done(&mut state, remove("d"));
}

/// Returns a home with a backup of mail that is spread over five friends. Each has all its shares, unless `change`
/// alters the record.
fn spread_over_five(change: impl Fn(&mut crate::spread::SpreadRecord)) -> State {
    let mut state = joined(1);
    let friends = ["a", "b", "c", "d", "e"].map(home);
    for (number, friend) in (1..).zip(&friends) {
        done(&mut state, meet(friend.as_str(), number));
    }

    let mut spread = crate::spread::SpreadRecord::for_friends(None, &friends);
    spread.head = Some(u64::MAX / 2);
    spread.holders.values_mut().for_each(|holder| holder.head = Some(u64::MAX / 2));
    change(&mut spread);

    let record = Box::new(BackupRecord { spread: Some(Box::new(spread)), ..BackupRecord::default() });
    let subject = Subject::Service(mail());
    let friend = HomeName::spread();
    done(&mut state, Command::RecordBackup { subject, friend, was: Box::default(), record });
    state
}

#[test]
fn friends_that_are_away_do_not_make_up_for_one_that_is_removed() {
    let remove = |name| Command::RemoveFriend { home: home(name), delete_data: false };
    for lacks in [0, 1] {
        let mut state = spread_over_five(|spread| {
            spread.holders.values_mut().skip(3).for_each(|holder| holder.is_away = true);
            spread.holders.get_mut("a").unwrap().missing_files = lacks;
        });
        for name in ["a", "b"] {
            refused(&mut state, 1000, remove(name), "`thermidor backup forget mail --at spread`");
        }
        done(&mut state, remove("d"));
    }

    let mut state =
        spread_over_five(|spread| spread.holders.values_mut().for_each(|holder| holder.is_away = true));
    done(&mut state, remove("a"));
    done(&mut state, remove("b"));
    refused(&mut state, 1000, remove("c"), "c is one of the last friends");
}

#[test]
fn the_heads_of_a_forgotten_spread_backup_stay_void() {
    let mut state = spread_over_five(|_| {});
    let subject = Subject::Service(mail());
    let friend = HomeName::spread();
    let mut record_command = |record: BackupRecord| {
        let was = Box::new(state.backups[&subject][&friend].clone());
        let record = Box::new(record);
        done(
            &mut state,
            Command::RecordBackup { subject: subject.clone(), friend: friend.clone(), was, record },
        );
    };

    record_command(BackupRecord::default());
    record_command(BackupRecord { spread: Some(Box::default()), ..BackupRecord::default() });
    assert_eq!(state.spread_of(&subject).unwrap().void_head, Some(u64::MAX / 2));
}
