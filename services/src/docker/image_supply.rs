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

/// An image of a registry that is not on this machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WantedImage {
    /// `NAME:TAG`, or `NAME@DIGEST`.
    pub name: String,
    pub platform: Option<String>,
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

    /// Whether a service may still return to the images that its containers had before.
    fn may_go_back(&self, service: &ServiceName) -> bool;
}
