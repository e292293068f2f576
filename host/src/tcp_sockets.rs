//! The kernel's tables of TCP sockets, `/proc/net/tcp` and `/proc/net/tcp6`. Those of UDP have the same columns.

use procfs::FromBufReadSI;
use procfs::net::{TcpNetEntries, TcpNetEntry};
use std::io::{self, BufRead, BufReader, Read};

/// Reads the sockets of a table, one at a time: procfs alone would read all of it, for which the kernel goes through
/// the connections of all networks.
pub fn read(table: impl Read) -> impl Iterator<Item = io::Result<TcpNetEntry>> {
    BufReader::new(table).lines().skip(1).map(|line| {
        // procfs skips the first line of a table.
        let table = format!("heading\n{}", line?);
        let sockets = TcpNetEntries::from_buf_read(table.as_bytes(), procfs::current_system_info());
        sockets.map_err(io::Error::other)?.0.pop().ok_or_else(|| io::Error::other("a line lists no socket"))
    })
}
