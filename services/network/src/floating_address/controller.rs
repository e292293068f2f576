//! Keeps the floating address where its lease is: adds it, announces it, renews its lifetime, removes it. It runs on a
//! thread of its own so that the guard never waits for the kernel: on a busy machine, changing an address or closing a
//! packet socket can take a second.

use super::netlink::{AddressError, Interface, Netlink, choose};
use super::{Floating, gratuitous_arp, raw_socket};
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// How often the address's lifetime is renewed. This is a quarter of that lifetime.
const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before a failed removal or addition is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How many times a new address is announced.
const ANNOUNCEMENTS: u32 = 3;
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(100);

/// How many reports may be queued for the guard.
const REPORTS_MAX: usize = 16;

/// The state of the address on this radiator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddressStatus {
    /// The address is on its interface and announced.
    There,
    /// The address is not on this radiator.
    Gone,
    /// The address could not be added or removed, for this reason. The controller tries again.
    Failed(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct DesiredAddress {
    address: Option<Floating>,
    /// The epoch of the lease, while it is held.
    epoch: Option<u64>,
}

/// What a renewal takes over from the last round, if that succeeded and wanted the same.
struct LastRound {
    wanted: DesiredAddress,
    netlink: Netlink,
    interfaces: Vec<Interface>,
}

/// The guard's handle to the thread. The thread ends when this is dropped; the address then expires.
pub struct AddressController {
    wanted: watch::Sender<DesiredAddress>,
    reports: mpsc::Receiver<AddressStatus>,
}

impl AddressController {
    /// Starts with the address held in that epoch, or not held: then a leftover address is removed. The thread works
    /// in the network namespace of the caller.
    pub fn start(address: Option<Floating>, epoch: Option<u64>) -> io::Result<Self> {
        let (wanted, follow) = watch::channel(DesiredAddress { address, epoch });
        let (report, reports) = mpsc::channel(REPORTS_MAX);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let keeping = move || runtime.block_on(run(follow, report));
        std::thread::Builder::new().name("address".into()).spawn(keeping)?;
        Ok(Self { wanted, reports })
    }

    /// Sets the home's floating address.
    pub fn set_address(&self, address: Option<Floating>) {
        self.wanted.send_if_modified(|wanted| {
            let changed = wanted.address != address;
            wanted.address = address;
            changed
        });
    }

    /// Sets the epoch in which the lease is held, or `None` if it is not held. `None` is always followed by a report.
    pub fn set_epoch(&self, epoch: Option<u64>) {
        self.wanted.send_if_modified(|wanted| {
            let changed = wanted.epoch != epoch || epoch.is_none();
            wanted.epoch = epoch;
            changed
        });
    }

    /// Waits for the next report.
    pub async fn changed(&mut self) -> Option<AddressStatus> {
        self.reports.recv().await
    }
}

async fn run(mut wanted: watch::Receiver<DesiredAddress>, report: mpsc::Sender<AddressStatus>) {
    // The address that was added, until its removal is confirmed.
    let mut placed: Option<IpAddr> = None;
    let mut announced: Option<(IpAddr, u64)> = None;
    let mut last_round = None;
    loop {
        let desired = wanted.borrow_and_update().clone();
        let (status, delay) = match apply(&desired, &mut placed, &mut announced, &mut last_round).await {
            Ok(AddressStatus::There) => (AddressStatus::There, Some(RENEW_INTERVAL)),
            Ok(status) => (status, None),
            Err(e) => (AddressStatus::Failed(e.to_string()), Some(RETRY_DELAY)),
        };
        if report.send(status).await.is_err() {
            return;
        }

        let changed = async {
            match delay {
                Some(delay) => tokio::time::timeout(delay, wanted.changed()).await.unwrap_or(Ok(())),
                None => wanted.changed().await,
            }
        };
        if changed.await.is_err() {
            return;
        }
    }
}

/// Runs one round: removes the addresses that are not held, and adds or renews the one that is.
async fn apply(
    wanted: &DesiredAddress,
    placed: &mut Option<IpAddr>,
    announced: &mut Option<(IpAddr, u64)>,
    last_round: &mut Option<LastRound>,
) -> Result<AddressStatus, AddressError> {
    let last = last_round.take().filter(|last| last.wanted == *wanted);
    let open = || {
        Netlink::open()
            .map_err(|e| AddressError::Kernel { what: "open a netlink socket", reason: e.to_string() })
    };

    let configured = wanted.address.as_ref().map(|floating| floating.ip);
    let held = wanted.address.as_ref().zip(wanted.epoch);
    // An address that is not held is left over from an earlier guard, a changed floating address, or a lost lease.
    for ip in [*placed, configured].into_iter().flatten() {
        if held.is_none_or(|(floating, _)| floating.ip != ip) {
            open()?.remove(ip).await?;
            *announced = None;
        }
    }
    let Some((floating, epoch)) = held else {
        *placed = None;
        return Ok(AddressStatus::Gone);
    };

    let (interfaces, netlink) = match last {
        Some(LastRound { netlink, interfaces, .. }) => (netlink.refresh(interfaces).await?, netlink),
        None => {
            let netlink = open()?;
            (netlink.interfaces().await?, netlink)
        }
    };

    let interface = choose(floating, &interfaces)?;
    *placed = Some(floating.ip);
    netlink.add(interface, floating.ip).await?;
    if *announced != Some((floating.ip, epoch)) {
        announce(interface, floating.ip)?;
        *announced = Some((floating.ip, epoch));
    }
    *last_round = Some(LastRound { wanted: wanted.clone(), netlink, interfaces });
    Ok(AddressStatus::There)
}

/// Announces at once, and twice more in the background, because neighbours may miss frames.
fn announce(interface: &Interface, ip: IpAddr) -> Result<(), AddressError> {
    let mac = interface.mac.ok_or_else(|| AddressError::NoLan(interface.name.clone()))?;
    let (frame, ethertype) = gratuitous_arp::frame(ip, mac);
    let failed =
        |e: io::Error| AddressError::Kernel { what: "announce the floating address", reason: e.to_string() };
    raw_socket::send(interface.index, ethertype, &frame).map_err(failed)?;

    let index = interface.index;
    let name = interface.name.clone();
    tracing::info!(%ip, interface = %name, "this radiator now holds the floating address");
    tokio::spawn(async move {
        for _ in 1..ANNOUNCEMENTS {
            tokio::time::sleep(ANNOUNCE_INTERVAL).await;
            if let Err(e) = raw_socket::send(index, ethertype, &frame) {
                tracing::debug!(%ip, interface = %name, error = %e, "can't repeat the announcement of the floating address");
            }
        }
    });
    Ok(())
}
