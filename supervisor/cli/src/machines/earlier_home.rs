//! `join` and `init` on a machine that has an identity already: whether that still counts, and replacing it.

use super::listen_address::{save_address, saved_address};
use super::system::stop::end_containers;
use crate::arguments::{name_here, refused, runtime};
use crate::console::question::ensure_confirmed;
use crate::every_day::checks::{own_engine, print_step};
use anyhow::Context;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, refusal, request};
use thermidor_host::paths::{HOME_PORT, Paths};
use thermidor_machine::membership;
use thermidor_machine::membership::Preparation;
use thermidor_model::name::HomeName;
use thermidor_model::state::Role;
use thermidor_model::{RadiatorName, State};
use thermidor_raft::{Identity, last_known_name};
use thermidor_services::docker::{Engine, EngineConfig};

/// What this machine knows about its place in the home that it has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalMembership {
    /// A majority of its home answers it.
    Member,
    /// Its home refuses it, for this reason.
    Refused(String),
    /// Its daemon does not run, or reaches no majority.
    Unknown,
}

/// The membership that a machine has before the command.
pub struct EarlierHome {
    pub membership: LocalMembership,
    pub listen: Option<SocketAddr>,
    name: Option<RadiatorName>,
}

impl EarlierHome {
    /// Returns `None` if the machine has no identity.
    pub fn of(paths: &Paths) -> Result<Option<Self>, CommandError> {
        membership::finish(paths).map_err(not_replaced)?;
        if !Identity::exists(&paths.data) {
            return Ok(None);
        }

        let membership = match client::call(paths, request::Status) {
            Ok(HomeStatus { refused: Some(reason), .. }) => LocalMembership::Refused(reason),
            Ok(home) if home.outlived.as_ref().is_some_and(|newer| newer.stands_down) => {
                LocalMembership::Refused(thermidor_raft::Refusal::Outdated.to_string())
            }
            Ok(home) if home.quorum => LocalMembership::Member,
            Ok(_) => LocalMembership::Unknown,
            Err(_) => refusal::reason(paths).map_or(LocalMembership::Unknown, LocalMembership::Refused),
        };

        // Damaged files are no reason to refuse a new beginning, because the name and the address have defaults.
        let usual = || Some((Identity::load(&paths.data).ok()?.own.advertise_ip, HOME_PORT).into());
        let name = last_known_name(&paths.data).ok().flatten();
        Ok(Some(Self { membership, listen: saved_address(paths).or_else(usual), name }))
    }

    pub fn is_refused(&self) -> bool {
        matches!(self.membership, LocalMembership::Refused(_))
    }
}

/// Warns of what ends with the home that this machine gives up, and asks for confirmation.
pub fn confirm_start_over(paths: &Paths, yes: bool) -> Result<(), CommandError> {
    // Without a daemon nothing is known here, and nothing runs.
    let Ok(state) = client::call(paths, request::State) else { return Ok(()) };
    let losses = losses(&state);
    losses.iter().for_each(|loss| eprintln!("warning: {loss}"));
    if !losses.is_empty() && !yes {
        ensure_confirmed("Start over?", None)?;
    }
    Ok(())
}

fn losses(state: &State) -> Vec<String> {
    let services: Vec<&str> = state.services.keys().map(|name| name.as_str()).collect();
    let friends: Vec<&str> = state.friends.keys().map(|name| name.as_str()).collect();
    let mut losses = Vec::new();
    if !services.is_empty() {
        losses.push(format!(
            "these services end here, and another home does not use their data: {}",
            services.join(", ")
        ));
    }
    if !friends.is_empty() {
        losses.push(format!(
            "these friends can no longer reach the backups that they keep here: {}. This home's own backups then open \
             only with its recovery kit, which `thermidor kit print` prints now",
            friends.join(", ")
        ));
    }
    losses
}

/// Returns the name that was given, or else the name that the machine had, or else its host name.
pub fn choose_name(
    given: Option<RadiatorName>,
    earlier: Option<&EarlierHome>,
) -> Result<RadiatorName, CommandError> {
    name_here(given.or_else(|| earlier?.name.clone()))
}

fn not_replaced(error: anyhow::Error) -> CommandError {
    refused(error).with_hint(
        "the new identity is stored, and the next start of the units takes it: run `systemctl restart thermidor \
         thermidor-guard thermidor-ingress`, or reboot",
    )
}

/// Has `create` store a new identity in a folder, and makes it this machine's. Until that has succeeded, an earlier one
/// stays as it is. Returns whether a daemon will start with it by itself.
pub fn take_identity(
    paths: &Paths,
    listen: SocketAddr,
    has_earlier: bool,
    create: impl FnOnce(&Path) -> Result<(), CommandError>,
) -> Result<bool, CommandError> {
    if !has_earlier {
        paths.create().with_context(|| format!("can't create {}", paths.data.display()))?;
        let awaited = crate::machines::waiting_daemon::daemon_is_waiting(paths);
        save_address(&paths.data, listen)?;
        create(&paths.data)?;
        return Ok(awaited);
    }

    let preparation = Preparation::begin(paths).map_err(refused)?;
    let units_run = preparation.units_run;
    save_address(preparation.dir(), listen)?;
    create(preparation.dir())?;

    let earlier_home = home_with_containers(&paths.data);
    let is_another_home = earlier_home != home_with_containers(preparation.dir());
    let former = preparation.finish().map_err(not_replaced)?;

    // The daemon looks after the containers of its own home's name, and sees no others.
    if is_another_home
        && let Some(home) = earlier_home
        && let Err(e) = remove_containers_of(&home, &former.dir())
    {
        eprintln!(
            "warning: can't remove the containers and networks of {home}; `docker ps --all` and `docker network ls` \
             list them: {e}"
        );
    }

    print_step(&format!("the earlier identity and log are kept in {}", former.dir().display()));
    let volumes = former.volumes().map_err(refused)?;
    if !volumes.is_empty() {
        let names: Vec<&str> = volumes.iter().map(|volume| volume.as_str()).collect();
        print_step(&format!(
            "the earlier data of {} is in {}",
            names.join(", "),
            former.volumes_dir().display()
        ));
        eprintln!(
            "  The same home may reuse it for a new replica. Otherwise it stays there until you delete it."
        );
    }
    Ok(units_run)
}

/// Returns the home of the identity in this folder, unless the identity is a witness's or can't be read.
fn home_with_containers(data: &Path) -> Option<HomeName> {
    let identity = Identity::load(data).ok()?;
    (identity.own.role != Role::Witness).then(|| identity.own.home.clone())
}

/// Removes a home's containers and networks. A container with data of its own stays, and so does its network.
fn remove_containers_of(home: &HomeName, data: &Path) -> Result<(), CommandError> {
    let socket = own_engine();
    if !socket.exists() {
        return Ok(());
    }

    let config = EngineConfig { socket, ..EngineConfig::new(home.to_string(), data) };
    let removed = runtime()?.block_on(async {
        let engine = Engine::new(config)?;
        end_containers(&engine).await?;
        engine.remove_networks_except(&BTreeSet::new()).await
    });
    removed.map_err(refused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;

    #[test]
    fn starting_over_names_the_services_that_end() {
        assert_eq!(losses(&State::default()), Vec::<String>::new(), "an `init` by mistake");
        let ends = "these services end here, and another home does not use their data: mail";
        assert_eq!(losses(&serving_home(1, 1)), [ends]);
    }
}
