//! How many requests and connections each client may have.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// A client may send this many requests at once, and then one for each [`REQUEST_INTERVAL`].
pub const BURST: u32 = 200;
pub const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

/// A request that changes something counts as this many requests.
pub const CHANGE_COST: u32 = 5;

pub const CONNECTIONS_MAX: usize = 256;
pub const CONNECTIONS_PER_CLIENT_MAX: usize = 48;

const CLIENTS_MAX: usize = 4096;

#[derive(Default)]
pub struct Rates {
    /// When each client has its whole burst again.
    refilled_at: BTreeMap<IpAddr, Instant>,
    connections: BTreeMap<IpAddr, usize>,
}

impl Rates {
    /// Counts `count` requests and returns `true`, unless they are too many.
    pub fn admits(&mut self, client: IpAddr, count: u32, now: Instant) -> bool {
        if self.refilled_at.len() >= CLIENTS_MAX {
            self.refilled_at.retain(|_, at| *at > now);
        }

        let known = self.refilled_at.get(&client);
        let refilled_at = known.map_or(now, |at| now.max(*at)) + REQUEST_INTERVAL * count;
        let has_room = known.is_some() || self.refilled_at.len() < CLIENTS_MAX;
        let is_admitted = has_room && refilled_at <= now + REQUEST_INTERVAL * BURST;
        if is_admitted {
            self.refilled_at.insert(client, refilled_at);
        }
        is_admitted
    }

    /// Counts a connection and returns `true`, unless there are too many.
    pub fn connect(&mut self, client: IpAddr) -> bool {
        let own = self.connections.get(&client).copied().unwrap_or(0);
        let is_admitted =
            own < CONNECTIONS_PER_CLIENT_MAX && self.connections.values().sum::<usize>() < CONNECTIONS_MAX;
        if is_admitted {
            self.connections.insert(client, own + 1);
        }
        is_admitted
    }

    pub fn disconnect(&mut self, client: IpAddr) {
        self.connections.entry(client).and_modify(|count| *count -= 1);
        self.connections.retain(|_, count| *count > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_floods_is_refused_and_another_is_not() {
        let flood = IpAddr::from([10, 0, 0, 1]);
        let phone = IpAddr::from([10, 0, 0, 2]);
        let now = Instant::now();
        let mut rates = Rates::default();

        assert_eq!((0..1000).filter(|_| rates.admits(flood, 1, now)).count(), BURST as usize);
        assert!(rates.admits(phone, 1, now) && rates.admits(flood, 1, now + REQUEST_INTERVAL));

        assert_eq!((0..1000).filter(|_| rates.connect(flood)).count(), CONNECTIONS_PER_CLIENT_MAX);
        rates.disconnect(flood);
        assert!(rates.connect(phone) && rates.connect(flood) && !rates.connect(flood));
    }
}
