//! Generations of this home. A recovered or rescued home leaves a signed statement about its generation at each friend
//! that has confirmed it. The same home of an earlier generation gets that statement when it connects to the friend,
//! and stands down. It connects every few minutes, because its backups may be a week apart.

use super::absences::Absences;
use super::transport_identity;
use super::vault_connection::pinned_key;
use crate::home_backup::{home_backup_radiator, retry_ms};
use crate::recovery_kit::kit_for;
use anyhow::Context as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_backup::generation_claim::{LaterGeneration, sign, verify};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::vault::HomeAndVault;
use thermidor_backup::vault::{SignedStatement, VaultClient, VaultClientError};
use thermidor_host::ticks::within;
use thermidor_model::friends::Friend;
use thermidor_model::name::HomeName;
use thermidor_model::state::State;
use thermidor_model::{Backoff, Command, Outcome, ProblemCode};
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use thermidor_transport::{OwnCertificate, VaultStream, dial_vault};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::Notify;
use tracing::{debug, info, warn};

/// The delay after the start, and between two connections while a friend is not reached or has not confirmed this home
/// yet. It doubles, up to the `retry` of home.yaml.
const BACKOFF_FIRST: Duration = Duration::from_secs(10);
/// The time between two connections once there is nothing left to exchange with any friend.
const SETTLED_INTERVAL: Duration = Duration::from_secs(300);

/// Time limit for each address of a friend.
const DIAL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the vault may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for recording what a friend reported.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The friends that have a statement of this home, each with the generation that it is about.
type DeliveredStatements = BTreeSet<(HomeName, u64)>;

/// Compares this home's generation with what its friends know, and reports the friends that are unreachable.
pub struct GenerationMonitor {
    node: Node,
    shared: SharedObserved,
    /// Notified when a friend's vault refuses this radiator.
    refused: Arc<Notify>,
    /// Whether a refusal has begun the present round.
    was_refused: bool,
    absences: Absences,
    delivered: DeliveredStatements,
    /// The time until the next round.
    delay: Duration,
}

impl GenerationMonitor {
    pub fn new(node: Node, shared: SharedObserved, refused: Arc<Notify>) -> Self {
        Self {
            node,
            shared,
            refused,
            was_refused: false,
            absences: Absences::default(),
            delivered: DeliveredStatements::new(),
            delay: BACKOFF_FIRST,
        }
    }
}

impl Worker for GenerationMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "friend-generations"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        let leader = self.node.leadership().borrow().leader;

        // One radiator speaks for the home: the one that backs it up, because it has the keys. A radiator that was
        // refused asks why.
        if !self.was_refused && home_backup_radiator(&state, leader) != Some(self.node.id()) {
            self.delay = BACKOFF_FIRST;
            self.absences = Absences::default();
            self.shared.lock().set_problems(ProblemCode::FriendUnreachable, Vec::new());
            return Ok(());
        }

        let backoff = Backoff { first: BACKOFF_FIRST, max: Duration::from_millis(retry_ms(&state)) };
        let is_settled =
            compare_generations(&self.node, &state, &mut self.delivered, &mut self.absences).await;
        self.delay =
            if matches!(is_settled, Ok(true)) { SETTLED_INTERVAL } else { backoff.after(self.delay) };
        self.shared
            .lock()
            .set_problems(ProblemCode::FriendUnreachable, self.absences.problems(&state, Instant::now()));

        is_settled.context("can't compare this home's generation with its friends")?;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.was_refused = tokio::select! {
            () = tokio::time::sleep(self.delay) => false,
            () = self.refused.notified() => true,
        };
        Ok(())
    }
}

/// Friends whose vaults know this home.
fn lenders(state: &State) -> impl Iterator<Item = (&HomeName, &Friend)> {
    state.friends.iter().filter(|(_, friend)| friend.lends())
}

/// Connects to every friend that lends space. Returns whether there is nothing left to exchange with any of them.
async fn compare_generations(
    node: &Node,
    state: &State,
    delivered: &mut DeliveredStatements,
    absences: &mut Absences,
) -> anyhow::Result<bool> {
    let mut is_settled = true;
    for (friend, known) in lenders(state) {
        let Some(kit) = kit_for(node, state, friend)? else { return Ok(true) };
        let Some(home) = state.name_at(friend) else { return Ok(true) };
        let own = transport_identity(&kit, state)?;
        let between = HomeAndVault { home: home.clone(), vault: friend.clone() };

        let response = contact(&own, known).await;
        let failure =
            if let FriendResponse::Unreachable(reason) = &response { Some(reason.clone()) } else { None };
        absences.record(friend, failure, Instant::now());

        is_settled &= match response {
            FriendResponse::Statement(statement) => {
                handle_statement(node, state, &kit, &between, &statement).await?
            }
            FriendResponse::Welcome(to) => deliver_statement(state, &kit, &between, *to, delivered).await?,
            FriendResponse::Nothing | FriendResponse::Unreachable(_) => false,
        };
    }
    Ok(is_settled)
}

async fn contact(own: &OwnCertificate, known: &Friend) -> FriendResponse {
    match dial_vault(&known.identity.addresses, own, pinned_key(known), DIAL_TIMEOUT).await {
        // Nobody there has confirmed this generation yet.
        Ok(to) if to.welcome.read_only => FriendResponse::Nothing,
        Ok(to) => FriendResponse::Welcome(Box::new(to)),
        Err(error) => match error.refusal().and_then(|refused| refused.claim.clone()) {
            Some(statement) => FriendResponse::Statement(statement),
            None if error.is_unanswered() => FriendResponse::Unreachable(error.to_string()),
            None => {
                debug!("a friend refuses this home: {error}");
                FriendResponse::Nothing
            }
        },
    }
}

/// Handles the statement with which a vault refuses this home. It counts if this home's own kit has signed it.
/// Returns `false` if the home must stand down and could not record that yet.
async fn handle_statement(
    node: &Node,
    state: &State,
    kit: &Kit,
    between: &HomeAndVault,
    statement: &SignedStatement,
) -> anyhow::Result<bool> {
    let LaterGeneration { generation, since } =
        match verify(statement, &kit.signer()?.public(), between, state.generation) {
            Ok(later) => later,
            Err(reason) => {
                warn!(
                    friend = %between.vault,
                    "it refuses this home, and its statement about a recovery is invalid: {reason}"
                );
                return Ok(true);
            }
        };
    if state.newer_generation.as_ref().is_some_and(|known| known.generation >= generation) {
        return Ok(true);
    }

    warn!(
        friend = %between.vault, generation,
        "this home was recovered or rescued elsewhere: stopping its services"
    );
    let from = between.vault.clone();
    let command = Command::StandDown { generation, since_ms: since, from };
    match node.propose(command, within(PROPOSE_TIMEOUT)).await {
        Ok(Outcome::Refused(reason)) => {
            info!("the home did not record that it was recovered elsewhere: {reason}");
            Ok(true)
        }
        Ok(_) => Ok(true),
        Err(e) => {
            warn!("can't record yet that this home was recovered elsewhere: {e}");
            Ok(false)
        }
    }
}

/// The result of connecting to a friend.
enum FriendResponse {
    /// No address has responded. The text has the reason for each.
    Unreachable(String),
    /// The vault lets this home in.
    Welcome(Box<VaultStream>),
    /// The vault refuses this home and passes a statement on.
    Statement(SignedStatement),
    /// The vault has nothing to report.
    Nothing,
}

/// Leaves the statement about this generation, unless it is the first, at a friend that has confirmed it. Returns
/// whether nothing is left to deliver there.
async fn deliver_statement(
    state: &State,
    kit: &Kit,
    between: &HomeAndVault,
    to: VaultStream,
    delivered: &mut DeliveredStatements,
) -> anyhow::Result<bool> {
    let generation = state.generation;
    let entry = (between.vault.clone(), generation);
    // The first generation supersedes none.
    if generation <= 1 || delivered.contains(&entry) {
        return Ok(true);
    }

    let signer = kit.signer()?;
    let statement = sign(&signer, between, LaterGeneration { generation, since: state.generation_ms })?;
    let home = between.home.clone();
    let vault = between.vault.clone();
    let delivery = async {
        let mut client = VaultClient::handshake(to.stream, home, vault, RESPONSE_TIMEOUT).await?;
        if client.generation_claim().await?.as_ref() != Some(&statement) {
            client.send_generation_claim(&statement).await?;
            info!(friend = %between.vault, generation, "sent this home's generation claim to the friend");
        }
        Ok::<_, VaultClientError>(())
    };

    match delivery.await {
        Ok(()) => {
            delivered.insert(entry);
            Ok(true)
        }
        Err(reason) => {
            debug!(friend = %between.vault, "can't leave the statement about this generation there: {reason}");
            Ok(false)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;
    use thermidor_testing::Friend as Lender;
    use thermidor_transport::{DialError, Pin};

    /// Connects to alpes as a generation of maison.
    async fn dial_as(lender: &Lender, kit: &Kit, generation: u64) -> Result<VaultStream, DialError> {
        let own = OwnCertificate::new(&kit.transport().unwrap(), generation).unwrap();
        dial_vault(std::slice::from_ref(&lender.address), &own, Pin::Key(lender.key), RESPONSE_TIMEOUT).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_an_earlier_generation_gets_the_statement_of_a_later_one() {
        let kit = Kit::generate().unwrap();
        let lender = Lender::new("alpes", &kit, 2).await;
        let between = HomeAndVault { home: HomeName::new("maison").unwrap(), vault: lender.name.clone() };
        let refused = async || dial_as(&lender, &kit, 1).await.unwrap_err().refusal().unwrap().claim.clone();
        assert_eq!(refused().await, None, "nothing was left there: a refusal alone stops nobody");

        let mut state = serving_home(3, 1);
        (state.generation, state.generation_ms) = (2, 77);
        let mut delivered = DeliveredStatements::new();
        let to = dial_as(&lender, &kit, 2).await.unwrap();
        assert!(deliver_statement(&state, &kit, &between, to, &mut delivered).await.unwrap());
        assert_eq!(delivered.len(), 1);
        // Another radiator finds it there.
        let to = dial_as(&lender, &kit, 2).await.unwrap();
        assert!(
            deliver_statement(&state, &kit, &between, to, &mut DeliveredStatements::new()).await.unwrap()
        );

        let word = refused().await.unwrap();
        let key = kit.signer().unwrap().public();
        assert_eq!(verify(&word, &key, &between, 1), Ok(LaterGeneration { generation: 2, since: 77 }));
        assert!(verify(&word, &key, &between, 2).is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_first_generation_and_unconfirmed_ones_leave_no_statement() {
        let kit = Kit::generate().unwrap();
        let lender = Lender::new("alpes", &kit, 1).await;
        let between = HomeAndVault { home: HomeName::new("maison").unwrap(), vault: lender.name.clone() };
        let mut state = serving_home(3, 1);
        let mut delivered = DeliveredStatements::new();
        let to = dial_as(&lender, &kit, 1).await.unwrap();
        assert!(deliver_statement(&state, &kit, &between, to, &mut delivered).await.unwrap());
        assert!(delivered.is_empty());
        // A thief with the paper recovers the home, and nobody at the friend's has confirmed it.
        state.generation = 2;
        let to = dial_as(&lender, &kit, 2).await.unwrap();
        assert!(to.welcome.read_only);
        assert!(!deliver_statement(&state, &kit, &between, to, &mut delivered).await.unwrap());
        assert!(delivered.is_empty());
        assert!(!dial_as(&lender, &kit, 1).await.unwrap().welcome.read_only, "the home goes on");
    }
}
