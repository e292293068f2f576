//! Opens the tie-breaker's place over this radiator's own connection, with what is on its own disk.

use crate::friends::transport_identity;
use crate::friends::vault_connection::{confirmed, pinned_key};
use crate::places::sealed_password;
use crate::recovery_kit::kit_for;
use anyhow::{Context as _, Result, bail};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use thermidor_backup::restic::Secret;
use thermidor_backup::tie_breaker::Ballot;
use thermidor_model::State;
use thermidor_model::tie_breaker::TiePlace;
use thermidor_raft::Node;

/// The random nonce of a round keeps its files secret. The home's keys and its kit can't serve, because the two
/// radiators don't replace them at the same moment.
const KEY: [u8; 32] = *b"the tie-breaker of a home of two";

/// The declared place, that of the last round, and one that is tested.
const OPEN_MAX: usize = 3;

/// The places that are open. Clones share them.
#[derive(Clone)]
pub struct Ballots {
    node: Node,
    /// The one that was used last comes first.
    open: Arc<Mutex<Vec<OpenPlace>>>,
    last_addresses: Arc<Mutex<Option<PlaceAddresses>>>,
}

type OpenPlace = (Access, Arc<Ballot>);
type PlaceAddresses = (TiePlace, Vec<IpAddr>);

/// A hash of a place and of all that is needed to connect to it.
pub type Access = blake3::Hash;

impl Ballots {
    pub fn new(node: Node) -> Self {
        Self { node, open: Arc::default(), last_addresses: Arc::default() }
    }

    /// When the place is opened again, it is reached there until DNS answers.
    pub fn remember(&self, place: &TiePlace, addresses: &[IpAddr]) {
        *self.last_addresses.lock() = Some((place.clone(), addresses.to_vec()));
    }

    pub async fn at(&self, place: &TiePlace) -> Result<Arc<Ballot>> {
        self.with_password(place, None).await
    }

    /// Without `password` the sealed one is used. No lock is held while the place is opened.
    pub async fn with_password(&self, place: &TiePlace, password: Option<&str>) -> Result<Arc<Ballot>> {
        let state = self.node.state().borrow();
        let access = self.access(&state, place, password)?;
        if let Some(ballot) = self.reuse(access) {
            return Ok(ballot);
        }

        let ballot = Arc::new(self.connect(&state, place, password).await?);
        if let Some((_, addresses)) = self.last_addresses.lock().as_ref().filter(|(known, _)| known == place)
        {
            ballot.assume_addresses(addresses);
        }
        let mut open = self.open.lock();
        open.retain(|(known, _)| *known != access);
        open.insert(0, (access, ballot.clone()));
        open.truncate(OPEN_MAX);
        Ok(ballot)
    }

    /// Closes the connections.
    pub fn close(&self) {
        self.open.lock().clear();
    }

    /// Also fails if the server would be lost together with a member.
    pub async fn probe(&self, ballot: &Ballot) -> Result<()> {
        ballot.probe().await?;
        ensure_apart(&self.node.state().borrow(), &ballot.addresses())
    }

    pub fn access(&self, state: &State, place: &TiePlace, password: Option<&str>) -> Result<Access> {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&serde_json::to_vec(place)?);
        match place {
            TiePlace::Own { .. } => {
                let password = self.password(state, place, password)?;
                hasher.update(password.as_ref().map_or("", Secret::expose).as_bytes());
            }
            TiePlace::Friend(name) => {
                hasher.update(&serde_json::to_vec(&(&confirmed(state, name)?.identity, state.generation))?);
                if let Some(kit) = kit_for(&self.node, state, name)? {
                    hasher.update(&kit.entropy()[..]);
                }
            }
        }
        Ok(hasher.finalize())
    }

    fn reuse(&self, access: Access) -> Option<Arc<Ballot>> {
        let mut open = self.open.lock();
        let at = open.iter().position(|(known, _)| *known == access)?;
        open[..=at].rotate_right(1);
        Some(open[0].1.clone())
    }

    fn password(&self, state: &State, place: &TiePlace, given: Option<&str>) -> Result<Option<Secret>> {
        match (place, given) {
            (TiePlace::Own { spec, .. }, None) => sealed_password(&self.node, state, spec),
            _ => Ok(given.map(Secret::new)),
        }
    }

    async fn connect(&self, state: &State, place: &TiePlace, password: Option<&str>) -> Result<Ballot> {
        match place {
            TiePlace::Own { spec, .. } => {
                let password = self.password(state, place, password)?;
                Ok(Ballot::at_place(spec, password, KEY).await?)
            }
            TiePlace::Friend(name) => {
                let friend = confirmed(state, name)?;
                let kit = kit_for(&self.node, state, name)?.context("the home has no recovery kit")?;
                let own = transport_identity(&kit, state)?;
                Ok(Ballot::at_friend(&friend.identity.addresses, own, pinned_key(friend), KEY))
            }
        }
    }
}

fn ensure_apart(state: &State, server: &[IpAddr]) -> Result<()> {
    let floating = state.spec().and_then(|spec| spec.address).map(|address| address.ip);
    for ip in server.iter().map(IpAddr::to_canonical) {
        if ip.is_loopback() || ip.is_unspecified() {
            bail!("its server is at {ip}, on the radiator itself, and would fail together with it");
        }
        if floating == Some(ip) {
            bail!(
                "its server is at {ip}, the home's floating address, and would pause together with the home"
            );
        }
        if let Some(member) = state.members.values().find(|member| member.address.ip() == ip) {
            bail!("its server is at {ip}, on {}, and would fail together with it", member.name);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;

    #[test]
    fn a_server_on_a_member_is_refused() {
        let mut state = serving_home(2, 1);
        state.members.get_mut(&2).unwrap().address = "192.0.2.2:7400".parse().unwrap();
        let refusal = |ip: &str| ensure_apart(&state, &[ip.parse().unwrap()]).err().map(|e| e.to_string());
        assert_eq!(refusal("198.51.100.9"), None);
        assert!(refusal("::1").unwrap().contains("on the radiator itself"));
        for ip in ["192.0.2.2", "::ffff:192.0.2.2"] {
            assert!(refusal(ip).unwrap().contains(&format!("on {}", state.name_of(2))));
        }
    }
}
