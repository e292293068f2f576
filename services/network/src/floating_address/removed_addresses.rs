//! Reports which floating addresses have left this machine, whoever removed them: the controller, or the kernel
//! because the guard was frozen or dead.

use super::netlink::{AddressError, Netlink};
use futures::{FutureExt, StreamExt};
use rtnetlink::MulticastGroup;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;

/// The delay before subscribing again after the kernel closed the socket, as it does when a subscriber reads too
/// slowly.
const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(100);
/// An address that arrives is known here within this time.
const NOTIFICATION_DELAY_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Addresses {
    here: BTreeSet<IpAddr>,
    left: BTreeSet<IpAddr>,
}

/// The floating addresses that are here, and those that were here and have left. This is cheap to clone.
#[derive(Clone)]
pub struct RemovedAddresses(watch::Receiver<Addresses>);

impl RemovedAddresses {
    /// Returns an empty set, and the future that keeps it current. That future must run in the network namespace to
    /// follow.
    pub fn follow() -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (sender, receiver) = watch::channel(Addresses::default());
        let following = async move {
            let mut is_logged = false;
            loop {
                let result = listen(&sender).await;
                if let Err(e) = &result
                    && !is_logged
                {
                    tracing::warn!(error = %e, "can't watch the floating address: clients may keep waiting on dead connections when it moves; trying again");
                }
                is_logged = result.is_err();
                tokio::time::sleep(RESUBSCRIBE_DELAY).await;
            }
        };
        (Self(receiver), following)
    }

    /// Returns once that address is here.
    pub async fn wait_for_arrival(mut self, ip: IpAddr) {
        if self.0.wait_for(|known| known.here.contains(&ip)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns once that address has left; never for an address that does not float.
    pub async fn wait_for_removal(mut self, ip: IpAddr) {
        if self.0.borrow().left.contains(&ip) {
            // The address may have just come back, and the client may be faster than the kernel's notification.
            tokio::time::sleep(NOTIFICATION_DELAY_MAX).await;
        }
        if self.0.wait_for(|known| known.left.contains(&ip)).await.is_err() {
            // The follower has ended, so the caller is ending too.
            std::future::pending::<()>().await;
        }
    }

    /// Returns once that address has been away for so long at a stretch.
    pub async fn wait_for_absence(mut self, ip: IpAddr, span: Duration) {
        loop {
            self.clone().wait_for_removal(ip).await;
            let back = async { self.0.wait_for(|known| !known.left.contains(&ip)).await.is_ok() };
            if !tokio::time::timeout(span, back).await.unwrap_or(false) {
                return;
            }
        }
    }
}

/// Lists the addresses whenever the kernel reports a change, until the kernel closes the socket.
async fn listen(sender: &watch::Sender<Addresses>) -> Result<(), AddressError> {
    let what = "watch the floating address";
    let failed = |e: std::io::Error| AddressError::Kernel { what, reason: e.to_string() };
    let (connection, _open, mut messages) =
        rtnetlink::new_multicast_connection(&[MulticastGroup::Ipv4Ifaddr, MulticastGroup::Ipv6Ifaddr])
            .map_err(failed)?;
    let mut connection = std::pin::pin!(connection);

    // Queries use a socket of their own, because notifications could be mistaken for responses.
    let netlink = Netlink::open().map_err(failed)?;

    loop {
        let current = netlink.floating().await?;
        sender.send_if_modified(|Addresses { here, left }| {
            left.extend(here.difference(&current));
            left.retain(|ip| !current.contains(ip));
            std::mem::replace(here, current) != *here
        });

        tokio::select! {
            ended = &mut connection => return ended.map_err(|e| AddressError::Kernel { what, reason: e.to_string() }),
            message = messages.next() => if message.is_none() { return Ok(()) },
        }
        // The next listing covers all notifications that are queued by now.
        while messages.next().now_or_never().flatten().is_some() {}
    }
}
