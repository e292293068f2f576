//! Reads a file of an image without running it.

use super::{Engine, EngineError, ImageSource};
use std::collections::HashMap;
use std::io::{self, Read};
use thermidor_model::ServiceName;

impl Engine {
    /// A text file of one of a service's images that is on this machine.
    pub async fn file_of_image(
        &self,
        service: &ServiceName,
        image: &ImageSource,
        path: &str,
    ) -> Result<String, EngineError> {
        let image = self.local_name(image).await?;
        let container = format!("{}_file", self.container(service));
        // Without labels the container is not taken for one of the service.
        let archive = self.folder_of_image(&container, HashMap::new(), &image, path).await?;

        let text = match archive {
            Some((archive, _)) => first_file(&archive),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        text.map_err(|source| EngineError::Files { what: format!("can't read {path} of {image}"), source })
    }
}

fn first_file(archive: &[u8]) -> io::Result<String> {
    let mut archive = tar::Archive::new(archive);
    let mut text = String::new();
    archive.entries()?.next().ok_or(io::ErrorKind::UnexpectedEof)??.read_to_string(&mut text)?;
    Ok(text)
}
