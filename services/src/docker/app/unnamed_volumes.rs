//! Where an app's containers have volumes without a name. Those that an image declares are in no Compose file.

use crate::docker::container_spec::with_digest;
use crate::docker::lifecycle::planned_mounts;
use crate::docker::{Engine, EngineError};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::app_data::{UNNAMED, is_within};
use thermidor_model::spec::PartName;

impl Engine {
    /// The paths that an image declares as volumes; `None`: it is not on this machine.
    pub async fn volumes_of_image(&self, image: &str) -> Result<Option<Vec<String>>, EngineError> {
        // Not every engine takes a tag beside a digest.
        let name =
            image.split_once('@').map_or_else(|| image.to_owned(), |(_, digest)| with_digest(image, digest));
        let Some((_, found)) = self.find_image(&name).await? else { return Ok(None) };
        let facts = self.image_facts(&found.id).await?;
        Ok(Some(
            facts.config["Volumes"].as_object().into_iter().flatten().map(|(path, _)| path.clone()).collect(),
        ))
    }

    /// For each part with a container here: paths in that container, and their places in the app's volume.
    pub async fn unnamed_volumes(
        &self,
        app: &ServiceName,
    ) -> Result<BTreeMap<PartName, BTreeMap<String, String>>, EngineError> {
        let mut all = BTreeMap::new();
        for part in self.found_parts(app).await? {
            let places = planned_mounts(&part.inspected)?
                .into_iter()
                .filter_map(|bind| Some((bind.path, bind.subpath?)));
            all.insert(part.name, places.filter(|(_, at)| is_within(at, UNNAMED)).collect());
        }
        Ok(all)
    }
}
