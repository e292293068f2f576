//! Checks whether a caller may send a request, and passes the request to the code that answers it.

use crate::identity::{Credentials, PeerCertificate, key_rotation, vouching};
use crate::leadership::{rolled_back_disk, split_home};
use crate::membership::{identity_status, join, join_code, peer_check};
use crate::node::{Node, decode, encode};
use crate::rpc::connection::RequestError;
use crate::rpc::member_calls::CallError;
use crate::rpc::raft_messages::AppendResponse;
use crate::rpc::versioned_verb;
use crate::rpc::witness_limits::{self, is_witness};
use crate::type_config::C;
use crate::version::trial;
use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::alias::VoteOf;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use thermidor_host::clock::boottime_ns;
use thermidor_model::{NodeId, State};
use tokio::time::{Instant, timeout_at};

/// The verb that asks whether a member leads now. The leader answers with the index of the last log entry that it has
/// applied.
pub(crate) const LEADER: &str = "home/leader";

/// The caller, as the handshake has identified it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A caller with this certificate.
    Member(Arc<PeerCertificate>),
    /// A caller without a certificate.
    Stranger,
}

/// Whether a request is accepted.
#[derive(Debug, PartialEq, Eq)]
enum Admission {
    Member(NodeId),
    Newcomer,
    /// The caller's certificate is from a later generation than ours.
    NewerGeneration(u64),
    OlderGeneration,
    Left,
    Unknown,
}

/// Decides whether a request is accepted. This runs for each request, since the state can change during a connection. A
/// caller whose number is higher than any in our state joined while this member was away: its certificate proves that,
/// and it may even lead.
fn admit(
    requester: &Requester,
    verb: &str,
    own_generation: u64,
    state: &State,
    credentials: &Credentials,
) -> Admission {
    let certificate = match requester {
        Requester::Stranger if [join::VERB, join_code::VERB, identity_status::VERB].contains(&verb) => {
            return Admission::Newcomer;
        }
        Requester::Stranger => return Admission::Unknown,
        Requester::Member(certificate) => certificate,
    };

    let member = certificate.member;
    let is_number_unassigned = member >= state.next_node;
    let is_proven = match state.keys.members.get(&member) {
        Some(pinned) => *pinned == certificate.key,
        None => {
            let signed = certificate.under.as_ref() == Some(&credentials.authority());
            signed || credentials.is_vouched(member, &certificate.key)
        }
    };

    match certificate.generation {
        _ if !is_proven => Admission::Unknown,
        generation if generation > own_generation => Admission::NewerGeneration(generation),
        generation if generation < own_generation => Admission::OlderGeneration,
        _ if is_number_unassigned || state.members.contains_key(&member) => Admission::Member(member),
        _ => Admission::Left,
    }
}

/// A response that is being worked out.
type ResponseFuture<'a> = BoxFuture<'a, Result<Bytes, RequestError>>;

fn respond_now<'a>(response: Result<Bytes, RequestError>) -> ResponseFuture<'a> {
    Box::pin(ready(response))
}

/// Handles one request, by its deadline at the latest. Each kind has a box of its own: one future for all would be as
/// large as the largest, and be copied whole into each future around it.
pub(crate) fn serve<'a>(
    node: &'a Node,
    requester: &Requester,
    sent_verb: &'a str,
    body: Bytes,
    deadline: Instant,
) -> ResponseFuture<'a> {
    let verb = versioned_verb::plain(sent_verb);
    let identity = node.identity();
    let own_generation = identity.generation;
    let state = node.state().borrow();
    let failed = |text: &str| -> ResponseFuture<'a> { respond_now(Err(RequestError::Failed(text.into()))) };

    let from = match admit(requester, verb, own_generation, &state, identity.credentials()) {
        Admission::Member(member) => {
            node.0.contacted.lock().insert(member);
            member
        }
        Admission::Newcomer if verb == join_code::VERB => {
            return respond_now(join_code::handle_request(node, &body).map(Bytes::from));
        }
        Admission::Newcomer if verb == identity_status::VERB => {
            return respond_now(identity_status::handle_request(node, &body));
        }
        Admission::Newcomer => return Box::pin(async move { join::admit(node, &body, deadline).await }),
        Admission::NewerGeneration(generation) => {
            node.pool().record_generation(generation);
            return failed("the home was rescued or recovered without this member");
        }
        Admission::OlderGeneration => {
            return failed("the home was rescued or recovered without this member: it must join again");
        }
        Admission::Left => return respond_now(Err(RequestError::Expelled)),
        Admission::Unknown => return failed("the caller has no valid certificate of this home"),
    };

    if !node.pool().version.is_understood(sent_verb) {
        // The caller must get a response. A member that gets none takes the others for dead, and switches their heaters
        // off.
        return if is_for_the_leader(verb) {
            respond_now(Err(RequestError::NotLeader(None)))
        } else {
            failed("it runs another version of thermidor")
        };
    }

    match verb {
        "home/propose" => Box::pin(node.handle_proposal(from, body, deadline)),
        "home/unborn" if is_witness(&state, from) => failed(&witness_limits::refusal().to_string()),
        "raft/append" => Box::pin(handle_append(node, from, body)),
        "raft/vote" | "raft/pre-vote" | "raft/transfer" | "raft/snapshot" => {
            Box::pin(handle_raft_message(node, from, verb, body))
        }
        _ => Box::pin(async move {
            let handling = pin!(handle_request(node, from, verb, body));
            let handled = timeout_at(deadline, handling).await;
            handled.unwrap_or_else(|_| Err(RequestError::Failed("timed out".into())))
        }),
    }
}

/// Whether only the leader handles this verb, so that the caller tries another member after `NotLeader`.
fn is_for_the_leader(verb: &str) -> bool {
    verb.starts_with("lead/") || [LEADER, "home/propose"].contains(&verb)
}

/// Handles requests that are not part of consensus, from another member or from this one.
pub(crate) async fn handle_request(
    node: &Node,
    from: NodeId,
    verb: &str,
    body: Bytes,
) -> Result<Bytes, RequestError> {
    match verb.split_once('/') {
        _ if !node.has_begun() && is_for_the_leader(verb) => Err(RequestError::NotLeader(None)),
        _ if verb == LEADER => {
            let index = node.read_index().await.map_err(|e| match e {
                CallError::NotLeader(leader) => RequestError::NotLeader(leader),
                e => RequestError::Failed(e.to_string()),
            })?;
            encode(&index)
        }
        Some(("raft", "quiet")) => node.handle_last_contact(&body),
        Some(("home", "unborn")) => join::remove_interrupted_join(node, &body).await,
        Some(("home", "applied")) => rolled_back_disk::handle_request(node, from, &body).await,
        _ if verb == trial::VERB => trial::handle_request(node),
        _ if verb == peer_check::VERB => peer_check::handle_request(node, from, &body).await,
        Some(("home", "key")) => vouching::handle_request(node, &body),
        Some(("home", "keys")) => key_rotation::send_keys(node, from, &body),
        Some(("app", kind)) => node.handle(from, kind, body).await,
        Some(("lead", kind)) => node.handle_as_leader(from, kind, body).await,
        _ => Err(RequestError::Failed(format!("this member does not know the request `{verb}`"))),
    }
}

async fn handle_append(node: &Node, from: NodeId, body: Bytes) -> Result<Bytes, RequestError> {
    rolled_back_disk::ensure_same_history(node, from).await?;
    let request: AppendEntriesRequest<C> = decode(&body)?;
    split_home::ensure_keeps_committed(node, &request)?;
    node.record_append(&request.vote);

    let appending = pin!(node.raft().append_entries(request));
    let response = appending.await.map_err(|e| RequestError::Failed(e.to_string()))?;
    encode(&AppendResponse::of(response))
}

async fn handle_raft_message(
    node: &Node,
    from: NodeId,
    verb: &str,
    body: Bytes,
) -> Result<Bytes, RequestError> {
    rolled_back_disk::ensure_same_history(node, from).await?;
    let raft = node.raft();
    let failed = |e: &dyn std::error::Error| RequestError::Failed(e.to_string());

    // A restarted member must not vote yet (see `Node::start`), except in a transfer of leadership. It may have
    // promised its leader not to vote for another, but in a transfer that leader asks for the vote itself.
    let may_vote = |is_transfer: bool| {
        if is_transfer || Instant::now() >= node.0.votes_from {
            Ok(())
        } else {
            Err(RequestError::Failed("this member has just started and can't vote yet".into()))
        }
    };

    match verb {
        "raft/vote" => {
            let request: VoteRequest<C> = decode(&body)?;
            may_vote(request.leadership_transfer_from.is_some())?;
            rolled_back_disk::ensure_has_committed(node, &request)?;
            encode(&raft.vote(request).await.map_err(|e| failed(&e))?)
        }
        "raft/pre-vote" => {
            may_vote(false)?;
            let request: VoteRequest<C> = decode(&body)?;
            rolled_back_disk::ensure_has_committed(node, &request)?;
            encode(&raft.pre_vote(request).await.map_err(|e| failed(&e))?)
        }
        "raft/transfer" => {
            let request: TransferLeaderRequest<C> = decode(&body)?;
            node.0.transfer_requested_ns.store(boottime_ns(), std::sync::atomic::Ordering::Relaxed);
            encode(&raft.handle_transfer_leader(request).await.map_err(|e| failed(&e))?)
        }
        // The remaining verb is `raft/snapshot`, which brings one chunk of a snapshot.
        _ => {
            let arrived = {
                let mut incoming_snapshots = node.0.incoming_snapshots.lock();
                incoming_snapshots.add_chunk(from, body).map_err(RequestError::Failed)?
            };
            let Some((vote, snapshot)): Option<(VoteOf<C>, _)> = arrived else { return Ok(Bytes::new()) };
            node.record_append(&vote);
            encode(&raft.install_full_snapshot(vote, snapshot).await.map_err(|e| failed(&e))?)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{Authority, TrustedKeys, testing::own};
    use thermidor_model::state::{Member, Role};
    use thermidor_model::{RadiatorName, State};

    #[test]
    fn only_members_of_this_generation_are_admitted() {
        let authority = Authority::generate(&"maison".parse().unwrap()).unwrap();
        let known = TrustedKeys { authority_pem: authority.pem().to_string(), ..TrustedKeys::default() };
        let credentials = Credentials::new(own(&authority), known.clone()).unwrap();
        let mut state = State { next_node: 4, ..State::default() };
        for (id, name) in [(1, "salon"), (3, "bureau")] {
            let name = RadiatorName::new(name).unwrap();
            let address = "127.0.0.1:7600".parse().unwrap();
            state.members.insert(id, Member { name, address, role: Role::Radiator, off: None });
        }
        state.keys.members.insert(1, "salon's".into());

        let shown = |member, generation, key: &str, under: Option<String>| {
            let shown = PeerCertificate { member, generation, key: key.to_string(), under };
            admit(&Requester::Member(Arc::new(shown)), "app/x", 2, &state, &credentials)
        };
        let signed = || Some(credentials.authority());

        // Salon is known by its key, whoever signed its certificate.
        assert_eq!(shown(1, 2, "salon's", None), Admission::Member(1));
        assert_eq!(shown(1, 2, "the thief's", signed()), Admission::Unknown);
        assert_eq!(
            shown(1, 9, "the thief's", signed()),
            Admission::Unknown,
            "the thief's generation is ignored"
        );

        // The state has no key of bureau, and no member with number 4: the authority must have signed their
        // certificates.
        for member in [2, 3, 4] {
            let elsewhere = Some("another authority".to_string());
            assert_eq!(shown(member, 2, "x", elsewhere), Admission::Unknown, "{member}");
        }

        credentials.vouch(4, "x".into());
        assert_eq!(shown(4, 2, "x", None), Admission::Member(4), "another member vouches for it");
        credentials.vouch(3, "y".into());
        credentials.set_trusted(TrustedKeys { next_node: 4, members: [1, 3].into(), ..known }).unwrap();
        assert_eq!(
            shown(3, 2, "y", None),
            Admission::Member(3),
            "the log has brought it, but not its key yet"
        );

        let ask = |member, generation| shown(member, generation, "salon's", signed());
        assert_eq!(ask(1, 2), Admission::Member(1));
        assert_eq!(ask(2, 2), Admission::Left);
        assert_eq!(ask(4, 2), Admission::Member(4), "joined while we were away");
        assert_eq!(ask(1, 1), Admission::OlderGeneration);
        assert_eq!(ask(1, 3), Admission::NewerGeneration(3));

        assert_eq!(admit(&Requester::Stranger, "raft/vote", 2, &state, &credentials), Admission::Unknown);
        assert_eq!(admit(&Requester::Stranger, "home/join", 2, &state, &credentials), Admission::Newcomer);
    }
}
