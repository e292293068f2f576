//! What an invitation allows, what a witness may ask for, and what a home tells a machine about itself.

use crate::harness::*;
use thermidor_model::state::Role;
use thermidor_model::{Command, Outcome};
use thermidor_raft::{HomeClient, Identity, IdentityStatus, Refusal, identity_status, last_known_name};

fn is_refused_to_witness(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Refused(reason) if reason.to_string().contains("a witness only votes"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witnesss_token_makes_no_radiator() {
    let home = new_home(None).await;
    let token = home.node.invite_witness(TIMEOUT).await.unwrap();
    let mut plain = token.clone();
    plain.role = Role::Radiator;
    let refused = try_join(&plain.text(), "chambre", false).await.unwrap_err();
    assert!(refused.to_string().contains("this token is for a witness"), "{refused}");

    let (dir, id) = try_join(&token.text(), "temoin", false).await.unwrap();
    let identity = Identity::load(&dir.path().join("data")).unwrap();
    assert!(identity.home_key.is_none() && !identity.may_issue());
    assert_eq!(state(&home.node).members[&id].role, Role::Witness);
    assert!(try_join(&token.text(), "cave", true).await.unwrap_err().to_string().contains("it was used"));
    home.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_invites_nobody_and_changes_nothing_but_itself_even_while_it_leads() {
    let home = new_home(None).await;
    let witness = add(&home.node, "temoin", true, None).await;
    eventually("its state is here", || state(&witness.node).members.len() == 2).await;

    // As a witness would whose program does not check itself.
    let client = HomeClient::open(&witness.data()).unwrap();
    let invite = Command::Invite { token_hash: "its own".into(), expires_ms: u64::MAX };
    for command in [invite, Command::Leave { node: 1 }, event("from the witness")] {
        assert!(is_refused_to_witness(client.propose(command, deadline()).await.unwrap()));
    }

    let call = witness.node.call(1, "echo", "x".into(), TIMEOUT).await.unwrap_err();
    assert!(call.to_string().contains("a witness only votes"), "{call}");
    commit(&witness.node, Command::On { node: 2 }).await;

    home.node.set_voters([2].into(), deadline()).await.unwrap();
    leader(&[&witness.node]).await;
    let refused = witness.node.invite(TIMEOUT).await.unwrap_err();
    assert!(refused.to_string().contains("run this on a radiator"), "{refused}");
    assert!(is_refused_to_witness(witness.node.propose_once(event("typed"), deadline()).await.unwrap()));
    assert!(state(&witness.node).tokens.is_empty());

    // As the leader it does what a radiator asks for.
    let bureau = add(&home.node, "bureau", false, None).await;
    witness.node.leave(bureau.node.id(), [2].into(), deadline()).await.unwrap();
    shut_down_all(vec![home, witness, bureau]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_home_tells_a_machine_whether_it_is_still_a_member() {
    let home = new_home(None).await;
    let bureau = add(&home.node, "bureau", false, None).await;
    let identity = bureau.node.identity();
    let token = home.node.invite(TIMEOUT).await.unwrap();

    assert_eq!(identity_status(&identity, &token).await.unwrap(), IdentityStatus::Member);
    eventually("its address is known", || state(&home.node).members[&2].address == bureau.node.address())
        .await;
    let peers = bureau.node.check_peers(&[bureau.node.address().port()]).await;
    assert!(matches!(&peers[..], [salon] if salon.node == 1 && salon.blocked_here.is_empty()), "{peers:?}");

    home.node.leave(2, [1].into(), deadline()).await.unwrap();
    assert_eq!(identity_status(&identity, &token).await.unwrap(), IdentityStatus::Refused(Refusal::Left));
    assert_eq!(last_known_name(&bureau.data()).unwrap(), Some(name("bureau")));
    assert_eq!(state(&home.node).tokens.len(), 1, "asking uses no invitation up");
    shut_down_all(vec![home, bureau]).await;
}
