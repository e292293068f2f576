//! The images that have written a snapshot's files. Like its order, each is stored as an excluded path that does not
//! exist: `/.thermidor-image/PART=VERSION=IMAGE`. A service has no part, and an image that is not pinned no version.

use super::Snapshot;
use thermidor_model::backup_images::PartImage;

const PREFIX: &str = "/.thermidor-image/";

/// Returns the argument of `backup` that stores an image in the snapshot.
pub(super) fn argument(PartImage { part, image, version }: &PartImage) -> String {
    format!("--exclude={PREFIX}{part}={}={image}", version.as_deref().unwrap_or_default())
}

impl Snapshot {
    /// Returns the images that have written the files, or none if an earlier version made the snapshot.
    pub fn images(&self) -> Vec<PartImage> {
        self.excludes.iter().filter_map(|path| parse(path.strip_prefix(PREFIX)?)).collect()
    }
}

fn parse(text: &str) -> Option<PartImage> {
    let (part, rest) = text.split_once('=')?;
    let (version, image) = rest.split_once('=')?;
    let version = (!version.is_empty()).then(|| version.to_owned());
    Some(PartImage { part: part.to_owned(), image: image.to_owned(), version })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_read_as_it_was_written() {
        for (part, version) in [("db", Some("sha256:0a")), ("", None)] {
            let image = "registry.example:5000/team/db:17".to_owned();
            let written = PartImage { part: part.into(), image, version: version.map(String::from) };
            assert_eq!(parse(argument(&written).split_once(PREFIX).unwrap().1), Some(written));
        }
        assert_eq!(parse("db"), None);
    }
}
