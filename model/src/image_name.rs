//! Compares the names of images as an engine does: `wiki`, `wiki:latest` and `docker.io/library/wiki` are one image.

/// The parts of an image's name.
#[derive(PartialEq, Eq)]
struct ImageNameParts<'a> {
    /// The repository as Docker shows it.
    repository: &'a str,
    tag: &'a str,
    digest: Option<&'a str>,
}

fn split(image: &str) -> ImageNameParts<'_> {
    let (name, digest) = match image.split_once('@') {
        Some((name, digest)) => (name, Some(digest)),
        None => (image, None),
    };

    // A colon before a slash belongs to the registry's port.
    let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    let (repository, tag) = tagged.unwrap_or((name, "latest"));

    let repository = repository.strip_prefix("docker.io/").unwrap_or(repository);
    let repository = repository.strip_prefix("library/").unwrap_or(repository);
    ImageNameParts { repository, tag, digest }
}

pub fn is_same_image(one: &str, other: &str) -> bool {
    split(one) == split(other)
}

/// Whether two names differ at most in their tags and digests.
pub fn is_same_repository(one: &str, other: &str) -> bool {
    split(one).repository == split(other).repository
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_spelling_is_the_same_image_and_another_tag_is_not() {
        for (one, other, image, repository) in [
            ("wiki", "docker.io/library/wiki:latest", true, true),
            ("host:5000/wiki", "host:5000/wiki:latest", true, true),
            ("wiki:1", "wiki:2", false, true),
            ("wiki:1", "wiki:1@sha256:a", false, true),
            ("wiki", "me/wiki", false, false),
            ("host:5000/wiki", "host:5001/wiki", false, false),
        ] {
            let found = (is_same_image(one, other), is_same_repository(one, other));
            assert_eq!(found, (image, repository), "{one} and {other}");
        }
    }
}
