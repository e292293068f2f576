//! Where a member listens, and the message if it can't.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

/// The IP address to listen on for a machine that others reach at `own`: all addresses, since the machine may get
/// another one at any time, and TLS decides who may speak. A loopback address stays.
pub fn listening_ip(own: IpAddr) -> IpAddr {
    if own.is_loopback() { own } else { all_addresses() }
}

/// All IPv6 and IPv4 addresses; only IPv4 where the kernel has no IPv6 or keeps the two apart.
fn all_addresses() -> IpAddr {
    let is_dual_stack = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0))
        .and_then(|listener| socket2::SockRef::from(&listener).only_v6())
        .is_ok_and(|only_v6| !only_v6);
    if is_dual_stack { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// Opens the listener of a member whose machine has this address. If another program has the port at one of the other
/// addresses, it listens only at this one.
pub(crate) async fn open(at: SocketAddr) -> io::Result<tokio::net::TcpListener> {
    let everywhere = SocketAddr::new(listening_ip(at.ip()), at.port());
    match tokio::net::TcpListener::bind(everywhere).await {
        Err(e) if e.kind() == io::ErrorKind::AddrInUse && at != everywhere => {
            let listener = tokio::net::TcpListener::bind(at).await.map_err(|_| e)?;
            tracing::warn!(address = %at, "another program has this port at other addresses: if this machine's address changes, the daemon must be restarted");
            Ok(listener)
        }
        opened => opened,
    }
}

/// The message for a failure to listen.
pub(crate) fn refusal(at: SocketAddr, error: &io::Error) -> String {
    let port = at.port();
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!(
                "can't listen on port {port}: another program uses it, and `ss -ltnp sport = :{port}` shows which"
            )
        }
        _ => format!("can't listen on {at}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_listens_on_all_addresses_unless_it_has_a_loopback_address() {
        let loopback: IpAddr = "127.0.0.3".parse().unwrap();
        assert_eq!(listening_ip(loopback), loopback);
        let listener = TcpListener::bind((listening_ip("192.0.2.7".parse().unwrap()), 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    }

    #[test]
    fn a_port_that_another_program_has_is_refused_with_the_way_to_find_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = listener.local_addr().unwrap();
        let message = refusal(taken, &TcpListener::bind(taken).unwrap_err());
        assert!(message.contains(&format!("`ss -ltnp sport = :{}`", taken.port())), "{message}");
    }
}
