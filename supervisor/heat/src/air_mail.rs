//! The notices that this radiator's `air.mail` asks for: stale or damp air, a window left open, somebody in the room.

use std::time::{Duration, Instant};
use thermidor_model::heat::{Air, Mode};
use thermidor_model::problem::{Delays, ProblemId};
use thermidor_model::spec::AirMailSpec;
use thermidor_model::telemetry::Report;
use thermidor_model::{NodeId, Problem, ProblemCode, ProblemSubject, State};
use thermidor_radiator::leader::now;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;

const CODES: [ProblemCode; 4] =
    [ProblemCode::StaleAir, ProblemCode::DampAir, ProblemCode::WindowOpen, ProblemCode::Presence];

/// How long the air must be bad before it is mailed. A breath at the sensor or a kettle is not worth a mail.
const BAD_AIR_S: u64 = 600;

/// The share of its limit below which bad air counts as good again.
const GOOD_AGAIN: f64 = 0.9;

/// How long a room must be empty before the next person in it is mailed.
const EMPTY_S: u64 = 1800;

/// How long people may take to leave after they have set the mode.
const LEAVING_S: u64 = 600;

/// How long a notice must stay away before it ends. The first report after a restart may lack it.
const END_DELAY_S: u64 = 10;

/// How long a presence is still reported after the person has gone: until the household has been notified, and in
/// any case for long enough that the leader sees it.
const PRESENCE_HOLD_MAX_S: u64 = 600;
const PRESENCE_HOLD_MIN_S: u64 = 15;

/// Derives the notices from each report. Without `air.mail` it only waits for a change of the state.
pub struct AirMonitor {
    node: Node,
    shared: SharedObserved,
    states: StateWatch,
    reports: watch::Receiver<Option<Report>>,
    started_at: Instant,
    /// `None` while home.yaml has no `air.mail` for this radiator.
    watch: Option<AirWatch>,
}

impl AirMonitor {
    pub fn new(node: Node, shared: SharedObserved, reports: watch::Receiver<Option<Report>>) -> Self {
        Self { states: node.state(), node, shared, reports, started_at: Instant::now(), watch: None }
    }
}

impl Worker for AirMonitor {
    fn name(&self) -> &'static str {
        "air-mail"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow();
        let Some((name, spec)) = declared_mail(&state, self.node.id()) else {
            self.watch = None;
            publish(&self.shared, &[]);
            return Ok(());
        };

        let air = self.reports.borrow().as_ref().and_then(|report| Some(report.heat.as_ref()?.air));
        let clock = now();
        let moment = AirMoment {
            air: air.unwrap_or_default(),
            mode: state.mode_at(clock.unix_ms).mode,
            minute_of_day: clock.minute_of_day,
            at_s: self.started_at.elapsed().as_secs(),
        };
        let problems =
            self.watch.get_or_insert_default().problems(Room { state: &state, name }, spec, moment);
        publish(&self.shared, &problems);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if self.watch.is_some() {
            self.reports.changed().await?;
        } else {
            let me = self.node.id();
            self.states.wait_for(|state| declared_mail(state, me).is_some()).await?;
        }
        Ok(())
    }
}

fn publish(shared: &SharedObserved, problems: &[Problem]) {
    let mut observed = shared.lock();
    for code in CODES {
        let with_code = problems.iter().filter(|problem| problem.code == code).cloned().collect();
        observed.set_problems(code, with_code);
    }
}

fn declared_mail(state: &State, node: NodeId) -> Option<(&str, &AirMailSpec)> {
    let name = state.members.get(&node)?.name.as_str();
    let spec = &state.spec()?.radiators.get(name)?.heating.air.mail;
    (*spec != AirMailSpec::default()).then_some((name, spec))
}

#[derive(Debug, Clone, Copy)]
struct AirMoment {
    air: Air,
    mode: Mode,
    minute_of_day: u16,
    /// The time by a clock that never jumps.
    at_s: u64,
}

#[derive(Clone, Copy)]
struct Room<'a> {
    state: &'a State,
    name: &'a str,
}

impl Room<'_> {
    fn subject(self) -> ProblemSubject {
        ProblemSubject::Radiator { name: self.name.to_owned() }
    }

    fn is_reported(self, code: &ProblemCode) -> bool {
        self.state.is_reported(&ProblemId::new(code.clone(), self.subject()))
    }

    fn notice(self, code: ProblemCode, text: String, begin_s: u64) -> Problem {
        let end_s = if code == ProblemCode::Presence { EMPTY_S } else { END_DELAY_S };
        let delays = Delays { begin_ms: begin_s * 1000, end_ms: end_s * 1000 };
        Problem::new(code, text).about(self.subject()).notified_after(delays)
    }

    /// Without a reading no notice begins, and none that was sent ends.
    fn without_reading(self, code: ProblemCode, what_was: &str) -> Option<Problem> {
        let text = format!("{what_was} in {}, and its sensor has no reading now", self.name);
        self.is_reported(&code).then(|| self.notice(code, text, 0))
    }

    /// Air that was reported as bad stays so until it is well below the limit.
    fn bad_air(self, code: ProblemCode, reading: f64, limit: f64, text: String) -> Option<Problem> {
        let limit = if self.is_reported(&code) { limit * GOOD_AGAIN } else { limit };
        (reading > limit).then(|| self.notice(code, text, BAD_AIR_S))
    }

    fn stale_air(self, ppm: Option<f64>, limit: f64) -> Option<Problem> {
        let Some(ppm) = ppm else { return self.without_reading(ProblemCode::StaleAir, "the air was stale") };
        self.bad_air(
            ProblemCode::StaleAir,
            ppm,
            limit,
            format!("the air in {} has {ppm:.0} ppm of CO2", self.name),
        )
    }

    fn damp_air(self, percent: Option<f64>, limit: f64) -> Option<Problem> {
        let Some(percent) = percent else {
            return self.without_reading(ProblemCode::DampAir, "the air was damp");
        };
        self.bad_air(
            ProblemCode::DampAir,
            percent,
            limit,
            format!("the humidity in {} is {percent:.0} %", self.name),
        )
    }
}

/// What the notices remember between reports. Its times are those of [`AirMoment::at_s`].
#[derive(Default)]
struct AirWatch {
    window_opened_s: Option<u64>,
    /// When the mode last said that people are at home.
    at_home_s: Option<u64>,
    /// When somebody unexpected was last seen, and the notice about that.
    presence: Option<(u64, Problem)>,
}

impl AirWatch {
    fn problems(&mut self, room: Room<'_>, spec: &AirMailSpec, moment: AirMoment) -> Vec<Problem> {
        let all = [
            spec.co2_ppm.and_then(|limit| room.stale_air(moment.air.co2_ppm, limit)),
            spec.humidity_percent.and_then(|limit| room.damp_air(moment.air.humidity_percent, limit)),
            spec.window_s.and_then(|limit_s| self.open_window(room, limit_s, moment)),
            self.presence(room, spec, moment),
        ];
        all.into_iter().flatten().collect()
    }

    fn open_window(&mut self, room: Room<'_>, limit_s: u64, moment: AirMoment) -> Option<Problem> {
        let Some(is_open) = moment.air.window_open else {
            return room.without_reading(ProblemCode::WindowOpen, "the window was open");
        };
        if !is_open {
            self.window_opened_s = None;
            return None;
        }

        let opened_s = *self.window_opened_s.get_or_insert(moment.at_s);
        let text = match (moment.at_s - opened_s) / 60 {
            0 => format!("the window in {} is open", room.name),
            minutes => format!("the window in {} has been open for {minutes} min", room.name),
        };
        Some(room.notice(ProblemCode::WindowOpen, text, limit_s))
    }

    fn presence(&mut self, room: Room<'_>, spec: &AirMailSpec, moment: AirMoment) -> Option<Problem> {
        let AirMoment { air, mode, minute_of_day, at_s } = moment;
        if matches!(mode, Mode::Home | Mode::Summer) {
            self.at_home_s = Some(at_s);
        }
        let is_away = spec.presence_away && self.at_home_s.is_none_or(|home_s| at_s - home_s > LEAVING_S);
        let is_watched = is_away || spec.presence_hours.iter().any(|hours| hours.contains(minute_of_day));

        if is_watched && air.present == Some(true) {
            let time = format!("{:02}:{:02}", minute_of_day / 60, minute_of_day % 60);
            let away = if is_away { format!(", and the mode is {}", mode.name()) } else { String::new() };
            let text = format!("somebody is in {} at {time}{away}", room.name);
            self.presence = Some((at_s, room.notice(ProblemCode::Presence, text, 0)));
        }

        let hold_s =
            if room.is_reported(&ProblemCode::Presence) { PRESENCE_HOLD_MIN_S } else { PRESENCE_HOLD_MAX_S };
        self.presence.take_if(|(seen_s, _)| at_s - *seen_s > hold_s);
        match &self.presence {
            Some((_, notice)) => Some(notice.clone()),
            None if is_watched && air.present.is_none() => {
                room.without_reading(ProblemCode::Presence, "somebody was")
            }
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use thermidor_model::backup::Window;
    use thermidor_model::testing::{home_of, report_problem};

    /// Simulates spans of minutes from midnight on, and returns the minute and the text of each mail. It plays the
    /// leader, which follows the delays of the notices.
    fn mails(state: &mut State, spec: &AirMailSpec, spans: &[(u16, Mode, Air)]) -> Vec<String> {
        let mut watch = AirWatch::default();
        let mut since_ms = BTreeMap::<ProblemId, u64>::new();
        let mut mails = Vec::new();

        let minutes = spans.iter().flat_map(|&(minutes, mode, air)| (0..minutes).map(move |_| (mode, air)));
        for ((mode, air), minute_of_day) in minutes.zip(0_u16..) {
            let moment = AirMoment { air, mode, minute_of_day, at_s: u64::from(minute_of_day) * 60 };
            let now_ms = moment.at_s * 1000;
            let problems = watch.problems(Room { state, name: "salon" }, spec, moment);

            let is_present = |id: &ProblemId| problems.iter().any(|it| it.id() == *id);
            since_ms.retain(|id, _| is_present(id));
            state.problems.retain(|id, open| {
                open.absent_since_ms = (!is_present(id)).then(|| open.absent_since_ms.unwrap_or(now_ms));
                open.absent_since_ms.is_none_or(|since_ms| now_ms - since_ms < open.delays.end_ms)
            });

            for problem in &problems {
                let lasted_ms = now_ms - *since_ms.entry(problem.id()).or_insert(now_ms);
                if lasted_ms >= problem.delays.unwrap().begin_ms && !state.is_reported(&problem.id()) {
                    report_problem(state, now_ms, problem);
                    mails.push(format!("{minute_of_day}: {}", problem.text));
                }
            }
        }
        mails
    }

    fn co2(minutes: u16, ppm: f64) -> (u16, Mode, Air) {
        (minutes, Mode::Home, Air { co2_ppm: Some(ppm), ..Air::default() })
    }

    #[test]
    fn bad_air_is_mailed_once_although_it_wavers_its_sensor_fails_and_the_daemon_restarts() {
        let mut state = home_of(1);
        let spec = AirMailSpec { co2_ppm: Some(1400.0), ..Default::default() };
        let unknown = (20, Mode::Home, Air::default());
        let day = [co2(5, 3000.0), co2(5, 600.0), co2(20, 1450.0), co2(20, 1350.0), unknown, co2(20, 1500.0)];
        assert_eq!(mails(&mut state, &spec, &day), ["20: the air in salon has 1450 ppm of CO2"]);

        let restarted = [co2(30, 1500.0), co2(10, 800.0), co2(30, 1600.0)];
        assert_eq!(mails(&mut state, &spec, &restarted), ["50: the air in salon has 1600 ppm of CO2"]);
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
        assert!(declared_mail(&home_of(1), 1).is_none());
        assert!(mails(&mut home_of(1), &AirMailSpec::default(), &spans).is_empty());
        let spec = AirMailSpec { humidity_percent: Some(70.0), ..Default::default() };
        assert_eq!(mails(&mut home_of(1), &spec, &spans), ["10: the humidity in salon is 85 %"]);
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
    fn a_presence_of_a_second_is_held_until_the_leader_has_seen_it() {
        let mut state = home_of(1);
        let spec = AirMailSpec { presence_away: true, ..Default::default() };
        let mut watch = AirWatch::default();
        let mut notice_at = |state: &State, at_s, is_present| {
            let air = Air { present: Some(is_present), ..Air::default() };
            let moment = AirMoment { air, mode: Mode::Away, minute_of_day: 0, at_s };
            watch.problems(Room { state, name: "salon" }, &spec, moment).pop()
        };
        let notice = notice_at(&state, 0, true).unwrap();
        assert_eq!(notice_at(&state, 90, false).as_ref(), Some(&notice), "the home may have had no leader");

        report_problem(&mut state, 0, &notice);
        assert_eq!(notice_at(&state, 91, false), None);
        assert!(notice_at(&state, 200, true).is_some() && notice_at(&state, 210, false).is_some());
        assert_eq!(notice_at(&state, 220, false), None);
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
