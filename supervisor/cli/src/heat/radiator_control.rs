//! `thermidor off`, `on`, `target` and `radiator readdress`.

use crate::arguments::{MemberAddress, moment_ms};
use crate::console::outcome::{self, Progress, Wait};
use crate::console::output::{local_time, time_of_day};
use crate::console::question::ensure_confirmed;
use crate::every_day::show;
use clap::Args;
use std::net::SocketAddr;
use thermidor_api::format::listed;
use thermidor_api::states::RadiatorUse;
use thermidor_api::status::{HomeStatus, RadiatorLine, VolumeLine};
use thermidor_api::verdict::{failover_warning, is_unreachable, not_off_yet, unplugging_caveat};
use thermidor_api::{CommandError, client, request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::spec::minute_of_week;
use thermidor_model::{RadiatorName, State};

/// The largest change of a target, in kelvins. A larger number with a plus is parsed as a temperature.
const CHANGE_MAX_K: f64 = 10.0;

#[derive(Debug, Args)]
pub struct TargetArgs {
    /// Name of the radiator.
    radiator: RadiatorName,
    /// Temperature in °C, such as 20.5; a change, such as +2 or -1; or `auto` to follow home.yaml again.
    #[arg(allow_hyphen_values = true)]
    celsius: String,
    /// When to follow home.yaml again: a duration like 2h, a time like 18:00, `tomorrow`, a date, or `next` for the schedule's next step.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

#[derive(Debug, Args)]
pub struct OffArgs {
    /// Name of the radiator.
    radiator: RadiatorName,
    /// When to switch it on again: a duration like 12h, a time like 18:00, `tomorrow`, or a date like 2026-09-15.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Also give up its vote, because its power will be cut.
    #[arg(long)]
    power_off: bool,
    /// Do not ask if that stops a service, or leaves the home without failover.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    wait: Wait,
}

pub fn off(paths: &Paths, args: OffArgs) -> Result<(), CommandError> {
    let OffArgs { radiator, until, power_off, yes, wait } = args;
    let until_ms = until.as_deref().map(moment_ms).transpose()?;
    let home = show::home(paths)?;
    let staying = client::call(paths, request::Staying { radiator: radiator.clone(), power_off })?;
    let staying: Vec<String> = staying.iter().map(ToString::to_string).collect();

    let warnings =
        if power_off { power_off_warnings(&home, radiator.as_str(), &staying) } else { Vec::new() };
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    if !warnings.is_empty() && !yes {
        ensure_confirmed(&format!("Switch {radiator} off anyway?"), Some("`--yes` switches it off anyway"))?;
    }

    client::call(paths, request::Off { radiator: radiator.clone(), until_ms, power_off })?;

    let (going, gone) = if power_off {
        (
            "; cut its power once its services and any floating address have moved away. Its room on the web page \
             shows that, and so does `thermidor status --wide`",
            "you can unplug it",
        )
    } else {
        (": its services move away, and its computer keeps running", "it heats only against frost")
    };
    let mut moving = movable_services(&home, radiator.as_str());
    moving.retain(|name| !staying.contains(name));

    // The next step after `--power-off` is to cut the power.
    let wait = if power_off { wait } else { wait.only_if_watched() };
    wait.until(paths, &format!("{radiator} is going off{going}."), |home| {
        let caveat = if power_off { unplugging_caveat(home, radiator.as_str()) } else { String::new() };
        match (not_off_yet(home, radiator.as_str(), power_off, &staying), outcome::all_run(home, &moving)) {
            (Some(reason), _) => Progress::Waiting(reason),
            (_, Progress::Done(moved)) if moved.is_empty() => {
                Progress::Done(format!("{radiator} is off: {gone}{caveat}"))
            }
            (_, Progress::Done(moved)) => {
                Progress::Done(format!("{moved}. {radiator} is off: {gone}{caveat}"))
            }
            (_, other) => other,
        }
    })?;

    if let Some(until_ms) = until_ms {
        eprintln!("It counts as on again from {}.", local_time(until_ms));
    }
    Ok(())
}

/// Returns the warnings that a person must accept before a radiator loses its power.
fn power_off_warnings(home: &HomeStatus, radiator: &str, staying: &[String]) -> Vec<String> {
    let stopping =
        (!staying.is_empty()).then(|| format!("{} can't leave {radiator}, and will stop", listed(staying)));
    stopping.into_iter().chain(failover_warning(home, radiator)).collect()
}

/// Returns the services on a radiator that another radiator is ready to run. Only these are worth waiting for.
fn movable_services(home: &HomeStatus, radiator: &str) -> Vec<String> {
    let mut services = show::services_on(home, radiator);
    services.retain(|name| {
        outcome::service_line(home, name).is_some_and(|line| line.ready.iter().any(|other| other != radiator))
    });
    services
}

pub fn on(paths: &Paths, radiator: RadiatorName, wait: Wait) -> Result<(), CommandError> {
    client::call(paths, request::On { radiator: radiator.clone() })?;
    let name = radiator.as_str();
    let no_wait_text = if show::home(paths).is_ok_and(|home| is_away(&home, name)) {
        format!("{name} counts as on, but does not answer yet: plug it in.")
    } else {
        format!("{name} is on.")
    };
    wait.only_if_watched().until(paths, &no_wait_text, |home| return_progress(home, name))
}

fn is_away(home: &HomeStatus, name: &str) -> bool {
    let is_silent = |line: &RadiatorLine| match line.heats {
        RadiatorUse::Witness => is_unreachable(line),
        _ => line.power_w.is_none(),
    };
    home.radiators.iter().any(|line| line.name == name && is_silent(line))
}

/// Reports `Done` once a radiator answers and has fetched what it has missed.
fn return_progress(home: &HomeStatus, name: &str) -> Progress {
    let lags = |volume: &&VolumeLine| {
        volume.active.is_some() && volume.replicas.iter().any(|it| it.radiator == name && !it.in_sync)
    };
    match home.volumes.iter().find(lags) {
        _ if is_away(home, name) => {
            Progress::Waiting(format!("{name} counts as on, but does not answer yet: plug it in"))
        }
        Some(volume) => {
            Progress::Waiting(format!("{name} is bringing its copy of {} up to date", volume.name))
        }
        None => Progress::Done(format!("{name} is on")),
    }
}

#[derive(Debug, PartialEq)]
enum TargetInput {
    Schedule,
    Celsius(f64),
    Change(f64),
}

fn parse_target(text: &str) -> Result<TargetInput, CommandError> {
    let number = text.trim_end_matches(['C', 'c', '°', ' ']).trim().replace(',', ".").parse::<f64>();
    match number.ok().filter(|c| c.is_finite()) {
        _ if text == "auto" => Ok(TargetInput::Schedule),
        Some(k) if text.starts_with(['+', '-']) && k <= CHANGE_MAX_K => Ok(TargetInput::Change(k)),
        Some(c) => Ok(TargetInput::Celsius(c)),
        None => Err(CommandError::new(format!("invalid temperature `{text}`"))
            .with_hint("give °C such as 20.5, a change such as +2, or `auto` to follow home.yaml again")),
    }
}

/// Returns the target in °C that a command or the schedule sets now. The radiator's report may be older, or lowered by
/// a mode.
fn current_target_c(state: &State, radiator: &RadiatorName) -> Option<f64> {
    state.overrides.target_at(radiator, unix_ms()).or_else(|| {
        let comfort = state.spec()?.radiators.get(radiator)?.comfort.as_ref()?;
        Some(comfort.target_at(minute_of_week(thermidor_host::time_zone::now().datetime())))
    })
}

pub fn target(
    paths: &Paths,
    TargetArgs { radiator, celsius, until }: TargetArgs,
) -> Result<(), CommandError> {
    let is_until_next = until.as_deref() == Some("next");
    let input = parse_target(&celsius)?;
    let until_ms = if is_until_next { None } else { until.as_deref().map(moment_ms).transpose()? };

    let state: State = client::call(paths, request::State)?;
    let home = show::home(paths)?;
    let line = home.radiators.iter().find(|line| line.name == radiator.as_str());
    let before_c = current_target_c(&state, &radiator).or(line.and_then(|line| line.target_c));

    let celsius = match input {
        TargetInput::Schedule if until.is_some() => {
            return Err(CommandError::new("`--until` needs a temperature"));
        }
        TargetInput::Schedule => {
            client::call(paths, request::Target { radiator: radiator.clone(), celsius: None })?;
            eprintln!("{radiator} follows home.yaml again.");
            return Ok(());
        }
        TargetInput::Celsius(c) if celsius.starts_with('+') => {
            let error =
                CommandError::new(format!("a target changes by at most {CHANGE_MAX_K} degrees at a time"));
            return Err(error.with_hint(format!("for {c} °C, leave the plus out")));
        }
        TargetInput::Celsius(c) => c,
        TargetInput::Change(_) if line.is_none() => return Err(state.unknown_radiator(&radiator).into()),
        TargetInput::Change(k) => before_c.map(|c| ((c + k) * 100.0).round() / 100.0).ok_or_else(|| {
            CommandError::new(format!("the present target of {radiator} is unknown"))
                .with_hint(format!("give a temperature: `thermidor target {radiator} 20`"))
        })?,
    };

    let until_ms = match until_ms {
        _ if is_until_next => {
            client::call(paths, request::Dial { radiator: radiator.clone(), celsius })?.until_ms
        }
        Some(until_ms) => {
            client::call(paths, request::TargetUntil { radiator: radiator.clone(), celsius, until_ms })?;
            Some(until_ms)
        }
        None => {
            client::call(paths, request::Target { radiator: radiator.clone(), celsius: Some(celsius) })?;
            None
        }
    };

    if is_until_next && until_ms.is_none() {
        eprintln!("warning: {radiator} has no schedule, so this target has no end");
    }
    let end = until_ms.map_or(format!("`thermidor target {radiator} auto`"), |until_ms| {
        format!("{}, then it follows home.yaml again", time_of_day(until_ms, unix_ms()))
    });
    let from = before_c.filter(|c| *c != celsius).map(|c| format!("{c} → ")).unwrap_or_default();
    eprintln!("{radiator}: {from}{celsius} °C until {end}.");

    warn_if_target_is_out_of_reach(&state, &radiator, line);
    Ok(())
}

fn warn_if_target_is_out_of_reach(state: &State, radiator: &RadiatorName, line: Option<&RadiatorLine>) {
    let declared = state.spec().and_then(|spec| spec.radiators.get(radiator));
    if declared.is_some_and(|it| it.sensor.is_none()) {
        eprintln!(
            "warning: {radiator} has no sensor, so nothing follows this target: add `sensor:` with `thermidor edit`"
        );
    } else if line.is_some_and(|line| line.has_filler == Some(false)) {
        eprintln!(
            "warning: only services heat {radiator}, so it may not get there: add `filler: [load]` with `thermidor edit`"
        );
    }
}

pub fn readdress(paths: &Paths, radiator: RadiatorName, address: MemberAddress) -> Result<(), CommandError> {
    let MemberAddress { ip, port } = address;
    client::call(paths, request::TryAddress { radiator: radiator.clone(), ip, port })?;
    let there = port.map_or_else(|| ip.to_string(), |port| SocketAddr::new(ip, port).to_string());
    eprintln!(
        "This machine now also looks for {radiator} at {there}. `thermidor status` shows when it answers."
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_radiator_is_on_once_it_answers_and_has_caught_up() {
        let mut state = thermidor_model::testing::serving_home(3, 1);
        state.volumes.values_mut().for_each(|volume| volume.in_sync = [1, 2].into());
        let mut home = HomeStatus::of(&state, None);
        assert!(
            matches!(return_progress(&home, "cave"), Progress::Waiting(text) if text.ends_with("plug it in"))
        );
        home.radiators.iter_mut().for_each(|line| line.power_w = Some(10.0));
        assert!(
            matches!(return_progress(&home, "cave"), Progress::Waiting(text) if text.contains("copy of box"))
        );
        assert_eq!(return_progress(&home, "bureau"), Progress::Done("bureau is on".into()));
    }

    #[test]
    fn off_waits_for_no_service_that_can_run_nowhere_else() {
        let mut home = HomeStatus::of(&thermidor_model::testing::serving_home(3, 1), None);
        home.services[0].ready = vec!["salon".into()];
        assert!(movable_services(&home, "salon").is_empty());
        home.services[0].ready.push("cave".into());
        assert_eq!(movable_services(&home, "salon"), ["mail"]);
    }

    #[test]
    fn a_sign_means_a_change_and_a_temperature_is_read_as_people_type_it() {
        use TargetInput::*;
        let read =
            ["+2", "-0,5", "21,5", "21C", "21 °C", "+21", "auto"].map(|text| parse_target(text).unwrap());
        assert_eq!(
            read,
            [Change(2.0), Change(-0.5), Celsius(21.5), Celsius(21.0), Celsius(21.0), Celsius(21.0), Schedule]
        );
        assert!(["warm", "NaN", "", "70F"].iter().all(|text| parse_target(text).is_err()));
    }

    #[test]
    fn a_power_off_names_what_will_stop() {
        let home = HomeStatus::of(&thermidor_model::testing::serving_home(3, 1), None);
        assert_eq!(
            power_off_warnings(&home, "salon", &["mail".into()])[0],
            "mail can't leave salon, and will stop"
        );
    }
}
