//! `events`: causes the events of `docs/concepts/what-happens.md` one after another, and measures how long the home takes to do
//! what that page promises.

mod clients;
mod failovers;
mod home;
mod losses;
mod repairs;
mod reports;

use super::figures::{Figure, quantile};
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result};
use home::EventHome;

pub const GROUP: Group = Group {
    name: "events",
    about: "how long a home takes to report, survive or repair the events of a house",
    figures: &FIGURES,
    chosen_by: Some("THERMIDOR_BENCH_EVENTS"),
    run: measure,
};

/// Causes an event and ends it. Returns the measured time in seconds.
type Measurement = fn(&EventHome) -> Result<f64>;

struct Event {
    /// The name of the event and of its figure.
    name: &'static str,
    runs: usize,
    /// Whether the home is healthy again afterwards. If not, the next run gets a new one.
    heals: bool,
    measure: Measurement,
}

impl Event {
    const fn quick(name: &'static str, measure: Measurement) -> Self {
        Self { name, runs: 3, heals: true, measure }
    }

    /// An event that takes ten seconds or more, and so runs only once.
    const fn slow(name: &'static str, measure: Measurement) -> Self {
        Self { name, runs: 1, heals: true, measure }
    }
}

const EVENTS: &[Event] = &[
    Event::quick("cable_pulled", failovers::cable_pulled),
    Event::quick("lid_closed", failovers::lid_closed),
    Event::quick("idle_client_reset", clients::idle_client_reset),
    Event::slow("ingress_hangs", clients::ingress_hangs),
    Event::quick("guard_away", failovers::guard_away),
    Event::slow("daemon_away", failovers::daemon_away),
    Event::slow("engine_stopped", failovers::engine_stopped),
    Event::slow("engine_hangs", failovers::engine_hangs),
    Event::quick("file_open", failovers::file_open),
    Event::quick("disk_full", failovers::disk_full),
    Event::quick("port_taken", reports::port_taken),
    Event::quick("disk_nearly_full", reports::disk_nearly_full),
    Event::quick("no_room_for_files", reports::no_room_for_files),
    Event::quick("disk_too_small", reports::disk_too_small),
    Event::quick("volume_nearly_full", reports::volume_nearly_full),
    Event::quick("sensor_fails", reports::sensor_fails),
    Event::slow("service_crashes", reports::service_crashes),
    Event::quick("address_late", repairs::address_late),
    Event::quick("one_address_changes", repairs::one_address_changes),
    Event::quick("all_addresses_change", repairs::all_addresses_change),
    Event::quick("daemon_killed", repairs::daemon_killed),
    Event::quick("guard_killed", repairs::guard_killed),
    Event::quick("service_renamed", repairs::service_renamed),
    Event::quick("majority_lost", losses::majority_lost),
    // This event runs once, because each further run would have to form a home.
    Event { name: "radiator_stolen", runs: 1, heals: false, measure: losses::radiator_stolen },
];

const FIGURES: [&str; EVENTS.len()] = {
    let mut names = [""; EVENTS.len()];
    let mut index = 0;
    while index < EVENTS.len() {
        names[index] = EVENTS[index].name;
        index += 1;
    }
    names
};

/// An event that fails has no figure, which fails the group after the others were stored.
fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let mut healthy = None;
    let mut figures = Vec::new();
    let mut failures = Vec::new();
    for event in EVENTS.iter().filter(|event| wanted.contains(&event.name)) {
        match repeat(event, &mut healthy, environment) {
            Ok(samples) => figures.push(Figure::new(event.name, "s", quantile(&samples, 0.5), samples)),
            Err(error) => {
                environment.log(format!("{} failed: {error}", event.name));
                failures.push(error.context(event.name));
            }
        }
    }

    for failure in failures {
        eprintln!("{failure:#}");
    }
    Ok(figures)
}

/// The times of all runs of an event. Each run takes the `healthy` home, and puts it back only if it has healed.
fn repeat(
    event: &Event,
    healthy: &mut Option<EventHome>,
    environment: &BenchEnvironment,
) -> Result<Vec<f64>> {
    let mut samples = Vec::new();
    for run in 1..=event.runs {
        let mut home = healthy.take().map_or_else(EventHome::form, Ok).context("form a home")?;
        let seconds = (event.measure)(&home)?;
        environment.log(format!("{}, run {run} of {}: {seconds:.2} s", event.name, event.runs));
        samples.push(seconds);

        if event.heals {
            home.prepare_for_event().context("the home did not heal afterwards")?;
            *healthy = Some(home);
        }
    }
    Ok(samples)
}
