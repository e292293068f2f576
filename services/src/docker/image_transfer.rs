//! Exports and loads images, so that one radiator can hand them on to another. A loaded image has lost its digest, so
//! it gets a tag that contains the digest.

use super::container_spec::{with_digest, without_tag};
use super::image_supply::{OfferedImage, WantedImage};
use super::image_version::{digests_in, tag_for_digest};
use super::{Engine, EngineError};
use bollard::query_parameters::{ExportImageOptions, ImportImageOptionsBuilder, TagImageOptionsBuilder};
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;

impl Engine {
    /// Describes an image for another radiator. Returns `None` if it is not here, or the engine can't export its files.
    pub async fn offer_image(&self, wanted: &WantedImage) -> Result<Option<OfferedImage>, EngineError> {
        let Some((_, found)) = self.find_image(&wanted.name).await? else { return Ok(None) };
        let layers = found.layers();
        let id = found.id;
        if layers.is_empty() {
            return Ok(None);
        }

        let digests = digests_in(&self.names_with_digests(&id).await?, &wanted.name);
        Ok(Some(OfferedImage { id, layers, digests }))
    }

    /// Sends the image with this id as an archive. The engine may take minutes to begin. Ends early once nobody has
    /// taken a chunk for `send_timeout`.
    pub async fn export_image(
        &self,
        id: &str,
        to: &mpsc::Sender<Bytes>,
        send_timeout: Duration,
    ) -> Result<(), EngineError> {
        let client = self.client().await?;
        let what = format!("export image {id}");
        let mut archive = std::pin::pin!(client.export_image(id, None::<ExportImageOptions>));

        let read_timeout = self.config.limits.image_silence;
        while let Some(chunk) = self.call(&what, read_timeout, archive.try_next()).await? {
            if to.send_timeout(chunk, send_timeout).await.is_err() {
                return Err(EngineError::Image { image: id.to_owned(), reason: "nobody takes it".into() });
            }
        }
        Ok(())
    }

    /// Loads an archive, and gives the image its names if it is the one that was offered.
    pub async fn load_image(
        &self,
        wanted: &WantedImage,
        offered: &OfferedImage,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), EngineError> {
        let client = self.client().await?;
        let options = ImportImageOptionsBuilder::default().quiet(true).build();
        let progress = client.import_image_stream(options, archive, None);
        // The engine reports nothing until it has the whole archive.
        let output = self.follow(&wanted.name, self.config.limits.image, progress).await?;

        let id = loaded_id(&output).unwrap_or(offered.id.as_str());
        let found = self.find_image(id).await?;
        let layers = found.map(|(_, found)| found.layers()).filter(|layers| !layers.is_empty());
        // Engines that keep images in containerd have other ids for them than the others.
        if layers.is_none_or(|layers| id != offered.id && layers != offered.layers) {
            let reason = format!("{id} was handed on instead of {}", offered.id);
            return Err(EngineError::Image { image: wanted.name.clone(), reason });
        }

        let versions = offered.digests.iter().map(|digest| with_digest(&wanted.name, digest));
        // The wanted name comes last, because with it the image counts as being here.
        for name in versions.chain([wanted.name.clone()]) {
            let name = tag_for_digest(&name).unwrap_or(name);
            let repository = without_tag(&name);
            let tag = name.get(repository.len() + 1..).unwrap_or("latest");
            let options = TagImageOptionsBuilder::default().repo(repository).tag(tag).build();
            let tagged = client.tag_image(id, Some(options));
            self.call(&format!("name image {name}"), self.config.limits.action, tagged).await?;
        }
        Ok(())
    }
}

/// The id in Docker's `Loaded image ID: sha256:...`, or in Podman's `Loaded image: sha256:...`.
fn loaded_id(output: &[String]) -> Option<&str> {
    let loaded = output.iter().filter(|line| line.starts_with("Loaded image"));
    loaded.flat_map(|line| line.split_whitespace()).find(|word| word.starts_with("sha256:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_found_in_the_words_of_both_engines() {
        for output in ["Loaded image ID: sha256:1", "Loaded image: sha256:1"] {
            assert_eq!(loaded_id(&["Loading layer sha256:2".into(), output.into()]), Some("sha256:1"));
        }
        assert_eq!(loaded_id(&["Loaded image: notes:1".into()]), None);
    }
}
