//! Seals and opens secrets with the home's keys, as far as this member holds them: a witness has none.

use anyhow::Context as _;
use thermidor_model::spec::SecretName;
use thermidor_model::state::{Sealed, State};
use thermidor_raft::Node;

/// Opens a secret. Returns `None` if it is not set, or can't be opened here, which is logged.
pub fn open_if_set(node: &Node, state: &State, name: &SecretName) -> Option<String> {
    if !state.secrets.contains_key(&name.0) {
        return None;
    }
    let opened = open_named(node, state, name);
    opened.inspect_err(|e| tracing::warn!("can't open the secret {}: {e:#}", name.0)).ok()
}

/// The number of the key that seals secrets now.
fn current_key_number(node: &Node) -> u64 {
    node.state().borrow().keys.sealed_under
}

pub fn seal(node: &Node, name: &str, value: &[u8]) -> anyhow::Result<Sealed> {
    Ok(node.identity().seal(current_key_number(node), name, value)?)
}

/// Secret bytes that are the same on every radiator of this home, until its keys are replaced.
pub fn derive(node: &Node, purpose: &str) -> anyhow::Result<[u8; 32]> {
    Ok(node.identity().derive(current_key_number(node), purpose)?)
}

pub fn open(node: &Node, name: &str, sealed: &Sealed) -> anyhow::Result<String> {
    let value = node.identity().open(name, sealed)?;
    String::from_utf8(value.to_vec()).context("the secret is not valid UTF-8 text")
}

/// The value of a secret that home.yaml names.
pub fn open_named(node: &Node, state: &State, SecretName(name): &SecretName) -> anyhow::Result<String> {
    let sealed = state.secrets.get(name).with_context(|| format!("run `thermidor secret set {name}`"))?;
    open(node, name, sealed)
}
