//! The home's gateway, as the records and checks of mail use it.

use crate::daemon_parts::MailParts;
use std::io;
use std::net::{IpAddr, SocketAddr};
use thermidor_dns::{DnsError, Resolver, greeting};
use thermidor_domain::addresses::of_gateway;
use thermidor_friends::friends::gateway::access;
use thermidor_gateway::Dialer;
use thermidor_model::gateway::MailGateway;
use thermidor_model::spec::MailSpec;

/// The gateway's public IPv4 addresses, as the internet sees them.
pub(super) async fn addresses(gateway: &MailGateway, resolver: &Resolver) -> Result<Vec<IpAddr>, String> {
    of_gateway(gateway, resolver).await.map_err(|e| e.to_string())
}

/// Whether mail is to arrive at the gateway. If a person has given mail's addresses, one of them must be the
/// gateway's, since they may be another machine's.
pub(super) async fn receives(
    settings: &MailSpec,
    gateway: Option<&MailGateway>,
    resolver: &Resolver,
) -> bool {
    let Some(gateway) = gateway.filter(|gateway| gateway.receives == Some(true)) else { return false };
    let given = super::lookup::given_addresses(settings);
    given.is_empty()
        || addresses(gateway, resolver).await.is_ok_and(|own| own.iter().any(|ip| given.contains(ip)))
}

/// Returns the greeting of a mail server, to which the gateway connects for this home.
pub(super) async fn greeting_through(parts: &MailParts, server: SocketAddr) -> Result<String, DnsError> {
    let connecting = async {
        let state = parts.node.state().borrow();
        let access = access(&parts.node, &state).map_err(io::Error::other)?;
        let access = access.ok_or_else(|| io::Error::other("the home has no gateway"))?;
        let name = access.name.clone();
        let connected = async { Dialer::new(access)?.connect_mail(server.ip()).await };
        connected.await.map_err(|error| io::Error::other(format!("the gateway {name} {error}")))
    };
    // The future is boxed, or the future of every check that may call this would be large enough for a handshake.
    greeting::over(server, Box::pin(connecting)).await
}
