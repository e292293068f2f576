//! This member's own address: notices when the router has given its machine another one, and sends it to the home.

use crate::membership::machine_address::{is_local_address, missing_address_warning, outbound_ip};
use crate::node::Node;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use thermidor_model::{Command, Outcome};
use tokio::time::{Instant, sleep, timeout};

/// How often to check that the machine still has its address.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after the home has accepted the address, until the state shows it.
const PUBLISHED_DELAY: Duration = Duration::from_millis(200);
/// The delay after the home has not accepted the address.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Returns the address that replaces a missing one, which is the one from which other members are reached. The only
/// member of a home takes the address that it uses towards other networks.
fn replacement(node: &Node) -> Option<IpAddr> {
    let state = node.state().borrow();
    let is_alone = state.members.len() == 1;
    let candidate = match node.pool().last_local_ip() {
        Some(ip) => ip,
        None => {
            let ip = outbound_ip()?;
            if !is_alone {
                return None;
            }
            ip
        }
    };

    // The home's floating address is of no use, because it may move to another radiator.
    let floating = state.spec().and_then(|spec| spec.address).map(|address| address.ip);
    let is_usable = !candidate.is_loopback()
        && !candidate.is_unspecified()
        && Some(candidate) != floating
        && is_local_address(candidate);
    is_usable.then_some(candidate)
}

/// Replaces the address when the machine has lost it and has another one. Takes the first address back when that
/// returns, so that a cable that was out for a moment does not leave the member on slower Wi-Fi. Runs until the member
/// stops.
pub(crate) async fn follow(node: Node) {
    let first = node.address();
    let mut is_waiting = false;
    loop {
        if node.address() != first && is_local_address(first.ip()) {
            tracing::info!(address = %first.ip(), "this machine has its earlier address again");
            node.0.address.send_replace(first);
        }

        let old = node.address();
        match missing_address_warning(old.ip()) {
            None if is_waiting => tracing::info!("this machine has its address {} now", old.ip()),
            Some(warning) if !is_waiting => tracing::warn!("{warning}"),
            _ => {}
        }

        is_waiting = !is_local_address(old.ip());
        if let Some(new) = replacement(&node)
            && is_waiting
        {
            tracing::info!(%new, old = %old.ip(), "this machine has another address now");
            node.0.address.send_replace(SocketAddr::new(new, old.port()));
            is_waiting = false;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends this member's address to the home whenever it differs from the one in the state.
pub(crate) async fn publish(node: Node) {
    let mut state = node.state();
    let mut address = node.0.address.subscribe();
    let mut is_published = false;
    loop {
        let own = *address.borrow_and_update();
        let known = state.borrow_and_update().members.get(&node.id()).map(|member| member.address);
        // A new member has no state yet, and the others can't send it one before they know its address.
        let known = known.or_else(|| {
            let last_known = node.pool().addresses.get(node.id());
            if is_published { None } else { last_known }
        });

        if known.is_some_and(|known| known != own) {
            let readdress = Command::Readdress { node: node.id(), address: own };
            let outcome = node.propose(readdress, Instant::now() + Duration::from_secs(5)).await;
            is_published = outcome == Ok(Outcome::Done);
            tracing::info!(address = %own, ?outcome, "sent this member's address to the home");

            // The address may change again meanwhile.
            let delay = if is_published { PUBLISHED_DELAY } else { RETRY_DELAY };
            drop(timeout(delay, address.changed()).await);
            continue;
        }

        let changed = tokio::select! {
            changed = state.changed() => changed,
            changed = address.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}
