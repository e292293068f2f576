//! Friends: pairing, what is known of each friend, and the status of the vaults.

mod absences;
pub mod gateway;
pub mod generations;
mod list;
mod pairing;
mod remove;
pub mod spread_connection;
pub mod vault_config;
pub mod vault_connection;
mod vaults;

pub use list::list;
pub use pairing::{accept_friend, invite_friend};
pub use remove::removal_command;
pub use vaults::{ShowVault, VaultMonitor, handle_show_vault, vault_status, vault_status_of};

use anyhow::Context as _;
use std::time::Duration;
use thermidor_backup::pairing::Introduction;
use thermidor_backup::recovery_kit::Kit;
use thermidor_model::ServiceName;
use thermidor_model::friends::ADDRESSES_MAX;
use thermidor_model::name::HomeName;
use thermidor_model::spec::{RecipeSpec, ServiceSpec, VAULT_PORT, VaultSpec};
use thermidor_model::state::State;
use thermidor_services::recipe;
use thermidor_transport::OwnCertificate;

/// Time limit for each message of a pairing.
const FRAME_TIMEOUT: Duration = Duration::from_secs(15);

/// The name, declaration and settings of the home's vault. If there are several vaults, the first counts.
pub fn vault_of(state: &State) -> Option<(&ServiceName, &ServiceSpec, &VaultSpec)> {
    state.spec()?.services.iter().find_map(|(name, spec)| match &spec.recipe {
        Some(RecipeSpec::Vault(settings)) => Some((name, spec, settings)),
        _ => None,
    })
}

/// The addresses at which friends reach this home's vault. Empty without a vault, or if no address is declared.
fn own_addresses(state: &State) -> Vec<String> {
    let Some((_, spec, settings)) = vault_of(state) else { return Vec::new() };
    let mut named = [settings.addresses.clone(), gateway::vault_addresses(state)].concat();
    named.truncate(ADDRESSES_MAX);
    if !named.is_empty() {
        return named;
    }

    // Without named addresses, friends use the floating address.
    let port = recipe::ports(spec).into_iter().find(|p| p.target == VAULT_PORT).map(|p| p.published);
    let address = state.spec().and_then(|spec| spec.address);
    match (address, port) {
        (Some(address), Some(port)) => vec![std::net::SocketAddr::new(address.ip, port).to_string()],
        _ => Vec::new(),
    }
}

/// How this home introduces itself to a home that knows the code. `calls_you` is the name that it gives that home.
fn introduction(kit: &Kit, state: &State, calls_you: Option<HomeName>) -> anyhow::Result<Introduction> {
    Ok(Introduction {
        version: Introduction::VERSION,
        home: state.home.clone().context("this home is not created yet")?,
        generation: state.generation,
        key: kit.signer()?.public(),
        transport: kit.transport()?.public(),
        addresses: own_addresses(state),
        calls_you,
    })
}

/// The identity that this home uses on connections to its friends.
pub fn transport_identity(kit: &Kit, state: &State) -> anyhow::Result<OwnCertificate> {
    Ok(OwnCertificate::new(&kit.transport()?, state.generation)?)
}
