//! When a home may change its name: `apply` shows the refusal that the home would give.

use thermidor_model::command::{Command, Outcome, Proposal};
use thermidor_model::friends::{FriendIdentity, PublicKey};
use thermidor_model::spec::VolumeDriver;
use thermidor_model::state::State;
use thermidor_model::testing::{box_volume, declare, done, serving_home};
use thermidor_yaml::difference;

/// Declares the home as alpes, and returns its name afterwards, or the refusal.
fn renamed(formerly: &str, change: fn(&mut State)) -> String {
    let mut state = serving_home(3, 1);
    let mut spec = state.spec().unwrap().clone();
    spec.home = "alpes".parse().unwrap();
    spec.formerly = formerly.parse().ok();
    change(&mut state);

    let shown = difference(state.spec(), &spec, &state);
    match state.apply(&Proposal { at_ms: 0, command: declare(&state, spec) }) {
        Outcome::Refused(reason) => {
            assert_eq!(shown.refusals[0], reason.to_string());
            reason.to_string()
        }
        _ => {
            assert!(shown.to_string().starts_with("~ home: maison -> alpes"), "{shown}");
            state.home.unwrap().to_string()
        }
    }
}

#[test]
fn a_home_is_renamed_only_on_purpose_and_while_nothing_depends_on_its_name() {
    assert_eq!(renamed("maison", |_| {}), "alpes");
    for other in ["", "plaine"] {
        assert_eq!(renamed(other, |_| {}), "this home is maison, but the file declares alpes");
    }

    let folder =
        |state: &mut State| state.volumes.get_mut(&box_volume()).unwrap().driver = VolumeDriver::Local;
    assert!(renamed("maison", folder).contains("volume box is a folder"));

    let befriend = |state: &mut State| {
        let key = PublicKey([1; 32]);
        let identity = FriendIdentity {
            key,
            transport: PublicKey([2; 32]),
            generation: 1,
            addresses: vec![],
            calls_us: None,
        };
        let words = ["a", "b", "c", "d"].map(String::from);
        done(state, Command::MeetFriend { home: "plaine".parse().unwrap(), identity, words });
    };
    assert!(renamed("maison", befriend).contains("its friend plaine knows it by that name"));
}
