//! Remembers the addresses of a place's server. The home's own DNS app may be paused when a round is claimed.

use super::error::TieError;
use futures::future::join_all;
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(6);

/// The last known addresses of some servers. Clones share them.
#[derive(Clone)]
pub(super) struct KnownAddresses {
    /// The servers, each as `HOST:PORT`.
    servers: Vec<String>,
    by_server: Arc<Mutex<BTreeMap<String, Vec<SocketAddr>>>>,
}

impl KnownAddresses {
    pub fn of(servers: Vec<String>) -> Self {
        Self { servers, by_server: Arc::default() }
    }

    /// Looks all servers up again. A name that can't be looked up keeps its addresses. Fails only if no address is
    /// known.
    pub async fn refresh(&self) -> Result<(), TieError> {
        let lookups = Vec::from_iter(self.servers.iter().cloned().map(look_up));
        let outcomes = join_all(lookups).await;

        let mut by_server = self.by_server.lock();
        let mut failure = None;
        for (server, outcome) in self.servers.iter().zip(outcomes) {
            match outcome {
                Ok(addresses) => {
                    by_server.insert(server.clone(), addresses);
                }
                Err(error) => {
                    tracing::debug!(%server, %error, "can't look up the tie-breaker's address");
                    failure = Some(TieError::Lookup(server.clone(), error));
                }
            }
        }

        match failure {
            Some(error) if by_server.is_empty() => Err(error),
            _ => Ok(()),
        }
    }

    /// Takes `ips` as the addresses of every server, unless some addresses are known already.
    pub fn assume(&self, ips: &[IpAddr]) {
        let mut by_server = self.by_server.lock();
        if !by_server.is_empty() || ips.is_empty() {
            return;
        }

        for server in &self.servers {
            if let Some(port) = server.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok()) {
                by_server.insert(server.clone(), ips.iter().map(|ip| SocketAddr::new(*ip, port)).collect());
            }
        }
    }

    /// Returns the addresses of each server. Queries DNS only if nothing is known yet.
    pub async fn get(&self) -> Result<BTreeMap<String, Vec<SocketAddr>>, TieError> {
        let is_unknown = self.by_server.lock().is_empty();
        if is_unknown {
            self.refresh().await?;
        }
        Ok(self.by_server.lock().clone())
    }

    pub fn ips(&self) -> Vec<IpAddr> {
        let ips = BTreeSet::from_iter(self.by_server.lock().values().flatten().map(SocketAddr::ip));
        ips.into_iter().collect()
    }
}

async fn look_up(server: String) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(server)).await??.collect())
}

/// The name is ignored, since a place's client resolves only one.
impl Resolve for KnownAddresses {
    fn resolve(&self, _: Name) -> Resolving {
        let known = self.clone();
        Box::pin(async move {
            let addresses: Addrs = Box::new(known.get().await?.into_values().flatten());
            Ok::<_, Box<dyn Error + Send + Sync>>(addresses)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn assumed_addresses_need_no_lookup_and_replace_no_known_ones() {
        let known = KnownAddresses::of(vec!["localhost:8000".into()]);
        known.assume(&[IpAddr::from([192, 0, 2, 7])]);
        known.assume(&[IpAddr::from([192, 0, 2, 8])]);
        assert_eq!(known.get().await.unwrap()["localhost:8000"], [SocketAddr::from(([192, 0, 2, 7], 8000))]);
    }

    #[tokio::test]
    async fn a_name_that_can_no_longer_be_looked_up_keeps_its_addresses() {
        // Without a port the lookup fails before any DNS server is queried.
        let known = KnownAddresses::of(vec!["nas".into()]);
        assert!(matches!(known.get().await, Err(TieError::Lookup(..))));

        let before = SocketAddr::from(([192, 0, 2, 7], 8000));
        known.by_server.lock().insert("nas".into(), vec![before]);
        known.refresh().await.unwrap();
        assert_eq!(Vec::from_iter(known.resolve("nas".parse().unwrap()).await.unwrap()), [before]);
    }
}
