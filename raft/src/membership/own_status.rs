//! Whether this member still belongs to its home.

use crate::node::{MemberStatus, Node};

/// Publishes when another member shows a higher generation, and when this member is no longer in the home.
pub(crate) async fn watch(node: Node) {
    let mut generation = node.pool().generation();
    let mut expelled = node.pool().expelled();
    let mut state = node.state();
    loop {
        let highest = *generation.borrow_and_update();
        let is_expelled = *expelled.borrow_and_update();
        let has_left = {
            let state = state.borrow_and_update();
            state.next_node > node.id() && !state.members.contains_key(&node.id())
        };

        node.0.member_status.send_if_modified(|status| {
            let now = MemberStatus { seen_generation: highest, expelled: is_expelled || has_left, ..*status };
            let changed = now != *status;
            *status = now;
            changed
        });

        let change = async {
            tokio::select! {
                changed = generation.changed() => changed,
                changed = expelled.changed() => changed,
                changed = state.changed() => changed,
            }
        };
        if change.await.is_err() {
            return;
        }
    }
}
