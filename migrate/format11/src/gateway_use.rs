//! What a home uses of its gateway: only what its declaration and the gateway's offer both allow.

use crate::name::ServiceName;
use crate::spec::{HomeSpec, RecipeSpec, ServiceSpec};

impl HomeSpec {
    /// The first key that needs `Feature::Gateway`.
    pub(crate) fn first_key_of_gateways(&self) -> Option<String> {
        let passes = |(name, service): (&ServiceName, &ServiceSpec)| {
            matches!(&service.recipe, Some(RecipeSpec::Vault(vault)) if !vault.passes.is_empty())
                .then(|| format!("services.{name}.settings.passes"))
        };
        self.gateway.as_ref().map(|_| "gateway".to_owned()).or_else(|| self.services.iter().find_map(passes))
    }
}
