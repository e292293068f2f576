//! Tells the household's devices from the home's own containers, by their addresses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use thermidor_model::State;

/// Whether a client may be one of the home's containers. `own` is this radiator's address in the home.
pub(super) fn may_be_app(state: &State, own: IpAddr, client: IpAddr) -> bool {
    let floating = state.spec().and_then(|spec| spec.address).map(|address| address.ip);
    let home_addresses: Vec<_> =
        state.members.values().map(|member| member.address.ip()).chain(floating).collect();
    let answered_from = source_towards(client).ok();
    !is_device(client, answered_from, own, &home_addresses)
}

/// A container on this radiator is answered from the address of its bridge, and a container on another radiator has
/// that radiator's address. The radiators' IPv6 addresses are unknown, so no IPv6 client counts as a device.
fn is_device(client: IpAddr, answered_from: Option<IpAddr>, own: IpAddr, home_addresses: &[IpAddr]) -> bool {
    client.is_ipv4()
        && !client.is_loopback()
        && answered_from == Some(own)
        && !home_addresses.contains(&client)
}

/// Connecting a UDP socket looks the route up, and sends nothing.
fn source_towards(client: IpAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((client, 9))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_address_that_a_container_may_have_counts_as_a_device() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let home_addresses = ["192.168.1.2", "192.168.1.3", "192.168.1.50"].map(ip);
        let cases = [
            ("192.168.1.77", Some("192.168.1.2"), true),
            ("192.168.7.77", Some("192.168.1.2"), true),
            ("172.18.0.2", Some("172.18.0.1"), false),
            ("192.168.1.2", Some("192.168.1.2"), false),
            ("192.168.1.3", Some("192.168.1.2"), false),
            ("192.168.1.50", Some("192.168.1.2"), false),
            ("127.0.0.1", Some("127.0.0.1"), false),
            ("fd00::7", None, false),
        ];

        for (client, answered_from, expected) in cases {
            assert_eq!(
                is_device(ip(client), answered_from.map(ip), home_addresses[0], &home_addresses),
                expected,
                "{client}"
            );
        }
    }
}
