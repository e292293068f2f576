//! Work that makes heat: YaCy's crawler, any image as filler, jobs, and the computing that friends may use.

use super::declaration::is_default;
use super::{EnvValue, FillerSpec, HomeSpec, RecipeSpec, SecretName};
use crate::name::ServiceName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// YaCy's own defaults.
pub const YACY_NETWORKS: [&str; 3] = ["freeworld", "webportal", "intranet"];
const YACY_HEAP_MIB: u64 = 600;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct YacySpec {
    /// One of `YACY_NETWORKS`.
    pub network: String,
    /// Java heap, MiB.
    pub heap_mib: u64,
    /// The sealed secret that contains the administrator's password; `None`: nobody can log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<SecretName>,
    /// Whether home.yaml names the default of `network` and of `heap`, which then holds like any other value.
    #[serde(default, skip_serializing_if = "is_default")]
    pub names_defaults: [bool; 2],
    /// It listens on the port that is published for 8090. Earlier versions route to 8090, and have started it so.
    #[serde(default, skip_serializing_if = "is_default")]
    pub follows_port: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<CrawledSite>,
    /// `contribute:`, with the most pages that it loads in a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contributes: Option<u32>,
}

impl Default for YacySpec {
    fn default() -> Self {
        Self {
            network: YACY_NETWORKS[0].into(),
            heap_mib: YACY_HEAP_MIB,
            password: None,
            names_defaults: [false; 2],
            follows_port: false,
            sites: Vec::new(),
            contributes: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrawledSite {
    pub url: String,
    /// How many links it follows from there.
    pub depth: u32,
    pub every_ms: u64,
}

/// An image that runs once on every radiator that wants heat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerSpec {
    pub name: ServiceName,
    pub image: String,
    pub command: Option<Vec<String>>,
    pub environment: BTreeMap<String, EnvValue>,
    /// Where a folder of that radiator is mounted.
    pub data: Option<String>,
}

/// What a friend's jobs may use.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct LendingTerms {
    /// Of the whole home.
    pub kwh_a_month: f64,
    /// Of each radiator.
    pub memory_bytes: u64,
    pub disk_bytes: u64,
}

impl HomeSpec {
    /// The first key that needs `Feature::Work`.
    pub(crate) fn first_key_of_work(&self) -> Option<String> {
        let of_service = self.services.iter().find_map(|(name, service)| match service.recipe.as_ref()? {
            RecipeSpec::Jobs => Some(format!("services.{name}.recipe")),
            RecipeSpec::Yacy(yacy) if !yacy.sites.is_empty() => {
                Some(format!("services.{name}.settings.sites"))
            }
            RecipeSpec::Yacy(yacy) => {
                yacy.contributes.map(|_| format!("services.{name}.settings.contribute"))
            }
            _ => None,
        });
        let has_worker = self.heating.filler.iter().any(|filler| matches!(filler, FillerSpec::Worker(_)));
        let of_home = [("filler.image", has_worker), ("jobs", !self.heating.lending.is_empty())];
        of_service.or_else(|| of_home.iter().find(|(_, is_used)| *is_used).map(|(key, _)| key.to_string()))
    }

    /// As a member without that feature reads it.
    pub(crate) fn without_implied_work(mut self) -> Self {
        for service in self.services.values_mut() {
            if let Some(RecipeSpec::Yacy(yacy)) = &mut service.recipe {
                (yacy.names_defaults, yacy.follows_port) = Default::default();
            }
        }
        self
    }
}
