//! Lets a witness report that all radiators are gone. It has no key, so a radiator lends it the sealed URLs of ntfy and the
//! webhook. The witness only keeps them in memory, and no command prints them. What is a `secret:` is never lent.

use crate::member_call::{MemberCall, call};
use crate::sealed_declaration::SealedDeclaration;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::State;
use thermidor_model::spec::{EnvValue, SealedValues};
use thermidor_model::state::Role;
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tracing::debug;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub struct LendChannels;

impl MemberCall for LendChannels {
    const NAME: &'static str = "channels";
    type Response = SealedValues;
}

/// Returns the URLs of the channels as the state stores them. The heartbeat is left out, because a witness that is
/// alone sends none.
fn stored_urls(state: &State) -> Vec<&str> {
    let notify = state.spec().and_then(|spec| spec.notify.as_ref());
    let channels = notify.into_iter().flat_map(|notify| notify.ntfy.iter().chain(&notify.webhook));
    let urls = channels.filter_map(|channel| match &channel.url {
        EnvValue::Plain(url) => Some(url.as_str()),
        EnvValue::Secret(_) => None,
    });
    urls.collect()
}

fn has_all_urls(values: &SealedValues, state: &State) -> bool {
    stored_urls(state).into_iter().all(|url| values.open_value(url).is_ok())
}

pub fn handle(declaration: &SealedDeclaration) -> SealedValues {
    let state = declaration.node().state().borrow();
    declaration.channel_values(&state).only(&stored_urls(&state))
}

/// Borrows the URLs of the channels from a radiator whenever this witness lacks one.
pub struct ChannelBorrower {
    declaration: SealedDeclaration,
    states: StateWatch,
    /// The state whose channels are missing.
    state: Arc<State>,
}

impl ChannelBorrower {
    pub fn new(declaration: SealedDeclaration) -> Self {
        Self { states: declaration.node().state(), state: Arc::default(), declaration }
    }
}

impl Worker for ChannelBorrower {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "lent-channels"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let node = self.declaration.node();
        for (radiator, _) in self.state.members.iter().filter(|(_, member)| member.role == Role::Radiator) {
            match call(node, *radiator, &LendChannels, slowness::stretched(REQUEST_TIMEOUT)).await {
                Ok(lent) if has_all_urls(&lent, &self.state) => {
                    self.declaration.hold(lent);
                    break;
                }
                Ok(_) => debug!(radiator, "a radiator has other channels than this witness knows of"),
                Err(error) => debug!(radiator, "can't ask for the channels: {error}"),
            }
        }

        tokio::time::sleep(RETRY_DELAY).await;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let lacks_channels =
            |state: &Arc<State>| !has_all_urls(&self.declaration.channel_values(state), state);
        self.state = self.states.wait_for(lacks_channels).await?;
        Ok(())
    }
}
