//! What both sides of a connection have in common: port, protocols and socket options.

use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;

/// Port of a vault, if an address names none.
pub const PORT: u16 = 7746;

/// ALPN of a friend that connects to a vault.
pub const VAULT: &[u8] = b"thermidor-vault/1";
/// ALPN of a friend that works on the jobs of this home.
pub const WORK: &[u8] = b"thermidor-work/1";
/// ALPN of a closed home that opens a line to its gateway.
pub const GATEWAY: &[u8] = b"thermidor-gateway/1";
/// ALPN of a home that wants to pair.
pub const PAIRING: &[u8] = b"thermidor-pairing/1";

/// A connection breaks if the peer acknowledges nothing for this long.
const USER_TIMEOUT: Duration = Duration::from_secs(60);

/// Makes a connection notice a pulled cable, and send small requests at once.
pub fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_user_timeout(Some(USER_TIMEOUT))?;
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(30))
        .with_interval(Duration::from_secs(10))
        .with_retries(3);
    socket.set_tcp_keepalive(&keepalive)
}
