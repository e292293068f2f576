//! What a radiator has to do for the sites, as far as the home's state decides that.

use crate::acme::Authority;
use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_model::gateway::MailGateway;
use thermidor_model::site_dns::{KeptSite, SITE_CERTIFICATE_SECRET_PREFIX};
use thermidor_model::state::Sealed;
use thermidor_model::{NodeId, State};

/// All that the work for the sites depends on. When any of it changes, what has failed is tried again at once.
#[derive(PartialEq)]
pub(crate) struct Duties {
    pub sites: Vec<KeptSite>,
    /// The floating address, or else the addresses of all radiators, since each leads to the web server.
    pub lan_addresses: BTreeSet<IpAddr>,
    /// The gateway. Here its `receives` says whether it passes on the web server's ports.
    pub gateway: Option<MailGateway>,
    pub authority: Authority,
    /// How many thefts the home has had. Only a theft replaces the home key.
    pub thefts: u64,
    provider_secrets: Vec<Option<Sealed>>,
}

impl Duties {
    /// Returns `None` if this radiator has no duties. They belong to the web server's radiator. Once no web server is
    /// declared, the first radiator clears up after it.
    pub(crate) fn of(state: &State, me: NodeId) -> Option<Self> {
        let home = state.spec()?;
        let keeper = match home.web_server() {
            Some((server, ..)) => state.active_radiator(server),
            None => state.radiators().next().map(|(id, _)| *id),
        };
        if keeper != Some(me) {
            return None;
        }

        let sites = home.kept_sites();
        let has_certificates =
            state.secrets.keys().any(|name| name.starts_with(SITE_CERTIFICATE_SECRET_PREFIX));
        if sites.is_empty() && state.site_records.is_empty() && !has_certificates {
            return None;
        }

        let lan_addresses = match home.address {
            Some(floating) => [floating.ip].into(),
            None => state.radiators().map(|(_, member)| member.address.ip()).collect(),
        };
        let passes_web = state.gateway_passes_web() == Some(true);
        let gateway =
            state.mail_gateway().map(|it| MailGateway { receives: it.receives.map(|_| passes_web), ..it });
        let providers = home.services.values().filter_map(|service| service.dns_provider());
        let secrets = providers.flat_map(|provider| provider.secrets.values());
        Some(Self {
            sites,
            lan_addresses,
            gateway,
            authority: Authority::of(home.web_server().map(|(.., web)| web)),
            thefts: state.keys.sealed_under,
            provider_secrets: secrets.map(|name| state.secrets.get(&name.0).cloned()).collect(),
        })
    }

    pub(crate) fn lan_sites(&self) -> impl Iterator<Item = &KeptSite> {
        self.sites.iter().filter(|site| site.is_for_lan)
    }
}
