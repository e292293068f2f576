//! `thermidor exec` and `thermidor run APP`.

use super::attach;
use crate::arguments::{refused, runtime};
use crate::every_day::checks::own_engine;
use clap::Args;
use std::io::{IsTerminal, stdin, stdout};
use std::os::unix::process::CommandExt;
use std::process::Command;
use thermidor_api::command_stream::{CommandOrder, CommandPlace};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::{ServiceName, State};
use thermidor_raft::Identity;
use thermidor_services::docker::attached::UserCommand;
use thermidor_services::docker::{Engine, EngineConfig, podman_socket};

#[derive(Debug, Args)]
pub struct ExecArgs {
    /// Name of the service, or APP/PART.
    #[arg(value_name = "SERVICE")]
    target: String,
    #[command(flatten)]
    options: CommandOptions,
    /// The program and its arguments.
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    words: Vec<String>,
}

#[derive(Debug, Args)]
pub struct OneOffArgs {
    /// A service, or a part of an app; the app's name is enough if it has only one.
    #[arg(value_name = "APP/PART")]
    target: Option<String>,
    #[command(flatten)]
    options: CommandOptions,
    /// Program to run in place of the part's entrypoint.
    #[arg(long, value_name = "PROGRAM", requires = "target")]
    entrypoint: Option<String>,
    /// Neither start nor wait for the parts that it depends on.
    #[arg(long, requires = "target")]
    no_deps: bool,
    /// Accepted as in Compose; the container is always removed.
    #[arg(long = "rm", hide = true, requires = "target")]
    _remove: bool,
    /// The command and its arguments; the part's own if omitted.
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    words: Vec<String>,
}

impl OneOffArgs {
    pub fn is_given(&self) -> bool {
        self.target.is_some()
    }
}

#[derive(Debug, Args)]
struct CommandOptions {
    /// User to run it as; the container's own if omitted.
    #[arg(long, short, requires = "target")]
    user: Option<String>,
    /// Set a variable; without a value, pass on yours.
    #[arg(long, short, value_name = "NAME[=VALUE]", requires = "target")]
    env: Vec<String>,
    /// Folder in the container to run it in.
    #[arg(long, short, value_name = "DIR", requires = "target")]
    workdir: Option<String>,
    /// Give it no terminal, even if you are at one.
    #[arg(long, short = 'T', requires = "target")]
    no_tty: bool,
    /// Accepted as in Compose; the input is always passed on.
    #[arg(short = 'i', hide = true, requires = "target")]
    _interactive: bool,
    /// Accepted as in Compose; it gets a terminal if you are at one.
    #[arg(short = 't', hide = true, requires = "target")]
    _tty: bool,
}

impl CommandOptions {
    fn command(&self, words: &[String]) -> Result<UserCommand, CommandError> {
        let variable = |text: &String| match text.split_once('=') {
            Some(("", _)) => Err(refused("`--env` needs a name: write NAME=VALUE")),
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => match std::env::var(text) {
                Ok(value) => Ok((text.clone(), value)),
                Err(_) => Err(refused(format!("the variable {text} is not set"))
                    .with_hint(format!("write `--env {text}=VALUE`"))),
            },
        };
        Ok(UserCommand {
            argv: words.to_vec(),
            entrypoint: None,
            user: self.user.clone(),
            working_dir: self.workdir.clone(),
            environment: self.env.iter().map(variable).collect::<Result<_, _>>()?,
            // A terminal would change the bytes of a dump that goes through a pipe.
            has_terminal: !self.no_tty && stdin().is_terminal() && stdout().is_terminal(),
        })
    }
}

/// Runs `thermidor run APP`, and exits with the command's code.
pub fn one_off(paths: &Paths, args: &OneOffArgs) -> Result<(), CommandError> {
    let command = UserCommand { entrypoint: args.entrypoint.clone(), ..args.options.command(&args.words)? };
    let state: State = client::call(paths, request::State)?;
    let (service, part) = find_part(&state, args.target.as_deref().unwrap_or_default(), "run")?;
    // The entrypoint of a recipe would start a second server on the same files.
    if state.declared_service(&service).is_some_and(|spec| spec.recipe.is_some()) {
        let hint = format!("run `thermidor exec {service} -- COMMAND`");
        return Err(refused(format!("{service} is a recipe, which runs only one container")).with_hint(hint));
    }

    let place = CommandPlace::OneOff { with_dependencies: !args.no_deps };
    let jobs = match state.declared_app(&service).zip(part.as_deref()) {
        Some((app, part)) if !args.no_deps => app.jobs_before(part),
        _ => Default::default(),
    };
    for job in jobs {
        eprintln!("Running {service}/{job} first.");
        let order = CommandOrder {
            service: service.clone(),
            part: Some(job.clone()),
            place,
            command: UserCommand::default(),
        };
        let code = attach::run_aside(paths, order)?;
        if code != 0 {
            return Err(CommandError::new(format!("{service}/{job} has failed with code {code}"))
                .with_hint("`--no-deps` runs the command anyway"));
        }
    }

    std::process::exit(attach::run(paths, CommandOrder { service, part, place, command })?)
}

/// Runs `thermidor exec`, and exits with the command's code.
pub fn main(paths: &Paths, args: &ExecArgs) -> Result<(), CommandError> {
    let wanted = args.options.command(&args.words)?;
    let state: State = client::call(paths, request::State)?;
    let identity = Identity::load(&paths.data)?;
    let (service, part) = find_part(&state, &args.target, "exec")?;

    if state
        .declared_app(&service)
        .zip(part.as_ref())
        .is_some_and(|(app, part)| app.on_demand.contains_key(part))
    {
        let hint = format!("`thermidor run {} COMMAND` uses a new container", args.target);
        return Err(refused(format!("{} is in an inactive profile", args.target)).with_hint(hint));
    }

    let Some(active) = state.services[&service].active else {
        let hint = match part {
            Some(part) if state.overrides.stopped.contains(&service) => {
                format!("`thermidor run {service}/{part} COMMAND` works for a stopped app")
            }
            None if state.overrides.stopped.contains(&service)
                && state.declared_service(&service).is_some_and(|spec| spec.recipe.is_none()) =>
            {
                format!("`thermidor run {service} COMMAND` works for a stopped service")
            }
            _ => format!("see `thermidor explain {service}`"),
        };
        return Err(refused(format!("{service} is not running on any radiator")).with_hint(hint));
    };

    // The engine's own client outlives the daemon, but variables would show on its command line.
    if active != identity.own.node || !wanted.environment.is_empty() {
        let order = CommandOrder { service, part, place: CommandPlace::Exec, command: wanted };
        std::process::exit(attach::run(paths, order)?);
    }

    let engine =
        Engine::new(EngineConfig::new(identity.own.home.to_string(), &paths.data)).map_err(refused)?;
    let container = match part {
        Some(part) => {
            let running = runtime()?.block_on(engine.running_part_id(&service, &part)).map_err(refused)?;
            running.ok_or_else(|| {
                let hint = format!("`thermidor run {service}/{part} COMMAND` uses a new container");
                CommandError::new(format!("{service}/{part} is not running")).with_hint(hint)
            })?
        }
        None => engine.container(&service),
    };

    let mut command = engine_client();
    command.args(["exec", if wanted.has_terminal { "-it" } else { "-i" }]);
    command.args(wanted.working_dir.map(|folder| format!("--workdir={folder}")));
    command.args(wanted.user.map(|user| format!("--user={user}"))).arg(container).args(&args.words);
    let error = command.exec();
    Err(missing_client_error(&command, &error))
}

/// Returns a `docker` or `podman` command for the engine that the daemon uses.
pub fn engine_client() -> Command {
    let socket = own_engine();
    let mut command =
        Command::new(if podman_socket().as_ref() == Some(&socket) { "podman" } else { "docker" });
    command.env("DOCKER_HOST", format!("unix://{}", socket.display())).env_remove("DOCKER_CONTEXT");
    command
}

pub fn missing_client_error(command: &Command, error: &std::io::Error) -> CommandError {
    CommandError::new(format!("can't run `{}`: {error}", command.get_program().display()))
        .with_hint("install the engine's command line client on this radiator")
}

/// Returns the service and the part that `target` names. An app's only part need not be named.
fn find_part(state: &State, target: &str, verb: &str) -> Result<(ServiceName, Option<String>), CommandError> {
    let (name, part) = target.split_once('/').map_or((target, None), |(app, part)| (app, Some(part)));
    let name = ServiceName::new(name)?;
    if !state.services.contains_key(&name) {
        return Err(state.unknown_service(&name).into());
    }

    let app = state.declared_app(&name);
    let parts: Vec<&str> = app.iter().flat_map(|app| app.parts.keys()).map(String::as_str).collect();
    let part = match (part, parts.as_slice()) {
        (None, []) => None,
        (None, [only]) => Some(*only),
        (Some(part), _) if parts.contains(&part) => Some(part),
        (Some(part), _) if app.is_some_and(|app| app.on_demand.contains_key(part)) => Some(part),
        (Some(_), []) => {
            let hint = format!("run `thermidor exec {name} -- COMMAND`");
            return Err(refused(format!("{name} has no parts")).with_hint(hint));
        }
        _ => {
            let text = format!("`{target}` names no part: the parts of {name} are {}", parts.join(", "));
            return Err(refused(text).with_hint(format!("run `thermidor {verb} {name}/PART -- COMMAND`")));
        }
    };
    Ok((name, part.map(String::from)))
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
            find_part(&home(parts), target, "exec").map(|(_, part)| part).map_err(|e| e.to_string())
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
}
