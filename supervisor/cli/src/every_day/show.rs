//! Commands that only read: tables for people, JSON and YAML for programs.

use super::details;
use crate::apps::service_control::ServiceOrPart;
use crate::console::output::{
    Format, Output, celsius, heat_table, local_time, print, print_line, print_list, print_rows, probe_text,
    replica_state, table, watts,
};
use crate::heat::heat_text;
use clap::Args;
use serde::Serialize;
use thermidor_api::format::{bytes, listed};
use thermidor_api::page::view::AppFacts;
use thermidor_api::status::{EventLine, Explanation, HomeStatus, RadiatorLine, ServiceLine, VolumeLine};
use thermidor_api::usage::HomeUsage;
use thermidor_api::verdict::{Condition, merged_problems};
use thermidor_api::{CommandError, client, recovery, refusal, request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::ServiceName;
use thermidor_model::spec::unknown_name_hint;
use thermidor_model::state::EVENTS_MAX;

const DEFAULT_LOG_LINES: u32 = 100;

/// Fails with exit code 3 if the home has no majority: what was printed may be out of date.
pub fn require_quorum(home: &HomeStatus) -> Result<(), CommandError> {
    if let Some(error) = &home.refused {
        return Err(CommandError { exit: 3, ..refusal::error(error) });
    }
    if home.quorum {
        Ok(())
    } else {
        Err(CommandError::no_quorum("this may be out of date, because the home has no majority")
            .with_hint("`thermidor status` shows what to do"))
    }
}

pub fn home(paths: &Paths) -> Result<HomeStatus, CommandError> {
    client::call(paths, request::Status)
}

/// Returns what the services use, or nothing without a majority, because nobody then knows where they run. An error
/// is only a warning, because the other columns are worth showing in any case.
pub fn usage(paths: &Paths, home: &HomeStatus) -> HomeUsage {
    if !home.quorum {
        return HomeUsage::default();
    }
    client::call(paths, request::Usage).unwrap_or_else(|error| {
        eprintln!("warning: what the services use is not known: {}", error.text);
        HomeUsage::default()
    })
}

pub fn services_on(home: &HomeStatus, radiator: &str) -> Vec<String> {
    let here = home.services.iter().filter(|line| line.active.as_deref() == Some(radiator));
    here.map(|line| line.name.clone()).collect()
}

/// Returns the text of `thermidor status --wide`.
pub fn status_text(home: &HomeStatus) -> String {
    let problems: Vec<_> =
        merged_problems(home).iter().map(|it| format!("{it}{}", it.output_suffix())).collect();
    let mut parts = vec![status_heading(home), radiator_table(home.heats, &home.radiators)];
    if !home.services.is_empty() {
        parts.push(service_table(home, &without_repeated_reasons(&home.services, &problems)));
    }
    parts.extend(part_table(&home.services));
    if !home.volumes.is_empty() {
        parts.push(volume_table(&home.volumes));
    }

    let backups = home.backups.iter().filter(|b| !b.is_warning()).map(|b| format!("backup: {}", b.text));
    let restores = home.restores.iter().map(recovery::restore_text);
    let updates = home.updates.iter().map(|update| format!("update: {}", update.text));
    let kept: Vec<String> = backups
        .chain(restores)
        .chain(updates)
        .chain(home.kit.as_ref().map(crate::backups::kit::status_text))
        .collect();
    if !kept.is_empty() {
        parts.push(kept.join("\n"));
    }

    let problem_lines: Vec<String> = problems.iter().map(|problem| format!("! {problem}")).collect();
    if !problem_lines.is_empty() {
        parts.push(problem_lines.join("\n"));
    }
    parts.join("\n\n")
}

/// Returns the first line of the status: the home's name, leader, address and mode.
fn status_heading(home: &HomeStatus) -> String {
    let mut head = format!("{} (generation {})", home.home, home.generation);
    if let Some(leader) = &home.leader {
        head.push_str(&format!(", led by {leader}"));
    }
    if let Some(address) = &home.address {
        let holder = address.holder.as_deref().unwrap_or("nobody");
        let place = match address.trouble {
            Some(_) => "is not there".into(),
            None if home.quorum => format!("held by {holder}"),
            None => format!("last held by {holder}"),
        };
        head.push_str(&format!(", {} {place}", address.address));
    }
    head.push_str(&heat_text::mode(home));
    head
}

/// The services, each with a pointer in place of a reason that one of the problems gives in full.
fn without_repeated_reasons(services: &[ServiceLine], problems: &[String]) -> Vec<ServiceLine> {
    let mut services = services.to_vec();
    for service in &mut services {
        if !service.reason.is_empty() && problems.iter().any(|line| line.starts_with(&service.reason)) {
            service.reason = "see below".into();
        }
    }
    services
}

fn radiator_table(heats: bool, lines: &[RadiatorLine]) -> String {
    let row = |r: &RadiatorLine| {
        let votes = if r.votes { "votes" } else { "-" };
        [
            r.name.clone(),
            r.heats.to_string(),
            details::radiator_state(r),
            votes.into(),
            celsius(r.temperature_c),
            celsius(r.target_c),
            watts(r.demand_w),
            watts(r.power_w),
        ]
    };
    let header = ["RADIATOR", "HEATS", "STATE", "VOTE", "TEMP", "TARGET", "DEMAND", "POWER"];
    let details = if heats { heat_text::below_table(lines) } else { String::new() };
    heat_table(heats, header, lines.iter().map(row)) + &details
}

fn service_table(home: &HomeStatus, lines: &[ServiceLine]) -> String {
    let row = |s: &ServiceLine| {
        let active = s.active.clone().unwrap_or("-".into());
        let ready = if s.ready.is_empty() { "-".into() } else { s.ready.join(" ") };
        let probe = probe_text(s.probe.as_ref());
        let state = Condition::of(home, s).word().to_owned();
        [s.name.clone(), active, state, ready, probe, s.reason.clone()]
    };
    table(["SERVICE", "ACTIVE", "STATE", "READY ON", "PROBE", "WHY"], lines.iter().map(row))
}

/// Returns the table of the apps' parts, or `None` if no app is active.
fn part_table(lines: &[ServiceLine]) -> Option<String> {
    let mut rows = Vec::new();
    for service in lines {
        let parts = service.app.iter().flat_map(|app| &app.parts);
        rows.extend(
            parts.map(|part| [format!("{}/{}", service.name, part.name), part.report.text_with_exit_count()]),
        );
    }
    (!rows.is_empty()).then(|| table(["PART", "STATE"], rows))
}

fn volume_row(v: &VolumeLine) -> [String; 5] {
    let replicas = v.replicas.iter().map(|r| {
        let behind = if r.behind_bytes > 0 { format!(" {}", bytes(r.behind_bytes)) } else { String::new() };
        let end = if r.in_sync { "" } else { " (not in sync)" };
        format!("{} {}{behind}{end}", r.radiator, replica_state(&r.state))
    });
    let replicas = replicas.collect::<Vec<_>>().join(", ");
    [v.name.clone(), v.service.clone(), v.state.word(), bytes(v.size_bytes), replicas]
}

fn volume_table(lines: &[VolumeLine]) -> String {
    table(["VOLUME", "SERVICE", "STATE", "SIZE", "REPLICAS"], lines.iter().map(volume_row))
}

#[derive(Serialize)]
struct MeasuredVolume {
    #[serde(flatten)]
    line: VolumeLine,
    used_bytes: Option<u64>,
}

fn measured_volume_table(volumes: &[MeasuredVolume]) -> String {
    let row = |volume: &MeasuredVolume| {
        let [name, service, state, size, replicas] = volume_row(&volume.line);
        [name, service, state, size, volume.used_bytes.map_or("-".into(), bytes), replicas]
    };
    table(["VOLUME", "SERVICE", "STATE", "SIZE", "USED", "REPLICAS"], volumes.iter().map(row))
}

fn pick<T>(
    lines: Vec<T>,
    name: Option<&str>,
    name_of: impl Fn(&T) -> &str,
    kind: &str,
) -> Result<Vec<T>, CommandError> {
    let Some(name) = name else { return Ok(lines) };
    if !lines.iter().any(|line| name_of(line) == name) {
        let hint = unknown_name_hint(kind, name, lines.iter().map(&name_of));
        return Err(CommandError::new(format!("there is no {kind} {name}")).with_hint(hint));
    }
    Ok(lines.into_iter().filter(|line| name_of(line) == name).collect())
}

pub fn radiators(paths: &Paths, name: Option<&str>, format: Format) -> Result<(), CommandError> {
    let home = home(paths)?;
    let lines = pick(home.radiators.clone(), name, |r| &r.name, "radiator")?;
    let hint = if name.is_some() && format == Format::Table {
        lines.first().and_then(heat_text::cold_hint)
    } else {
        None
    };

    show(
        lines,
        name,
        format,
        |r| details::radiator(r, &services_on(&home, &r.name)),
        |lines| radiator_table(home.heats, lines),
    )?;
    if let Some(hint) = hint {
        eprintln!("\nhint: {hint}");
    }
    require_quorum(&home)
}

/// Prints one named item in detail, or a table of all; or JSON or YAML.
fn show<T: Serialize>(
    lines: Vec<T>,
    name: Option<&str>,
    format: Format,
    one: impl FnOnce(&T) -> String,
    all: impl FnOnce(&[T]) -> String,
) -> Result<(), CommandError> {
    match (format, name, lines.as_slice()) {
        (Format::Table, Some(_), [line]) => print_line(&one(line)),
        (Format::Table, ..) => print_line(&all(&lines)),
        (format, ..) => print_list(lines, format)?,
    }
    Ok(())
}

pub fn services(paths: &Paths, name: Option<&str>, format: Format) -> Result<(), CommandError> {
    let home = home(paths)?;
    let lines = pick(home.services.clone(), name, |s| &s.name, "service")?;
    let declared = match (name, format) {
        (Some(name), Format::Table) => {
            AppFacts::of_home(&client::call(paths, request::State)?, unix_ms()).remove(name)
        }
        _ => None,
    };
    let ports = declared.map(|it| it.ports).unwrap_or_default();

    show(lines, name, format, |s| details::service(&home, s, &ports), |all| service_table(&home, all))?;
    require_quorum(&home)
}

pub fn volumes(paths: &Paths, name: Option<&str>, format: Format) -> Result<(), CommandError> {
    let home = home(paths)?;
    let lines = pick(home.volumes.clone(), name, |v| &v.name, "volume")?;
    let usage = usage(paths, &home);
    let uncounted = Vec::from_iter(lines.iter().filter_map(|line| usage.counting.get(&line.name)));

    let measured = lines.into_iter().map(|line| MeasuredVolume { used_bytes: usage.used_bytes(&line), line });
    show(
        measured.collect(),
        name,
        format,
        |it| details::volume(&it.line, it.used_bytes),
        measured_volume_table,
    )?;
    if !uncounted.is_empty() {
        eprintln!("\nhint: the files of {} are still being counted: ask again later", listed(&uncounted));
    }
    require_quorum(&home)
}

pub fn secrets(paths: &Paths, format: Format) -> Result<(), CommandError> {
    let names: Vec<String> = client::call(paths, request::Secrets)?;
    print_rows(names, format, ["SECRET"], |name| [name])
}

pub fn explain(paths: &Paths, service: ServiceName, format: Format) -> Result<(), CommandError> {
    let explained: Explanation = client::call(paths, request::Explain { service })?;
    if format != Format::Table {
        return print(&explained, format);
    }

    print_line(&explained.reason.sentence);
    for sentence in &explained.obstacles {
        print_line(sentence);
    }

    let rows = explained.reason.ranks.iter().enumerate().map(|(i, r)| {
        let place = if r.rank.is_some() { (i + 1).to_string() } else { "-".into() };
        [place, r.name.to_string(), r.words.clone()]
    });
    print_line(&table(["RANK", "RADIATOR", "BECAUSE"], rows));

    if !explained.containers.is_empty() {
        let rows = explained.containers.into_iter().map(|(part, container)| [part, container]);
        print_line(&format!("\n{}", table(["PART", "CONTAINER (for `docker exec` on that radiator)"], rows)));
    }
    Ok(())
}

#[derive(Debug, Args)]
pub struct LogsArgs {
    /// Name of the service or app, or APP/PART for one part.
    service: ServiceOrPart,
    /// Follow the log.
    #[arg(short, long)]
    follow: bool,
    /// Number of lines to show from the end of the log: 100 if omitted, and up to 50,000 of each radiator with --since.
    #[arg(long, short = 'n')]
    tail: Option<u32>,
    /// Show the time of each line.
    #[arg(long, short)]
    timestamps: bool,
    /// Show only lines from this time on: a duration like 1h, a time like 08:00, or a date.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show only lines up to this time.
    #[arg(long, value_name = "TIME", requires = "since", conflicts_with_all = ["follow", "tail"])]
    until: Option<String>,
}

pub fn logs(paths: &Paths, args: LogsArgs) -> Result<(), CommandError> {
    let LogsArgs { service: ServiceOrPart { service, part }, follow, tail, timestamps, since, until } = args;
    let since_ms = since.as_deref().map(crate::arguments::past_moment_ms).transpose()?;
    let until_ms = until.as_deref().map(crate::arguments::past_moment_ms).transpose()?;
    let tail = tail.unwrap_or(if since.is_some() { u32::MAX } else { DEFAULT_LOG_LINES });

    client::follow(
        paths,
        request::Logs { service, part, follow, tail, since_ms, until_ms, timestamps },
        None,
        |line| {
            // A log keeps its own colours.
            crate::standard_streams::write_output(format!("{line}\n").as_bytes());
            true
        },
    )
    .map(drop)
}

/// Whether a sentence has this name as a word: `mail`, but not `mail-old`.
fn mentions(text: &str, name: &str) -> bool {
    text.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter)).any(|word| word == name)
}

#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Show only the events that name this service, radiator or friend.
    name: Option<String>,
    /// Keep printing new events.
    #[arg(short, long)]
    follow: bool,
    /// Number of events to show from the end.
    #[arg(long, short = 'n', conflicts_with = "follow")]
    tail: Option<usize>,
    #[command(flatten)]
    output: Output,
}

pub fn events(paths: &Paths, args: EventsArgs) -> Result<(), CommandError> {
    let name = args.name.as_deref();
    let follow = args.follow;
    let tail = args.tail;
    let format = args.output.format;
    let mut printed = Ok(());
    let mut show = |line: String| {
        match (format, serde_json::from_str::<EventLine>(&line)) {
            (Format::Table, Ok(event)) => print_line(&format!("{}  {}", local_time(event.at_ms), event.text)),
            (Format::Yaml, Ok(event)) => {
                print_line("---");
                printed = print(&event, format);
            }
            // One line for each event, so that a program can read them one by one.
            _ => print_line(&line),
        }
        printed.is_ok()
    };

    let mut all = Vec::new();
    let mut next_number = 1;
    // How many lines came before the last events that the home has dropped.
    let mut last_gap = None;
    client::follow(paths, request::Events { follow }, None, |line| {
        if let Ok(event) = serde_json::from_str::<EventLine>(&line) {
            if event.number > next_number {
                let is_first_gap = last_gap.replace(all.len()).is_none();
                if is_first_gap && tail.is_none() {
                    warn_of_cut_events();
                }
            }
            next_number = event.number + 1;
            if name.is_some_and(|name| !mentions(&event.text, name)) {
                return true;
            }
        }
        if tail.is_none() {
            return show(line);
        }
        all.push(line);
        true
    })?;

    if let Some(count) = tail {
        if last_gap.is_some_and(|before| all.len() - before < count) {
            warn_of_cut_events();
        }
        all.split_off(all.len().saturating_sub(count)).into_iter().all(show);
    }
    printed
}

fn warn_of_cut_events() {
    eprintln!("note: this list is cut: the home keeps {EVENTS_MAX} routine events, and {EVENTS_MAX} others");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_could_not_be_added_is_not_called_held() {
        let mut home = HomeStatus::of(&thermidor_model::testing::serving_home(3, 1), None);
        let address = "10.99.0.50/24".to_string();
        let trouble = Some("no interface".to_string());
        home.address = Some(thermidor_api::status::AddressLine { address, holder: None, trouble });
        assert!(status_text(&home).contains(", 10.99.0.50/24 is not there\n"));
    }

    #[test]
    fn a_failed_build_is_shown_once() {
        let mut home = HomeStatus::of(&thermidor_model::testing::serving_home(3, 1), None);
        for (id, radiator) in home.radiators.iter_mut().enumerate() {
            let output = Some(format!("Running in {id}"));
            let failure = thermidor_model::failure::Failure { output, .."the build returned code 7".into() };
            radiator.problems = vec![failure.problem(&thermidor_model::testing::mail())];
        }

        let text = status_text(&home);
        assert_eq!(text.matches("code 7").count(), 1, "an earlier image still runs: {text}");
        assert!(text.contains("last output: Running in 0"), "{text}");

        home.services[0].reason = "mail is down: bureau, cave, salon: the build returned code 7".into();
        let down = thermidor_model::Problem::new(
            thermidor_model::ProblemCode::ServiceDown,
            &home.services[0].reason,
        );
        let radiators = home
            .radiators
            .iter()
            .map(|it| thermidor_model::ProblemSubject::Radiator { name: it.name.clone() });
        let down = down.affecting(radiators);
        home.add_problems([down.about(&thermidor_model::testing::mail()).advise(". ", "it is tried again")]);
        let text = status_text(&home);
        assert_eq!(text.matches("code 7").count(), 1, "{text}");
        assert!(text.contains("see below") && text.contains("! mail is down: "), "{text}");
    }

    #[test]
    fn an_event_is_about_a_name_only_as_a_whole_word() {
        let about = ["mail's copy is old", "wiki/mail keeps crashing", "mail-old starts", "it was mailed"];
        assert_eq!(about.map(|text| mentions(text, "mail")), [true, true, false, false]);
    }

    #[test]
    fn sizes_have_a_unit() {
        assert_eq!(bytes(12), "12 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(50 << 30), "50.0 GiB");
    }

    #[test]
    fn a_radiator_that_is_off_for_a_while_is_shown_with_the_end() {
        let mut state = thermidor_model::testing::serving_home(3, 1);
        let until_ms = 1_795_629_600_000;
        let off = thermidor_model::state::Off { until_ms: Some(until_ms), power_off: false };
        state.members.get_mut(&2).unwrap().off = Some(off);
        let text = status_text(&HomeStatus::of(&state, None));
        assert!(text.contains(&format!("off until {}", local_time(until_ms))), "{text}");
    }

    #[test]
    fn a_status_without_quorum_shows_that() {
        let state = thermidor_model::testing::serving_home(3, 1);
        let text = status_text(&HomeStatus::of(&state, None));
        assert!(text.contains("no majority"), "{text}");
        assert!(text.contains("salon") && text.contains("mail") && text.contains("box"), "{text}");
        let named = pick(HomeStatus::of(&state, None).volumes, Some("nope"), |v| &v.name, "volume");
        assert!(named.unwrap_err().hint.unwrap().contains("thermidor volume ls"));
    }
}
