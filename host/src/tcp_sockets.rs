//! The lines of the kernel's tables of TCP sockets, `/proc/net/tcp` and `/proc/net/tcp6`.

use std::net::{IpAddr, SocketAddr};

/// The state of a listening socket.
const LISTENING: &str = "0A";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TcpSocket {
    pub local: SocketAddr,
    pub remote: SocketAddr,
    pub is_listening: bool,
    /// Bytes; of a listening socket, connections that were not accepted yet.
    pub unread: u64,
    pub user: u32,
    /// 0: it has been closed, and is listed as root's.
    pub inode: u64,
}

impl TcpSocket {
    /// `None` for the heading.
    pub fn parse(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, local, remote, state, queues, _, _, user, _, inode, ..] = fields[..] else { return None };
        Some(Self {
            local: address(local)?,
            remote: address(remote)?,
            is_listening: state == LISTENING,
            unread: u64::from_str_radix(queues.split_once(':')?.1, 16).ok()?,
            user: user.parse().ok()?,
            inode: inode.parse().ok()?,
        })
    }
}

/// The kernel prints an IP address as one or four numbers in the processor's byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes.as_slice()).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_of_both_tables_are_read_and_headings_are_not() {
        let rest = "00000000:00000010 00:00000000 00000000 1000 0 4711 1 0";
        let connected = TcpSocket::parse(&format!("1: 0100007F:D688 0100007F:0050 01 {rest}")).unwrap();
        let (local, remote) = ("127.0.0.1:54920".parse().unwrap(), "127.0.0.1:80".parse().unwrap());
        assert_eq!(
            connected,
            TcpSocket { local, remote, is_listening: false, unread: 16, user: 1000, inode: 4711 }
        );
        let zeros = "0".repeat(24);
        let listening =
            TcpSocket::parse(&format!("0: {zeros}01000000:0019 {zeros}00000000:0000 0A {rest}")).unwrap();
        assert_eq!((listening.local.to_string().as_str(), listening.is_listening), ("[::1]:25", true));
        let heading =
            "sl local_address rem_address st tx_queue rx_queue tr tm->when retrnsmt uid timeout inode";
        assert_eq!(TcpSocket::parse(heading), None);
    }
}
