//! Makes the client of a DNS provider, with the secrets that home.yaml names.

use thermidor_dns::{DnsError, Resolver, Writer};
use thermidor_model::State;
use thermidor_model::spec::DnsProviderSpec;
use thermidor_radiator::home_keys;
use thermidor_raft::Node;

#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("the secret {secret} for {provider} is not set")]
    SecretMissing { secret: String, provider: String },
    #[error(transparent)]
    Dns(#[from] DnsError),
}

impl ProviderError {
    /// What a person can do about the error.
    pub(crate) fn remedy(&self) -> String {
        match self {
            Self::SecretMissing { secret, .. } => format!("run `thermidor secret set {secret}`"),
            Self::Dns(_) => {
                "check that `dns:` names the domain's provider, and that its secret may change records".into()
            }
        }
    }
}

/// Opens the provider's secrets, and returns its client.
pub async fn writer(
    node: &Node,
    state: &State,
    provider: &DnsProviderSpec,
    resolver: &Resolver,
) -> Result<Writer, ProviderError> {
    let mut keys = provider.values.clone();
    for (key, name) in &provider.secrets {
        let missing =
            || ProviderError::SecretMissing { secret: name.0.clone(), provider: provider.name.clone() };
        keys.insert(key.clone(), home_keys::open_if_set(node, state, name).ok_or_else(missing)?);
    }
    Ok(Writer::new(&provider.name, &keys, resolver).await?)
}
