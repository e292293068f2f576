//! Reads the PROXY header (version 2) with which the gateway's own ingress names a client and the port that it
//! reached.

use super::frames::Arrival;
use std::io;
use std::net::{IpAddr, SocketAddr};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The signature, the version and the command PROXY.
const PREFIX: [u8; 13] = *b"\r\n\r\n\0\r\nQUIT\n\x21";

pub(super) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Arrival> {
    let mut head = [0; 16];
    from.read_exact(&mut head).await?;

    // The prefix is followed by the protocol, TCP over IPv4 or IPv6, and by the length of the addresses.
    match head.strip_prefix(&PREFIX) {
        Some([0x11, 0, 12]) => read_addresses::<4>(from).await,
        Some([0x21, 0, 36]) => read_addresses::<16>(from).await,
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the connection begins without a PROXY header")),
    }
}

async fn read_addresses<const BYTES: usize>(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Arrival>
where
    IpAddr: From<[u8; BYTES]>,
{
    let mut client = [0; BYTES];
    let mut server = [0; BYTES];
    from.read_exact(&mut client).await?;
    from.read_exact(&mut server).await?;

    let client = SocketAddr::new(IpAddr::from(client).to_canonical(), from.read_u16().await?);
    Ok(Arrival { client: Some(client), port: from.read_u16().await? })
}
