//! What the engine needs from the home to get images. An engine without it uses only the registries.

use super::EngineError;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;

/// Which of the images that one name or Dockerfile stands for is meant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageVariant {
    /// The stage of the Dockerfile, or `None` for its last one.
    pub target: Option<String>,
    /// A platform such as `linux/amd64`, or `None` for that of this machine.
    pub platform: Option<String>,
}

/// An image that is not on this machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WantedImage {
    /// `NAME:TAG`, or `NAME@DIGEST`.
    pub name: String,
    pub platform: Option<String>,
}

impl WantedImage {
    /// Whether every image of this name will do, however old. That is so if the name has a digest, or the hash of what
    /// the image is built from.
    pub fn names_its_version(&self) -> bool {
        let tag = self.name.strip_prefix("thermidor/").and_then(|name| name.split_once(':'));
        self.name.contains('@') || tag.is_some_and(|(_, tag)| is_tag_of_build(tag))
    }
}

/// Whether a tag is `HASH`, or `HASH-MARK` for an image that was built again.
fn is_tag_of_build(tag: &str) -> bool {
    let (hash, mark) = tag.split_once('-').unwrap_or((tag, "0"));
    hash.len() == 16 && u64::from_str_radix(hash, 16).is_ok() && mark.parse::<u64>().is_ok()
}

/// An image as the radiator that hands it on has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedImage {
    pub id: String,
    /// The hashes of its layers.
    pub layers: Vec<String>,
    /// The digests under which its registry keeps it.
    pub digests: Vec<String>,
}

/// A user and a password.
pub type RegistryLogin = (String, String);

/// Work that brings an image onto this machine.
pub type Fetching<'a> = BoxFuture<'a, Result<(), EngineError>>;

/// The daemon's part in getting images: logins, other radiators, and what the home knows of its services.
pub trait ImageSupply: Send + Sync {
    /// The logins of home.yaml, by registry.
    fn logins(&self) -> BTreeMap<String, RegistryLogin>;

    /// Gets an image onto this machine from another radiator. If none has it or is getting it, `otherwise` is run,
    /// which pulls or builds it.
    fn fetch<'a>(&'a self, image: &'a WantedImage, otherwise: Fetching<'a>) -> Fetching<'a>;

    /// Returns once a service that is down needs the image of this name.
    fn until_urgent<'a>(&'a self, image: &'a str) -> BoxFuture<'a, ()>;

    /// Whether a service may still return to the images that its containers had before.
    fn may_go_back(&self, service: &ServiceName) -> bool;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recipe::mail::mail_image;

    #[test]
    fn a_built_image_is_named_by_its_content_and_a_tag_by_hand_is_not() {
        let names_it = |name: String| WantedImage { name, platform: None }.names_its_version();
        assert!(names_it(mail_image().reference()));
        assert!(names_it(mail_image().at_version(Some("7".into())).reference()));
        assert!(names_it("notes@sha256:a".into()));
        for name in ["thermidor/record:1", "thermidor/record:1-2", "notes:0123456789abcdef"] {
            assert!(!names_it(name.into()), "{name}");
        }
    }
}
