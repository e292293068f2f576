//! Keeps the floating address where its lease is: adds it, announces it, renews its lifetime, removes it. It runs on a
//! thread of its own so that the guard never waits for the kernel: on a busy machine, changing an address or closing a
//! packet socket can take a second.

use super::netlink::{AddressError, Interface, Netlink, choose};
use super::{Floating, gratuitous_arp, raw_socket};
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// How often its lifetime is renewed; a quarter of that lifetime.
const PROLONG: Duration = Duration::from_millis(500);
/// Pause before a failed removal or addition is tried again.
const RETRY: Duration = Duration::from_millis(100);
/// How often, and at which interval, a new address is announced.
const ANNOUNCEMENTS: u32 = 3;
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(100);
/// Reports queued for the guard.
const REPORTS_MAX: usize = 16;

/// The state of the address on this radiator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddressStatus {
    /// It is on its interface and announced.
    There,
    /// It is not on this radiator.
    Gone,
    /// It could not be added or removed, and why; the controller tries again.
    Trouble(String),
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
    /// Starts with the address held in that epoch, or not held: then a leftover address is removed. The thread works in
    /// the network namespace of the caller.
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

    /// Sets the epoch in which the lease is held; `None`: it is not held, which is always followed by a report.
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
        let now = wanted.borrow_and_update().clone();
        let pause = match apply(&now, &mut placed, &mut announced, &mut last_round).await {
            Ok(kept) => {
                let pause = if kept == AddressStatus::There { Some(PROLONG) } else { None };
                if report.send(kept).await.is_err() {
                    return;
                }
                pause
            }
            Err(e) => {
                if report.send(AddressStatus::Trouble(e.to_string())).await.is_err() {
                    return;
                }
                Some(RETRY)
            }
        };
        let changed = async {
            match pause {
                Some(pause) => tokio::time::timeout(pause, wanted.changed()).await.unwrap_or(Ok(())),
                None => wanted.changed().await,
            }
        };
        if changed.await.is_err() {
            return;
        }
    }
}

async fn apply(
    wanted: &DesiredAddress,
    placed: &mut Option<IpAddr>,
    announced: &mut Option<(IpAddr, u64)>,
    last_round: &mut Option<LastRound>,
) -> Result<AddressStatus, AddressError> {
    let last = last_round.take().filter(|last| last.wanted == *wanted);
    let open = || {
        Netlink::open()
            .map_err(|e| AddressError::Kernel { what: "open a netlink socket", why: e.to_string() })
    };
    let is = wanted.address.as_ref().map(|floating| floating.ip);
    let held = wanted.address.as_ref().zip(wanted.epoch);
    // A leftover of an earlier guard, a changed floating address, or a lost lease.
    for ip in [*placed, is].into_iter().flatten() {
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
        |e: io::Error| AddressError::Kernel { what: "announce the floating address", why: e.to_string() };
    raw_socket::send(interface.index, ethertype, &frame).map_err(failed)?;
    let index = interface.index;
    let name = interface.name.clone();
    tracing::info!(%ip, interface = %name, "this radiator now holds the floating address");
    tokio::spawn(async move {
        for _ in 1..ANNOUNCEMENTS {
            tokio::time::sleep(ANNOUNCE_PAUSE).await;
            if let Err(e) = raw_socket::send(index, ethertype, &frame) {
                tracing::debug!(%ip, interface = %name, error = %e, "can't repeat the announcement of the floating address");
            }
        }
    });
    Ok(())
}
