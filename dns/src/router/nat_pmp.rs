//! The requests of NAT-PMP (RFC 6886). A router forwards only to the address that has asked.

use super::{Forward, NO_ROOM, NOT_ALLOWED, RESPONSE_TIMEOUT, RouterContact, TAKEN};
use crate::DnsError;
use crate::error::with_timeout;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::net::UdpSocket;

/// A request is first repeated after this time, and then after twice as long each time.
const FIRST_RESEND_DELAY: Duration = Duration::from_millis(250);
/// The result of a router that has no outer address. miniupnpd also says so of a private one.
const NETWORK_FAILURE: u16 = 3;

pub(super) struct Greeting {
    pub outer: Option<IpAddr>,
    /// How long the router has had its table of forwards.
    pub age: Duration,
}

/// Asks the router for its outer (external) address.
pub(super) async fn greet(contact: RouterContact) -> Result<Greeting, DnsError> {
    let (result, rest) = exchange(contact, &[0, 0]).await?;
    let outer = match (result, rest.as_slice()) {
        // The result code is followed by the age of the table and the address, four bytes each.
        (0, &[_, _, _, _, a, b, c, d]) => Some(Ipv4Addr::new(a, b, c, d)).filter(|ip| !ip.is_unspecified()),
        (0, _) => return Err(malformed()),
        (NETWORK_FAILURE, _) => None,
        _ => return Err(refusal(result)),
    };
    let age_s = u32::from_be_bytes(*rest.first_chunk().ok_or_else(malformed)?);
    Ok(Greeting { outer: outer.map(IpAddr::V4), age: Duration::from_secs(age_s.into()) })
}

/// Makes or renews a forward, and returns the lease that the router has granted.
pub(super) async fn add(contact: RouterContact, forward: Forward, lease_s: u32) -> Result<u32, DnsError> {
    match map(contact, forward, lease_s).await? {
        (_, 0) => Err(DnsError::new("it grants a lease of 0 seconds")),
        (outer, granted_s) if outer == forward.outer => Ok(granted_s),
        // The router may choose another port, where no client would look.
        _ => {
            remove(contact, forward).await?;
            Err(DnsError::new(TAKEN))
        }
    }
}

pub(super) async fn remove(contact: RouterContact, forward: Forward) -> Result<(), DnsError> {
    map(contact, Forward { outer: 0, ..forward }, 0).await.map(drop)
}

/// Returns the outer port and the lease.
async fn map(contact: RouterContact, forward: Forward, lease_s: u32) -> Result<(u16, u32), DnsError> {
    // The header has the version, the opcode, and two reserved bytes.
    let head = [0, if forward.udp { 1 } else { 2 }, 0, 0];
    let inner = forward.inner.to_be_bytes();
    let outer = forward.outer.to_be_bytes();
    let (result, rest) =
        exchange(contact, &[&head[..], &inner, &outer, &lease_s.to_be_bytes()].concat()).await?;

    match (result, rest.as_slice()) {
        // The result code is followed by the age of the table, the inner port, the outer port and the lease.
        (0, &[_, _, _, _, i, j, o, p, a, b, c, d]) if [i, j] == inner => {
            Ok((u16::from_be_bytes([o, p]), u32::from_be_bytes([a, b, c, d])))
        }
        (0, _) => Err(malformed()),
        _ => Err(refusal(result)),
    }
}

/// Returns the response's result code and what follows it. Each request has its own socket, so a late response is
/// never taken for that of another request.
async fn exchange(contact: RouterContact, request: &[u8]) -> Result<(u16, Vec<u8>), DnsError> {
    let round_trip = async {
        let socket = UdpSocket::bind((contact.from, 0)).await?;
        socket.connect(contact.nat_pmp).await?;
        let mut response = [0; 64];
        let mut resend_delay = FIRST_RESEND_DELAY;
        loop {
            socket.send(request).await?;
            match tokio::time::timeout(resend_delay, socket.recv(&mut response)).await {
                Ok(count) => return Ok(response[..count?].to_vec()),
                Err(_) => resend_delay *= 2,
            }
        }
    };

    match with_timeout(RESPONSE_TIMEOUT, contact.router(), round_trip).await?.as_slice() {
        [0, operation, high, low, rest @ ..] if *operation == request[1] + 128 => {
            Ok((u16::from_be_bytes([*high, *low]), rest.to_vec()))
        }
        _ => Err(malformed()),
    }
}

fn malformed() -> DnsError {
    DnsError::new("its answer is not valid NAT-PMP")
}

fn refusal(result: u16) -> DnsError {
    match result {
        2 => DnsError::new(NOT_ALLOWED),
        NETWORK_FAILURE => DnsError::new("it reports a failure of its network"),
        4 => DnsError::new(NO_ROOM),
        _ => DnsError::new(format!("it answers with NAT-PMP's error {result}")),
    }
}
