//! Which user of this machine has opened a connection on loopback. TCP has no `SO_PEERCRED`, so the kernel's table of
//! sockets is read.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;

/// The table is no snapshot: it may skip a socket while others come and go.
const READS_MAX: usize = 3;

/// The user whose socket at `from` is connected to `to`; `None` if that socket has been closed.
pub(super) async fn local_user(from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (from, to) else { return Ok(None) };
    let ends =
        [from, to].map(|end| format!("{:08X}:{:04X}", u32::from_ne_bytes(end.ip().octets()), end.port()));
    for _ in 0..READS_MAX {
        // Opened here, since another thread may be in another network namespace.
        let (table, ends) = (File::open("/proc/thread-self/net/tcp")?, ends.clone());
        let found = tokio::task::spawn_blocking(move || owner_in(BufReader::new(table), &ends));
        if let Some(user) = found.await.map_err(io::Error::other)?? {
            return Ok(Some(user));
        }
    }
    Ok(None)
}

fn owner_in(table: impl BufRead, ends: &[String; 2]) -> io::Result<Option<u32>> {
    for line in table.lines() {
        let line = line?;
        let fields: Vec<&str> = line.split_whitespace().collect();
        // A closed socket has no inode, and is listed as root's.
        if let [_, from, to, _, _, _, _, user, _, inode, ..] = fields[..]
            && from == ends[0]
            && to == ends[1]
            && inode != "0"
        {
            return Ok(user.parse().ok());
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
        let closed = "1: 0100007F:D688 0100007F:0050 05 00000000:00000000 03:000002F0 00000000 0 0 0 3 0";
        let ends = ["0100007F:D688", "0100007F:0050"].map(String::from);
        assert_eq!(owner_in(closed.as_bytes(), &ends).unwrap(), None);
    }
}
