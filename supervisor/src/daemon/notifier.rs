//! Sends mail notifications while this member leads.

use crate::clock::unix_ms;
use crate::clock::{tick, within};
use crate::daemon::home_keys;
use crate::mail_notifications;
use std::time::Duration;
use thermidor_model::Command;
use thermidor_raft::Node;
use tracing::{info, warn};

/// How often the outbox is checked.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// First and longest pause after a failed delivery.
const AGAIN_FIRST: Duration = Duration::from_secs(10);
const AGAIN_MAX: Duration = Duration::from_secs(600);

/// Runs for as long as the daemon lives.
pub async fn run(node: Node) {
    let mut again = AGAIN_FIRST;
    loop {
        tick(LOOK_EVERY).await;
        if !node.leadership().borrow().is_me {
            again = AGAIN_FIRST;
            continue;
        }
        match deliver(&node).await {
            Ok(()) => again = AGAIN_FIRST,
            Err(e) => {
                warn!("can't mail a notification, trying again later: {e:#}");
                tokio::time::sleep(again).await;
                again = (again * 2).min(AGAIN_MAX);
            }
        }
    }
}

async fn deliver(node: &Node) -> anyhow::Result<()> {
    let state = node.state().borrow().clone();
    let Some(digest) = mail_notifications::due_mail(&state, unix_ms()) else { return Ok(()) };
    if let Some(spec) = state.spec().and_then(|s| s.notify.as_ref()).filter(|_| !digest.body.is_empty()) {
        let password = match &spec.smtp.password {
            Some(name) => {
                let sealed = state.secrets.get(&name.0);
                let sealed =
                    sealed.ok_or_else(|| anyhow::anyhow!("run `thermidor secret set {}`", name.0))?;
                Some(home_keys::open(node, &name.0, sealed)?)
            }
            None => None,
        };
        let home = state.home.as_ref().map(|h| h.to_string()).unwrap_or_default();
        let message =
            mail_notifications::message(spec, &digest, &home, node.id()).map_err(anyhow::Error::msg)?;
        mail_notifications::send(spec, password, message).await.map_err(anyhow::Error::msg)?;
        info!("mailed a notification: {}", digest.subject);
    }
    let told = Command::Notified { up_to: digest.up_to };
    node.propose(told, within(Duration::from_secs(5))).await?;
    Ok(())
}
