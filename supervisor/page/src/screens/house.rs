//! The house with its rooms, and the buttons for a room's target and the home's mode.

use super::scene::Scene;
use super::translations::Word;
use super::widgets::{action_field, app_icon, icon};
use super::{charts, forecast};
use maud::{Html, html};
use thermidor_api::history::{HistoryPoint, STEP_MS};
use thermidor_api::page::Right;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::view::{AppKind, HomeView, RoomPlan};
use thermidor_api::states::{RadiatorState, RadiatorUse};
use thermidor_api::status::RadiatorLine;
use thermidor_api::verdict::is_unreachable;
use thermidor_model::heat::Mode;
use thermidor_model::spec::minute_of_week;

const STEP_K: f64 = 0.5;
const FINS: usize = 7;
const CHIPS_MAX: usize = 3;

const MODES: [(Mode, Word); 4] = [
    (Mode::Home, Word::AtHome),
    (Mode::Away, Word::Away),
    (Mode::Holiday, Word::Holiday),
    (Mode::Summer, Word::Summer),
];

/// A room's target, as its buttons show it.
pub(super) struct Setting {
    pub action: PageAction,
    pub celsius: f64,
    pub range_c: (f64, f64),
    pub is_held: bool,
    pub has_steps: bool,
    /// The home's mode, if that overrules the target.
    overruled_by: Option<Word>,
    pub is_allowed: bool,
    ends: String,
}

fn mode(scene: &Scene<'_>) -> Mode {
    scene.home.mode.map_or(Mode::Home, |set| set.mode)
}

fn overruling_mode(view: &HomeView, line: &RadiatorLine) -> Option<Word> {
    let mode = view.status.mode?.mode;
    let overrules = if line.heats == RadiatorUse::Water { mode == Mode::Holiday } else { mode != Mode::Home };
    MODES.into_iter().find(|(it, _)| overrules && *it == mode).map(|(_, word)| word)
}

/// Why a target that is set now would do nothing, and take effect later.
pub(crate) fn why_no_target(view: &HomeView, line: &RadiatorLine) -> Option<Word> {
    if overruling_mode(view, line).is_some() {
        return Some(Word::ModeComesFirst);
    }
    let is_off = matches!(line.state, RadiatorState::Off | RadiatorState::PoweredOff);
    (is_off || line.heat.as_ref().is_some_and(|heat| heat.heat_off)).then_some(Word::NoTargetWhileOff)
}

pub(super) fn may_set(scene: &Scene<'_>, line: &RadiatorLine) -> bool {
    scene.is_admin() || (scene.view.viewer.has(Right::Heat) && line.heats != RadiatorUse::Water)
}

/// Returns a room's target, or `None` if nothing there could follow one.
pub(super) fn setting(scene: &Scene<'_>, line: &RadiatorLine) -> Option<Setting> {
    let view = scene.view;
    let is_tank = line.heats == RadiatorUse::Water;
    let plan = view.rooms.get(&line.name).filter(|plan| plan.has_sensor && line.has_filler == Some(true))?;
    let minute = minute_of_week(scene.locale.local(view.now_ms).datetime());
    let celsius = plan.held_c.or(plan.comfort.as_ref().map(|comfort| comfort.target_at(minute)))?;

    let next_step = plan.comfort.as_ref().and_then(|comfort| comfort.next_step_in(minute));
    let until = |at_ms| scene.locale.until(at_ms, view.now_ms);
    let ends = match (plan.held_c, line.target_until_ms, next_step) {
        (Some(_), Some(at_ms), _) => until(at_ms),
        (Some(_), None, _) => scene.say(Word::ByHand).to_owned(),
        (None, _, Some(minutes)) => until(view.now_ms + 60_000 * u64::from(minutes)),
        (None, _, None) => scene.say(Word::AllDay).to_owned(),
    };
    let range_c = if !scene.is_admin() {
        view.settings.family_range_c
    } else if is_tank {
        (20.0, 75.0)
    } else {
        (5.0, 30.0)
    };

    Some(Setting {
        action: PageAction::Target { radiator: line.name.parse().ok()?, celsius, until: None },
        celsius,
        range_c,
        is_held: plan.held_c.is_some(),
        has_steps: next_step.is_some(),
        overruled_by: overruling_mode(view, line),
        is_allowed: may_set(scene, line),
        ends,
    })
}

fn stepper(scene: &Scene<'_>, line: &RadiatorLine, setting: &Setting) -> Html {
    let locale = scene.locale;
    let (lowest, highest) = setting.range_c;
    if let Some(mode) = setting.overruled_by {
        return html! { p.step.fixed { b { (line.target_c.map(|c| locale.degrees(c)).unwrap_or_default()) } small { (scene.say(mode)) } } };
    }
    if !setting.is_allowed || why_no_target(scene.view, line).is_some() {
        return html! { p.step.fixed { b { (locale.degrees(setting.celsius)) } small { (setting.ends) } } };
    }

    let button = |change_k: f64, picture, label| {
        let next = (setting.celsius + change_k).clamp(lowest, highest);
        // `disabled` would take the keyboard's focus away.
        let is_at_end = (next - setting.celsius) * change_k <= 0.0;
        html! {
            button name="celsius" value=(if is_at_end { setting.celsius } else { next }) data-by=(change_k) disabled[!scene.home.quorum]
                aria-disabled=[is_at_end.then_some("true")] aria-label=(locale.fill(label, &[&scene.title(&line.name)])) { (icon(picture)) }
        }
    };
    html! {
        form.step method="post" action="/do" data-celsius=(setting.celsius) data-lowest=(lowest) data-highest=(highest) {
            (action_field(&setting.action))
            (button(-STEP_K, "minus", Word::Cooler))
            output { b { (locale.degrees(setting.celsius)) } small { (setting.ends) } }
            (button(STEP_K, "plus", Word::Warmer))
        }
    }
}

fn heat_w(line: &RadiatorLine) -> Option<f64> {
    let element_w = line.heat.as_ref().map_or(0.0, |heat| heat.given.element);
    if is_unreachable(line) {
        return None;
    }
    line.power_w.map(|computer_w| computer_w + element_w)
}

fn last_contact_text(scene: &Scene<'_>, line: &RadiatorLine, last: Option<&HistoryPoint>) -> String {
    let ago = |ms| scene.view.now_ms.saturating_sub(ms);
    // A new leader counts from its election. That is the time of the failure only if the history ends then too.
    let is_at_end_of_history = |at_ms: &u64| last.is_some_and(|point| *at_ms <= point.at_ms + 2 * STEP_MS);
    let last_contact_ms = line.silent_ms.map(ago).or(line.unheard_ms.map(ago).filter(is_at_end_of_history));
    match (last_contact_ms, last) {
        (Some(at_ms), _) => scene.locale.fill(Word::LastHeard, &[&scene.moment(at_ms)]),
        (None, Some(point)) => scene.locale.fill(Word::LastReading, &[&scene.moment(point.at_ms)]),
        (None, None) => scene.say(Word::NotKnownNow).to_owned(),
    }
}

/// Returns one line about the room.
fn status_text(
    scene: &Scene<'_>,
    line: &RadiatorLine,
    plan: Option<&RoomPlan>,
    last: Option<&HistoryPoint>,
) -> String {
    let word = match (&line.state, heat_w(line)) {
        (RadiatorState::Expected, ..) => Word::NotJoined,
        (RadiatorState::PoweredOff | RadiatorState::Off, ..) => Word::SwitchedOff,
        (_, None) => return last_contact_text(scene, line, last),
        _ if !scene.home.heats => Word::Running,
        _ if !plan.is_some_and(|plan| plan.has_sensor) => Word::NoSensor,
        _ if line.temperature_c.is_none() => Word::SensorSilent,
        _ => {
            let element_w = plan.map_or(0.0, |it| it.element_w);
            return forecast::heat_text(line, element_w, scene.view.now_ms, scene.locale);
        }
    };
    scene.say(word).to_owned()
}

pub(super) fn room(scene: &Scene<'_>, line: &RadiatorLine) -> Html {
    let locale = scene.locale;
    let plan = scene.view.rooms.get(&line.name);
    let day = scene.extras.last_day.get(&line.name).map_or(&[][..], Vec::as_slice);
    let heat_w = heat_w(line);
    let is_tank = line.heats == RadiatorUse::Water;
    let setting = setting(scene, line);

    let most_w = line.declared_w.unwrap_or(100.0) + plan.map_or(0.0, |plan| plan.element_w);
    let shown_w = if scene.home.heats { heat_w } else { None };
    let fins = (FINS as f64 * shown_w.unwrap_or(0.0) / most_w).ceil().clamp(0.0, FINS as f64) as usize;
    let celsius =
        if heat_w.is_some() { line.temperature_c } else { day.last().and_then(|point| point.temperature_c) };
    let has_sensor = plan.is_some_and(|plan| plan.has_sensor);
    let is_in_watts = celsius.is_none() && shown_w.is_some() && !has_sensor;
    let mark = if line.is_estimated() { "~" } else { "" };

    let is_shown = |name: &str| scene.is_admin() || scene.kind(name) != AppKind::Background;
    let is_here = |active: &Option<String>| {
        active.as_ref() == Some(&line.name) && heat_w.is_some() && scene.home.quorum
    };
    let here =
        Vec::from_iter(scene.home.services.iter().filter(|it| is_here(&it.active) && is_shown(&it.name)));

    html! {
        article.room.{ "glow" (fins) }.water[is_tank].silent[heat_w.is_none()].held[setting.as_ref().is_some_and(|it| it.is_held)] #{ "room-" (line.name) } {
            h2 { a href={ "/rooms/" (line.name) } { (scene.title(&line.name)) } }
            p.watts {
                span.fins aria-hidden="true" { @for fin in 0..FINS { i.on[fin < fins] {} } }
                @if let Some(heat_w) = heat_w.filter(|_| has_sensor) { (mark) (locale.watts(heat_w)) }
            }
            p class=(if is_in_watts { "temp in-watts" } else { "temp" }) {
                @match (celsius, heat_w) {
                    (Some(celsius), _) => {
                        @let text = locale.number(celsius, usize::from(!is_tank));
                        @let (whole, tenth) = text.split_at(text.find(['.', ',']).unwrap_or(text.len()));
                        (whole) span { (tenth) } sup { "°" }
                    }
                    (None, _) if !scene.home.heats => {}
                    (None, Some(heat_w)) if !has_sensor => { (mark) (locale.number(heat_w, 0)) span { "\u{a0}W" } }
                    (None, _) => "–",
                }
            }
            p.say { (status_text(scene, line, plan, day.last())) }
            @if is_unreachable(line) {
                a.gone href="/#problems" { (icon("warn")) (scene.say(Word::NoAnswer)) }
            } @else if let Some(setting) = setting.as_ref().filter(|_| line.state == RadiatorState::On) {
                (stepper(scene, line, setting))
            } @else if scene.is_admin() && scene.home.heats && !has_sensor {
                a.step.offer href={ "/rooms/" (line.name) "#sensor" } { (scene.say(Word::AddSensor)) }
            }
            ul.here aria-label=[here.first().map(|_| scene.say(Word::RunsHere))] {
                @for service in here.iter().take(CHIPS_MAX) { li { (app_icon(scene, &service.name)) span { (scene.title(&service.name)) } } }
                @if here.len() > CHIPS_MAX { li { "+" (here.len() - CHIPS_MAX) } }
            }
            @if scene.home.heats { (charts::sparkline(day, scene.view.now_ms, locale)) }
        }
    }
}

fn modes(scene: &Scene<'_>) -> Html {
    let is_offered =
        |it: &(Mode, Word)| it.0 != Mode::Summer || scene.is_admin() || mode(scene) == Mode::Summer;
    let is_enabled = scene.home.quorum && scene.view.viewer.has(Right::Heat);
    html! {
        form.modes method="post" action="/do" aria-label=(scene.say(Word::ModeOfHome)) {
            (action_field(&PageAction::SetMode { mode: Mode::Home, until: None }))
            @for (it, word) in MODES.into_iter().filter(is_offered) {
                button name="mode" value=(it.name()) data-ask=[(it != mode(scene) && matches!(it, Mode::Holiday | Mode::Summer)).then(|| scene.say(Word::OnlyFrost))] aria-pressed=(it == mode(scene)) disabled[!is_enabled] { (scene.say(word)) }
            }
        }
    }
}

/// Shows a mode other than Home below the headline, because the mode's buttons are beyond a phone's first screen.
pub(super) fn mode_in_force(scene: &Scene<'_>) -> Html {
    let word =
        MODES.into_iter().find(|(it, _)| *it != Mode::Home && *it == mode(scene)).map(|(_, word)| word);
    let until = scene
        .home
        .mode
        .and_then(|set| set.until_ms)
        .map(|at_ms| scene.locale.until(at_ms, scene.view.now_ms));
    html! { @if let Some(word) = word { p #mode .until.wide { b { (scene.say(word)) } @if let Some(until) = until { " " (until) } } } }
}

fn holiday(scene: &Scene<'_>) -> Html {
    let tomorrow = scene.locale.local(scene.view.now_ms).date().saturating_add(jiff::Span::new().days(1));
    html! {
        details #holiday .card {
            summary { (scene.say(Word::HolidayUntil)) }
            form.fields method="post" action="/do" {
                (action_field(&PageAction::SetMode { mode: Mode::Holiday, until: None }))
                label { (scene.say(Word::DayOfReturn)) input type="date" name="until" min=(tomorrow) required; }
                p.soft { (scene.say(Word::WarmOnReturn)) }
                button.first disabled[!scene.home.quorum] { (scene.say(Word::GoOnHoliday)) }
            }
        }
    }
}

fn trees() -> Html {
    html! { @for side in ["west", "east"] { svg.trees.(side) viewBox="0 0 84 150" aria-hidden="true" { use href="#i-firs" {} } } }
}

fn roof() -> Html {
    html! {
        svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true" {
            path.chimney d="M75 22h6v48h-6z" {} path.attic d="M0 101 50 2l50 99z" {} path.tiles d="M-2 105 50 2l52 103" {}
        }
    }
}

/// Draws the house for those who are not logged in. It always looks the same, so it reveals nothing.
pub(super) fn from_outside() -> Html {
    html! { .scene.front aria-hidden="true" { (trees()) .house { .roof { (roof()) } .wall { i {} b {} i {} } } .ground {} } }
}

pub(super) fn house(scene: &Scene<'_>) -> Html {
    let locale = scene.locale;
    let radiators = &scene.home.radiators;
    let rooms = Vec::from_iter(radiators.iter().filter(|line| line.heats != RadiatorUse::Witness));
    let heats_w = Vec::from_iter(rooms.iter().filter_map(|line| heat_w(line)));
    let outdoor_c = radiators.iter().find_map(|line| line.heat.as_ref()?.outdoor_c);
    let has_targets = rooms.iter().any(|line| setting(scene, line).is_some()) || mode(scene) != Mode::Home;

    html! {
        section #house .scene aria-label=(scene.say(Word::Rooms)) {
            @if let Some(celsius) = outdoor_c {
                p.outside { (icon("thermometer")) b { (locale.degrees(celsius.round())) } " " (scene.say(Word::Outside)) }
            }
            (trees())
            .house {
                .roof {
                    (roof())
                    @if scene.home.heats && !heats_w.is_empty() {
                        p {
                            b { (scene.estimate_mark()) (locale.watts(heats_w.iter().sum())) }
                            small { @if heats_w.len() == 1 { (scene.say(Word::HeatOfOne)) } @else { (locale.fill(Word::HeatOfMany, &[&heats_w.len()])) } }
                        }
                    }
                }
                .rooms { @for line in rooms { (room(scene, line)) } }
            }
            .ground { @if has_targets { (modes(scene)) } }
        }
        @if has_targets && scene.view.viewer.has(Right::Heat) { (holiday(scene)) }
    }
}
