//! Makes a client notice that its connection to the floating address is dead, as CTDB's tickle ACKs do. A segment with
//! a wrong sequence number makes the client answer with the right one. This kernel does not know the connection, and
//! replies with a reset that the client accepts. A connection that lives takes no harm.

use super::open_clients::ConnectionEnds;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::SocketAddr;
use thermidor_network::floating_address::checksum;

const TCP: u8 = 6;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
/// Any window but zero would do. CTDB uses this one.
const WINDOW: u16 = 1234;

/// Tickles one client. This needs CAP_NET_RAW, and the server's address on this machine.
pub fn send(ends: ConnectionEnds) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(ends.server), Type::RAW.nonblocking(), Some(Protocol::TCP))?;
    // A raw socket has no ports.
    socket.bind(&SocketAddr::new(ends.server.ip(), 0).into())?;

    // A router with Linux's connection tracking drops most bare ACKs as outside of the window, but passes any SYN-ACK.
    for flags in [ACK, SYN | ACK] {
        socket.send_to(&segment(ends, flags), &SocketAddr::new(ends.client.ip(), 0).into())?;
    }
    Ok(())
}

fn segment(ConnectionEnds { client, server }: ConnectionEnds, flags: u8) -> Vec<u8> {
    let mut header = [server.port().to_be_bytes(), client.port().to_be_bytes()].concat();
    // Sequence and acknowledgement numbers, then the header's length in words.
    header.extend([0; 8]);
    header.extend([5 << 4, flags]);
    header.extend(WINDOW.to_be_bytes());
    // Checksum and urgent pointer.
    header.extend([0; 4]);

    let sum = checksum(server.ip(), client.ip(), TCP, &header);
    header[16..18].copy_from_slice(&sum.to_be_bytes());
    header
}
