//! What whoever is at home can do about a problem, in their language.

use super::problems::{title, urgent};
use super::scene::Scene;
use super::translations::Word;
use super::widgets::icon;
use maud::{Html, html};
use thermidor_api::states::RadiatorUse;
use thermidor_api::verdict::is_unreachable;
use thermidor_model::problem::heater_aspect::MAY_BE_ON;
use thermidor_model::{Problem, ProblemCode};

const URGENT_MAX: usize = 3;

fn warning(title: &str, lines: &[&str]) -> Html {
    html! { section.card.warn { h2 { (icon("warn")) (title) } @for line in lines { p { (line) } } } }
}

fn heater_may_be_on(problem: &Problem) -> bool {
    problem.code == ProblemCode::HeaterUnwatched && problem.aspect.as_deref() == Some(MAY_BE_ON)
}

/// Renders the warnings about heaters that may be on. Everybody reads them first, whatever else is wrong.
pub(super) fn heaters_to_unplug(scene: &Scene<'_>) -> Html {
    let rooms =
        scene.verdict.problems.iter().filter(|it| heater_may_be_on(it)).filter_map(|it| it.subject.name());
    html! {
        @for room in rooms {
            .wide #{ "heater-" (room) } {
                (warning(&scene.locale.fill(Word::UnplugHeater, &[&scene.title(room)]), &[scene.say(Word::HeaterMayBeOn)]))
            }
        }
    }
}

pub(super) fn cards(scene: &Scene<'_>) -> Html {
    html! { (failures(scene)) @for problem in &scene.verdict.problems { (about_air(scene, problem)) } }
}

fn failures(scene: &Scene<'_>) -> Html {
    let silent: Vec<_> = scene.home.radiators.iter().filter(|line| is_unreachable(line)).collect();
    let titles: Vec<_> = silent.iter().map(|line| scene.title(&line.name)).collect();
    let names = titles.join(", ");
    let rooms = silent.iter().filter(|line| line.heats != RadiatorUse::Witness);
    let urgent = urgent(scene);
    let admin = scene.say(if scene.view.notifies { Word::AdminIsTold } else { Word::TellTheAdmin });

    html! {
        @if !scene.home.quorum && !silent.is_empty() {
            @let switch_on = scene.locale.fill(Word::SwitchOn, &[&names]);
            @let heating = scene.home.heats.then(|| scene.say(Word::HeatingGoesOn));
            (warning(scene.say(Word::TooFew), &Vec::from_iter([switch_on.as_str()].into_iter().chain(heating))))
        } @else if rooms.clone().next().is_some() {
            @let unheated = scene.home.heats.then(|| scene.say(Word::MayBeUnheated));
            @let lines = Vec::from_iter(unheated.into_iter().chain([scene.say(Word::CheckCables), admin]));
            @for line in rooms { (warning(&scene.locale.fill(Word::RoomIsSilent, &[&scene.title(&line.name)]), &lines)) }
        } @else if scene.home.quorum && scene.verdict.needs_a_person() {
            @for problem in urgent.iter().take(URGENT_MAX) { (warning(&title(scene, problem, scene.locale.language), &[admin])) }
            @if urgent.is_empty() { (warning(scene.say(Word::ForTheAdmin), &[admin])) }
        }
    }
}

fn about_air(scene: &Scene<'_>, problem: &Problem) -> Html {
    let advice = match problem.code {
        ProblemCode::StaleAir | ProblemCode::DampAir => Word::OpenAWindow,
        ProblemCode::WindowOpen => Word::CloseTheWindow,
        _ => return html! {},
    };
    html! {
        section.card.problem { h2 { (icon("info")) span { (title(scene, problem, scene.locale.language)) } } p { (scene.say(advice)) } }
    }
}
