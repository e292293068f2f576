//! Detects the changes of the state that may affect what runs where. It ignores those that come in bursts and give most
//! loops nothing to do: secrets, accounts, build contexts, and records of backups and energy.

use std::sync::Arc;
use thermidor_model::State;
use thermidor_raft::StateWatch;
use tokio::sync::watch::error::RecvError;

/// Waits until what is to run, or where, may differ from `seen`. Fails if the daemon is ending.
pub(super) async fn placement_changed(state: &mut StateWatch, seen: &State) -> Result<(), RecvError> {
    state.wait_for(|now| !std::ptr::eq(Arc::as_ptr(now), seen) && !is_placed_alike(now, seen)).await?;
    Ok(())
}

/// Every field is named, so that a new one does not compile until it is compared or left out.
fn is_placed_alike(a: &State, b: &State) -> bool {
    macro_rules! alike {
        (compared: $($field:ident),+; left_out: $($other:ident),+) => {{
            let State { $($field,)+ $($other: _,)+ } = a;
            $(*$field == b.$field)&&+
        }};
    }
    // `next_event` stands for `events`. What a container gets of the others reaches `reconcile` through the listing of
    // the containers, which follows every change.
    alike! {
        compared: next_event, services, volumes, address, members, restores, overrides, declared, version,
            format, home, generation, generation_ms, newer_generation, timing, authority_pem, keys, next_node, tokens,
            retired_epochs, removed_images, spare_images, former_replicas, restores_begun, host_folders,
            part_versions, updates, unrestored, friends, parted, pairing, kit, kit_change, backup_folders, rewound,
            gateway_offer, volume_branches, backup_checks, completed_services, rescued_replicas, tie_round;
        left_out: applied_ms, problems, outbox, reviews, events, memory, notified, once, secrets, mail_accounts, mail, contexts, backups, energy, web_auto_update,
            backup_days, kept_backups, page, acme_account, mail_certificates, void_heads, time_zone, inherited_heating,
            has_warned_of_assistant, last_runs, repeated_jobs, lease_extension, tie_rounds_opened, site_records
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use thermidor_model::Command;
    use thermidor_model::event::RadiatorEvent;
    use thermidor_model::state::Sealed;
    use thermidor_model::testing::{box_volume, done, mail, serving_home};
    use tokio::sync::watch;

    #[test]
    fn a_secret_ends_no_wait_but_what_the_planner_reads_does() {
        let seen = serving_home(3, 1);
        let ends_wait = |change: fn(&mut State)| {
            let mut now = seen.clone();
            change(&mut now);
            assert!(now != seen);
            let (_sender, state) = watch::channel(Arc::new(now));
            placement_changed(&mut state.into(), &seen).map(|it| it.is_ok()).now_or_never() == Some(true)
        };

        assert!(!ends_wait(|state| {
            let sealed = Some(Sealed { nonce: [0; 12], bytes: vec![1], key: state.keys.sealed_under });
            done(state, Command::SetSecret { name: "token".into(), sealed });
        }));
        assert!(ends_wait(|state| {
            done(state, Command::Record { fact: Box::new(RadiatorEvent::RootCertificateCreated.into()) });
        }));
        assert!(ends_wait(|state| state.authority_pem.push('x')));
        assert!(ends_wait(|state| state.services.get_mut(&mail()).unwrap().requested_move = Some(2)));
        assert!(ends_wait(|state| state.volumes.get_mut(&box_volume()).unwrap().epoch += 1));
        assert!(ends_wait(|state| state.address.epoch += 1));
        assert!(ends_wait(|state| state.members.clear()));
        assert!(ends_wait(|state| state.declared = None));
    }

    #[test]
    fn the_state_that_was_seen_is_not_compared_with_itself() {
        let mut unequal_to_itself = serving_home(3, 1);
        unequal_to_itself.overrides.targets_c.insert("salon".parse().unwrap(), f64::NAN);
        let seen = Arc::new(unequal_to_itself);
        let (_sender, state) = watch::channel(seen.clone());
        assert_eq!(placement_changed(&mut state.into(), &seen).map(|it| it.is_ok()).now_or_never(), None);
    }
}
