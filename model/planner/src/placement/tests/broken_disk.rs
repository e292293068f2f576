//! The disk with the only in-sync replica fails, on a radiator that works otherwise.

use super::fixture::*;
use crate::placement::UNREACHABLE_TIMEOUT_MS;
use thermidor_model::telemetry::LeaseState;
use thermidor_model::{Command, Outcome, Proposal};

fn apply(home: &mut Home, command: Command) {
    let outcome = home.state.apply(&Proposal { at_ms: home.now_ms, command });
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    assert_eq!(home.state.check(), Vec::<String>::new());
}

#[test]
fn a_stop_is_recorded_when_the_last_copy_is_broken_so_that_an_older_replica_can_be_promoted() {
    let mut home = Home::running_in(SALON);
    let volume = maildir();
    home.state.volumes.get_mut(&volume).unwrap().in_sync = [SALON].into();
    home.broken.insert(SALON);
    home.observe();
    home.observed.leases.insert(mail(), LeaseState::Ended);

    home.observed.leading_ms = UNREACHABLE_TIMEOUT_MS - 1;
    assert_eq!(home.commands(), vec![], "a fresh leader has not heard for long how it is");

    home.observed.leading_ms = 60_000;
    let commands = home.commands();
    let [Command::Stop { next: None, reason, .. }] = &commands[..] else { panic!("{commands:?}") };
    assert_eq!(
        reason.sentence(&mail(), "salon", None),
        "mail is down: on salon volume maildir is unusable: image missing, and no other radiator can run it"
    );

    for _ in 0..2 {
        home.commands().into_iter().for_each(|command| apply(&mut home, command));
    }
    assert_eq!(home.state.services[&mail()].active, None);
    assert_eq!(home.commands(), vec![], "nobody else has the data");

    // The disk works again, so the service starts where its data is.
    home.broken.clear();
    home.observe();
    home.observed.leases.insert(mail(), LeaseState::Ended);
    assert!(
        matches!(home.commands()[..], [Command::Activate { to: SALON, .. }, ..]),
        "{:?}",
        home.commands()
    );

    let v = &home.state.volumes[&volume];
    let epoch = v.epoch;
    let set_was = v.set_version;
    apply(&mut home, Command::Promote { volume, epoch, set_was, node: BUREAU, positions: [].into() });
    assert!(
        matches!(home.commands()[..], [Command::Activate { to: BUREAU, .. }, ..]),
        "{:?}",
        home.commands()
    );
}
