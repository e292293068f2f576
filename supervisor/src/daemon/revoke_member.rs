//! `leave --stolen`: removes the radiator from the home, then replaces the keys that are on its disk.

use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::status::{RemovedStolenRadiator, VERSION, members_without_keys};
use thermidor_host::ticks::within;
use thermidor_model::mail::certificates::ACME_SECRET_PREFIX;
use thermidor_model::mail::dkim::DKIM_SECRET_PREFIX;
use thermidor_model::mail::own_certificate::OWN_SECRET_PREFIX;
use thermidor_model::site_dns::SITE_SECRET_PREFIX;
use thermidor_model::state::Role;
use thermidor_model::{Command, NodeId, Outcome, Proposal, RadiatorName, State};
use thermidor_radiator::command_support::{COMMAND_TIMEOUT, member};
use thermidor_radiator::leader::Leader;
use thermidor_raft::Node;

/// How long the command waits until the secrets are sealed again. The sealing continues without it.
const SEALING_TIMEOUT: Duration = Duration::from_secs(20);

/// Removes a stolen radiator and replaces the keys. It does nothing if a later step would be refused, and can be run
/// again after an interruption.
pub(super) async fn leave_stolen(
    leader: &Leader,
    node: &Node,
    state: &State,
    radiator: &RadiatorName,
) -> Result<RemovedStolenRadiator, CommandError> {
    let identity = node.identity();
    if identity.own.role == Role::Witness {
        return Err(CommandError::advised("a witness holds no keys", ": ", "run this on a radiator"));
    }

    let stolen = stolen_member(state, radiator)?;
    if stolen == Some(node.id()) {
        return Err(CommandError::advised(
            format!("this is {radiator}"),
            ": ",
            "run this on a radiator that you still have",
        ));
    }
    check_steps(state, stolen)?;

    // The report lists what the thief can read and the home does not replace by itself.
    let is_replaced_by_home = |name: &str| {
        [DKIM_SECRET_PREFIX, ACME_SECRET_PREFIX, OWN_SECRET_PREFIX, SITE_SECRET_PREFIX]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    let secrets = state.secret_names().filter(|name| !is_replaced_by_home(name)).cloned().collect();
    let services = state.spec().into_iter().flat_map(|spec| &spec.services);
    let variables_of =
        services.filter(|(_, it)| it.has_variables()).map(|(name, _)| name.to_string()).collect();

    if let Some(id) = stolen {
        leader.request_removal(id).await?;
    }
    let changed = node.change_keys(within(COMMAND_TIMEOUT)).await;
    let number = changed.map_err(|e| {
        CommandError::advised(
            format!("{radiator} has left the home, but the home's keys are not replaced yet: {e}"),
            ". ",
            format!("run `thermidor leave {radiator} --stolen` again"),
        )
    })?;

    let mut states = node.state();
    let sealed = states.wait_for(|s| s.keys.number >= number && !s.keys.is_rotating_keys());
    let sealed_anew = tokio::time::timeout(SEALING_TIMEOUT, sealed).await.is_ok_and(|s| s.is_ok());
    let waits_for = members_without_keys(&node.state().borrow());
    Ok(RemovedStolenRadiator { version: VERSION, secrets, variables_of, waits_for, sealed_anew })
}

/// Returns the stolen member, or `None` if it has left already and only the keys are still to be replaced.
fn stolen_member(state: &State, radiator: &RadiatorName) -> Result<Option<NodeId>, CommandError> {
    match state.node(radiator) {
        None if state.has_left(radiator) => Ok(None),
        _ => member(state, radiator).map(Some),
    }
}

/// Checks that both the removal and the change of keys would be accepted.
fn check_steps(state: &State, stolen: Option<NodeId>) -> Result<(), CommandError> {
    let mut after = state.clone();
    let change = Command::ChangeKeys {
        number_was: state.keys.number,
        authority_pem: state.authority_pem.clone(),
        home_key_hash: String::new(),
    };
    let leave = stolen.map(|node| Command::Leave { node });

    for command in leave.into_iter().chain([change]) {
        if let Outcome::Refused(refusal) = after.apply(&Proposal { at_ms: 0, command }) {
            return Err(refusal.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{flood, joined};

    #[test]
    fn a_removal_that_would_fail_half_way_is_refused_at_the_start() {
        let mut state = joined(3);
        let [bureau, cave, nobody] = ["bureau", "cave", "nobody"].map(|n| RadiatorName::new(n).unwrap());
        assert!(stolen_member(&state, &nobody).unwrap_err().to_string().contains("thermidor radiator ls"));
        assert_eq!(stolen_member(&state, &bureau).unwrap(), Some(2));

        let unknown = check_steps(&state, Some(2)).unwrap_err();
        assert!(unknown.to_string().contains("switch it on"), "{unknown}");
        for node in [1, 3] {
            let pin = Command::PinKey { node, key: format!("key {node}") };
            state.apply(&Proposal { at_ms: 0, command: pin });
        }
        check_steps(&state, Some(2)).unwrap();

        // A plain `leave` was run first.
        state.apply(&Proposal { at_ms: 0, command: Command::Leave { node: 2 } });
        flood(&mut state);
        assert_eq!(stolen_member(&state, &bureau).unwrap(), None);
        assert_eq!(stolen_member(&state, &cave).unwrap(), Some(3));
        check_steps(&state, None).unwrap();
    }
}
