//! `thermidor top`: power, temperatures and services, drawn again every two seconds.

use super::heat_text;
use super::show::home;
use crate::keys::Keys;
use crate::output::{Format, celsius, print, print_line, probe_text, table, watts};
use std::io::IsTerminal;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::status::{HomeStatus, RadiatorLine};
use thermidor_api::verdict::Condition;
use thermidor_host::paths::Paths;

/// How often the screen is drawn.
const EVERY: Duration = Duration::from_secs(2);

/// Clears the screen and moves the cursor to its top left.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Draws once if the output is for a program or a file, otherwise until `q` or Ctrl-C.
pub fn main(paths: &Paths, once: bool, format: Format) -> Result<(), CommandError> {
    let once = once || format != Format::Table || !std::io::stdout().is_terminal();
    let keys = if once { None } else { Keys::open() };
    loop {
        let home = home(paths)?;
        match format {
            Format::Table => {
                let head = if once { "" } else { CLEAR };
                print_line(&format!("{head}{}", text(&home)));
            }
            format => print(&home, format)?,
        }
        if once {
            return super::show::require_quorum(&home);
        }
        match &keys {
            Some(keys) if keys.is_quit_within(EVERY) => return Ok(()),
            Some(_) => {}
            None => std::thread::sleep(EVERY),
        }
    }
}

fn text(home: &HomeStatus) -> String {
    let given = |r: &RadiatorLine| r.heat.as_ref().map(|heat| heat.given.total()).or(r.power_w);
    let missing = |r: &RadiatorLine| Some(r.demand_w? - given(r)?);
    let heat: f64 = home.radiators.iter().filter_map(given).fold(0.0, |sum, w| sum + w);
    let wanted: f64 =
        home.radiators.iter().filter_map(missing).filter(|w| *w > 0.0).fold(0.0, |sum, w| sum + w);
    let leader = home.leader.as_deref().unwrap_or("none");
    let about = if home.radiators.iter().any(RadiatorLine::is_estimated) { "about " } else { "" };
    let head = match home.quorum {
        true => format!(
            "{}: heating with {about}{heat:.0} W, {wanted:.0} W more needed; leader: {leader}",
            home.home
        ),
        false => format!("{}: without a majority, the heat of the other radiators is unknown", home.home),
    };
    let radiators = home.radiators.iter().map(|r| {
        let hosts = home.services.iter().filter(|s| s.active.as_deref() == Some(&r.name));
        let hosts: Vec<&str> = hosts.map(|s| s.name.as_str()).collect();
        [
            r.name.clone(),
            r.state.word(),
            celsius(r.temperature_c),
            celsius(r.target_c),
            watts(r.demand_w),
            watts(r.power_w),
            if hosts.is_empty() { "-".into() } else { hosts.join(" ") },
        ]
    });
    let radiators = table(["RADIATOR", "STATE", "TEMP", "TARGET", "DEMAND", "POWER", "SERVICES"], radiators);
    let services = home.services.iter().map(|s| {
        let active = s.active.clone().unwrap_or("-".into());
        let health = probe_text(s.probe.as_ref());
        [s.name.clone(), active, Condition::of(home, s).word().to_owned(), watts(s.power_w), health]
    });
    let services = table(["SERVICE", "ACTIVE", "STATE", "POWER", "PROBE"], services);
    let (mode, details) = (heat_text::mode(home), heat_text::below_table(&home.radiators));
    format!("{head}{mode}\n\n{radiators}{details}\n\n{services}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_is_summed_and_each_service_is_shown_with_its_radiator() {
        let state = thermidor_model::testing::serving_home(3, 1);
        let home = HomeStatus::of(&state, None);
        assert!(text(&home).contains("the heat of the other radiators is unknown"));
        let text = text(&HomeStatus { quorum: true, ..home });
        assert!(text.starts_with("maison: heating with 0 W"), "{text}");
        let salon = text.lines().find(|l| l.trim_start().starts_with("salon")).unwrap();
        assert!(salon.ends_with("mail"), "{text}");
    }
}
