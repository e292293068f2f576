//! The screen of one room or tank.

use super::charts::ChartSpan;
use super::house::{self, Setting};
use super::scene::Scene;
use super::translations::Word;
use super::widgets::{action, action_field, facts, no_changes, sentence, unavailable};
use super::{charts, problems};
use maud::{Html, html};
use thermidor_api::page::action::PageAction;
use thermidor_api::states::RadiatorState;
use thermidor_api::status::RadiatorLine;
use thermidor_api::verdict::{failover_warning, not_off_yet, unplugging_caveat};
use thermidor_model::heat::Air;
use thermidor_model::spec::{ComfortSpec, DAY_MINUTES};
use thermidor_model::{ProblemSubject, RadiatorName};

pub(super) fn screen(scene: &Scene<'_>, name: &RadiatorName, span: ChartSpan) -> Html {
    let Some(line) = scene.home.radiators.iter().find(|line| line.name == name.as_str()) else {
        return html! {};
    };
    let plan = scene.view.rooms.get(&line.name);

    html! {
        h1 { (scene.title(&line.name)) }
        (no_changes(scene))
        #first .column {
            #now .rooms.single { (house::room(scene, line)) }
            @if scene.home.heats {
                section #history .card {
                    .top {
                        h2 { (scene.say(Word::History)) }
                        p.tabs { @for (it, query, word) in ChartSpan::ALL { a href={ "?" (query) } aria-current=[(it == span).then_some("true")] { (scene.say(word)) } } }
                    }
                    @match &scene.extras.curve {
                        Some(Ok(points)) => (charts::history(points, span, scene)),
                        Some(Err(error)) => (unavailable(scene, error)),
                        None => {}
                    }
                }
            }
            @if let Some(comfort) = plan.and_then(|plan| plan.comfort.as_ref()) { (schedule(scene, line, comfort)) }
        }
        #second .column {
            @if scene.is_admin() {
                #problems .stack {
                    (problems::cards(scene, |it| it.concerns(&ProblemSubject::from(name))))
                }
            }
            @if let Some(setting) = house::setting(scene, line).filter(|it| it.is_allowed) { (change(scene, name, line, &setting)) }
            @if let Some(heat) = line.heat.as_ref().filter(|heat| heat.air != Air::default()) { (air(scene, heat.air)) }
            @if scene.is_admin() {
                @if !plan.is_some_and(|plan| plan.has_sensor) { (how_to_add_a_sensor(name, scene.view.has_broker)) }
                @if scene.home.heats { (radiator(scene, name, line)) }
                (power_card(scene, name, line))
            }
        }
    }
}

fn change(scene: &Scene<'_>, name: &RadiatorName, line: &RadiatorLine, setting: &Setting) -> Html {
    let locale = scene.locale;
    let (lowest, highest) = setting.range_c;
    html! {
        section #change .card {
            h2 { (scene.say(Word::ChangeFor)) }
            @let obstacle = house::why_no_target(scene.view, line);
            @if let Some(word) = obstacle { p { (scene.say(word)) } }
            form.fields method="post" action="/do" hidden[obstacle.is_some()] {
                (action_field(&setting.action))
                label { (scene.say(Word::Target)) " (°C)" input type="number" name="celsius" required min=(lowest) max=(highest) step="any" value=(setting.celsius.clamp(lowest, highest)); }
                label {
                    (scene.say(Word::HowLong))
                    select name="until" {
                        @if setting.has_steps { option value="next" { (scene.say(Word::UntilNextStep)) } }
                        option value="1h" { (scene.say(Word::ForAnHour)) }
                        @for hours in [2, 4, 8, 24] { option value={ (hours) "h" } { (locale.fill(Word::ForHours, &[&hours])) } }
                    }
                }
                button.first disabled[!scene.home.quorum] { (scene.say(Word::Set)) }
            }
            @if setting.is_held {
                form #follow .action method="post" action="/do" {
                    (action_field(&PageAction::FollowSchedule { radiator: name.clone() }))
                    button disabled[!scene.home.quorum] { (scene.say(Word::BackToSchedule)) }
                }
            }
        }
    }
}

/// Renders the week's schedule, in which consecutive days with the same steps share a row.
fn schedule(scene: &Scene<'_>, line: &RadiatorLine, comfort: &ComfortSpec) -> Html {
    let steps_of = |day: u16| {
        let mut steps: Vec<_> =
            (0..DAY_MINUTES).map(|minute| (minute, comfort.target_at(day * DAY_MINUTES + minute))).collect();
        steps.dedup_by(|later, earlier| later.1 == earlier.1);
        (usize::from(day), steps)
    };
    let days = Vec::from_iter((0..7).map(steps_of));

    html! {
        section #schedule .card {
            .top {
                h2 { (scene.say(Word::Schedule)) }
                @if scene.home.quorum && house::may_set(scene, line) { a href={ "/rooms/" (line.name) "/schedule" } { (scene.say(Word::ChangeSchedule)) } }
            }
            dl.facts.week {
                @for alike in days.chunk_by(|day, next| day.1 == next.1) {
                    @let (first, steps) = &alike[0];
                    div {
                        dt { (scene.locale.weekday(*first)) @if alike.len() > 1 { " – " (scene.locale.weekday(first + alike.len() - 1)) } }
                        dd {
                            @for (minute, celsius) in steps {
                                span.warm[steps.iter().any(|other| other.1 < *celsius)] {
                                    b { (scene.locale.degrees(*celsius)) } " "
                                    @if steps.len() == 1 { (scene.say(Word::AllDay)) } @else { (format!("{:02}:{:02}", minute / 60, minute % 60)) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn air(scene: &Scene<'_>, air: Air) -> Html {
    html! {
        section #air .card {
            h2 { (scene.say(Word::Air)) }
            (facts([
                ("CO₂", air.co2_ppm.map(|ppm| format!("{ppm:.0} ppm"))),
                (scene.say(Word::Humidity), air.humidity_percent.map(|percent| format!("{percent:.0} %"))),
                (scene.say(Word::Window), air.window_open.map(|is| scene.say(if is { Word::Open } else { Word::Closed }).to_owned())),
            ]))
        }
    }
}

fn how_to_add_a_sensor(name: &RadiatorName, has_broker: bool) -> Html {
    html! {
        section #sensor .card lang="en" {
            h2 { "Add a sensor" }
            p { "With a thermometer and a target, the home runs its apps where heat is wanted. For one that reports by MQTT, add this to home.yaml:" }
            pre tabindex="0" { @if !has_broker { "mqtt: broker.lan # your broker\n" } "radiators:\n  " (name) ":\n    sensor: { mqtt: zigbee2mqtt/" (name) " }\n    comfort: { target: 20 }" }
            p.soft { "The broker under " code { "mqtt:" } ", and sensors that need a URL or a command, are set with " code { "thermidor edit" } "." }
            @if has_broker { .do { a.button.first href="/edit" { "Edit home.yaml" } } }
        }
    }
}

fn radiator(scene: &Scene<'_>, name: &RadiatorName, line: &RadiatorLine) -> Html {
    let heat = line.heat.as_ref();
    let radiator = || name.clone();
    let watts = |watts: Option<f64>| watts.map(|watts| format!("{watts:.0} W"));
    let measured = |is: bool| if is { "measured" } else { "estimated" };
    let element_w = scene.view.rooms.get(&line.name).map(|plan| plan.element_w).filter(|watts| *watts > 0.0);
    let learned = heat.and_then(|heat| heat.loss_w_per_k.zip(heat.capacity_kj_per_k));
    let is_heat_off = heat.is_some_and(|heat| heat.heat_off);

    html! {
        section #radiator .card.deeds lang="en" {
            h2 { "The radiator" }
            (facts([
                ("State", Some(line.state.word())),
                ("Heat wanted", watts(line.demand_w.map(|watts| watts.max(0.0)))),
                ("Computer", line.power_w.map(|watts| format!("{watts:.0} W, {}", measured(heat.is_some_and(|it| it.is_metered))))),
                ("Its limit now", watts(heat.map(|heat| heat.limit_w))),
                ("Element", element_w.zip(heat).map(|(most, it)| format!("{:.0} of {most:.0} W, {}", it.given.element, measured(it.element_is_metered)))),
                ("Learned", Some(learned.map_or("nothing yet".into(), |(loss, capacity)| format!("{loss:.1} W/K, {capacity:.0} kJ/K")))),
            ]))
            (action(scene, "Test the sensors", &PageAction::TestSensors { radiator: radiator() }))
            (action(scene, if is_heat_off { "Switch the heat on" } else { "Switch the heat off" }, &PageAction::SetHeat { radiator: radiator(), on: is_heat_off }))
        }
    }
}

fn switch_off_progress(scene: &Scene<'_>, line: &RadiatorLine) -> String {
    let needed = scene.verdict.plugs.as_ref().filter(|plugs| plugs.keep_on.contains(&line.name));
    match (not_off_yet(scene.home, &line.name, true, &[]), needed) {
        (Some(reason), _) => format!("Leave it plugged in for now: {reason}."),
        (None, Some(plugs)) => plugs.text(),
        (None, None) => format!(
            "It can be unplugged{}. To bring it back, plug it in and switch it on here.",
            unplugging_caveat(scene.home, &line.name)
        ),
    }
}

/// The card that switches a radiator off, says when it can be unplugged, and brings it back.
fn power_card(scene: &Scene<'_>, name: &RadiatorName, line: &RadiatorLine) -> Html {
    let off = |power_off| PageAction::Off { radiator: name.clone(), power_off };
    let has_heater = scene.view.rooms.get(&line.name).is_some_and(|plan| plan.element_w > 0.0);
    let is_prepared = line.state == RadiatorState::PoweredOff;

    html! {
        section #power .card.deeds lang="en" {
            h2 { "On and off" }
            @if has_heater { p { b { "If you unplug it, unplug its heater too" } ": nothing controls that while the radiator has no power." } }
            @if is_prepared { p role="status" { (switch_off_progress(scene, line)) } }
            @if is_prepared || line.state == RadiatorState::Off {
                (action(scene, "Switch it on", &PageAction::On { radiator: name.clone() }))
            } @else {
                (action(scene, "Switch it off", &off(false)))
            }
            @if !is_prepared {
                (action(scene, "Prepare it for being unplugged", &off(true)))
                @if let Some(warning) = failover_warning(scene.home, &line.name) { p.soft { (sentence(&warning)) } }
            }
        }
    }
}
