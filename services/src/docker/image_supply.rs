//! What the engine needs from the home to get images. An engine without it uses only the registries.

use super::EngineError;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;

/// Which of the images that one name or Dockerfile stands for is meant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageVariant {
    /// The stage of the Dockerfile; `None`: its last one.
    pub target: Option<String>,
    /// Such as `linux/amd64`; `None`: that of this machine.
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
    /// Whether its name stands for one version for good: it has a digest, or the mark of an image that was built again.
    pub fn names_its_version(&self) -> bool {
        let tag = self.name.strip_prefix("thermidor/").and_then(|name| name.split_once(':'));
        self.name.contains('@') || tag.is_some_and(|(_, tag)| is_hash_and_mark(tag))
    }
}

fn is_hash_and_mark(tag: &str) -> bool {
    tag.split_once('-')
        .is_some_and(|(hash, mark)| u64::from_str_radix(hash, 16).is_ok() && mark.parse::<u64>().is_ok())
}

/// An image as the radiator that hands it on has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedImage {
    pub id: String,
    /// The hashes of its layers.
    pub layers: Vec<String>,
    /// Those under which its registry keeps it.
    pub digests: Vec<String>,
}

/// A user and a password.
pub type RegistryLogin = (String, String);

/// The daemon's side.
pub trait ImageSupply: Send + Sync {
    /// The logins of home.yaml, by registry.
    fn logins(&self) -> BTreeMap<String, RegistryLogin>;

    /// Gets an image onto this machine, from another radiator or from its registry.
    fn fetch<'a>(&'a self, image: &'a WantedImage) -> BoxFuture<'a, Result<(), EngineError>>;

    /// Gets an image that another radiator has built again, so that both have the same packages. Returns whether it is
    /// here now.
    fn fetch_rebuilt<'a>(&'a self, image: &'a WantedImage) -> BoxFuture<'a, bool>;

    /// Whether a service may still return to the images that its containers had before.
    fn may_go_back(&self, service: &ServiceName) -> bool;
}
