//! Which user of this machine has opened a connection on loopback. TCP has no `SO_PEERCRED`, so the kernel's table of
//! sockets is read.

use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use thermidor_host::tcp_sockets;

/// How often the table is read. It is no snapshot: it may skip a socket while others come and go.
const READS_MAX: usize = 3;

/// The user whose socket at `from` is connected to `to`; `None` if that socket has been closed.
pub async fn local_user(from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    for _ in 0..READS_MAX {
        // The table is opened here, since another thread may be in another network namespace.
        let table = File::open("/proc/thread-self/net/tcp")?;
        let lookup = tokio::task::spawn_blocking(move || owner_in(table, from, to));
        if let Some(user) = lookup.await.map_err(io::Error::other)?? {
            return Ok(Some(user));
        }
    }
    Ok(None)
}

fn owner_in(table: impl Read, from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    for socket in tcp_sockets::read(table) {
        let socket = socket?;
        // A closed socket has no inode, and is listed as root's.
        if socket.local_address == from && socket.remote_address == to && socket.inode != 0 {
            return Ok(Some(socket.uid));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn an_open_connection_has_its_user_and_a_closed_one_has_none() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = listener.local_addr().unwrap();
        let _client = TcpStream::connect(to).await.unwrap();
        let (_served, from) = listener.accept().await.unwrap();
        assert_eq!(local_user(from, to).await.unwrap(), Some(rustix::process::geteuid().as_raw()));
        assert_eq!(local_user(to, to).await.unwrap(), None);

        let closed = "sl\n1: 0100007F:D688 0100007F:0050 05 00000000:00000000 03:000002F0 00000000 0 0 0 3 0";
        let from = SocketAddr::from(([127, 0, 0, 1], 0xD688));
        let to = SocketAddr::from(([127, 0, 0, 1], 0x50));
        assert_eq!(owner_in(closed.as_bytes(), from, to).unwrap(), None);
    }
}
