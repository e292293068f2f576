//! `thermidor top`: power, temperatures and what the services use, drawn again every two seconds.

use super::show::{home, services_on, usage};
use super::status_screen::heat_w;
use crate::console::output::{Format, celsius, heat_table, print, probe_text, watts};
use crate::heat::heat_text;
use crate::standard_streams::print_styled;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};
use std::io::{IsTerminal, stdin};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::status::{HomeStatus, RadiatorLine};
use thermidor_api::usage::{HomeUsage, UsageTexts};
use thermidor_api::verdict::Condition;
use thermidor_host::paths::Paths;
use thermidor_model::printable::printable;

const REDRAW_INTERVAL: Duration = Duration::from_secs(2);

/// Clears the screen and moves the cursor to its top left.
const CLEAR: &str = "\x1b[2J\x1b[H";
const CTRL_C: u8 = 3;

/// The JSON and YAML output: the home's status together with what its services use.
#[derive(serde::Serialize)]
struct MeasuredHome<'a> {
    #[serde(flatten)]
    home: &'a HomeStatus,
    usage: &'a HomeUsage,
}

/// Draws once if the output is for a program or a file, otherwise until `q` or Ctrl-C.
pub fn main(paths: &Paths, once: bool, format: Format) -> Result<(), CommandError> {
    let once = once || format != Format::Table || !std::io::stdout().is_terminal();
    let keys = if once { None } else { Keys::open() };
    loop {
        let home = home(paths)?;
        let usage = usage(paths, &home);
        match format {
            Format::Table => {
                let head = if once { "" } else { CLEAR };
                print_styled(&format!("{head}{}", printable(&text(&home, &usage))));
            }
            format => print(&MeasuredHome { home: &home, usage: &usage }, format)?,
        }

        if once {
            return super::show::require_quorum(&home);
        }
        match &keys {
            Some(keys) if keys.is_quit_within(REDRAW_INTERVAL) => return Ok(()),
            Some(_) => {}
            None => std::thread::sleep(REDRAW_INTERVAL),
        }
    }
}

fn text(home: &HomeStatus, usage: &HomeUsage) -> String {
    let missing = |radiator: &RadiatorLine| Some(radiator.demand_w? - heat_w(radiator)?);
    let heat: f64 = home.radiators.iter().filter_map(heat_w).fold(0.0, |sum, w| sum + w);
    let wanted: f64 =
        home.radiators.iter().filter_map(missing).filter(|w| *w > 0.0).fold(0.0, |sum, w| sum + w);
    let leader = home.leader.as_deref().unwrap_or("none");
    let about = if home.radiators.iter().any(RadiatorLine::is_estimated) { "about " } else { "" };
    let head = if home.quorum && home.heats {
        format!("{}: heating with {about}{heat:.0} W, {wanted:.0} W more needed; leader: {leader}", home.home)
    } else if home.quorum {
        format!("{}, led by {leader}", home.home)
    } else if home.heats {
        format!("{}: without a majority, the heat of the other radiators is unknown", home.home)
    } else {
        format!("{}: without a majority, the other radiators are unknown", home.home)
    };

    let radiators = home.radiators.iter().map(|radiator| {
        let hosts = services_on(home, &radiator.name);
        [
            radiator.name.clone(),
            radiator.state.word(),
            celsius(radiator.temperature_c),
            celsius(radiator.target_c),
            watts(radiator.demand_w),
            watts(radiator.power_w),
            if hosts.is_empty() { "-".into() } else { hosts.join(" ") },
        ]
    });
    let radiators = heat_table(
        home.heats,
        ["RADIATOR", "STATE", "TEMP", "TARGET", "DEMAND", "POWER", "SERVICES"],
        radiators,
    );

    let services = home.services.iter().map(|service| {
        let active = service.active.clone().unwrap_or("-".into());
        let health = probe_text(service.probe.as_ref());
        let state = Condition::of(home, service).word().to_owned();
        let UsageTexts { cpu, memory, disk } = usage.texts(home, &service.name);
        let cell = |text: Option<String>| text.unwrap_or("-".into());
        [
            service.name.clone(),
            active,
            state,
            cell(cpu),
            cell(memory),
            cell(disk),
            watts(service.power_w),
            health,
        ]
    });
    let columns = ["SERVICE", "ACTIVE", "STATE", "CPU", "MEMORY", "DISK", "POWER", "PROBE"];
    let services = heat_table(home.heats, columns, services);

    let mode = heat_text::mode(home);
    let details = heat_text::below_table(&home.radiators);
    let details = if home.heats { details } else { String::new() };
    format!("{head}{mode}\n\n{radiators}{details}\n\n{services}")
}

/// Reads single keys from the terminal. It holds the terminal's original settings, to restore them after each read.
struct Keys(Termios);

impl Keys {
    /// Returns `None` without a terminal, and in the background, where reading would stop the program.
    fn open() -> Option<Self> {
        let is_in_front = tcgetpgrp(stdin()).is_ok_and(|group| group == rustix::process::getpgrp());
        let settings = tcgetattr(stdin()).ok()?;
        is_in_front.then_some(Self(settings))
    }

    /// Waits for `q`. Ctrl-C ends the program as usual, but only once the settings are back.
    fn is_quit_within(&self, timeout: Duration) -> bool {
        let key = self.next(timeout);
        if key == Ok(Some(CTRL_C)) {
            std::process::exit(130);
        }
        // An error means that the terminal is gone.
        matches!(key, Ok(Some(b'q' | b'Q')) | Err(_))
    }

    fn next(&self, timeout: Duration) -> rustix::io::Result<Option<u8>> {
        let mut unbuffered = self.0.clone();
        unbuffered.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        tcsetattr(stdin(), OptionalActions::Now, &unbuffered)?;

        let input = stdin();
        let mut key = [0];
        let limit = Timespec { tv_sec: timeout.as_secs() as _, tv_nsec: 0 };
        let read = match poll(&mut [PollFd::new(&input, PollFlags::IN)], Some(&limit)) {
            Ok(0) | Err(rustix::io::Errno::INTR) => Ok(None),
            Ok(_) => {
                rustix::io::read(&input, &mut key).map(|count| Some(if count == 0 { b'q' } else { key[0] }))
            }
            Err(error) => Err(error),
        };

        tcsetattr(stdin(), OptionalActions::Now, &self.0)?;
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_is_summed_and_each_service_is_shown_with_its_radiator() {
        let state = thermidor_model::testing::serving_home(3, 1);
        let usage = HomeUsage::default();
        let plain = text(&HomeStatus { quorum: true, ..HomeStatus::of(&state, None) }, &usage);
        assert!(["heat", " W", "POWER", "TEMP"].iter().all(|word| !plain.contains(word)), "{plain}");

        let home = HomeStatus { heats: true, ..HomeStatus::of(&state, None) };
        assert!(text(&home, &usage).contains("the heat of the other radiators is unknown"));
        let text = text(&HomeStatus { quorum: true, ..home }, &usage);
        assert!(text.starts_with("maison: heating with 0 W"), "{text}");
        let salon = text.lines().find(|l| l.trim_start().starts_with("salon")).unwrap();
        assert!(salon.ends_with("mail"), "{text}");
    }
}
