//! A command waits until its change has happened, and ends with what is then true.

use super::question::can_ask;
use crate::every_day::checks::print_step;
use crate::every_day::show;
use clap::Args;
use std::io::{IsTerminal, stderr};
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_api::format::listed;
use thermidor_api::status::{HomeStatus, ServiceLine};
use thermidor_api::verdict::{Condition, merged_problems};
use thermidor_host::paths::Paths;
use thermidor_model::app_start::PartState;
use thermidor_model::{Problem, ProblemCode, ProblemSubject};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A result must hold for so long: reports come twice a second, and a program may end just after its start.
const SUCCESS_SETTLE_TIME: Duration = Duration::from_millis(2500);

/// A failure must last for so long: the home may still move the service, or this radiator may lack the change.
const FAILURE_SETTLE_TIME: Duration = Duration::from_secs(8);

/// Building an image takes minutes on a small machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Wait {
    /// Return at once, without waiting for the result.
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, PartialEq)]
pub enum Progress {
    Waiting(String),
    Done(String),
    Failed(CommandError),
}

impl Wait {
    /// Skips the wait unless a person watches. Use it only where nothing that a script does next can lose data by that.
    pub fn only_if_watched(self) -> Self {
        let is_watched = can_ask() && stderr().is_terminal();
        Self { no_wait: self.no_wait || !is_watched }
    }

    /// Polls the home until `progress` has lastingly succeeded or failed. With `--no-wait` it only prints
    /// `no_wait_message`.
    pub fn until(
        self,
        paths: &Paths,
        no_wait_message: &str,
        progress: impl Fn(&HomeStatus) -> Progress,
    ) -> Result<(), CommandError> {
        if self.no_wait {
            eprintln!("{no_wait_message}");
            return Ok(());
        }

        let began = Instant::now();
        let mut last = Progress::Waiting(String::new());
        let mut since = began;
        loop {
            let now = progress(&show::home(paths)?);
            if let Progress::Waiting(message) = &now
                && now != last
            {
                eprintln!("  {message} …");
            }
            if std::mem::discriminant(&now) != std::mem::discriminant(&last) {
                since = Instant::now();
            }

            last = match now {
                Progress::Done(message) if since.elapsed() >= SUCCESS_SETTLE_TIME => {
                    print_step(&format!("{message} ({:.0} s)", (since - began).as_secs_f64()));
                    return Ok(());
                }
                Progress::Failed(error) if since.elapsed() >= FAILURE_SETTLE_TIME => return Err(error),
                Progress::Waiting(message) if began.elapsed() > WAIT_TIMEOUT => {
                    let late = CommandError::new(format!("the change has not finished: {message}"));
                    return Err(
                        late.with_hint("the home keeps trying; `thermidor status` shows how far it is")
                    );
                }
                now => now,
            };
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

pub fn failed(problem: &Problem) -> Progress {
    let text = format!("{}{}", problem.text, problem.output_suffix());
    Progress::Failed(CommandError { hint: problem.hint.clone(), ..CommandError::new(text) })
}

pub fn service_line<'a>(home: &'a HomeStatus, name: &str) -> Option<&'a ServiceLine> {
    home.services.iter().find(|line| line.name == name)
}

/// The progress of a wait until a service answers, on the radiator `on` if one is given.
pub fn runs(home: &HomeStatus, name: &str, on: Option<&str>) -> Progress {
    let Some(line) = service_line(home, name) else {
        return Progress::Waiting(format!("{name} is not declared yet"));
    };

    let condition = Condition::of(home, line);
    let active = line.active.as_deref();
    let problems = merged_problems(home);
    let find_problem = |codes: &[ProblemCode]| {
        problems.iter().find(|it| it.service() == Some(name) && codes.contains(&it.code))
    };
    use ProblemCode::*;
    let down = find_problem(&[ServiceDown, ServiceEnded, ServiceSick, PartUnwell, StepFailed, DataAwaited]);
    if let Some(problem) = down
        && condition != Condition::Running
    {
        return failed(problem);
    }
    if let Some(problem) = find_problem(&[SiteFailing])
        && condition == Condition::Unhealthy
    {
        return failed(problem);
    }

    let place = active.map(|radiator| format!(" on {radiator}")).unwrap_or_default();
    match condition {
        Condition::Running if find_problem(&[ImageAwaited]).is_some() => {
            Progress::Waiting(format!("{name} waits for its new image"))
        }
        Condition::Running if on.is_none_or(|on| active == Some(on)) => {
            Progress::Done(format!("{name} is running{place}"))
        }
        Condition::Completed if on.is_none_or(|on| active == Some(on)) => {
            Progress::Done(format!("{name} has completed"))
        }
        Condition::Starting | Condition::Unhealthy if !line.detail.is_empty() => {
            Progress::Waiting(format!("{name} is {}{place}: {}", condition.word(), line.detail))
        }
        Condition::Running => Progress::Waiting(format!("{name} is still running{place}")),
        _ if active.is_none()
            && matches!(condition, Condition::Down | Condition::Stopped | Condition::Starting) =>
        {
            Progress::Waiting(format!("{name} waits for a radiator that is ready"))
        }
        other => Progress::Waiting(format!("{name} is {}{place}", other.predicate())),
    }
}

pub fn stop_progress(home: &HomeStatus, name: &str) -> Progress {
    match service_line(home, name).and_then(|line| line.active.as_ref()) {
        Some(radiator) => Progress::Waiting(format!("{name} is stopping on {radiator}")),
        None => Progress::Done(format!("{name} is stopped. `thermidor start {name}` starts it again")),
    }
}

/// The progress of a wait until a part is stopped, if `stopped`, or else until it runs or has completed.
pub fn part_progress(home: &HomeStatus, app: &str, part: &str, stopped: bool) -> Progress {
    let mut parts = service_line(home, app).into_iter().flat_map(|line| &line.app).flat_map(|app| &app.parts);
    let Some(report) = parts.find(|it| it.name == part).map(|it| &it.report) else {
        return if stopped { stop_progress(home, app) } else { runs(home, app, None) };
    };

    let message = format!("{app}/{part} {report}");
    if report.state.is_well() && (report.state == PartState::Stopped) == stopped {
        Progress::Done(message)
    } else if report.state.is_problem() && !stopped {
        Progress::Failed(
            CommandError::new(message).with_hint(format!("`thermidor logs {app}/{part}` may show why")),
        )
    } else {
        Progress::Waiting(message)
    }
}

/// The progress of a wait until a service answers with its present definition. Whether the old containers work says
/// nothing about that.
fn runs_as_declared(home: &HomeStatus, name: &str) -> Progress {
    let Some(line) = service_line(home, name).filter(|line| line.outdated) else {
        return runs(home, name, None);
    };
    let problems = merged_problems(home);
    let service = ProblemSubject::Service { name: name.to_owned() };
    if let Some(problem) =
        problems.iter().find(|it| it.code == ProblemCode::SecretMissing && it.concerns(&service))
    {
        return failed(problem);
    }

    let is_stuck = problems.iter().any(|it| it.service() == Some(name) && it.code == ProblemCode::StepFailed);
    let is_due_to_old_containers =
        !is_stuck && matches!(Condition::of(home, line), Condition::Crashing | Condition::Unhealthy);
    match runs(home, name, None) {
        failed @ Progress::Failed(_) if !is_due_to_old_containers => failed,
        waiting @ Progress::Waiting(_) => waiting,
        _ => Progress::Waiting(format!("{name} still has its old containers")),
    }
}

/// The progress of a wait until all these services answer, except those that a person has stopped.
pub fn all_run(home: &HomeStatus, names: &[String]) -> Progress {
    let is_wanted = |name: &&String| service_line(home, name).is_none_or(|line| !line.down_on_purpose);
    let mut done = Vec::new();
    for name in names.iter().filter(is_wanted) {
        match runs_as_declared(home, name) {
            Progress::Done(message) => done.push(message),
            other => return other,
        }
    }
    Progress::Done(listed(&done))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::states::{RadiatorState, ServiceState};
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn a_service_counts_once_it_answers_where_it_should_and_a_crash_is_an_error() {
        let mut home = HomeStatus { quorum: true, ..HomeStatus::of(&serving_home(3, 1), None) };
        home.radiators.iter_mut().for_each(|line| line.state = RadiatorState::On);
        home.services[0].state = ServiceState::Runs;
        home.services[0].awaits_answer = true;
        assert_eq!(runs(&home, "mail", None), Progress::Waiting("mail is starting on salon".into()));
        home.services[0].awaits_answer = false;
        assert_eq!(all_run(&home, &["mail".into()]), Progress::Done("mail is running on salon".into()));

        assert_eq!(
            runs(&home, "mail", Some("cave")),
            Progress::Waiting("mail is still running on salon".into())
        );

        home.services[0].state = ServiceState::Starts;
        home.add_problems([Problem::new(ProblemCode::ServiceEnded, "mail has ended")
            .about(&mail())
            .advise(". ", "look")]);
        assert_eq!(
            runs(&home, "mail", None),
            Progress::Failed(CommandError::new("mail has ended").with_hint("look"))
        );
    }

    #[test]
    fn old_containers_that_stay_for_lack_of_a_secret_are_no_success() {
        let mut home = HomeStatus { quorum: true, ..HomeStatus::of(&serving_home(3, 1), None) };
        home.radiators.iter_mut().for_each(|line| line.state = RadiatorState::On);
        home.services[0].state = ServiceState::Runs;
        home.services[0].outdated = true;
        assert!(matches!(runs_as_declared(&home, "mail"), Progress::Waiting(_)));

        home.add_problems([Problem::new(
            ProblemCode::SecretMissing,
            "`services.mail.environment.KEY`: there is no secret key",
        )
        .affecting([&mail()])]);
        assert!(matches!(runs_as_declared(&home, "mail"), Progress::Failed(_)));
    }
}
