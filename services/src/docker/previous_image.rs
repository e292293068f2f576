//! The image that a recipe had before an upgrade. It runs as a version of the new image, so that the rest of the
//! container's plan is the same and an update can replace it.

use super::container_spec::without_tag;
use super::{ContainerSpec, Engine, EngineError, ImageSource, PREVIOUS_IMAGE};
use bollard::query_parameters::TagImageOptionsBuilder;

impl Engine {
    /// The id of the image of a service's container, if that was built from other files of the same recipe.
    pub async fn superseded_image(&self, plan: &ContainerSpec) -> Result<Option<String>, EngineError> {
        let container = self.inspect(&plan.service).await?;
        let name = plan.image.name();
        Ok(container
            .filter(|container| is_superseded(&container.config.image, &name))
            .map(|container| container.image))
    }

    pub async fn has_image_with_id(&self, id: &str) -> Result<bool, EngineError> {
        Ok(self.find_image(id).await?.is_some())
    }

    /// Makes the image with this id the version [`PREVIOUS_IMAGE`] of `source`. Returns whether the image is still
    /// here.
    pub async fn tag_as_previous(&self, id: &str, source: &ImageSource) -> Result<bool, EngineError> {
        let client = self.client().await?;
        let name = source.clone().at_version(Some(PREVIOUS_IMAGE.to_owned())).reference();
        let (repository, tag) = name.rsplit_once(':').unwrap_or((name.as_str(), "latest"));
        let options = TagImageOptionsBuilder::default().repo(repository).tag(tag).build();

        let tagged = client.tag_image(id, Some(options));
        match self.call(&format!("name image {name}"), self.config.limits.action, tagged).await {
            Ok(()) => Ok(true),
            Err(e) if e.is_status(404) => Ok(false),
            Err(e) => Err(e),
        }
    }
}

/// Whether `created_from` is another tag of the image `name`. Only the ends of the repositories are compared, since
/// Podman puts a registry before the name that a container was created from.
fn is_superseded(created_from: &str, name: &str) -> bool {
    without_tag(created_from).ends_with(without_tag(name)) && !created_from.contains(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_image_of_the_same_recipe_from_other_files_is_superseded() {
        for old in ["thermidor/mail:aa", "thermidor/mail:aa-7", "docker.io/thermidor/mail:aa-previous"] {
            assert!(is_superseded(old, "thermidor/mail:bb"), "{old}");
        }
        for other in ["thermidor/mail:bb", "localhost/thermidor/mail:bb-7", "thermidor/web:aa", "mail:1", ""]
        {
            assert!(!is_superseded(other, "thermidor/mail:bb"), "{other}");
        }
    }
}
