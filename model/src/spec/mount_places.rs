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
    /// Moves contents to the places that they have among the `settled` ones. `whole` makes a path from home.yaml, or from
    /// `~`, absolute.
    pub fn keep_places(
        &mut self,
        settled: &BTreeMap<String, Arrival>,
        whole: &dyn Fn(&str) -> String,
    ) -> Result<(), DisplacedMount> {
        let whole = |path: &str| clean(&whole(path));
        let arrival_at =
            |at: &str| settled.iter().rfind(|(folder, _)| is_within(at, folder)).map(|(_, it)| *it);
        let folder = whole(&self.folder);
        let home = whole("~");
        let mut places: BTreeMap<String, String> = BTreeMap::new();
        // A folder sorts before what it contains.
        for (at, content) in &self.contents {
            let Origin::Path(path) = &content.origin else { continue };
            let mut possible =
                std::iter::once(at.clone()).chain(possible_places(&whole(path), &folder, &home));
            let had = possible.find_map(|place| arrival_at(&place).map(|arrival| (place, arrival)));
            let Some((outer, rest)) = places.keys().find_map(|outer| Some((outer, below(outer, at)?))) else {
                places.insert(at.clone(), had.map_or_else(|| at.clone(), |(place, _)| place));
                continue;
            };
            let place = format!("{}/{rest}", places[outer]);
            let is_setting =
                |arrival| content.read_only && matches!(arrival, Arrival::File | Arrival::SettingsFolder);
            if had.is_some_and(|(former, arrival)| former != place && !is_setting(arrival)) {
                return Err(DisplacedMount {
                    outer: self.contents[outer].source_text(outer),
                    inner: path.clone(),
                });
            }
            places.insert(at.clone(), place);
        }
        let moved = |at: &String| places.get(at).unwrap_or(at).clone();
        let contents = std::mem::take(&mut self.contents);
        self.contents = contents.into_iter().map(|(at, content)| (moved(&at), content)).collect();
        for mount in self.parts.values_mut().flat_map(|part| &mut part.mounts) {
            if let MountSource::Volume { at, .. } = &mut mount.source {
                *at = moved(at);
            }
        }
        // These may lie below a content without being one.
        for mount in self.on_demand.values_mut().flat_map(|part| &mut part.mounts) {
            let MountSource::Volume { at, .. } = &mut mount.source else { continue };
            let place = places.iter().find_map(|(from, to)| Some(format!("{to}/{}", below(from, at)?)));
            if let Some(place) = place {
                *at = clean(&place);
            }
        }
        Ok(())
    }
}

/// Every place that a path gets by one way of writing it, or a mount around it. All three are absolute.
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
