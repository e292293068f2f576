//! Compares the names of images as an engine does: `wiki`, `wiki:latest` and `docker.io/library/wiki` are one image.

/// The repository as Docker shows it, the tag, and the digest.
fn split(image: &str) -> (&str, &str, Option<&str>) {
    let (name, digest) = image.split_once('@').map_or((image, None), |(name, digest)| (name, Some(digest)));
    // A colon before a slash belongs to the registry's port.
    let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    let (repository, tag) = tagged.unwrap_or((name, "latest"));
    let repository = repository.strip_prefix("docker.io/").unwrap_or(repository);
    (repository.strip_prefix("library/").unwrap_or(repository), tag, digest)
}

pub fn is_same_image(one: &str, other: &str) -> bool {
    split(one) == split(other)
}

/// Whether two names differ at most in their tags and digests.
pub fn is_same_repository(one: &str, other: &str) -> bool {
    split(one).0 == split(other).0
}
