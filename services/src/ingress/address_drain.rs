//! Empties the floating address before it moves to another radiator. A connection can't move with it, so the waiting
//! clients are served first. New ones get no answer to their SYN meanwhile: they repeat it, and reach the next holder.

use super::routes::LeavingAddress;
use serde::{Deserialize, Serialize};
use socket2::SockFilter;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// While a client has waited for this long, new ones are accepted too: the service is not ready, and they wait better
/// here than in the growing pauses between their SYNs.
const SLOW: Duration = Duration::from_millis(500);
/// How long nobody must have waited: time for handshakes that are under way, and for short sessions to end.
const QUIET: Duration = Duration::from_millis(300);
/// How long slow clients keep the address open. They may be slow because this radiator does not reach their service.
const OPEN_MAX: Duration = Duration::from_secs(10);
/// How long new clients are held back at a stretch before the address leaves anyway.
const CLOSED_MAX: Duration = Duration::from_secs(2);
/// If the address is still here after this time, the daemon is gone, and clients are accepted again.
const RELEASE_MAX: Duration = Duration::from_secs(5);

/// What the ingress reports about an address that is leaving.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainStatus {
    pub address: LeavingAddress,
    /// It may be removed now.
    pub is_done: bool,
}

pub struct AddressDrain {
    pub address: LeavingAddress,
    began: Instant,
    /// Since when new clients are held back.
    closed: Option<Instant>,
    quiet_since: Instant,
    done: Option<Instant>,
}

impl AddressDrain {
    pub fn begin(address: LeavingAddress, now: Instant) -> Self {
        Self { address, began: now, closed: None, quiet_since: now, done: None }
    }

    /// Takes the longest wait of a client at the address, and whether connections are yet to be accepted. Returns
    /// whether new clients are to be held back.
    pub fn advance(&mut self, now: Instant, longest_wait: Option<Duration>, has_backlog: bool) -> bool {
        if let Some(done) = self.done {
            return now - done < RELEASE_MAX;
        }
        if longest_wait.is_some_and(|wait| wait >= SLOW) && now - self.began < OPEN_MAX {
            self.closed = None;
            return false;
        }
        if self.closed.is_none() || longest_wait.is_some() || has_backlog {
            self.quiet_since = now;
        }
        let closed = *self.closed.get_or_insert(now);
        if now - self.quiet_since >= QUIET || now - closed >= CLOSED_MAX {
            self.done = Some(now);
        }
        true
    }

    pub fn status(&self) -> DrainStatus {
        DrainStatus { address: self.address, is_done: self.done.is_some() }
    }
}

/// A classic BPF program for a TCP listener of the same address family: it drops every SYN to `ip`.
pub fn syn_filter(ip: IpAddr) -> Vec<SockFilter> {
    const LOAD_BYTE: u16 = 0x30;
    const LOAD_WORD: u16 = 0x20;
    const IF_EQUAL: u16 = 0x15;
    const IF_SET: u16 = 0x45;
    const KEEP_BYTES: u16 = 0x06;
    // Offsets count from the TCP header; from SKF_NET_OFF on they count from the IP header.
    const TCP_FLAGS: u32 = 13;
    const IP_HEADER: u32 = 0xfff0_0000;
    const SYN: u32 = 0x02;
    let (destination, octets): (u32, Vec<u8>) = match ip {
        IpAddr::V4(ip) => (IP_HEADER + 16, ip.octets().to_vec()),
        IpAddr::V6(ip) => (IP_HEADER + 24, ip.octets().to_vec()),
    };
    let mut checks = vec![(LOAD_BYTE, TCP_FLAGS, IF_SET, SYN)];
    for (word, offset) in octets.chunks(4).zip((destination..).step_by(4)) {
        checks.push((LOAD_WORD, offset, IF_EQUAL, u32::from_be_bytes([word[0], word[1], word[2], word[3]])));
    }
    let mut program = Vec::new();
    for (place, &(load, offset, test, value)) in checks.iter().enumerate() {
        // A check that fails jumps to the last instruction.
        let to_last = (2 * (checks.len() - place) - 1) as u8;
        program.extend([SockFilter::new(load, 0, 0, offset), SockFilter::new(test, 0, to_last, value)]);
    }
    program.extend([SockFilter::new(KEEP_BYTES, 0, 0, 0), SockFilter::new(KEEP_BYTES, 0, 0, u32::MAX)]);
    program
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(now: Instant) -> AddressDrain {
        AddressDrain::begin(LeavingAddress { ip: "192.0.2.50".parse().unwrap(), epoch: 7 }, now)
    }

    #[test]
    fn an_address_is_drained_once_new_clients_are_held_back_and_nobody_has_waited_for_a_moment() {
        let began = Instant::now();
        let mut drain = begin(began);
        // Time and longest wait in ms, backlog; whether clients are held back, and whether it is done.
        for (at, wait, has_backlog, wanted) in [
            (0, Some(10), false, (true, false)),
            (600, Some(610), false, (false, false)),
            (5_000, None, false, (true, false)),
            (5_300, Some(100), false, (true, false)),
            (5_600, None, true, (true, false)),
            (5_800, None, false, (true, false)),
            (5_900, None, false, (true, true)),
            (10_900, None, false, (false, true)),
        ] {
            let now = began + Duration::from_millis(at);
            let holds_back = drain.advance(now, wait.map(Duration::from_millis), has_backlog);
            assert_eq!((holds_back, drain.status().is_done), wanted, "after {at} ms");
        }
    }

    #[test]
    fn a_client_that_is_never_greeted_does_not_keep_the_address_for_ever() {
        let began = Instant::now();
        let mut drain = begin(began);
        assert!(drain.advance(began + OPEN_MAX, Some(OPEN_MAX), false) && !drain.status().is_done);
        assert!(
            drain.advance(began + OPEN_MAX + CLOSED_MAX, Some(OPEN_MAX), false) && drain.status().is_done
        );
    }
}
