//! Sends mail notifications: the home's events, by one member, and what a radiator has to say without a majority.

use crate::home_keys::open_named;
use crate::leader::Leader;
use crate::mail_notifications::{self, Digest};
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::{tick, within};
use thermidor_model::state::Role;
use thermidor_model::{Command, NodeId, State};
use thermidor_raft::Node;
use tracing::{info, warn};

/// How often the outbox is checked.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// First and longest pause after a failed delivery.
pub const AGAIN_FIRST: Duration = Duration::from_secs(10);
pub const AGAIN_MAX: Duration = Duration::from_secs(600);

/// Runs for as long as the daemon lives.
pub async fn run(node: Node, leader: Leader) {
    let mut again = AGAIN_FIRST;
    loop {
        tick(LOOK_EVERY).await;
        match deliver(&node, &leader).await {
            Ok(()) => again = AGAIN_FIRST,
            Err(e) => {
                warn!("can't mail a notification, trying again later: {e:#}");
                tokio::time::sleep(again).await;
                again = (again * 2).min(AGAIN_MAX);
            }
        }
    }
}

async fn deliver(node: &Node, leader: &Leader) -> anyhow::Result<()> {
    let state = node.state().borrow();
    let Some(leading) = node.leadership().borrow().leader else { return Ok(()) };
    let stands_in = lacks_password(&state, leading);
    if !stands_in && !node.leadership().borrow().is_me {
        return Ok(());
    }
    let Some(digest) = mail_notifications::due_mail(&state, unix_ms()) else { return Ok(()) };
    if stands_in {
        let first_radiator = leader.ask_view().await.and_then(|view| view.reports.keys().next().copied());
        if first_radiator != Some(node.id()) {
            return Ok(());
        }
    }
    mail(node, &state, &digest).await?;
    let told = Command::Notified { up_to: digest.up_to };
    node.propose(told, within(Duration::from_secs(5))).await?;
    Ok(())
}

/// A witness can't open secrets. While it leads, as it may when a radiator has just died, a radiator mails for it.
fn lacks_password(state: &State, member: NodeId) -> bool {
    state.members.get(&member).is_some_and(|member| member.role == Role::Witness)
        && state.spec().and_then(|spec| spec.notify.as_ref()).is_some_and(|spec| spec.smtp.password.is_some())
}

/// Mails a sentence without the home's outbox, which needs a majority.
pub async fn mail_directly(node: &Node, state: &State, text: &str) -> anyhow::Result<()> {
    mail(node, state, &Digest::unrecorded(&home_name(state), text, unix_ms())).await
}

fn home_name(state: &State) -> String {
    state.home.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// Does nothing without `notify:`.
async fn mail(node: &Node, state: &State, digest: &Digest) -> anyhow::Result<()> {
    let notify = state.spec().and_then(|spec| spec.notify.as_ref());
    let Some(spec) = notify.filter(|_| !digest.body.is_empty()) else { return Ok(()) };
    let password = spec.smtp.password.as_ref().map(|name| open_named(node, state, name)).transpose()?;
    let message = mail_notifications::message(spec, digest, &home_name(state), node.id())?;
    mail_notifications::send(spec, password, message).await?;
    info!("mailed a notification: {}", digest.subject);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{NotifySpec, SecretName, SmtpSpec};
    use thermidor_model::testing::{home_of, join};

    #[test]
    fn only_a_witness_needs_a_radiator_to_mail_for_it_and_only_with_a_password() {
        let mut state = home_of(2);
        let witness = join(&mut state, "router", Role::Witness);
        for password in [None, Some(SecretName("smtp".into()))] {
            let needs_help = password.is_some();
            let smtp = SmtpSpec { host: "smtp.example".into(), port: 465, tls: true, user: None, password };
            state.declared.as_mut().unwrap().spec.notify =
                Some(NotifySpec { to: Vec::new(), from: None, smtp });
            assert_eq!([1, witness].map(|member| lacks_password(&state, member)), [false, needs_help]);
        }
    }
}
