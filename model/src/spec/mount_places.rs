//! Keeps a path of the machine at the place that it has in an app's volume, however it is written later and whatever is
//! mounted around it. At another place the app would find nothing, or a new copy of a folder that has grown old.

use super::app_paths::{below, clean, parent, place_of_rooted};
use crate::app_data::is_within;
use crate::spec::{AppSpec, Arrival, MountSource, Origin};
use std::collections::BTreeMap;

/// A mount whose data can't stay where it is.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a mount of {outer} can't contain {inner}, which has its data at another place in the volume: mount what the app \
     needs of {outer} one by one instead"
)]
pub struct DisplacedMount {
    outer: String,
    inner: String,
}

impl AppSpec {
    /// Moves contents to the places that they have among the `settled` contents. `absolute` makes a path from
    /// home.yaml, or from `~`, absolute.
    pub fn keep_places(
        &mut self,
        settled: &BTreeMap<String, Arrival>,
        absolute: &dyn Fn(&str) -> String,
    ) -> Result<(), DisplacedMount> {
        let places = self.kept_places(settled, absolute)?;
        self.move_contents(&places);
        Ok(())
    }

    /// Returns the place that each content from a path has to have, by the place that it has now.
    fn kept_places(
        &self,
        settled: &BTreeMap<String, Arrival>,
        absolute: &dyn Fn(&str) -> String,
    ) -> Result<BTreeMap<String, String>, DisplacedMount> {
        let absolute = |path: &str| clean(&absolute(path));
        let arrival_at =
            |at: &str| settled.iter().rfind(|(folder, _)| is_within(at, folder)).map(|(_, arrival)| *arrival);
        let folder = absolute(&self.folder);
        let home = absolute("~");

        let mut places: BTreeMap<String, String> = BTreeMap::new();
        // A folder sorts before what it contains.
        for (at, content) in &self.contents {
            let Origin::Path(path) = &content.origin else { continue };
            let mut possible =
                std::iter::once(at.clone()).chain(possible_places(&absolute(path), &folder, &home));
            let former = possible.find_map(|place| arrival_at(&place).map(|arrival| (place, arrival)));

            // A content that lies in no other content keeps its former place.
            let Some((outer, rest)) = places.keys().find_map(|outer| Some((outer, below(outer, at)?))) else {
                let place = match former {
                    Some((place, _)) => place,
                    None => at.clone(),
                };
                places.insert(at.clone(), place);
                continue;
            };

            // An inner content has to follow the outer one. Only read-only settings may change their place for that.
            let place = format!("{}/{rest}", places[outer]);
            let is_setting =
                |arrival| content.read_only && matches!(arrival, Arrival::File | Arrival::SettingsFolder);
            if former.is_some_and(|(former_place, arrival)| former_place != place && !is_setting(arrival)) {
                return Err(DisplacedMount {
                    outer: self.contents[outer].source_text(outer),
                    inner: path.clone(),
                });
            }
            places.insert(at.clone(), place);
        }
        Ok(places)
    }

    /// Moves contents and their mounts from the keys of `places` to its values.
    fn move_contents(&mut self, places: &BTreeMap<String, String>) {
        let moved = |at: &String| places.get(at).unwrap_or(at).clone();
        let contents = std::mem::take(&mut self.contents);
        self.contents = contents.into_iter().map(|(at, content)| (moved(&at), content)).collect();
        for mount in self.parts.values_mut().flat_map(|part| &mut part.mounts) {
            if let MountSource::Volume { at, .. } = &mut mount.source {
                *at = moved(at);
            }
        }

        // The mounts of on-demand parts may lie below a content without being a content themselves.
        for mount in self.on_demand.values_mut().flat_map(|part| &mut part.mounts) {
            let MountSource::Volume { at, .. } = &mut mount.source else { continue };
            let place = places.iter().find_map(|(from, to)| Some(format!("{to}/{}", below(from, at)?)));
            if let Some(place) = place {
                *at = clean(&place);
            }
        }
    }
}

/// Returns every place that a path gets by some way of writing it, or by a mount around it. All three arguments are
/// absolute paths.
fn possible_places(path: &str, folder: &str, home: &str) -> Vec<String> {
    let mut roots = vec![(folder.to_owned(), "folder".to_owned()), (home.to_owned(), place_of_rooted("~"))];
    let mut outer = folder.to_owned();
    for steps in 1..folder.split('/').count() {
        outer = parent(&outer);
        roots.push((outer.clone(), format!("outside/{steps}")));
    }

    let relative = roots.iter().filter_map(|(root, at)| Some(clean(&format!("{at}/{}", below(root, path)?))));
    relative.chain([place_of_rooted(path)]).collect()
}
