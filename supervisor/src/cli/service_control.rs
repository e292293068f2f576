//! `thermidor move`, `service stop` and `service start`.

use crate::api::{CommandError, Request, client};
use crate::paths::Paths;
use thermidor_model::{RadiatorName, ServiceName};

pub fn move_service(paths: &Paths, service: ServiceName, radiator: RadiatorName) -> Result<(), CommandError> {
    client::ask(paths, &Request::Move { service: service.clone(), radiator: radiator.clone() })?;
    eprintln!("{service} is moving to {radiator}; `thermidor status` shows when it runs there.");
    Ok(())
}

pub fn set_stopped(paths: &Paths, service: ServiceName, stopped: bool) -> Result<(), CommandError> {
    client::ask(paths, &Request::SetStopped { service: service.clone(), stopped })?;
    match stopped {
        true => eprintln!("{service} stops. `thermidor service start {service}` starts it again."),
        false => eprintln!("{service} starts. `thermidor status` shows where."),
    }
    Ok(())
}
