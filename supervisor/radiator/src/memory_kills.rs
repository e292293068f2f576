//! Makes an event of a service that the kernel has killed for lack of memory. It is running again too soon to be a problem.

use crate::command_support::propose_command;
use crate::observed::SharedObserved;
use std::collections::BTreeMap;
use thermidor_model::Command;
use thermidor_model::state::Weight;
use thermidor_raft::Node;

/// Runs for as long as the daemon lives.
pub async fn run(node: Node, shared: SharedObserved) {
    let (mut changes, mut ran) = (shared.containers_changed.subscribe(), BTreeMap::new());
    while changes.changed().await.is_ok() {
        let mut killed = Vec::new();
        for (service, seen) in &shared.lock().containers {
            if ran.insert(service.clone(), seen.found.running) == Some(true)
                && !seen.found.running
                && seen.found.oom
            {
                killed.push(service.clone());
            }
        }
        for service in killed {
            let here = node.state().borrow().name_of(node.id());
            let text =
                format!("{service} has run out of memory on {here}, and was killed: raise its `mem_limit`");
            let tell = Command::Tell { weight: Weight::Mail, key: format!("memory/{service}"), text };
            if let Err(why) = propose_command(&node, tell).await {
                tracing::warn!(%service, "can't record that it has run out of memory: {}", why.text);
            }
        }
    }
}
