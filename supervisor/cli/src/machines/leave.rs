//! `thermidor leave`: removes a member for good, also one that was stolen.

use crate::console::question::ensure_confirmed;
use std::collections::BTreeMap;
use thermidor_api::status::RemovedStolenRadiator;
use thermidor_api::{CommandError, client, refusal, request};
use thermidor_host::paths::Paths;
use thermidor_model::friends::{KIT_SECRET, OLD_KIT_SECRET};
use thermidor_model::{NodeId, ProblemCode, RadiatorName, State};
use thermidor_raft::Refusal;

pub fn leave(paths: &Paths, radiator: Option<RadiatorName>, yes: bool) -> Result<(), CommandError> {
    // If the daemon does not answer, the removal fails too, and says why.
    let state = client::call(paths, request::State);
    let (radiator, state) = match radiator {
        Some(radiator) => (radiator, state.ok()),
        None => {
            let node = thermidor_raft::Identity::load(&paths.data)?.node();
            let state = state?;
            (own_name(&state, node)?, Some(state))
        }
    };

    // Nobody is asked about what is refused anyway.
    if let Some(refused) = refused_by_home(paths) {
        return Err(refused);
    }

    warn_of_last_copies(state.as_ref(), &radiator);
    if !yes && state.as_ref().is_none_or(|state| may_leave(state, &radiator)) {
        eprintln!(
            "{radiator} leaves the home for good: its copies of volumes no longer count, and to return, it must join \
             again."
        );
        let hint = format!(
            "`thermidor leave {radiator} --yes` removes it, and `thermidor off {radiator}` switches it off for a while"
        );
        ensure_confirmed("Remove it?", Some(&hint))?;
    }

    if let Err(error) = client::call(paths, request::Leave { radiator: radiator.clone() }) {
        if error.code != ProblemCode::LastMember {
            return Err(error);
        }
        return Err(error.with_hint(
            "`thermidor init HOME --start-over` creates a new home on this machine, and `thermidor join --start-over` joins \
             another one. Both keep the old data aside",
        ));
    }
    eprintln!("{radiator} has left the home. To add it again, run `thermidor invite` on a member.");
    Ok(())
}

/// Returns the error to show if the home refuses this machine.
fn refused_by_home(paths: &Paths) -> Option<CommandError> {
    match client::call(paths, request::Status) {
        Ok(home) => home.refused.as_deref().map(refusal::error),
        Err(_) => refusal::recorded(paths),
    }
}

/// Returns false if the home is certain to refuse the removal: the radiator is unknown, or the last member.
fn may_leave(state: &State, radiator: &RadiatorName) -> bool {
    state.node(radiator).is_some() && state.members.len() > 1
}

/// Warns before a radiator leaves with one of the last complete copies of some data.
fn warn_of_last_copies(state: Option<&State>, radiator: &RadiatorName) {
    let Some(state) = state else { return };
    let Some(node) = state.node(radiator) else { return };
    last_copies(state, node).iter().for_each(|warning| eprintln!("warning: {warning}"));
}

/// Returns warnings that name the volumes with at most one complete copy once a member is gone, and who has that copy.
fn last_copies(state: &State, node: NodeId) -> Vec<String> {
    let mut volumes: BTreeMap<Option<String>, Vec<&str>> = BTreeMap::new();
    for (name, volume) in &state.volumes {
        // A volume that is declared with one replica has no more copies at any time.
        let is_concerned = volume.in_sync.contains(&node) || volume.replicas_wanted > 1;
        let is_empty = volume.in_sync.is_empty() || state.is_empty_on(volume, node);
        if volume.driver.is_folder() || is_empty || !is_concerned {
            continue;
        }
        let mut remaining = volume.in_sync.iter().filter(|holder| **holder != node);
        if let (keeper, None) = (remaining.next(), remaining.next()) {
            volumes.entry(keeper.map(|holder| state.name_of(*holder))).or_default().push(name.as_str());
        }
    }

    let gone = state.name_of(node);
    let warning = |(keeper, volumes): (&Option<String>, &Vec<&str>)| {
        let volumes = volumes.join(", ");
        match keeper {
            Some(keeper) => format!(
                "without {gone}, only {keeper} has a complete copy of {volumes}: if {keeper} fails then, what no \
                 backup has is lost. `thermidor volume ls` shows when another radiator has one"
            ),
            None => format!("without {gone}, no radiator has a complete copy of {volumes}"),
        }
    };
    volumes.iter().map(warning).collect()
}

/// Removes a stolen radiator, replaces the keys that are on its disk, and lists what the thief can read.
pub fn stolen(paths: &Paths, radiator: RadiatorName) -> Result<(), CommandError> {
    warn_of_last_copies(client::call(paths, request::State).ok().as_ref(), &radiator);
    let done: RemovedStolenRadiator =
        client::call(paths, request::LeaveStolen { radiator: radiator.clone() })?;

    eprintln!(
        "{radiator} was removed from the home. The home has a new certificate authority and a new home key."
    );
    if done.sealed_anew {
        eprintln!("The secrets are sealed under the new home key.")
    } else {
        eprintln!(
            "The secrets are still sealed under the old home key, until a second radiator has the new one."
        )
    }
    if !done.waits_for.is_empty() {
        let names = done.waits_for.join(", ");
        eprintln!("Without the new keys until they are switched on: {names}. `thermidor status` shows them.");
    }
    eprintln!(
        "Join tokens from before are invalid. Mail programs ask once whether to trust the new certificate."
    );

    eprintln!("The thief can read what is on {radiator}'s disk: its replicas of volumes,");
    let (kits, secrets): (Vec<_>, Vec<_>) =
        done.secrets.iter().partition(|name| [KIT_SECRET, OLD_KIT_SECRET].contains(&name.as_str()));
    if secrets.is_empty() {
        eprintln!("but no passwords, because none are set as secrets.")
    } else {
        eprintln!(
            "and these secrets. Change each where it is used, then here with `thermidor secret set NAME`:"
        );
        secrets.iter().for_each(|name| println!("  {name}"));
    }

    if !kits.is_empty() {
        eprintln!(
            "The thief has the recovery kit, which opens your backups. Run `thermidor kit replace` for:"
        );
        kits.iter().for_each(|name| println!("  {name}"));
    }
    if !done.variables_of.is_empty() {
        eprintln!(
            "The thief also has the variables of {}. Change each password among them where it is used, then in its \
             env file, and run `thermidor apply`. A witness has only those that an earlier version applied.",
            done.variables_of.join(", ")
        );
    }
    Ok(())
}

/// This member's name, as the home knows it.
fn own_name(state: &State, node: NodeId) -> Result<RadiatorName, CommandError> {
    let member = state.members.get(&node);
    member.map(|m| m.name.clone()).ok_or_else(|| refusal::error(&Refusal::Left.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{box_volume, serving_home};

    #[test]
    fn leaving_names_who_keeps_the_last_complete_copy() {
        let mut state = serving_home(3, 1);
        assert_eq!(last_copies(&state, 3), Vec::<String>::new(), "two are left");
        let mut in_sync = |nodes: &[NodeId]| {
            state.volumes.get_mut(&box_volume()).unwrap().in_sync = nodes.iter().copied().collect();
            last_copies(&state, 3)
        };
        let one = in_sync(&[1, 3]);
        assert!(one.len() == 1 && one[0].contains("only salon has a complete copy of box"), "{one:?}");
        assert_eq!(in_sync(&[1]), one, "the copy on cave was not complete");
        assert_eq!(in_sync(&[3]), ["without cave, no radiator has a complete copy of box"]);
        assert_eq!(in_sync(&[]), Vec::<String>::new(), "it has no data yet");
        let volume = state.volumes.get_mut(&box_volume()).unwrap();
        volume.epoch = 0;
        volume.in_sync = [3].into();
        assert_eq!(last_copies(&state, 3), Vec::<String>::new(), "it was never attached");
    }
}
