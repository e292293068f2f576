//! `thermidor exec`: hands over to the engine's own client, which knows terminals and signals.

use super::arguments::refused;
use super::checks::own_engine;
use clap::Args;
use std::io::{IsTerminal, stdin, stdout};
use std::os::unix::process::CommandExt;
use std::process::Command;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::Identity;
use thermidor_services::docker::{Engine, EngineConfig, podman_socket};

#[derive(Debug, Args)]
pub struct ExecArgs {
    /// Name of the service, or APP/PART.
    #[arg(value_name = "SERVICE")]
    target: String,
    /// User to run it as; the container's own if omitted.
    #[arg(long, short)]
    user: Option<String>,
    /// The program and its arguments.
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    words: Vec<String>,
}

/// Returns only if the client can't be run.
pub fn main(paths: &Paths, args: &ExecArgs) -> Result<(), CommandError> {
    let state: State = client::ask(paths, request::State)?;
    let identity = Identity::load(&paths.data).map_err(refused)?;
    let (service, part) = find_here(&state, identity.own.node, &args.target)?;
    let engine =
        Engine::new(EngineConfig::new(identity.own.home.to_string(), &paths.data)).map_err(refused)?;
    let container = match part {
        Some(part) => engine.part_container(&service, &part),
        None => engine.container(&service),
    };
    let mut command = engine_client();
    // A terminal would change the bytes of a dump that goes through a pipe.
    command.args(["exec", if stdin().is_terminal() && stdout().is_terminal() { "-it" } else { "-i" }]);
    command.args(args.user.iter().map(|user| format!("--user={user}"))).arg(container).args(&args.words);
    let why = command.exec();
    Err(no_client(&command, &why))
}

/// `docker` or `podman`, for the engine that the daemon uses.
pub fn engine_client() -> Command {
    let socket = own_engine();
    let mut command =
        Command::new(if podman_socket().as_ref() == Some(&socket) { "podman" } else { "docker" });
    command.env("DOCKER_HOST", format!("unix://{}", socket.display())).env_remove("DOCKER_CONTEXT");
    command
}

pub fn no_client(command: &Command, why: &std::io::Error) -> CommandError {
    CommandError::new(format!("can't run `{}`: {why}", command.get_program().display()))
        .with_hint("install the engine's command line client on this radiator")
}

/// The service and the part that are meant, if they are active on this radiator. An app's only part need not be named.
fn find_here(
    state: &State,
    node: NodeId,
    target: &str,
) -> Result<(ServiceName, Option<String>), CommandError> {
    let (name, part) = target.split_once('/').map_or((target, None), |(app, part)| (app, Some(part)));
    let name = ServiceName::new(name).map_err(refused)?;
    let service =
        state.services.get(&name).ok_or_else(|| CommandError::from(state.unknown_service(&name)))?;
    let app = state.spec().and_then(|spec| spec.services.get(&name)?.app.as_deref());
    let parts: Vec<&str> = app.iter().flat_map(|app| app.parts.keys()).map(String::as_str).collect();
    let part = match (part, parts.as_slice()) {
        (None, []) => None,
        (None, [only]) => Some(*only),
        (Some(part), _) if parts.contains(&part) => Some(part),
        (Some(_), []) => {
            let hint = format!("run `thermidor exec {name} -- COMMAND`");
            return Err(refused(format!("{name} has no parts")).with_hint(hint));
        }
        _ => {
            let text = format!("`{target}` names no part: the parts of {name} are {}", parts.join(", "));
            return Err(refused(text).with_hint(format!("run `thermidor exec {name}/PART -- COMMAND`")));
        }
    };
    match service.active {
        Some(active) if active == node => Ok((name, part.map(String::from))),
        Some(active) => {
            let radiator = state.name_of(active);
            Err(refused(format!("{name} runs on {radiator}"))
                .with_hint(format!("run this command on {radiator}")))
        }
        None => Err(refused(format!("{name} is not running on any radiator"))
            .with_hint(format!("see `thermidor explain {name}`"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{AppSpec, PartSpec};
    use thermidor_model::testing::{mail, serving_home};

    /// `mail` is active on member 1, as an app if it has parts.
    fn home(parts: &[&str]) -> State {
        let mut state = serving_home(3, 1);
        let app = AppSpec {
            parts: parts.iter().map(|name| (String::from(*name), PartSpec::default())).collect(),
            ..AppSpec::default()
        };
        let declared = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        declared.app = (!parts.is_empty()).then(|| Box::new(app));
        state
    }

    #[test]
    fn a_part_is_named_unless_it_is_the_only_one() {
        let part = |parts: &[&str], target: &str| {
            find_here(&home(parts), 1, target).map(|(_, part)| part).map_err(|e| e.text)
        };
        assert_eq!(part(&[], "mail"), Ok(None));
        assert_eq!(part(&["web"], "mail"), Ok(Some("web".to_owned())));
        assert_eq!(part(&["db", "web"], "mail/db"), Ok(Some("db".to_owned())));
        assert_eq!(part(&[], "mail/db").unwrap_err(), "mail has no parts");
        for target in ["mail", "mail/php"] {
            let expected = format!("`{target}` names no part: the parts of mail are db, web");
            assert_eq!(part(&["db", "web"], target).unwrap_err(), expected);
        }
    }

    #[test]
    fn another_radiator_says_where_to_run_it() {
        let state = home(&["web"]);
        let hint = find_here(&state, 2, "mail/web").unwrap_err().hint;
        assert_eq!(hint, Some(format!("run this command on {}", state.name_of(1))));
    }
}
