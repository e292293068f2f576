//! Renaming a home. Friends keep a home's backups under the name that they know, so it is renamed only while it has no
//! friends.
//!
//! Only the name in the state changes. The name in a member's identity stays, because it labels containers,
//! certificates and tokens.

use crate::refusal::DeclarationRefusal;
use crate::spec::HomeSpec;
use crate::state::State;

impl State {
    /// Returns why a declaration with this `home:` can't be applied here. A file of another home must not pass for a
    /// renaming, so a renaming has to give the present name too.
    pub fn name_refusal(&self, spec: &HomeSpec) -> Option<DeclarationRefusal> {
        let new = spec.home.clone();
        let Some(old) = self.home.clone() else { return Some(DeclarationRefusal::NoHome { declared: new }) };
        if old == new {
            return None;
        }

        if spec.formerly.as_ref() != Some(&old) {
            return Some(DeclarationRefusal::OtherHome { home: old, declared: new });
        }
        if let Some(friend) = self.friends.keys().next() {
            return Some(DeclarationRefusal::RenamedWithFriend { old, new, friend: friend.clone() });
        }

        let volumes = self.volumes.iter().map(|(name, volume)| (name, &volume.driver));
        let removed = self.removed_images.iter().map(|image| (&image.volume, &image.driver));
        let (volume, _) = volumes.chain(removed).find(|(_, driver)| driver.is_folder())?;
        Some(DeclarationRefusal::RenamedWithFolder { old, new, volume: volume.clone() })
    }
}
