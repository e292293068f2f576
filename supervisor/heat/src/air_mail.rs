//! The mails that this radiator's `air.mail` asks for: stale or damp air, a window left open, somebody in the room.

use std::time::{Duration, Instant};
use thermidor_model::heat::{Air, Mode};
use thermidor_model::spec::AirMailSpec;
use thermidor_model::telemetry::Report;
use thermidor_model::{NodeId, State};
use thermidor_radiator::leader::now;
use thermidor_radiator::notify::problem_tracker::{Episodes, ProblemTracker, Sighting, Sightings, all_gone};
use thermidor_raft::Node;
use tokio::sync::watch;

/// How long the air must be bad before it is mailed, s: a breath at the sensor or a kettle is not worth a mail.
const BAD_AIR_S: u64 = 600;

/// The share of its limit below which bad air counts as good again.
const GOOD_AGAIN: f64 = 0.9;

/// How long a room must be empty before the next person in it is mailed, s.
const EMPTY_S: u64 = 1800;

/// How long people may take to leave after they have set the mode, s.
const LEAVING_S: u64 = 600;

/// Runs for as long as the daemon lives. Without `air.mail` it only waits for a change of the state.
pub async fn run(node: Node, tracker: ProblemTracker, mut reports: watch::Receiver<Option<Report>>) {
    let (mut states, id, began) = (node.state(), node.id(), Instant::now());
    let (mut episodes, mut at_home_s) = (Episodes::default(), None);
    while states.wait_for(|state| asked_for(state, id).is_some()).await.is_ok()
        && reports.changed().await.is_ok()
    {
        let air = reports.borrow().as_ref().and_then(|report| Some(report.heat.as_ref()?.air));
        let (state, clock) = (states.borrow(), now());
        let Some((room, spec)) = asked_for(&state, id) else { continue };
        let moment = AirMoment {
            air: air.unwrap_or_default(),
            mode: state.mode_at(clock.unix_ms).mode,
            minute_of_day: clock.minute_of_day,
            at_s: began.elapsed().as_secs(),
        };
        tracker.publish(&mut episodes, &state, sightings(&state, room, spec, moment, &mut at_home_s));
    }
}

/// What was sent is still ended after `air.mail` has been removed.
fn asked_for(state: &State, node: NodeId) -> Option<(&str, &AirMailSpec)> {
    let name = state.members.get(&node)?.name.as_str();
    let spec = &state.spec()?.radiators.get(name)?.heating.air.mail;
    (*spec != AirMailSpec::default() || !all_gone(state, &format!("air/{name}/")).is_empty())
        .then_some((name, spec))
}

#[derive(Debug, Clone, Copy)]
struct AirMoment {
    air: Air,
    mode: Mode,
    minute_of_day: u16,
    /// By a clock that never jumps, s.
    at_s: u64,
}

/// `at_home_s`: when the mode last said that people are at home.
fn sightings(
    state: &State,
    room: &str,
    spec: &AirMailSpec,
    moment: AirMoment,
    at_home_s: &mut Option<u64>,
) -> Sightings {
    let AirMoment { air, mode, minute_of_day, at_s } = moment;
    let mut all = all_gone(state, &format!("air/{room}/"));
    let mut see = |what: &str, is_so: Option<bool>, (begun_s, begun), (ended_s, ended)| {
        let key = format!("air/{room}/{what}");
        match is_so {
            Some(true) => all.insert(key, Sighting::Present(Duration::from_secs(begun_s), begun)),
            Some(false) => all.insert(key, Sighting::Gone(Duration::from_secs(ended_s), ended)),
            None => all.remove(&key),
        };
    };
    let is_bad = |reading: Option<f64>, limit: f64| {
        reading.filter(|it| *it > limit || *it <= limit * GOOD_AGAIN).map(|it| it > limit)
    };
    if let Some(limit) = spec.co2_ppm {
        let ppm = air.co2_ppm.unwrap_or_default();
        let begun = (BAD_AIR_S, format!("air {room}: it has {ppm:.0} ppm of CO2"));
        see(
            "co2",
            is_bad(air.co2_ppm, limit),
            begun,
            (0, format!("the CO2 in {room} is down to {ppm:.0} ppm")),
        );
    }
    if let Some(limit) = spec.humidity_percent {
        let percent = air.humidity_percent.unwrap_or_default();
        let begun = (BAD_AIR_S, format!("air {room}: its humidity is {percent:.0} %"));
        let ended = (0, format!("the humidity in {room} is down to {percent:.0} %"));
        see("humidity", is_bad(air.humidity_percent, limit), begun, ended);
    }
    if let Some(open_s) = spec.window_s {
        let begun = (open_s, format!("the window in {room} has been open for {} min", open_s.div_ceil(60)));
        see("window", air.window_open, begun, (0, format!("the window in {room} is closed again")));
    }
    if matches!(mode, Mode::Home | Mode::Summer) {
        *at_home_s = Some(at_s);
    }
    let is_away = spec.presence_away && at_home_s.is_none_or(|home_s| at_s - home_s > LEAVING_S);
    let is_watched = is_away || spec.presence_hours.iter().any(|hours| hours.holds(minute_of_day));
    let away = if is_away { format!(", and the mode is {}", mode.word()) } else { String::new() };
    let begun = format!("somebody is in {room} at {:02}:{:02}{away}", minute_of_day / 60, minute_of_day % 60);
    let ended = format!("nobody unexpected has been in {room} for {} min", EMPTY_S / 60);
    see("presence", if is_watched { air.present } else { Some(false) }, (0, begun), (EMPTY_S, ended));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::Command;
    use thermidor_model::backup::Window;
    use thermidor_model::state::Weight;
    use thermidor_model::testing::{done, home_of};

    /// Lives through spans of so many minutes from midnight on, and returns the minute and the text of each mail.
    fn mails(state: &mut State, spec: &AirMailSpec, spans: &[(u16, Mode, Air)]) -> Vec<String> {
        let (mut episodes, mut at_home_s, began) = (Episodes::default(), None, Instant::now());
        let minutes = spans.iter().flat_map(|&(minutes, mode, air)| (0..minutes).map(move |_| (mode, air)));
        let mut mails = Vec::new();
        for ((mode, air), minute_of_day) in minutes.zip(0_u16..) {
            let moment = AirMoment { air, mode, minute_of_day, at_s: u64::from(minute_of_day) * 60 };
            let seen = sightings(state, "salon", spec, moment, &mut at_home_s);
            for event in episodes.due(state, seen, began + Duration::from_secs(moment.at_s)).into_values() {
                if let Command::Tell { weight: Weight::Mail, text, .. } = &event {
                    mails.push(format!("{minute_of_day}: {text}"));
                }
                done(state, event);
            }
        }
        mails
    }

    fn co2(minutes: u16, ppm: f64) -> (u16, Mode, Air) {
        (minutes, Mode::Home, Air { co2_ppm: Some(ppm), ..Air::default() })
    }

    #[test]
    fn bad_air_is_mailed_once_although_it_wavers_its_sensor_fails_and_the_daemon_restarts() {
        let (mut state, spec) = (home_of(1), AirMailSpec { co2_ppm: Some(1400.0), ..Default::default() });
        let unknown = (20, Mode::Home, Air::default());
        let day = [co2(5, 3000.0), co2(5, 600.0), co2(20, 1450.0), co2(20, 1350.0), unknown, co2(20, 1500.0)];
        assert_eq!(mails(&mut state, &spec, &day), ["20: air salon: it has 1450 ppm of CO2"]);
        let restarted = [co2(30, 1500.0), co2(10, 800.0), co2(30, 1600.0)];
        assert_eq!(mails(&mut state, &spec, &restarted), ["50: air salon: it has 1600 ppm of CO2"]);
    }

    #[test]
    fn only_what_was_asked_for_is_mailed() {
        let bad = Air {
            co2_ppm: Some(3000.0),
            humidity_percent: Some(85.0),
            window_open: Some(true),
            present: Some(true),
        };
        let spans = [(60, Mode::Away, bad)];
        assert!(asked_for(&home_of(1), 1).is_none());
        assert!(mails(&mut home_of(1), &AirMailSpec::default(), &spans).is_empty());
        let spec = AirMailSpec { humidity_percent: Some(70.0), ..Default::default() };
        assert_eq!(mails(&mut home_of(1), &spec, &spans), ["10: air salon: its humidity is 85 %"]);
    }

    #[test]
    fn a_window_is_mailed_only_if_it_stays_open() {
        let window = |minutes, open| (minutes, Mode::Home, Air { window_open: Some(open), ..Air::default() });
        let spec = AirMailSpec { window_s: Some(1800), ..Default::default() };
        let spans = [window(25, true), window(5, false), window(200, true)];
        assert_eq!(
            mails(&mut home_of(1), &spec, &spans),
            ["60: the window in salon has been open for 30 min"]
        );
    }

    #[test]
    fn presence_is_mailed_at_night_and_once_the_family_has_left() {
        let room = |minutes, mode, is| (minutes, mode, Air { present: Some(is), ..Air::default() });
        let presence_hours = vec![Window { from: 0, to: 360 }];
        let spec = AirMailSpec { presence_hours, presence_away: true, ..Default::default() };
        let day = [
            room(120, Mode::Home, false),
            room(5, Mode::Home, true),
            room(10, Mode::Home, false),
            room(5, Mode::Home, true),
            room(280, Mode::Home, false),
            room(60, Mode::Home, true),
            room(5, Mode::Holiday, true),
            room(115, Mode::Holiday, false),
            room(60, Mode::Holiday, true),
        ];
        assert_eq!(
            mails(&mut home_of(1), &spec, &day),
            [
                "120: somebody is in salon at 02:00",
                "600: somebody is in salon at 10:00, and the mode is holiday"
            ]
        );
    }
}
