//! `thermidor move`, `service stop`, `service start`, `service restart` and `service accept-folders`.

use crate::arguments::refused;
use crate::console::outcome::{self, Progress, Wait};
use crate::console::question::ensure_confirmed;
use clap::{Args, Subcommand};
use std::time::Duration;
use thermidor_api::states::ServiceState;
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::{RadiatorName, ServiceName, State};
use tokio::signal::unix::{SignalKind, signal};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `SERVICE`, `APP` or `APP/PART`.
#[derive(Debug, Clone)]
pub struct ServiceOrPart {
    pub service: ServiceName,
    pub part: Option<String>,
}

impl std::str::FromStr for ServiceOrPart {
    type Err = <ServiceName as std::str::FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (service, part) = text.split_once('/').map_or((text, None), |(app, part)| (app, Some(part)));
        Ok(Self { service: service.parse()?, part: part.map(str::to_owned) })
    }
}

impl std::fmt::Display for ServiceOrPart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.part {
            Some(part) => write!(f, "{}/{part}", self.service),
            None => write!(f, "{}", self.service),
        }
    }
}

impl ServiceOrPart {
    /// Returns the progress towards being stopped if `stopped` is set, and otherwise towards running.
    fn progress(&self, home: &HomeStatus, stopped: bool) -> Progress {
        let service = self.service.as_str();
        match &self.part {
            Some(part) => outcome::part_progress(home, service, part, stopped),
            None if stopped => outcome::stop_progress(home, service),
            None => outcome::runs(home, service, None),
        }
    }
}

#[derive(Debug, Args)]
pub struct ServiceArgs {
    /// Name of the service, or APP/PART.
    name: ServiceOrPart,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Debug, Subcommand)]
pub enum ServiceVerb {
    /// Stop a service until you start it again; its data stays.
    Stop(ServiceArgs),
    /// Start a service that was stopped.
    Start(ServiceArgs),
    /// Stop a service and start it again; its jobs run again too.
    Restart(ServiceArgs),
    /// Let an app use its `host:` folders as they are on this radiator, even if empty or unmounted.
    AcceptFolders {
        /// Name of the app.
        name: ServiceName,
    },
}

#[derive(Debug, Args)]
pub struct MoveArgs {
    /// Name of the service.
    service: ServiceName,
    /// Name of the radiator to move it to.
    radiator: RadiatorName,
    /// Move it even if that leaves data behind which is in no volume.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    wait: Wait,
}

pub fn move_service(paths: &Paths, args: MoveArgs) -> Result<(), CommandError> {
    let MoveArgs { service, radiator, yes, wait } = args;
    let left_behind: Vec<String> =
        client::call(paths, request::LeftByMove { service: service.clone(), radiator: radiator.clone() })?;
    left_behind.iter().for_each(|sentence| eprintln!("warning: {sentence}"));
    if !left_behind.is_empty() && !yes {
        let hint =
            "`thermidor status` says how to bring that data into a volume; to move without it, add `--yes`";
        ensure_confirmed(&format!("Move {service} anyway?"), Some(hint))?;
    }

    client::call(paths, request::Move { service: service.clone(), radiator: radiator.clone() })?;
    let moving = format!("{service} is moving to {radiator}; `thermidor status` shows when it runs there.");
    wait.only_if_watched()
        .until(paths, &moving, |home| outcome::runs(home, service.as_str(), Some(radiator.as_str())))
}

pub fn main(paths: &Paths, verb: ServiceVerb) -> Result<(), CommandError> {
    match verb {
        ServiceVerb::Stop(ServiceArgs { name, wait }) => {
            set_stopped(paths, &name, true)?;
            let stopping = format!("{name} is stopping. `thermidor start {name}` starts it again.");
            wait.until(paths, &stopping, |home| name.progress(home, true))?;
        }
        ServiceVerb::Start(ServiceArgs { name, wait }) => {
            let needless =
                if name.part.is_none() { needless_start_message(paths, &name.service) } else { None };
            // The request is sent in any case, because this radiator may not have learned of a stop yet.
            set_stopped(paths, &name, false)?;
            let message = needless.unwrap_or_else(|| starting_message(&name));
            wait.only_if_watched().until(paths, &message, |home| name.progress(home, false))?;
        }
        ServiceVerb::Restart(ServiceArgs { name, wait }) => {
            confirm_restart(&client::call(paths, request::Status)?, &name)?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(refused)?.block_on(restart(paths, &name))?;
            wait.only_if_watched()
                .until(paths, &starting_message(&name), |home| name.progress(home, false))?;
        }
        ServiceVerb::AcceptFolders { name } => {
            let changes: Vec<String> = client::call(paths, request::AcceptFolders { app: name.clone() })?;
            if changes.is_empty() {
                eprintln!(
                    "Nothing changes: the folders of {name} on this radiator are as the home knows them."
                )
            } else {
                eprintln!("{}", changes.join("\n"))
            }
        }
    }
    Ok(())
}

fn set_stopped(paths: &Paths, name: &ServiceOrPart, stopped: bool) -> Result<(), CommandError> {
    // The switch to a new version would undo the stop.
    if stopped {
        thermidor_api::upgrade::ensure_not_switching(paths)?;
    }

    let ServiceOrPart { service, part } = name.clone();
    match part {
        Some(part) => client::call(paths, request::SetPartStopped { app: service, part, stopped }).map(drop),
        None => client::call(paths, request::SetStopped { service, stopped }).map(drop),
    }
}

fn starting_message(service: &ServiceOrPart) -> String {
    format!("{service} is starting. `thermidor status` shows where.")
}

/// Asks for confirmation if a restart would leave a service down.
fn confirm_restart(home: &HomeStatus, name: &ServiceOrPart) -> Result<(), CommandError> {
    let Some(reason) = would_wait(home, &name.service) else { return Ok(()) };
    eprintln!("warning: {reason}");
    let hint = format!("`thermidor stop {name}` stops it in any case");
    ensure_confirmed(&format!("Stop {name} anyway?"), Some(&hint))
}

/// Returns the reason why a running service could not start again at once, if there is one.
fn would_wait(home: &HomeStatus, service: &ServiceName) -> Option<String> {
    let line = outcome::service_line(home, service.as_str())?;
    (matches!(line.state, ServiceState::Runs | ServiceState::Sick) && line.ready.is_empty()).then(|| {
        format!("no radiator is ready to start {service} again: `thermidor explain {service}` says why")
    })
}

/// Returns the message for a service that nobody has stopped, or `None` if it is stopped or that is unknown.
fn needless_start_message(paths: &Paths, service: &ServiceName) -> Option<String> {
    let state: State = client::call(paths, request::State).ok()?;
    if state.overrides.stopped.contains(service) || !state.stopped_parts(service).is_empty() {
        return None;
    }

    let home: HomeStatus = client::call(paths, request::Status).ok()?;
    let line = home.services.into_iter().find(|line| line.name == service.as_str());
    Some(match line.filter(|line| line.state == ServiceState::Runs).and_then(|line| line.active) {
        Some(radiator) => format!("{service} is already running on {radiator}."),
        None => format!(
            "{service} is not stopped. `thermidor service restart {service}` stops it and starts it again."
        ),
    })
}

async fn restart(paths: &Paths, service: &ServiceOrPart) -> Result<(), CommandError> {
    let listen = |kind| signal(kind).map_err(refused);
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;

    set_stopped(paths, service, true)?;
    eprintln!("Waiting for {service} to stop.");
    let waited = tokio::select! {
        waited = wait_until_stopped(paths, service) => waited,
        _ = interrupt.recv() => Err(CommandError::new("the restart was interrupted")),
        _ = terminate.recv() => Err(CommandError::new("the restart was interrupted")),
    };

    let hint = format!("{service} is stopped: `thermidor service start {service}` starts it");
    let started = waited.and_then(|()| {
        repeat_jobs(paths, service)?;
        set_stopped(paths, service, false)
    });
    started.map_err(|e| e.with_hint(hint))
}

/// Makes the completed jobs run again, which a stop and a start alone would skip.
fn repeat_jobs(paths: &Paths, name: &ServiceOrPart) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let recorded = state.declared_service(&name.service).into_iter().flat_map(|spec| spec.recorded_jobs());
    let jobs: Vec<String> =
        recorded.filter(|job| name.part.as_ref().is_none_or(|part| part == job)).collect();
    if jobs.is_empty() && !state.completed_services.contains(&name.service) {
        return Ok(());
    }
    client::call(paths, request::RepeatJobs { app: name.service.clone(), jobs }).map(drop)
}

/// Waits until the service or part has stopped, or until somebody else has started it again.
async fn wait_until_stopped(paths: &Paths, name: &ServiceOrPart) -> Result<(), CommandError> {
    let ServiceOrPart { service, part } = name;
    // This radiator may learn of the stop a moment after the leader.
    let mut has_seen_request = false;
    loop {
        let state: State = client::call(paths, request::State)?;
        let is_stop_requested = state.overrides.stopped.contains(service)
            || part.as_ref().is_some_and(|part| state.stopped_parts(service).contains(part));
        has_seen_request |= is_stop_requested;

        let has_stopped =
            matches!(name.progress(&client::call(paths, request::Status)?, true), Progress::Done(_));
        if has_seen_request && (has_stopped || !is_stop_requested) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn a_restart_is_refused_only_if_no_radiator_could_start_the_service() {
        let mut home = HomeStatus::of(&serving_home(3, 1), None);
        assert_eq!(would_wait(&home, &mail()), None, "nothing is known of it");
        home.services[0].state = ServiceState::Runs;
        assert!(would_wait(&home, &mail()).unwrap().contains("no radiator is ready"));
        assert!(confirm_restart(&home, &"mail".parse().unwrap()).is_err());
        home.services[0].ready.push("cave".into());
        assert_eq!(would_wait(&home, &mail()), None);
    }
}
