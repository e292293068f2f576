//! How build contexts get from one radiator to another: whoever lacks one asks for it part by part. `apply` has the
//! others do that before it proposes its declaration.

use super::{BuildContexts, ContextError};
use crate::command_errors::not_on_a_witness;
use crate::command_support::{COMMAND_TIMEOUT, no_quorum};
use crate::member_call::{Acknowledged, MemberCall, RawBytes, call};
use anyhow::ensure;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_app_data::context_files::has_hash;
use thermidor_host::ticks::within;
use thermidor_model::apply::CONTEXT_MAX_BYTES;
use thermidor_model::base64_bytes::SharedBytes;
use thermidor_model::spec::HomeSpec;
use thermidor_model::state::Role;
use thermidor_model::{NodeId, State};
use thermidor_raft::Node;
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

/// How much is sent at once. Other responses share the connection, and wait behind one part at most.
const PART_BYTES: usize = 32 << 10;

const PART_TIMEOUT: Duration = Duration::from_secs(10);

/// How long another radiator may take to fetch and store one context.
const HOLD_TIMEOUT: Duration = Duration::from_secs(120);

/// How long `apply` waits for the remaining radiators once enough have its contexts. Any of them may be the one on which
/// the home is rescued.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(3);

/// Requests a part of a context. The response is `PART_BYTES` of the file, or fewer at its end.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadContext {
    Part { hash: String, offset: u64 },
}

impl MemberCall for ReadContext {
    const NAME: &'static str = "build-context";
    type Response = RawBytes;
}

/// Asks a radiator to store a context. The response comes once the context is on the disk.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HoldContext {
    Hold { hash: String },
}

impl MemberCall for HoldContext {
    const NAME: &'static str = "build-context";
    type Response = Acknowledged;
}

/// The other radiators: `first`, then those that are on.
fn other_radiators(node: &Node, first: Option<NodeId>) -> Vec<NodeId> {
    let state = node.state().borrow();
    let mut others: Vec<_> = state.radiators().filter(|(id, _)| **id != node.id()).collect();
    others.sort_by_key(|(id, member)| (Some(**id) != first, member.off.is_some()));
    others.into_iter().map(|(id, _)| *id).collect()
}

/// Gets a context from the first radiator that has it undamaged.
pub(super) async fn download(node: &Node, hash: &str, first: Option<NodeId>) -> Option<Bytes> {
    for from in other_radiators(node, first) {
        match download_from(node, from, hash).await {
            Ok(bytes) => return Some(bytes),
            Err(e) => tracing::debug!(from, hash, "can't get a build context: {e:#}"),
        }
    }
    None
}

async fn download_from(node: &Node, from: NodeId, hash: &str) -> anyhow::Result<Bytes> {
    let mut bytes: Vec<u8> = Vec::new();
    loop {
        let request = ReadContext::Part { hash: hash.to_owned(), offset: bytes.len() as u64 };
        let RawBytes(part) = call(node, from, &request, PART_TIMEOUT).await?;
        bytes.extend_from_slice(&part);
        ensure!(bytes.len() <= CONTEXT_MAX_BYTES, "its copy is too large");
        if part.len() < PART_BYTES {
            ensure!(has_hash(&bytes, hash), "its copy is damaged");
            return Ok(Bytes::from(bytes));
        }
    }
}

/// Has a radiator store these contexts.
async fn request_holds(node: Node, by: NodeId, hashes: BTreeSet<String>) -> (NodeId, anyhow::Result<()>) {
    for hash in hashes {
        if let Err(e) = call(&node, by, &HoldContext::Hold { hash }, HOLD_TIMEOUT).await {
            return (by, Err(e.into()));
        }
    }
    (by, Ok(()))
}

impl BuildContexts {
    fn is_witness(&self) -> bool {
        self.node.identity().own.role == Role::Witness
    }

    /// Gives another radiator a part of a context.
    pub async fn handle_read(&self, request: ReadContext) -> Result<RawBytes, ContextError> {
        if self.is_witness() {
            return Err(ContextError::OnAWitness);
        }

        let ReadContext::Part { hash, offset } = request;
        let files = self.files.clone();
        let read = spawn_blocking(move || files.read_part(&hash, offset, PART_BYTES)).await;
        let read = read.map_err(|e| ContextError::Unreadable(e.to_string()))?;
        read.map(|part| RawBytes(part.into())).map_err(|e| ContextError::Unreadable(e.to_string()))
    }

    /// Stores a context that another radiator has.
    pub async fn handle_hold(
        &self,
        from: NodeId,
        request: HoldContext,
    ) -> Result<Acknowledged, ContextError> {
        if self.is_witness() {
            return Err(ContextError::OnAWitness);
        }
        let HoldContext::Hold { hash } = request;
        self.get(&hash, Some(from)).await?;
        Ok(Acknowledged)
    }

    /// Stores the contexts that `apply` has brought, and returns once enough radiators have those that are new to the home.
    pub async fn distribute(
        &self,
        state: &State,
        spec: &HomeSpec,
        brought: BTreeMap<String, SharedBytes>,
    ) -> Result<(), CommandError> {
        let in_use: BTreeSet<String> = state.used_context_files().into_iter().map(|(_, hash)| hash).collect();
        let mut new = BTreeSet::new();
        for (service, hash) in state.context_files_of(spec) {
            if self.is_witness() {
                return Err(not_on_a_witness());
            }

            let is_new = !in_use.contains(&hash);
            let refused =
                |reason: String| CommandError::new(format!("the build context of {service} {reason}"));
            if let Some(bytes) = brought.get(&hash) {
                if bytes.len() > CONTEXT_MAX_BYTES {
                    return Err(refused(format!("has more than {CONTEXT_MAX_BYTES} bytes")));
                }
                let written = self.write(&hash, Bytes::copy_from_slice(bytes)).await;
                written.map_err(|e| refused(format!("can't be stored: {e}")))?;
            } else if is_new && self.read(&hash).await.is_none() {
                return Err(refused("has not arrived".to_owned()).with_hint("run the command again"));
            }

            if is_new {
                new.insert(hash);
            }
        }
        if new.is_empty() { Ok(()) } else { self.spread(state, new).await }
    }

    async fn spread(&self, state: &State, hashes: BTreeSet<String>) -> Result<(), CommandError> {
        let node = &self.node;
        let voters = node.leadership().borrow().voters.clone();
        let mut requests = FuturesUnordered::new();
        for other in other_radiators(node, None) {
            requests.push(request_holds(node.clone(), other, hashes.clone()));
        }

        let mut holders = BTreeSet::from([node.id()]);
        let mut failures: Vec<String> = Vec::new();
        while !state.are_enough_context_holders(&voters, &holders) {
            match requests.next().await {
                Some((other, Ok(()))) => {
                    holders.insert(other);
                }
                Some((other, Err(e))) => failures.push(format!("{}: {e:#}", state.name_of(other))),
                None => return Err(too_few_holders(node, &failures).await),
            }
        }

        let deadline = within(STRAGGLER_TIMEOUT);
        while let Ok(Some(_)) = timeout_at(deadline, requests.next()).await {}
        Ok(())
    }
}

async fn too_few_holders(node: &Node, failures: &[String]) -> CommandError {
    if node.current_state(within(COMMAND_TIMEOUT)).await.is_err() {
        return no_quorum(node);
    }
    let text = format!(
        "too few radiators have stored the new build context ({}); nothing was changed",
        failures.join("; ")
    );
    CommandError::new(text).with_hint(
        "switch them on, and run the command again. For one that stays away, first run \
         `thermidor off RADIATOR --power-off`",
    )
}
