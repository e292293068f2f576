//! Another name for a home. Friends keep its backups under the name that they know, so it is renamed only while it has
//! none.
//!
//! Only the state's name changes. The one in a member's identity stays; it labels containers, certificates and tokens.

use crate::spec::HomeSpec;
use crate::state::State;

/// From this feature level on, every member knows `formerly:`.
const KNOWN_FROM: u32 = 3;

impl State {
    /// Why a declaration with this `home:` can't be applied here. A file of another home must not pass for a renaming,
    /// so that has to name the present name too.
    pub(crate) fn name_refusal(&self, spec: &HomeSpec) -> Option<String> {
        let new = &spec.home;
        let Some(old) = &self.home else {
            return Some(format!("this home is not created yet, but the file declares {new}"));
        };
        if old == new {
            return None;
        }
        if spec.formerly.as_ref() != Some(old) {
            return Some(format!("this home is {old}, but the file declares {new}"));
        }
        let volumes = self.volumes.iter().map(|(name, volume)| (name, &volume.driver));
        let removed = self.removed_images.iter().map(|image| (&image.volume, &image.driver));
        let why = if self.feature_level < KNOWN_FROM {
            "a radiator with an older version does not know `formerly`: upgrade those that `thermidor status` names".into()
        } else if let Some(friend) = self.friends.keys().next() {
            format!(
                "its friend {friend} knows it by that name. If they keep no backups of each other yet, run `thermidor \
                 friend rm {friend}` and pair again afterwards"
            )
        } else if let Some((volume, _)) = volumes.chain(removed).find(|(_, driver)| driver.is_folder()) {
            format!("volume {volume} is a folder, which is marked with that name")
        } else {
            return None;
        };
        Some(format!("{old} can't be renamed to {new}: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use crate::command::{Command, Outcome, Proposal};
    use crate::friends::{FriendIdentity, PublicKey};
    use crate::spec::{VolumeDriver, difference};
    use crate::state::State;
    use crate::testing::{box_volume, declare, done, serving_home};

    /// Declares the home as alpes, and returns its name afterwards, or the refusal.
    fn renamed(formerly: &str, change: fn(&mut State)) -> String {
        let mut state = serving_home(3, 1);
        let mut spec = state.spec().unwrap().clone();
        (spec.home, spec.formerly) = ("alpes".parse().unwrap(), formerly.parse().ok());
        change(&mut state);
        let shown = difference(state.spec(), &spec, &state);
        match state.apply(&Proposal { at_ms: 0, command: declare(&state, spec) }) {
            Outcome::Refused(why) => {
                assert_eq!(shown.refusals[0], why.to_string());
                why.to_string()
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
        assert!(renamed("maison", |state| state.feature_level = 2).contains("an older version"));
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
}
