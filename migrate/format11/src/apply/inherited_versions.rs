//! A version belongs to an image and to the data that it has written, not to a name that people edit. So it passes to a new
//! or renamed part, to a renamed service, and from a Compose project to the app that imports it.

use super::{Applied, invalid, stale};
use crate::command::Outcome;
use crate::image_name::{is_same_image, is_same_repository};
use crate::name::ServiceName;
use crate::spec::{AppSpec, HomeSpec, PartName};
use crate::state::{ImageVersion, State};
use std::collections::BTreeMap;

type PartVersions = BTreeMap<PartName, ImageVersion>;

/// Forgets the versions of former parts and tags where a present part has one of that repository: the data has moved on.
fn forget_outdated(versions: &mut PartVersions, app: &AppSpec) {
    let is_present =
        |part: &str, agreed: &ImageVersion| app.pulled_image(part) == Some(agreed.image.as_str());
    let present = versions.iter().filter(|(part, agreed)| is_present(part, agreed));
    let present: Vec<String> = present.map(|(_, agreed)| agreed.image.clone()).collect();
    versions.retain(|part, agreed| {
        is_present(part, agreed) || !present.iter().any(|image| is_same_repository(image, &agreed.image))
    });
}

fn inherit(versions: &mut PartVersions, app: &AppSpec) {
    let known = versions.clone();
    for part in app.parts.keys() {
        let Some(image) = app.pulled_image(part) else { continue };
        let mut own_first = known.get(part).into_iter().chain(known.values());
        if let Some(agreed) = own_first.find(|agreed| is_same_image(&agreed.image, image)) {
            versions
                .insert(part.clone(), ImageVersion { image: image.into(), version: agreed.version.clone() });
        }
    }
}

impl AppSpec {
    /// The image of a part, unless the radiators build it. With `build:`, `image:` names the result, also for other parts.
    pub fn pulled_image(&self, part: &str) -> Option<&str> {
        let image = self.parts.get(part)?.image.as_deref()?;
        let mut built =
            self.parts.values().filter(|it| it.build.is_some()).filter_map(|it| it.image.as_deref());
        (!built.any(|name| is_same_image(name, image))).then_some(image)
    }
}

impl State {
    /// Called while the former declaration is still in force.
    pub(super) fn inherit_versions(&mut self, spec: &HomeSpec) {
        for (old, new) in self.renamed(spec) {
            let placed = self.services.get(&old).and_then(|service| service.image_version.as_ref());
            let Some(agreed) = placed.or(self.retired_versions.get(&old)).cloned() else { continue };
            match self.services.get_mut(&new) {
                Some(heir) => heir.image_version = Some(agreed),
                None => drop(self.retired_versions.insert(new, agreed)),
            }
        }
        for (name, service) in &spec.services {
            let placed = self.services.get_mut(name).and_then(|service| service.image_version.as_mut());
            if let (Some(agreed), Some(image)) =
                (placed.or(self.retired_versions.get_mut(name)), &service.image)
                && is_same_image(&agreed.image, image)
            {
                agreed.image.clone_from(image);
            }
            let (Some(app), Some(mut versions)) = (&service.app, self.part_versions.get(name).cloned())
            else {
                continue;
            };
            if let Some(was) = self.declared_app(name) {
                forget_outdated(&mut versions, was);
            }
            inherit(&mut versions, app);
            forget_outdated(&mut versions, app);
            self.part_versions.insert(name.clone(), versions);
        }
    }

    /// Gives an app that has never run the versions of the project that it imports, instead of what the tags mean today.
    pub(super) fn adopt_versions(&mut self, name: &ServiceName, versions: &PartVersions) -> Applied {
        let Some(app) = self.declared_app(name).filter(|_| self.awaits_first_data(name)) else {
            return invalid(format!("{name} does not wait for its first data, so it keeps its versions"));
        };
        if versions.iter().any(|(part, agreed)| app.pulled_image(part) != Some(agreed.image.as_str())) {
            return stale(format!("{name} has other images by now: run the command again"));
        }
        self.part_versions.insert(name.clone(), versions.clone());
        Ok(Outcome::Done)
    }
}
