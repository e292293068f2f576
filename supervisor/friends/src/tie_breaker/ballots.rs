//! Opens the tie-breaker's place and keeps it open as a [`Ballot`]. That takes only this radiator's own connection and
//! what is on its own disk.

use crate::friends::transport_identity;
use crate::friends::vault_connection::{confirmed_friend, pinned_key};
use crate::places::sealed_password;
use crate::recovery_kit::kit_for;
use anyhow::{Context as _, Result, bail};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use thermidor_backup::restic::Secret;
use thermidor_backup::tie_breaker::Ballot;
use thermidor_host::ip_routes::source_towards;
use thermidor_model::State;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::tie_breaker::TiePlace;
use thermidor_raft::Node;

/// This key can be a constant, because the random nonce of a round keeps its files secret. The home's keys and its
/// recovery kit can't serve as the key, because the two radiators don't replace them at the same moment.
const KEY: [u8; 32] = *b"the tie-breaker of a home of two";

/// How many places stay open: the declared place, the place of the last round, and one that is being tested.
const OPEN_MAX: usize = 3;

/// Any port serves for finding a route.
const DISCARD_PORT: u16 = 9;

/// The places that are open. Clones share them.
#[derive(Clone)]
pub struct Ballots {
    node: Node,
    /// The place that was used last comes first.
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

    /// Remembers a place's addresses. When the place is opened again, it is reached at them until the DNS responds.
    pub fn remember(&self, place: &TiePlace, addresses: &[IpAddr]) {
        *self.last_addresses.lock() = Some((place.clone(), addresses.to_vec()));
    }

    /// Returns the ballot at a place, and opens the place with its sealed password if necessary.
    pub async fn at(&self, place: &TiePlace) -> Result<Arc<Ballot>> {
        self.with_password(place, None).await
    }

    /// Like [`Self::at`], but a given `password` replaces the sealed one. No lock is held while the place is opened.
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

    /// Probes a place. This also fails if its server would be lost together with a member.
    pub async fn probe(&self, place: &TiePlace, ballot: &Ballot) -> Result<()> {
        ensure_not_through_home(&self.node.state().borrow(), place)?;
        ballot.probe().await?;
        ensure_apart(&self.node.state().borrow(), &ballot.addresses(), is_local_address)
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
                hasher.update(&serde_json::to_vec(&(
                    &confirmed_friend(state, name)?.identity,
                    state.generation,
                ))?);
                if let Some(kit) = kit_for(&self.node, state, name)? {
                    hasher.update(&kit.entropy()[..]);
                }
            }
        }
        Ok(hasher.finalize())
    }

    /// Returns the ballot that is open with this access, and marks it as the last used.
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
                let friend = confirmed_friend(state, name)?;
                let kit = kit_for(&self.node, state, name)?.context("the home has no recovery kit")?;
                let own = transport_identity(&kit, state)?;
                Ok(Ballot::at_friend(&friend.identity.addresses, own, pinned_key(friend), KEY))
            }
        }
    }
}

/// Refuses a place that is reached through this home. Such a place may resolve to the router's public address, which
/// [`ensure_apart`] can't recognize.
fn ensure_not_through_home(state: &State, place: &TiePlace) -> Result<()> {
    let addresses = match place {
        TiePlace::Friend(name) => {
            let addresses = &confirmed_friend(state, name)?.identity.addresses;
            if state.is_gateway_of(name) && addresses.iter().any(|address| address.contains('/')) {
                bail!(
                    "its vault is behind this home's own gateway, which would pause together with the home"
                );
            }
            addresses.as_slice()
        }
        TiePlace::Own { spec, .. } => match spec.address.kind() {
            PlaceKind::S3 { endpoint: url, .. } | PlaceKind::Rest { url, .. } => std::slice::from_ref(url),
            PlaceKind::Folder(_) | PlaceKind::Sftp { .. } => return Ok(()),
        },
    };

    let is_own = |host: &&str| state.spec().is_some_and(|spec| spec.is_own_host(state, host));
    if let Some(host) = addresses.iter().filter_map(|address| host_name(address)).find(is_own) {
        bail!(
            "its server is at {host}, one of this home's own names, and would pause together with the home"
        );
    }
    Ok(())
}

/// The host of a URL or of a friend's address, unless that is an IP address.
fn host_name(address: &str) -> Option<&str> {
    let server = address.split_once("://").map_or(address, |(_, rest)| rest).split('/').next()?;
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    (!host.contains(':') && host.parse::<IpAddr>().is_err()).then_some(host)
}

/// A machine reaches its own address from that address. An address to which it has no route is not its own.
fn is_local_address(ip: IpAddr) -> bool {
    source_towards((ip, DISCARD_PORT).into()).is_ok_and(|source| source == ip)
}

/// Refuses a server that is on a member or at the floating address. The state has one address of each member. Only the
/// radiator itself knows its other addresses, such as that of its Wi-Fi.
fn ensure_apart(state: &State, server: &[IpAddr], is_local: impl Fn(IpAddr) -> bool) -> Result<()> {
    let floating = state.spec().and_then(|spec| spec.address).map(|address| address.ip);
    for ip in server.iter().map(IpAddr::to_canonical) {
        if floating == Some(ip) {
            bail!(
                "its server is at {ip}, the home's floating address, and would pause together with the home"
            );
        }
        if let Some(member) = state.members.values().find(|member| member.address.ip() == ip) {
            bail!("its server is at {ip}, on {}, and would fail together with it", member.name);
        }
        if ip.is_loopback() || ip.is_unspecified() || is_local(ip) {
            bail!("its server is at {ip}, on the radiator itself, and would fail together with it");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::friends::{Friend, FriendIdentity, PublicKey};
    use thermidor_model::name::HomeName;
    use thermidor_model::spec::{BackupPlaceSpec, PageSpec, RecipeSpec, VaultSpec};
    use thermidor_model::testing::{declare_tie_breaker, mail, serving_home};

    fn refusal_of(state: &State, place: &TiePlace) -> Option<String> {
        ensure_not_through_home(state, place).err().map(|e| e.to_string())
    }

    #[test]
    fn a_place_at_one_of_the_homes_own_names_is_refused() {
        let mut state = serving_home(2, 1);
        declare_tie_breaker(&mut state);
        let page = PageSpec { names: ["page.example.org".to_owned()].into(), ..PageSpec::default() };
        state.declared.as_mut().unwrap().spec.page = Some(page);
        for (address, is_own) in [
            ("rest:https://mail.example.org:8000/a", true),
            ("rest:https://page.example.org/a", true),
            ("rest:https://nas.example.org/mail.example.org", false),
            ("/mnt/nas", false),
        ] {
            let spec = BackupPlaceSpec::at(address.parse().unwrap()).into();
            let refusal = refusal_of(&state, &TiePlace::Own { name: "nas".parse().unwrap(), spec });
            assert_eq!(refusal.map(|it| it.contains("own names")), is_own.then_some(true), "{address}");
        }
    }

    #[test]
    fn a_friend_behind_the_homes_own_gateway_is_refused() {
        let name: HomeName = "alpes".parse().unwrap();
        let refusal = |address: &str, is_passed: bool| {
            let mut state = serving_home(2, 1);
            let identity = FriendIdentity {
                key: PublicKey([1; 32]),
                transport: PublicKey([2; 32]),
                generation: 1,
                addresses: vec![address.to_owned()],
                calls_us: None,
            };
            let words = ["a", "b", "c", "d"].map(str::to_owned);
            let friend = Friend {
                identity,
                words,
                confirmed_ms: Some(1),
                claimed_generation: None,
                kit_claims: Vec::new(),
            };
            state.friends.insert(name.clone(), friend);

            let vault = VaultSpec {
                addresses: Vec::new(),
                lend_bytes: 0,
                friends: Default::default(),
                passes: is_passed.then(|| (name.clone(), Default::default())).into_iter().collect(),
            };
            let services = &mut state.declared.as_mut().unwrap().spec.services;
            services.get_mut(&mail()).unwrap().recipe = Some(RecipeSpec::Vault(vault));
            refusal_of(&state, &TiePlace::Friend(name.clone()))
        };

        assert!(refusal("198.51.100.9/alpes", true).unwrap().contains("this home's own gateway"));
        assert_eq!(refusal("198.51.100.9/alpes", false), None, "the gateway is another home");
        assert_eq!(refusal("alpes.example:7471", true), None);
    }

    #[test]
    fn a_server_on_a_member_is_refused() {
        let mut state = serving_home(2, 1);
        state.members.get_mut(&2).unwrap().address = "192.0.2.2:7400".parse().unwrap();
        let is_local = |ip| ip == IpAddr::from([203, 0, 113, 5]);
        let refusal =
            |ip: &str| ensure_apart(&state, &[ip.parse().unwrap()], is_local).err().map(|e| e.to_string());
        assert!(refusal("203.0.113.5").unwrap().contains("on the radiator itself"));
        assert_eq!(refusal("198.51.100.9"), None);
        assert!(refusal("::1").unwrap().contains("on the radiator itself"));
        for ip in ["192.0.2.2", "::ffff:192.0.2.2"] {
            assert!(refusal(ip).unwrap().contains(&format!("on {}", state.name_of(2))));
        }
    }
}
