//! The mails that this radiator's `air.mail` asks for: stale or damp air, a window left open, somebody in the room.

use std::collections::VecDeque;
use std::time::{Duration, Instant};
use thermidor_host::ticks::within;
use thermidor_model::heat::{Air, Mode};
use thermidor_model::spec::AirMailSpec;
use thermidor_model::state::Weight;
use thermidor_model::telemetry::Report;
use thermidor_model::{Command, NodeId, RadiatorName, State};
use thermidor_radiator::leader::now;
use thermidor_raft::Node;
use tokio::sync::watch;
use tracing::warn;

/// How long the air must be bad before it is mailed, s: a breath at the sensor or a kettle is not worth a mail.
const BAD_AIR_S: u64 = 600;

/// The share of its limit below which bad air counts as good again.
const GOOD_AGAIN: f64 = 0.9;

/// How long a room must be empty before the next person in it is mailed, s.
const EMPTY_S: u64 = 1800;

/// How long people may take to leave after they have set the mode, s.
const LEAVING_S: u64 = 600;

const TELL_MAX: Duration = Duration::from_secs(10);

/// Most events that wait for a majority; later ones are only logged.
const WAITING_MAX: usize = 16;

/// Runs for as long as the daemon lives. Without `air.mail` it only waits for a change of the state.
pub async fn run(node: Node, mut reports: watch::Receiver<Option<Report>>) {
    let (mut states, id, began) = (node.state(), node.id(), Instant::now());
    while states.wait_for(|state| asked_for(state, id).is_some()).await.is_ok() {
        let (mut episodes, mut waiting) = (None, VecDeque::new());
        loop {
            if reports.changed().await.is_err() {
                return;
            }
            let air = reports.borrow().as_ref().and_then(|report| Some(report.heat.as_ref()?.air));
            let state = states.borrow();
            let Some((room, spec)) = asked_for(&state, id) else { break };
            let clock = now();
            let moment = AirMoment {
                air: air.unwrap_or_default(),
                mode: state.mode_at(clock.unix_ms).mode,
                minute_of_day: clock.minute_of_day,
                at_s: began.elapsed().as_secs(),
            };
            for event in episodes.get_or_insert_with(|| AirEpisodes::of(&state, room)).step(spec, moment) {
                match waiting.len() < WAITING_MAX {
                    true => waiting.push_back(event),
                    false => warn!("too many events wait for a majority, dropping {event:?}"),
                }
            }
            if let Some(event) = waiting.pop_front()
                && let Err(e) = node.propose(event.clone(), within(TELL_MAX)).await
            {
                warn!("can't record an event about the air, trying again: {e}");
                waiting.push_front(event);
            }
        }
    }
}

fn asked_for(state: &State, node: NodeId) -> Option<(&RadiatorName, &AirMailSpec)> {
    let name = &state.members.get(&node)?.name;
    let spec = &state.spec()?.radiators.get(name)?.heating.air.mail;
    (*spec != AirMailSpec::default()).then_some((name, spec))
}

#[derive(Debug, Clone, Copy)]
struct AirMoment {
    air: Air,
    mode: Mode,
    minute_of_day: u16,
    /// By a clock that never jumps, s.
    at_s: u64,
}

/// Something that is mailed when it begins, and noted when it ends.
struct AirEpisode {
    /// Of its events.
    key: String,
    is_on: bool,
    /// Since when the readings say the opposite of `is_on`, s.
    turned_s: Option<u64>,
}

impl AirEpisode {
    /// Takes what the readings say, and returns whether the episode begins or ends with that.
    fn turns(&mut self, seen: Option<bool>, at_s: u64, begins_after_s: u64, ends_after_s: u64) -> bool {
        if seen != Some(!self.is_on) {
            self.turned_s = None;
            return false;
        }
        let lasted_s = at_s - *self.turned_s.get_or_insert(at_s);
        if lasted_s < if self.is_on { ends_after_s } else { begins_after_s } {
            return false;
        }
        (self.is_on, self.turned_s) = (!self.is_on, None);
        true
    }

    /// The reading with which bad air begins or ends.
    fn turns_at(&mut self, reading: Option<f64>, limit: Option<f64>, at_s: u64) -> Option<f64> {
        let limit = limit? * if self.is_on { GOOD_AGAIN } else { 1.0 };
        let turns = self.turns(reading.map(|value| value > limit), at_s, BAD_AIR_S, 0);
        reading.filter(|_| turns)
    }

    fn event(&self, begun: String, ended: String) -> Command {
        let (weight, text) = if self.is_on { (Weight::Mail, begun) } else { (Weight::Note, ended) };
        Command::Tell { weight, key: self.key.clone(), text }
    }
}

struct AirEpisodes {
    room: RadiatorName,
    co2: AirEpisode,
    humidity: AirEpisode,
    window: AirEpisode,
    presence: AirEpisode,
    /// When the mode last said that people are at home, s.
    at_home_s: Option<u64>,
}

impl AirEpisodes {
    /// Goes on from what the home was last told, so that a restart mails nothing twice.
    fn of(state: &State, room: &RadiatorName) -> Self {
        let [co2, humidity, window, presence] = ["co2", "humidity", "window", "presence"].map(|what| {
            let key = format!("air/{room}/{what}");
            let last = state.last_told(&key);
            AirEpisode { is_on: last.is_some_and(|event| event.weight == Weight::Mail), key, turned_s: None }
        });
        Self { room: room.clone(), co2, humidity, window, presence, at_home_s: None }
    }

    fn step(&mut self, spec: &AirMailSpec, moment: AirMoment) -> Vec<Command> {
        let (AirMoment { air, mode, minute_of_day, at_s }, room) = (moment, &self.room);
        let mut events = Vec::new();
        if let Some(ppm) = self.co2.turns_at(air.co2_ppm, spec.co2_ppm, at_s) {
            let begun = format!("air {room}: it has {ppm:.0} ppm of CO2");
            events.push(self.co2.event(begun, format!("the CO2 in {room} is down to {ppm:.0} ppm")));
        }
        if let Some(percent) = self.humidity.turns_at(air.humidity_percent, spec.humidity_percent, at_s) {
            let begun = format!("air {room}: its humidity is {percent:.0} %");
            events.push(
                self.humidity.event(begun, format!("the humidity in {room} is down to {percent:.0} %")),
            );
        }
        if let Some(open_s) = spec.window_s
            && self.window.turns(air.window_open, at_s, open_s, 0)
        {
            let begun = format!("the window in {room} has been open for {} min", open_s.div_ceil(60));
            events.push(self.window.event(begun, format!("the window in {room} is closed again")));
        }
        if matches!(mode, Mode::Home | Mode::Summer) {
            self.at_home_s = Some(at_s);
        }
        let is_away = spec.presence_away && self.at_home_s.is_none_or(|home_s| at_s - home_s > LEAVING_S);
        let is_watched = is_away || spec.presence_hours.iter().any(|hours| hours.holds(minute_of_day));
        if self.presence.turns(if is_watched { air.present } else { Some(false) }, at_s, 0, EMPTY_S) {
            let time = format!("{:02}:{:02}", minute_of_day / 60, minute_of_day % 60);
            let away = if is_away { format!(", and the mode is {}", mode.word()) } else { String::new() };
            let ended = format!("nobody unexpected has been in {room} for {} min", EMPTY_S / 60);
            events.push(self.presence.event(format!("somebody is in {room} at {time}{away}"), ended));
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::backup::Window;
    use thermidor_model::testing::{done, home_of};

    /// Lives through spans of so many minutes from midnight on, and returns the minute and the text of each mail.
    fn mails(state: &mut State, spec: &AirMailSpec, spans: &[(u16, Mode, Air)]) -> Vec<String> {
        let mut episodes = AirEpisodes::of(state, &"salon".parse().unwrap());
        let minutes = spans.iter().flat_map(|&(minutes, mode, air)| (0..minutes).map(move |_| (mode, air)));
        let mut mails = Vec::new();
        for ((mode, air), minute_of_day) in minutes.zip(0_u16..) {
            let moment = AirMoment { air, mode, minute_of_day, at_s: u64::from(minute_of_day) * 60 };
            for event in episodes.step(spec, moment) {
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
