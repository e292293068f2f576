//! `thermidor join`: makes this machine a member of a home.

use crate::api::{CommandError, Request, client};
use crate::cli::arguments::{listen_address, name_here, refused, runtime};
use crate::cli::leave::refused_by_home;
use crate::cli::{join_code, processes};
use crate::paths::Paths;
use clap::Args;
use std::time::{Duration, Instant};
use thermidor_model::{RadiatorName, State};
use thermidor_raft::{Identity, JoinError};

/// How long a new member may take to hear of the home's state.
const STATE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Token that `thermidor invite` printed on a radiator of the home. Without it, the home is looked for in the local
    /// network, and its code is asked for.
    token: Option<String>,
    /// Name of this radiator; the machine's host name if omitted.
    #[arg(long, value_name = "NAME")]
    radiator: Option<RadiatorName>,
    /// Address of this radiator in the home's network, with an optional port; detected if omitted.
    #[arg(long, value_name = "IP[:PORT]")]
    listen: Option<String>,
    /// Join as a witness, which only votes: it needs no Docker and gets no keys.
    #[arg(long)]
    witness: bool,
}

pub fn join(paths: &Paths, args: JoinArgs) -> Result<(), CommandError> {
    if Identity::exists(&paths.data) {
        return Err(refused_by_home(paths).unwrap_or_else(|| refused(JoinError::Already(paths.data.clone()))));
    }
    let radiator = name_here(args.radiator)?;
    let listen = listen_address(args.listen.as_deref())?;
    let token = args.token.map_or_else(join_code::token, Ok)?;
    paths.create().map_err(|e| CommandError::new(format!("can't create {}: {e}", paths.data.display())))?;
    let options = thermidor_raft::JoinOptions {
        data: paths.data.clone(),
        token,
        name: radiator.clone(),
        listen,
        advertise: Some(listen),
        witness: args.witness,
    };
    let awaited = processes::daemon_is_waiting(paths);
    processes::save_listen_address(paths, listen)?;
    let refused = |e| match refused(e) {
        same if same.text.contains("choose another name") => same.with_hint("`--radiator NAME` gives it one"),
        other => other,
    };
    runtime()?.block_on(thermidor_raft::join(&options)).map_err(refused)?;
    eprintln!("{radiator} has joined the home, at {listen}.");
    let words = processes::wait_for_daemon(paths, awaited, "see `thermidor status`").unwrap_or_else(|| {
        format!("It is running. Next: {}.", after_joining(paths, &radiator, args.witness))
    });
    eprintln!("{words}");
    Ok(())
}

/// What gives a new member something to do.
fn after_joining(paths: &Paths, radiator: &RadiatorName, witness: bool) -> String {
    let began = Instant::now();
    loop {
        // Its daemon first has to hear of the home's state, in which it is a member.
        match client::ask_for::<State>(paths, &Request::State) {
            Ok(state) if state.node(radiator).is_some() && !witness => return to_declare(&state, radiator),
            _ if witness || began.elapsed() > STATE_MAX => return "see `thermidor status`".into(),
            _ => std::thread::sleep(Duration::from_millis(200)),
        }
    }
}

/// What home.yaml lacks for a radiator to run services.
fn to_declare(state: &State, radiator: &RadiatorName) -> String {
    match state.spec() {
        None => "`thermidor add mail`, here or on another radiator, gives the home a mail server".into(),
        Some(spec) if spec.radiators.contains_key(radiator) => "see `thermidor status`".into(),
        Some(_) => format!(
            "add `{radiator}: {{ heats: room, power: 250 }}` to `radiators:` in home.yaml and run `thermidor apply \
             home.yaml`, so that it runs services"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;

    #[test]
    fn joining_names_what_home_yaml_lacks() {
        let (mut state, cave) = (serving_home(3, 1), "cave".parse().unwrap());
        assert_eq!(to_declare(&state, &cave), "see `thermidor status`");
        assert!(
            to_declare(&state, &"grenier".parse().unwrap())
                .contains("`grenier: { heats: room, power: 250 }`")
        );
        state.declared = None;
        assert!(to_declare(&state, &cave).contains("thermidor add mail"));
    }
}
