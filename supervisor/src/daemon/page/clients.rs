//! Tells the household's devices from the home's own containers, by their addresses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use thermidor_model::State;

/// `own` is this radiator's address in the home.
pub(super) fn may_be_app(state: &State, own: IpAddr, client: IpAddr) -> bool {
    let floating = state.spec().and_then(|spec| spec.address).map(|address| address.ip);
    let of_home = Vec::from_iter(state.members.values().map(|member| member.address.ip()).chain(floating));
    let answered_from = source_towards(client).ok();
    !is_device(client, answered_from, own, &of_home)
}

/// A container on this radiator is answered from the address of its bridge, and one on another radiator has that
/// radiator's address. The radiators' IPv6 addresses are unknown.
fn is_device(client: IpAddr, answered_from: Option<IpAddr>, own: IpAddr, of_home: &[IpAddr]) -> bool {
    client.is_ipv4() && !client.is_loopback() && answered_from == Some(own) && !of_home.contains(&client)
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
        let of_home = ["192.168.1.2", "192.168.1.3", "192.168.1.50"].map(ip);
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
                is_device(ip(client), answered_from.map(ip), of_home[0], &of_home),
                expected,
                "{client}"
            );
        }
    }
}
