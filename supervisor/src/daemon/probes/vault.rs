//! Probes the home's own vault: connects through the published port as a friend would, and checks that each friend's
//! space is open.

use super::Probes;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_backup::vault_process::Status;
use thermidor_friends::friends::vault_status_of;
use thermidor_friends::recovery_kit::kit;
use thermidor_model::ServiceName;
use thermidor_model::spec::{ServiceSpec, VAULT_PORT, VaultSpec};
use thermidor_model::state::State;
use thermidor_radiator::ingress::routes::client_address;
use thermidor_services::probe::{Leg, ProbeOutcome};
use thermidor_transport::{ConnectError, DialError, OwnCertificate, Pin, TransportKeyPair, dial_vault};

/// How long the vault may take to respond. That is longer than connections are parked during a move.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);

impl Probes {
    /// Connects to the vault as a friend does. Without a recovery kit there is no probe, because the vault does not
    /// listen yet.
    pub(super) async fn probe_vault(
        &self,
        state: &State,
        service: &ServiceName,
        spec: &ServiceSpec,
        settings: &VaultSpec,
    ) -> ProbeOutcome {
        let key = match kit(&self.node) {
            Ok(Some(kit)) => kit.transport().map_err(anyhow::Error::from),
            Ok(None) => return ProbeOutcome::unknown("it waits for the home's first friend"),
            Err(e) => Err(e),
        };
        let key = match key {
            Ok(key) => key,
            Err(e) => return ProbeOutcome::unknown(format!("{e:#}")),
        };

        let Some(address) = client_address(state, self.node.address().ip(), spec, &[VAULT_PORT]) else {
            return ProbeOutcome::unknown(format!("its port {VAULT_PORT} is not published"));
        };

        let begun = Instant::now();
        let mut legs = Vec::new();
        let check = async {
            check_connection(address, &key, state.generation, CONNECT_TIMEOUT).await?;
            legs.push(Leg { name: "connect", duration: begun.elapsed() });
            let status = vault_status_of(&self.paths, service).await.map_err(|e| e.to_string())?;
            check_spaces(state, service, settings, &status)
        };
        let error = check.await.err();
        ProbeOutcome::of(legs, error)
    }
}

/// Checks that the other side holds this home's key and behaves like a vault: it recognizes its own home and gives it
/// no access.
async fn check_connection(
    address: SocketAddr,
    key: &TransportKeyPair,
    generation: u64,
    timeout: Duration,
) -> Result<(), String> {
    let own = OwnCertificate::new(key, generation).map_err(|e| e.to_string())?;
    match dial_vault(&[address.to_string()], &own, Pin::Key(key.public()), timeout).await {
        Ok(_) => Ok(()),
        Err(DialError(failed))
            if failed.iter().any(|(_, error)| matches!(error, ConnectError::Refused(_))) =>
        {
            Ok(())
        }
        Err(error) => Err(format!("no friend can connect: {error}")),
    }
}

/// Checks that the space of each friend is open.
fn check_spaces(
    state: &State,
    service: &ServiceName,
    settings: &VaultSpec,
    status: &Status,
) -> Result<(), String> {
    let confirmed = state.friends.iter().filter(|(_, friend)| friend.is_confirmed());
    let lent = confirmed.map(|(home, _)| home).filter(|home| settings.terms(home).0 > 0);
    let is_shut = |home: &&_| status.friends.get(*home).is_none_or(|space| space.quota == 0);
    match lent.into_iter().find(is_shut) {
        None => Ok(()),
        Some(home) => {
            Err(format!("the space of {home} can't be opened: `thermidor logs {service}` shows why"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use thermidor_backup::recovery_kit::Kit;
    use thermidor_backup::vault_process::FriendStatus;
    use thermidor_model::friends::{Friend, FriendIdentity, PublicKey};
    use thermidor_model::name::HomeName;
    use thermidor_testing::{Friend as Lender, free_port};

    const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

    #[tokio::test(flavor = "multi_thread")]
    async fn a_vault_answers_its_own_home_and_one_that_is_silent_gone_or_unknown_is_reported() {
        let lender = Lender::new("alpes", &Kit::generate().unwrap(), 1).await;
        let address: SocketAddr = lender.address.parse().unwrap();
        assert_eq!(check_connection(address, &lender.own, 1, CONNECT_TIMEOUT).await, Ok(()));
        let other = Kit::generate().unwrap().transport().unwrap();
        let stranger = check_connection(address, &other, 1, CONNECT_TIMEOUT).await.unwrap_err();
        assert!(stranger.contains("answers with another key"), "{stranger}");

        let nobody =
            check_connection(([127, 0, 0, 1], free_port()).into(), &lender.own, 1, CONNECT_TIMEOUT).await;
        assert!(nobody.unwrap_err().contains("can't be reached"));

        // The kernel accepts the connections, but nothing reads from them.
        let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent =
            check_connection(frozen.local_addr().unwrap(), &lender.own, 1, SHORT_TIMEOUT).await.unwrap_err();
        assert!(silent.contains("has not answered"), "{silent}");
    }

    #[test]
    fn a_friend_whose_space_stays_shut_makes_a_vault_sick() {
        let alice = HomeName::new("alice").unwrap();
        let bob = HomeName::new("bob").unwrap();
        let friend = |confirmed_ms| Friend {
            identity: FriendIdentity {
                key: PublicKey([1; 32]),
                transport: PublicKey([2; 32]),
                generation: 1,
                addresses: vec![],
                calls_us: None,
            },
            words: ["a", "b", "c", "d"].map(String::from),
            confirmed_ms,
            claimed_generation: None,
            kit_claims: vec![],
        };

        let mut state = State::default();
        state.friends.insert(alice.clone(), friend(Some(1)));
        state.friends.insert(bob.clone(), friend(None));
        let settings = VaultSpec { lend_bytes: 9, ..VaultSpec::default() };
        let service = ServiceName::new("vault").unwrap();
        let mut status = Status { version: Status::VERSION, friends: BTreeMap::new(), left: None };

        let shut = check_spaces(&state, &service, &settings, &status).unwrap_err();
        assert_eq!(shut, "the space of alice can't be opened: `thermidor logs vault` shows why");
        status.friends.insert(alice.clone(), FriendStatus::default());
        assert_eq!(check_spaces(&state, &service, &settings, &status), Err(shut));
        status.friends.insert(alice, FriendStatus { quota: 9, ..FriendStatus::default() });
        assert_eq!(check_spaces(&state, &service, &settings, &status), Ok(()), "bob is no friend yet");
    }
}
