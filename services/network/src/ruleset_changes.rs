//! The kernel's notifications that somebody has changed the machine's nftables.

use rustix::io::Errno;
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use std::io;
use std::os::fd::OwnedFd;
use thermidor_host::owned_descriptor::watch_readable;
use tokio::io::unix::AsyncFd;

/// The bit of `NFNLGRP_NFTABLES`, group 7.
const NFTABLES_GROUP: u32 = 1 << 6;

#[derive(Debug)]
pub struct RulesetChanges(AsyncFd<OwnedFd>);

impl RulesetChanges {
    pub fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(NETFILTER))?;
        bind(&socket, &SocketAddrNetlink::new(0, NFTABLES_GROUP))?;
        watch_readable(socket).map(Self)
    }

    /// Returns once any table has changed since the last call.
    pub async fn changed(&self) -> io::Result<()> {
        let mut ready = self.0.readable().await?;
        let mut beginning = [0u8; 16];
        loop {
            match rustix::io::read(self.0.get_ref(), &mut beginning) {
                // NOBUFS: there were more notifications than the socket holds.
                Ok(_) | Err(Errno::NOBUFS) => {}
                Err(Errno::AGAIN) => break,
                Err(e) => return Err(e.into()),
            }
        }
        ready.clear_ready();
        Ok(())
    }
}
