//! `thermidor move`, `service stop` and `service start`.

use crate::api::status::HomeStatus;
use crate::api::{CommandError, Request, client};
use crate::paths::Paths;
use thermidor_model::{RadiatorName, ServiceName, State};

pub fn move_service(paths: &Paths, service: ServiceName, radiator: RadiatorName) -> Result<(), CommandError> {
    client::ask(paths, &Request::Move { service: service.clone(), radiator: radiator.clone() })?;
    eprintln!("{service} is moving to {radiator}; `thermidor status` shows when it runs there.");
    Ok(())
}

pub fn set_stopped(paths: &Paths, service: ServiceName, stopped: bool) -> Result<(), CommandError> {
    let runs_on = if stopped { None } else { runs_on(paths, &service) };
    // Sent in any case: this radiator may not have heard of a stop yet.
    client::ask(paths, &Request::SetStopped { service: service.clone(), stopped })?;
    match (stopped, runs_on) {
        (true, _) => eprintln!("{service} stops. `thermidor service start {service}` starts it again."),
        (false, Some(radiator)) => eprintln!("{service} runs already, on {radiator}."),
        (false, None) => eprintln!("{service} starts. `thermidor status` shows where."),
    }
    Ok(())
}

/// Where a service runs that nobody has stopped, if that can be found out.
fn runs_on(paths: &Paths, service: &ServiceName) -> Option<String> {
    let state: State = client::ask_for(paths, &Request::State).ok()?;
    if state.overrides.stopped.contains(service) {
        return None;
    }
    let home: HomeStatus = client::ask_for(paths, &Request::Status).ok()?;
    let line = home.services.into_iter().find(|line| line.name == service.as_str())?;
    line.active.filter(|_| matches!(line.state.as_str(), "runs" | "sick"))
}

/// The answer to `thermidor stop` and `thermidor start`, which people know from Docker.
pub fn misplaced_verb(verb: &str, name: Option<&str>) -> CommandError {
    let hint = format!("to {verb} a service, run `thermidor service {verb} {}`", name.unwrap_or("NAME"));
    CommandError { exit: 2, ..CommandError::new(format!("there is no command `{verb}`")).with_hint(hint) }
}
