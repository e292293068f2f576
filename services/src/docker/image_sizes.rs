//! The space that the engine's images take.

use super::{Engine, EngineError};
use serde::Deserialize;

/// An image on this machine, whoever has put it there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageSize {
    /// Its first tag, or else its repository and the beginning of its id.
    pub name: String,
    /// Its size, including the layers that it shares with other images.
    pub bytes: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ListedImage {
    id: String,
    repo_tags: Option<Vec<String>>,
    repo_digests: Option<Vec<String>>,
    size: i64,
}

impl From<ListedImage> for ImageSize {
    fn from(image: ListedImage) -> Self {
        let is_name = |name: &&String| !name.starts_with("<none>");
        let id = image.id.trim_start_matches("sha256:");
        let repository = image
            .repo_digests
            .iter()
            .flatten()
            .find(is_name)
            .and_then(|with_digest| with_digest.split('@').next());
        let name = match image.repo_tags.iter().flatten().find(is_name) {
            Some(tag) => tag.clone(),
            None => format!("{} ({id:.12})", repository.unwrap_or("without a name")),
        };
        Self { name, bytes: image.size.try_into().unwrap_or(0) }
    }
}

impl Engine {
    pub async fn image_sizes(&self) -> Result<Vec<ImageSize>, EngineError> {
        let listed: Vec<ListedImage> =
            self.get_within("list images", "/images/json", self.config.limits.action).await?;
        Ok(listed.into_iter().map(ImageSize::from).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_image_that_has_lost_its_tag_is_still_named() {
        for (tags, digests, expected) in [
            (json!(["nginx:1"]), json!(null), "nginx:1"),
            (json!(["<none>:<none>"]), json!(["nginx@sha256:ff"]), "nginx (0123456789ab)"),
            (json!(null), json!(["<none>@<none>"]), "without a name (0123456789ab)"),
        ] {
            let listed = json!({ "Id": "sha256:0123456789abcdef", "RepoTags": tags, "RepoDigests": digests, "Size": 7 });
            let image = ImageSize::from(serde_json::from_value::<ListedImage>(listed).unwrap());
            assert_eq!(image, ImageSize { name: expected.into(), bytes: 7 });
        }
    }
}
