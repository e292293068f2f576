//! The version of an image that every radiator runs. Without it each radiator would have the one that the tag meant when
//! it was pulled there, and after a failover an older program could meet newer data.

use super::{Applied, advise, stale};
use crate::command::Outcome;
use crate::name::{ServiceName, UnixMs};
use crate::state::{ImageVersion, State, Weight};
use crate::update::WHOLE_SERVICE;
use std::collections::BTreeMap;

impl State {
    /// The first version stays: another one would meet data that this one has written.
    pub(super) fn agree_image_version(
        &mut self,
        name: &ServiceName,
        epoch: u64,
        image: &ImageVersion,
    ) -> Applied {
        let is_late = self.has_returned_from(name, WHOLE_SERVICE, &image.image);
        let running = self.services.get_mut(name).filter(|service| service.epoch == epoch && !is_late);
        match running.filter(|service| service.version_of(&image.image).is_none()) {
            Some(service) => {
                service.image_version = Some(image.clone());
                Ok(Outcome::Done)
            }
            None => stale(format!("{name} has another epoch, or a version of {}, by now", image.image)),
        }
    }

    pub(super) fn agree_part_version(
        &mut self,
        name: &ServiceName,
        epoch: u64,
        part: &str,
        image: &ImageVersion,
    ) -> Applied {
        let is_present = self.services.get(name).is_some_and(|service| service.epoch == epoch);
        let is_late = self.has_returned_from(name, part, &image.image);
        if !is_present || is_late || self.part_version(name, part, &image.image).is_some() {
            return stale(format!(
                "{name} has another epoch, or {part} a version of {}, by now",
                image.image
            ));
        }
        self.part_versions.entry(name.clone()).or_default().insert(part.to_owned(), image.clone());
        Ok(Outcome::Done)
    }

    /// Whether an update has put back a declaration without this image. Its version must not replace the former one.
    fn has_returned_from(&self, name: &ServiceName, part: &str, image: &str) -> bool {
        let declared = match self.declared_app(name) {
            Some(app) => app.pulled_image(part),
            None => self.spec().and_then(|spec| spec.services.get(name)?.image.as_deref()),
        };
        let changes = self.updates.get(name).and_then(|update| update.applied.as_ref());
        declared != Some(image)
            && changes.is_some_and(|it| it.images.iter().any(|change| change.new == image))
    }

    pub(super) fn set_image_versions(
        &mut self,
        at: UnixMs,
        images: &BTreeMap<ServiceName, ImageVersion>,
    ) -> Applied {
        if let Some(name) =
            images.keys().find(|name| self.is_update_undecided(name) && self.is_update_in_the_way(name))
        {
            return advise(
                format!("an update of {name} is under way"),
                ": ",
                "run the command again once it is over",
            );
        }
        for (name, image) in images {
            let Some(service) = self.services.get_mut(name) else { continue };
            let before = service.image_version.replace(image.clone());
            if before.as_ref() == Some(image) {
                continue;
            }
            let text = format!("{name} gets the newest version of {}", image.image);
            let text = match before {
                // With this, home.yaml can name the version before.
                Some(before) if before.version.starts_with("sha256:") => {
                    format!("{text} instead of {}", before.version)
                }
                _ => text,
            };
            self.record_event(at, Weight::Note, &format!("image/{name}"), text);
        }
        Ok(Outcome::Done)
    }
}
