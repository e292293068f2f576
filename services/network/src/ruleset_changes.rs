//! The kernel's notifications that somebody has changed the machine's nftables.

use super::rules::TABLE;
use rustix::io::Errno;
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use std::io;
use std::os::fd::OwnedFd;
use thermidor_host::owned_descriptor::watch_readable;
use tokio::io::unix::AsyncFd;

/// The bit of `NFNLGRP_NFTABLES`, group 7.
const NFTABLES_GROUP: u32 = 1 << 6;

/// The size of the buffer, in bytes. The kernel's batches of notifications are shorter.
const BATCH_MAX: usize = 8192;

/// A subscription to changes of nftables.
#[derive(Debug)]
pub struct RulesetChanges {
    socket: AsyncFd<OwnedFd>,
    is_relevant: fn(&[u8]) -> bool,
}

/// Whether a batch of notifications may be about Thermidor's table. Each notification has the name of its table. A
/// batch that was cut off may have had the name in the lost part.
fn may_concern_own_table(batch: &[u8]) -> bool {
    let name = TABLE.rsplit(' ').next().unwrap_or(TABLE).as_bytes();
    batch.len() >= BATCH_MAX || batch.windows(name.len()).any(|bytes| bytes == name)
}

impl RulesetChanges {
    /// Follows all tables.
    pub fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(NETFILTER))?;
        bind(&socket, &SocketAddrNetlink::new(0, NFTABLES_GROUP))?;
        Ok(Self { socket: watch_readable(socket)?, is_relevant: |_| true })
    }

    /// Follows only Thermidor's table. Docker changes its own a dozen times for each new network.
    pub fn of_own_table() -> io::Result<Self> {
        Ok(Self { is_relevant: may_concern_own_table, ..Self::open()? })
    }

    /// Returns once a followed table may have changed since the last call.
    pub async fn changed(&self) -> io::Result<()> {
        let mut has_changed = false;
        while !has_changed {
            let mut ready = self.socket.readable().await?;
            let mut batch = [0u8; BATCH_MAX];
            loop {
                match rustix::io::read(self.socket.get_ref(), &mut batch) {
                    Ok(length) => has_changed |= (self.is_relevant)(&batch[..length]),
                    // There were more notifications than the socket holds.
                    Err(Errno::NOBUFS) => has_changed = true,
                    Err(Errno::AGAIN) => break,
                    Err(e) => return Err(e.into()),
                }
            }
            ready.clear_ready();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_batches_about_other_tables_are_left_out() {
        assert!(!may_concern_own_table(b"filter\0DOCKER\0br-thm12345\0"));
        assert!(may_concern_own_table(b"filter\0DOCKER\0thermidor\0forward\0"));
        assert!(may_concern_own_table(&[0; BATCH_MAX]));
    }
}
