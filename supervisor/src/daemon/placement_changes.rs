//! Tells changes of what runs where from the other changes of the home's state: secrets, accounts, events and records of
//! backups give most loops nothing to do.

use std::sync::Arc;
use thermidor_model::State;
use tokio::sync::watch;

/// Waits until what is to run, or where, differs from `seen`. `false`: the daemon is ending.
pub(super) async fn placement_changed(state: &mut watch::Receiver<Arc<State>>, seen: &State) -> bool {
    state.wait_for(|now| !is_placed_alike(now, seen)).await.is_ok()
}

fn is_placed_alike(a: &State, b: &State) -> bool {
    a.services == b.services
        && a.volumes == b.volumes
        && a.address == b.address
        && a.members == b.members
        && a.restores == b.restores
        && a.overrides == b.overrides
        && a.spare_images == b.spare_images
        && (a.feature_level, a.generation, a.timing) == (b.feature_level, b.generation, b.timing)
        && a.outlived == b.outlived
        && a.declared == b.declared
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use thermidor_model::state::Weight;
    use thermidor_model::testing::{box_volume, mail, serving_home};
    use thermidor_model::{Command, Proposal};

    #[test]
    fn an_event_ends_no_wait_but_a_change_of_what_runs_where_does() {
        let seen = serving_home(3, 1);
        let ends_wait = |change: fn(&mut State)| {
            let mut now = seen.clone();
            change(&mut now);
            assert!(now != seen);
            let (_sender, mut state) = watch::channel(Arc::new(now));
            placement_changed(&mut state, &seen).now_or_never() == Some(true)
        };
        assert!(!ends_wait(|state| {
            let command = Command::Tell { weight: Weight::Mail, key: "key".into(), text: "said".into() };
            state.apply(&Proposal { at_ms: 1, command });
        }));
        assert!(ends_wait(|state| state.services.get_mut(&mail()).unwrap().wish = Some(2)));
        assert!(ends_wait(|state| state.volumes.get_mut(&box_volume()).unwrap().epoch += 1));
        assert!(ends_wait(|state| state.address.epoch += 1));
        assert!(ends_wait(|state| state.members.clear()));
        assert!(ends_wait(|state| state.declared = None));
    }
}
