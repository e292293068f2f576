//! Another name for a home. Friends keep its backups under the name that they know, so it is renamed only while it has
//! none.
//!
//! Only the state's name changes. The one in a member's identity stays; it labels containers, certificates and tokens.

use crate::Feature;
use crate::spec::HomeSpec;
use crate::spec::older_members::needs_upgrade;
use crate::state::State;

impl State {
    /// Why a declaration with this `home:` can't be applied here. A file of another home must not pass for a renaming,
    /// so that has to name the present name too.
    pub fn name_refusal(&self, spec: &HomeSpec) -> Option<String> {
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
        let why = if !self.has(Feature::FormerHomeName) {
            needs_upgrade("`formerly`")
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
