//! The images that a backup records, and that a whole restore brings back with its files. A newer program would
//! migrate the restored data again, and so spoil it again.

use crate::image_name::is_same_repository;
use crate::name::ServiceName;
use crate::spec::{PartName, ServiceSpec};
use crate::state::{ImageVersion, State};
use crate::update::{FormerService, Update, WHOLE_SERVICE};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The image of one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartImage {
    /// The name of the part, or [`WHOLE_SERVICE`].
    pub part: PartName,
    /// The name of the image, as in [`ImageVersion`].
    pub image: String,
    /// `None` if the version is whichever the tag stands for.
    pub version: Option<String>,
}

impl fmt::Display for PartImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.version {
            Some(version) => write!(f, "{}@{version}", self.image),
            None => f.write_str(&self.image),
        }
    }
}

/// Returns the images that come from a registry, by part. A recipe's image belongs to Thermidor, and so is left out.
fn pulled_images<'a>(
    service: &ServiceSpec,
    version_of: impl Fn(&str, &str) -> Option<&'a str>,
) -> Vec<PartImage> {
    let images: Vec<(&str, &str)> = match &service.app {
        Some(app) => {
            app.parts.keys().filter_map(|part| Some((part.as_str(), app.pulled_image(part)?))).collect()
        }
        None if service.recipe.is_some() || service.build.is_some() => Vec::new(),
        None => service.image.iter().map(|image| (WHOLE_SERVICE, image.as_str())).collect(),
    };

    let with_version = |(part, image): (&str, &str)| PartImage {
        part: part.to_owned(),
        image: image.to_owned(),
        version: version_of(part, image).map(str::to_owned),
    };
    images.into_iter().map(with_version).collect()
}

impl FormerService {
    fn images(&self) -> Vec<PartImage> {
        pulled_images(&self.spec, |_, image| {
            self.versions.values().find(|agreed| agreed.image == image).map(|agreed| agreed.version.as_str())
        })
    }
}

impl Update {
    /// Returns the images from a registry that a rollback to the update's snapshot needs.
    pub fn old_images(&self) -> Vec<PartImage> {
        let pulled = self.options.changes.iter().filter(|(_, change)| !change.is_rebuild());
        let old = pulled.map(|(part, change)| PartImage {
            part: part.clone(),
            image: change.image.clone(),
            version: change.old.clone(),
        });
        old.chain(self.former().into_iter().flat_map(FormerService::images)).collect()
    }
}

impl State {
    /// Returns the images that have written a service's present data. After `apply` they may not be the declared
    /// images yet.
    pub fn images_of_data(&self, service: &ServiceName) -> Vec<PartImage> {
        if let Some(former) = self.not_yet_replaced(service) {
            return former.images();
        }
        let Some(spec) = self.declared_service(service) else { return Vec::new() };
        pulled_images(spec, |part, image| self.agreed_version(service, part, image))
    }

    /// Returns the images of a backup that its service does not run now, under the present names of their parts. A
    /// part that is gone or is built stays as it is.
    pub fn images_to_bring_back(&self, service: &ServiceName, recorded: &[PartImage]) -> Vec<PartImage> {
        let to_bring_back = |current: PartImage| {
            let same_part = recorded.iter().find(|old| old.part == current.part);
            // A part that is new or renamed must not stay ahead of the data either.
            let old = same_part
                .or_else(|| recorded.iter().find(|old| is_same_repository(&old.image, &current.image)))?;
            let differs =
                current.image != old.image || (old.version.is_some() && current.version != old.version);
            differs.then(|| PartImage { part: current.part, ..old.clone() })
        };
        self.images_of_data(service).into_iter().filter_map(to_bring_back).collect()
    }

    /// Whether a restore has exchanged a service's images together with its files.
    pub fn has_restored_images(&self, service: &ServiceName) -> bool {
        self.restores.get(service).is_some_and(|it| !it.images.is_empty() && !it.stage.is_before_the_swap())
    }

    /// Puts these images in force, and returns those that they replace.
    pub(crate) fn exchange_images(
        &mut self,
        service: &ServiceName,
        images: Vec<PartImage>,
    ) -> Vec<PartImage> {
        // Parts with the same image share their version, so all are read before one changes.
        let present = self.images_of_data(service);
        let replaced_by = |new: &PartImage| {
            let pulled = present.iter().find(|current| current.part == new.part).cloned();
            pulled.unwrap_or_else(|| {
                let version = self.agreed_version(service, &new.part, &new.image).map(str::to_owned);
                PartImage { version, ..new.clone() }
            })
        };
        let replaced: Vec<_> = images.iter().map(replaced_by).collect();

        let mut is_declared_anew = false;
        for (new, old) in images.into_iter().zip(&replaced) {
            if new.image != old.image {
                self.declare_image(service, &new);
                is_declared_anew = true;
            }
            let agreed = new.version.map(|version| ImageVersion { image: new.image, version });
            self.set_agreed_version(service, &new.part, agreed);
        }

        if is_declared_anew && let Some(declared) = &mut self.declared {
            declared.revision += 1;
        }
        replaced
    }

    fn declare_image(&mut self, service: &ServiceName, new: &PartImage) {
        let Some(spec) = self.declared.as_mut().and_then(|it| it.spec.services.get_mut(service)) else {
            return;
        };
        let image = match &mut spec.app {
            Some(app) => app.parts.get_mut(&new.part).map(|part| &mut part.image),
            None => Some(&mut spec.image),
        };
        if let Some(image) = image {
            *image = Some(new.image.clone());
        }
    }

    /// Sets the version of a part, or with [`WHOLE_SERVICE`] of a service.
    pub(crate) fn set_agreed_version(
        &mut self,
        service: &ServiceName,
        part: &str,
        agreed: Option<ImageVersion>,
    ) {
        let parts = self.part_versions.entry(service.clone()).or_default();
        match agreed {
            Some(agreed) => parts.insert(part.to_owned(), agreed),
            None => parts.remove(part),
        };
    }
}
