//! Overrides a radiator's target, for the command line and for Home Assistant.

use jiff::ZonedDateTime;
use thermidor_api::request::SetTarget;
use thermidor_api::{CommandError, Done, Warned};
use thermidor_host::clock::unix_ms;
use thermidor_model::heat::Mode;
use thermidor_model::spec::{ComfortSpec, Heats, RadiatorSpec, minute_of_week};
use thermidor_model::{Command, RadiatorName, State};
use thermidor_radiator::command_support::{ensure_clock_agrees, propose_command};
use thermidor_radiator::leader::now;
use thermidor_raft::Node;
use thermidor_regulator::{FROST_C, boosted_c, target_in_mode};
use thermidor_yaml::{tank_notice, target_refusal};

pub async fn set_target(
    node: &Node,
    radiator: RadiatorName,
    celsius: Option<f64>,
) -> Result<Warned<Done>, CommandError> {
    let state = node.state().borrow();
    let warnings = match celsius {
        Some(target_c) => check_target(&state, &radiator, target_c)?,
        None => Vec::new(),
    };
    let done = propose_command(node, Command::Target { radiator, celsius }).await?;
    Ok(Warned { response: done, warnings })
}

pub async fn set_target_until(
    node: &Node,
    radiator: RadiatorName,
    celsius: f64,
    until_ms: u64,
) -> Result<Warned<Done>, CommandError> {
    let state = node.state().borrow();
    if until_ms <= unix_ms() {
        return Err(
            CommandError::new("that time has passed").with_hint("give a later one, such as `--until 2h`")
        );
    }

    let warnings = check_target(&state, &radiator, celsius)?;
    ensure_clock_agrees(node, "--until").await?;
    let done = propose_command(node, Command::TargetUntil { radiator, celsius, until_ms }).await?;
    Ok(Warned { response: done, warnings })
}

/// Sets a target that ends at the schedule's next step. Without a schedule the target stays.
pub async fn dial(
    node: &Node,
    radiator: RadiatorName,
    celsius: f64,
) -> Result<Warned<SetTarget>, CommandError> {
    let state = node.state().borrow();
    let comfort = state.spec().and_then(|home| home.radiators.get(&radiator)?.comfort.as_ref());
    let until_ms = comfort.and_then(|comfort| next_step_ms(comfort, &thermidor_host::time_zone::now()));

    let Warned { warnings, .. } = match until_ms {
        Some(until_ms) => set_target_until(node, radiator, celsius, until_ms).await?,
        None => set_target(node, radiator, Some(celsius)).await?,
    };
    Ok(Warned { response: SetTarget { celsius, until_ms }, warnings })
}

/// Returns the time of the schedule's next step by the local clock, which may change to summer time before then.
fn next_step_ms(comfort: &ComfortSpec, now: &ZonedDateTime) -> Option<u64> {
    let minutes = comfort.next_step_in(minute_of_week(now.datetime()))?;
    let this_minute = now.date().at(now.hour(), now.minute(), 0, 0);
    let step = now
        .time_zone()
        .to_ambiguous_zoned_datetime(this_minute.checked_add(jiff::Span::new().minutes(minutes)).ok()?);
    u64::try_from(step.later().ok()?.timestamp().as_millisecond()).ok()
}

/// Makes a room or a tank warmer for a while.
pub async fn boost(
    node: &Node,
    radiator: RadiatorName,
    temperature_c: Option<f64>,
    until_ms: u64,
) -> Result<Warned<SetTarget>, CommandError> {
    let state = node.state().borrow();
    let spec = state.spec().and_then(|home| home.radiators.get(&radiator));
    let spec = spec.ok_or_else(|| state.unknown_radiator(&radiator))?;

    // A second boost must not build on the first.
    let is_temporary = state.overrides.target_ends_ms.contains_key(&radiator);
    let lasting_c = if is_temporary { None } else { state.overrides.targets_c.get(&radiator) };
    let scheduled_c = spec.comfort.as_ref().map(|comfort| comfort.target_at(now().minute_of_week()));
    let usual_c = lasting_c.copied().or(scheduled_c).ok_or_else(|| {
        CommandError::new(format!("{radiator} has no target to raise"))
            .with_hint("add `comfort:` with `thermidor edit`")
    })?;

    let present_c = state.overrides.target_at(&radiator, unix_ms());
    let celsius = boosted_c(spec, usual_c, temperature_c).max(present_c.unwrap_or(FROST_C));
    let Warned { warnings, .. } = set_target_until(node, radiator, celsius, until_ms).await?;
    Ok(Warned { response: SetTarget { celsius, until_ms: Some(until_ms) }, warnings })
}

/// Refuses a target that is out of range, and returns the warnings about any other.
fn check_target(state: &State, radiator: &RadiatorName, target_c: f64) -> Result<Vec<String>, CommandError> {
    let Some(home) = state.spec() else { return Ok(Vec::new()) };
    let Some(spec) = home.radiators.get(radiator) else { return Ok(Vec::new()) };
    if let Some(reason) = target_refusal(spec.heats, target_c) {
        return Err(reason.into());
    }

    let is_tank = matches!(spec.heats, Heats::Water { .. });
    let too_hot = if is_tank { tank_notice(&format!("the target of {radiator}"), target_c) } else { None };
    let instead = held_instead(spec, target_c, state.mode_at(unix_ms()).mode).map(|(held_c, reason)| {
        format!("{radiator} is kept at {held_c} °C instead of {target_c} °C: {reason}")
    });

    let is_off = state.overrides.heat_off.contains(radiator);
    let off = is_off.then(|| format!("the heat of {radiator} is off: run `thermidor heat on {radiator}`"));
    Ok(too_hot.into_iter().chain(instead).chain(off).collect())
}

/// Returns the target in force, in °C, and the reason, if it differs from the requested target.
fn held_instead(spec: &RadiatorSpec, target_c: f64, mode: Mode) -> Option<(f64, String)> {
    let held_c = target_in_mode(spec, target_c, mode);
    let reason = if held_c < target_in_mode(spec, target_c, Mode::Home) {
        format!("the mode is {}", mode.name())
    } else if held_c > target_c.max(FROST_C) {
        "that is its `comfort.minimum`".to_owned()
    } else if held_c > target_c {
        "that is frost protection".to_owned()
    } else {
        return None;
    };
    Some((held_c, reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::home_of;

    /// The salon is a room, the bureau a tank.
    fn home() -> State {
        let mut state = home_of(2);
        let spec = &mut state.declared.as_mut().unwrap().spec;
        let tank = spec.radiators.get_mut(&RadiatorName::new("bureau").unwrap()).unwrap();
        tank.heats = Heats::Water { tank_l: 200.0 };
        tank.heating.minimum_c = Some(45.0);
        state
    }

    fn checked(state: &State, radiator: &str, target_c: f64) -> Result<Vec<String>, String> {
        check_target(state, &RadiatorName::new(radiator).unwrap(), target_c)
            .map_err(|refused| refused.to_string())
    }

    #[test]
    fn a_radiator_takes_only_the_targets_of_a_home_yaml() {
        let state = home();
        assert_eq!(
            checked(&state, "salon", 68.0).unwrap_err(),
            "68 °C is out of range: give 5 to 30 for a room; temperatures are in °C: 68 °F is 20.0"
        );
        assert_eq!(
            checked(&state, "bureau", 10.0).unwrap_err(),
            "10 °C is out of range: give 20 to 75 for a tank"
        );
        assert_eq!(checked(&state, "salon", 30.0), Ok(Vec::new()));
        assert_eq!(
            checked(&state, "bureau", 70.0).unwrap(),
            ["the target of bureau is 70 °C, but all heat stops at 65 °C: write 62 or less"]
        );
    }

    #[test]
    fn the_next_step_is_at_its_local_time_also_when_summer_time_begins() {
        let night = thermidor_model::spec::ComfortSpan {
            from_minute: 1320,
            until_minute: 420,
            target_c: 17.0,
            days: None,
        };
        let comfort = ComfortSpec { target_c: 20.0, schedule: vec![night] };
        let zone = jiff::tz::TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = jiff::civil::date(2027, 3, 27).at(23, 0, 30, 0).to_zoned_datetime(zone).unwrap();
        let remaining_ms = next_step_ms(&comfort, &now).unwrap() - now.timestamp().as_millisecond() as u64;
        assert_eq!(remaining_ms, 7 * 3_600_000 - 30_000);
    }

    #[test]
    fn a_target_that_does_not_hold_names_the_one_that_does() {
        let mut state = home();
        for (mode, radiator, target_c, warning) in [
            (
                Mode::Home,
                "bureau",
                21.0,
                "bureau is kept at 45 °C instead of 21 °C: that is its `comfort.minimum`",
            ),
            (Mode::Home, "salon", 5.0, "salon is kept at 7 °C instead of 5 °C: that is frost protection"),
            (Mode::Away, "salon", 21.0, "salon is kept at 16 °C instead of 21 °C: the mode is away"),
        ] {
            state.overrides.mode.mode = mode;
            assert_eq!(checked(&state, radiator, target_c).unwrap(), [warning]);
        }
    }
}
