//! `thermidor status`: the verdict, what needs a person, radiators and services, and what is left to do.

#[cfg(test)]
mod tests;

use crate::console::output::{Format, Output, print, print_line, time_of_day};
use crate::console::terminal::{Colour, Column, Terminal};
use crate::every_day::show;
use crate::standard_streams::print_styled;
use clap::Args;
use thermidor_api::states::{RadiatorState, RadiatorUse};
use thermidor_api::status::{HomeStatus, RadiatorLine, ServiceLine};
use thermidor_api::verdict::{Condition, Level, Verdict, copies, is_unreachable};
use thermidor_api::{CommandError, recovery};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::app_start::PartState;
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{Severity, with_full_stop};
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::{Problem, ServiceName};

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Show only this service, in detail.
    #[arg(conflicts_with_all = ["wide", "check"])]
    service: Option<ServiceName>,
    /// Show the details: votes, probes, replicas, and why each service runs where it does.
    #[arg(long, short)]
    wide: bool,
    /// Exit with 1 if a person is needed, data has no backup, or no recovery kit is printed; for monitors and scripts.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    output: Output,
}

pub fn main(paths: &Paths, args: &StatusArgs) -> Result<(), CommandError> {
    if let Some(name) = &args.service {
        return show::services(paths, Some(name.as_str()), args.output.format);
    }

    let home = show::home(paths)?;
    let now = unix_ms();
    let verdict = Verdict::in_status(&home, now);
    match args.output.format {
        Format::Table if args.wide => print_line(&show::status_text(&home)),
        Format::Table => print_styled(&screen(&home, &verdict, Terminal::of_output(), now)),
        format => print(&home, format)?,
    }

    // The screen has already said what to do, so the error needs no hint unless the home refuses this machine.
    show::require_quorum(&home)
        .map_err(|error| if home.refused.is_some() { error } else { CommandError { hint: None, ..error } })?;
    if args.check && verdict.needs_a_person() {
        return Err(CommandError::new(format!("{} needs attention", home.home)));
    }
    match verdict.missing_protection() {
        Some(lack) if args.check => {
            Err(CommandError::new(format!("{} needs attention: {}", home.home, lack.text)))
        }
        _ => Ok(()),
    }
}

/// Runs `thermidor ps`.
pub fn list(paths: &Paths, format: Format) -> Result<(), CommandError> {
    if format != Format::Table {
        return show::services(paths, None, format);
    }
    let home = show::home(paths)?;
    if home.services.is_empty() {
        eprintln!("No service is declared yet.")
    } else {
        print_styled(&services(&home, Terminal::of_output()))
    }
    show::require_quorum(&home)
}

pub fn screen(home: &HomeStatus, verdict: &Verdict, terminal: Terminal, now: UnixMs) -> String {
    let mut parts = vec![headline(home, verdict, terminal)];
    parts.extend(problems(verdict, terminal, now));
    parts.push(radiators(home, terminal));
    if !home.services.is_empty() {
        parts.push(services(home, terminal));
    }

    let notes: Vec<String> =
        notes(home, now).into_iter().map(|note| terminal.marked(' ', Colour::Plain, &[note])).collect();
    if !notes.is_empty() {
        parts.push(notes.join("\n"));
    }
    parts.extend(to_do(verdict, terminal));

    parts.join("\n\n")
}

pub fn headline(home: &HomeStatus, verdict: &Verdict, terminal: Terminal) -> String {
    let lack = if verdict.level == Level::Good { verdict.missing_protection() } else { None };
    let (mark, colour) = match verdict.level {
        Level::Good if lack.is_some() => ('!', Colour::Yellow),
        Level::Good => ('✓', Colour::Green),
        Level::Changing => ('…', Colour::Yellow),
        Level::Attention | Level::Other(_) => ('!', Colour::Yellow),
        Level::Down => ('✗', Colour::Red),
    };

    let mut lines = vec![format!("{}: {}", home.home, verdict.text)];
    lines.extend(lack.map(|lack| with_full_stop(lack.heading())));
    lines.extend(verdict.plugs.iter().map(|plugs| plugs.text()));
    terminal.marked(mark, colour, &lines)
}

/// Returns a paragraph for each cause of problems, with its consequences.
pub fn problems(verdict: &Verdict, terminal: Terminal, now: UnixMs) -> Vec<String> {
    let text = |problem: &Problem| {
        let (mark, colour) = match verdict.worst_of(problem) {
            Severity::Error => ('✗', Colour::Red),
            Severity::Notice => ('·', Colour::Dim),
            _ => ('!', Colour::Yellow),
        };

        let title = problem.heading();
        let since =
            problem.since_ms.map(|at| format!(" (since {})", time_of_day(at, now))).unwrap_or_default();
        let mut lines = vec![format!("{title}{since}")];
        lines.extend(problem.meaning.clone());
        if problem.text != title {
            lines.push(format!("Details: {}", with_full_stop(&problem.text)));
        }
        lines.extend(problem.output.as_ref().map(|output| format!("Last output: {output}")));

        lines.extend(verdict.consequences(problem).into_iter().map(|effect| {
            format!(
                "As a result: {}.",
                if effect.heading() == title { &effect.text } else { effect.heading() }
            )
        }));
        lines.dedup();
        lines.extend(problem.remedy());

        terminal.marked(mark, colour, &lines)
    };
    verdict.causes().into_iter().map(text).collect()
}

pub fn to_do(verdict: &Verdict, terminal: Terminal) -> Option<String> {
    let item = |problem: &Problem| {
        terminal.marked(
            '-',
            Colour::Dim,
            &[format!("{}. {}", problem.text, problem.remedy().unwrap_or_default())],
        )
    };
    let items: Vec<String> = verdict.to_do.iter().map(item).collect();
    (!items.is_empty()).then(|| format!("To do (`silence:` in home.yaml hides items)\n{}", items.join("\n")))
}

fn plain(text: impl Into<String>) -> (String, Colour) {
    (text.into(), Colour::Plain)
}

pub fn heat_w(line: &RadiatorLine) -> Option<f64> {
    line.heat.as_ref().map(|heat| heat.given.total()).or(line.power_w)
}

fn radiator_state(line: &RadiatorLine) -> (String, Colour) {
    match (&line.state, &line.heats) {
        _ if is_unreachable(line) => ("unreachable".into(), Colour::Red),
        (RadiatorState::Off | RadiatorState::PoweredOff, _) => ("off".into(), Colour::Dim),
        (RadiatorState::Expected, _) => ("not joined".into(), Colour::Yellow),
        (_, RadiatorUse::Witness) => ("witness".into(), Colour::Dim),
        (_, RadiatorUse::NotDeclared) => ("not declared".into(), Colour::Yellow),
        _ => plain(""),
    }
}

fn radiators(home: &HomeStatus, terminal: Terminal) -> String {
    let column = |title, spare, cell: &dyn Fn(&RadiatorLine) -> (String, Colour)| Column {
        title,
        spare,
        cells: home.radiators.iter().map(cell).collect(),
    };
    let celsius = |value: Option<f64>| plain(value.map(|c| format!("{c:.1} °C")).unwrap_or_default());
    let heat = |line: &RadiatorLine| {
        let mark = if line.is_estimated() { "~" } else { "" };
        match heat_w(line) {
            Some(w) if home.heats => plain(format!("{mark}{w:.0} W")),
            _ => plain(""),
        }
    };
    let runs = |line: &RadiatorLine| {
        let here = home.services.iter().filter(|service| active_radiator(home, service) == Some(&line.name));
        plain(here.map(|service| service.name.as_str()).collect::<Vec<_>>().join(", "))
    };

    terminal.table(vec![
        column("RADIATOR", 0, &|line| plain(&line.name)),
        column("STATE", 0, &radiator_state),
        column("TEMP", 1, &|line| celsius(line.temperature_c)),
        column("TARGET", 2, &|line| celsius(line.target_c)),
        column("HEAT", 3, &heat),
        column("RUNS", 4, &runs),
    ])
}

/// Returns the radiator that runs a service, or `None` without a majority: the state then only says where it ran.
fn active_radiator<'a>(home: &HomeStatus, line: &'a ServiceLine) -> Option<&'a String> {
    if home.quorum { line.active.as_ref() } else { None }
}

fn services(home: &HomeStatus, terminal: Terminal) -> String {
    let column = |title, spare, cell: &dyn Fn(&ServiceLine) -> (String, Colour)| Column {
        title,
        spare,
        cells: home.services.iter().map(cell).collect(),
    };
    let state = |line: &ServiceLine| {
        let condition = Condition::of(home, line);
        let colour = if condition.is_failure() {
            Colour::Red
        } else if condition.is_transient() {
            Colour::Yellow
        } else if condition == Condition::Running {
            Colour::Green
        } else {
            Colour::Dim
        };
        (condition.word().to_owned(), colour)
    };
    let volumes =
        |line: &ServiceLine| home.volumes.iter().filter(|it| it.service == line.name).collect::<Vec<_>>();
    let fewest_copies = |line: &ServiceLine| {
        plain(
            volumes(line)
                .iter()
                .filter_map(|it| copies(home, it))
                .min()
                .map(|it| it.brief())
                .unwrap_or_default(),
        )
    };
    let backup = |line: &ServiceLine| match home.backups.iter().find(|it| it.subject == line.name) {
        None => plain(if volumes(line).is_empty() { "" } else { "none" }),
        Some(backup) if !backup.missing.is_empty() => ("partial".to_owned(), Colour::Yellow),
        Some(backup) => {
            let age =
                backup.age_ms.map_or("not yet".to_owned(), |ms| format!("{} ago", rounded_duration(ms)));
            (age, if backup.is_warning() { Colour::Yellow } else { Colour::Plain })
        }
    };

    terminal.table(vec![
        column("SERVICE", 0, &|line| plain(&line.name)),
        column("STATE", 0, &state),
        column("ON", 1, &|line| plain(active_radiator(home, line).cloned().unwrap_or_default())),
        column("COPIES", 2, &fewest_copies),
        column("BACKUP", 3, &backup),
    ])
}

/// Returns the facts that are neither a problem nor in the tables.
fn notes(home: &HomeStatus, now: UnixMs) -> Vec<String> {
    let until =
        |end: Option<UnixMs>| end.map(|at| format!(" until {}", time_of_day(at, now))).unwrap_or_default();
    let address = home.address.as_ref().filter(|line| home.quorum && line.holder.is_some());
    let ip = address.and_then(|line| line.address.split('/').next());
    let mut notes = Vec::from_iter(ip.map(|ip| format!("Clients connect to {ip}.")));
    notes.extend(home.mode.map(|set| format!("The mode is {}{}.", set.mode.name(), until(set.until_ms))));

    for line in &home.services {
        let parts = line.app.iter().flat_map(|app| &app.parts);
        let stopped = parts.filter(|part| part.report.state == PartState::Stopped);
        notes.extend(stopped.map(|part| format!("{}/{} {}.", line.name, part.name, part.report)));
    }

    for line in &home.radiators {
        notes.extend(line.off_until_ms.map(|end| format!("{} is off{}.", line.name, until(Some(end)))));
        let timed = line.target_until_ms.filter(|end| *end > now);
        notes.extend(timed.map(|end| format!("The target of {} lasts{}.", line.name, until(Some(end)))));

        if line.heat.as_ref().is_some_and(|heat| heat.heat_off) {
            notes.push(format!("{0} heats only against frost until `thermidor heat on {0}`.", line.name));
        }
        notes.extend(crate::heat::heat_text::pause_note(line));
        if line.heat.as_ref().is_some_and(|heat| heat.element_waits) {
            notes.push(format!("The heater of {} waits: the house is at `energy.limit`.", line.name));
        }
    }

    for backup in home.backups.iter().filter(|it| !it.is_warning()) {
        notes.extend(
            backup.spread.iter().map(|words| format!("The backup of {} is spread: {words}.", backup.subject)),
        );
    }
    notes.extend(crate::heat::heat_text::power_notes(&home.radiators, now));

    let starting = home.services.iter().filter(|line| Condition::of(home, line) == Condition::Starting);
    notes.extend(
        starting
            .filter(|line| !line.detail.is_empty())
            .map(|line| format!("{} is starting: {}.", line.name, line.detail)),
    );
    notes.extend(
        home.services
            .iter()
            .filter_map(|line| Some(crate::work::search::crawler_text(&line.name, line.crawler?))),
    );
    notes.extend(home.restores.iter().filter(|it| it.trouble.is_empty()).map(recovery::restore_text));
    notes.extend(home.updates.iter().map(|update| format!("update: {}", update.text)));

    if home.heats && home.radiators.iter().any(RadiatorLine::is_estimated) {
        notes.push("~ marks watts that are estimated.".to_owned());
    }
    notes
}
