//! The settings of the recipe `web`, and which names belong to a home's own network.

use crate::name::ServiceName;
use crate::spec::{HomeSpec, RecipeSpec, ServiceSpec, WebSite};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The sites are not here but with the services that they show: `ServiceSpec::web`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WebSpec {
    /// The contact of the ACME account.
    pub email: Option<String>,
    /// The URL of an ACME directory; `None`: Let's Encrypt.
    pub acme: Option<String>,
    /// The certificates that are trusted for the connection to that directory, PEM.
    pub acme_root_pem: Option<String>,
    /// The sites that the home signs although they are not below `LAN_DOMAINS`.
    pub home_names: BTreeSet<String>,
    /// The sites that the home signs and that answer the internet all the same.
    pub open_names: BTreeSet<String>,
    /// `auto_update: false`. Most homes never declare the web server, so its security updates are on by default.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub auto_update_off: bool,
}

impl WebSite {
    /// Its name and path. No two sites have the same.
    pub fn address(&self) -> String {
        format!("{}{}", self.name, self.path)
    }
}

impl HomeSpec {
    /// The service that has `recipe: web`, and its settings.
    pub fn web_server(&self) -> Option<(&ServiceName, &ServiceSpec, &WebSpec)> {
        self.services.iter().find_map(|(name, service)| match &service.recipe {
            Some(RecipeSpec::Web(settings)) => Some((name, service, settings)),
            _ => None,
        })
    }

    /// Every site, with the service or app that it shows.
    pub fn sites(&self) -> impl Iterator<Item = (&ServiceName, &WebSite)> {
        self.services.iter().flat_map(|(name, service)| service.web.iter().map(move |site| (name, site)))
    }
}
