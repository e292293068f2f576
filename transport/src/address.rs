//! The addresses of friends: a host with an optional port, and `/NAME` for a home behind the gateway at that host.

use super::key::NAME;
use super::protocol::PORT;
use super::tls::Pin;
use std::fmt;
use std::net::SocketAddr;
use thermidor_model::gateway::is_public;

/// Ends a server name (SNI) whose last label names a home behind a gateway. A home's name may end in a hyphen, which a
/// label may not.
const BEHIND_GATEWAY_SUFFIX: &str = "-home";

/// Splits an address into its host and port, and the name of the home behind them.
pub(super) fn parts(address: &str) -> (&str, Option<&str>) {
    match address.split_once('/') {
        Some((host, home)) => (host, Some(home)),
        None => (address, None),
    }
}

/// The server name that asks for the vault with this key at this address.
pub(super) fn server_name(address: &str, pin: Pin) -> String {
    let name = match pin {
        Pin::Key(key) => key.name(),
        Pin::Anybody => NAME.to_owned(),
    };
    match parts(address).1 {
        Some(home) => format!("{name}.{home}{BEHIND_GATEWAY_SUFFIX}"),
        None => name,
    }
}

/// The home behind a gateway that a server name asks for.
pub fn requested_home(server_name: &str) -> Option<&str> {
    server_name.rsplit_once('.')?.1.strip_suffix(BEHIND_GATEWAY_SUFFIX)
}

/// Displays what is dialled for an address: its host, with the vault's port if it has none.
pub struct WithPort<'a>(pub &'a str);

impl fmt::Display for WithPort<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (given, _) = parts(self.0);
        let is_bare_v6 = given.parse::<std::net::Ipv6Addr>().is_ok();
        let has_port = given.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        if is_bare_v6 {
            write!(f, "[{given}]:{PORT}")
        } else if has_port {
            f.write_str(given)
        } else {
            write!(f, "{given}:{PORT}")
        }
    }
}

/// Whether all these are addresses of a local network, which the internet does not reach.
pub fn are_private(addresses: &[String]) -> bool {
    let is_private = |address: &String| {
        let at = WithPort(address).to_string().parse::<SocketAddr>();
        at.is_ok_and(|at| !is_public(at.ip()) && !at.ip().is_loopback())
    };
    !addresses.is_empty() && addresses.iter().all(is_private)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_gets_the_vault_port() {
        let with = |given: &str| WithPort(given).to_string();
        assert_eq!(with("alice.example"), "alice.example:7746");
        assert_eq!(with("alice.example:99"), "alice.example:99");
        assert_eq!(with("10.0.0.1"), "10.0.0.1:7746");
        assert_eq!(with("2001:db8::1"), "[2001:db8::1]:7746");
        assert_eq!(with("[2001:db8::1]:99"), "[2001:db8::1]:99");
        assert_eq!(with("[2001:db8::1]"), "[2001:db8::1]:7746");
        assert_eq!(with("2001:db8::1/maison"), "[2001:db8::1]:7746");
    }

    #[test]
    fn only_an_address_with_a_name_asks_for_a_home_behind_a_gateway() {
        assert_eq!(requested_home(&server_name("porte.example:99/my-home", Pin::Anybody)), Some("my-home"));
        assert_eq!(requested_home(&server_name("my-home", Pin::Anybody)), None);
    }
}
