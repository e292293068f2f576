//! The screen Home.

use super::scene::Scene;
use super::translations::Word;
use super::widgets::no_changes;
use super::{apps, backups, charts, family, house, problems};
use maud::{Html, html};
use thermidor_api::page::view::{AppKind, Health};
use thermidor_api::verdict::Condition;

/// The most problems on Home. An admin finds the others under System.
const PROBLEMS_MAX: usize = 3;
/// The most apps on an admin's Home. The others are under Apps.
const APPS_MAX: usize = 6;

pub(super) fn screen(scene: &Scene<'_>) -> Html {
    let all = scene.verdict.causes();
    html! {
        (problems::headline(scene))
        (house::mode_in_force(scene))
        (no_changes(scene))
        (family::heaters_to_unplug(scene))
        #first .column { (house::house(scene)) (charts::today(scene)) @if scene.is_admin() { (problems::to_do(scene)) } }
        #second .column {
            #problems .stack {
                @if scene.is_admin() {
                    @for problem in all.iter().take(PROBLEMS_MAX) { (problems::card(scene, problem)) }
                    @if all.len() > PROBLEMS_MAX { a.button href="/system#problems" lang="en" { "All " (all.len()) " problems" } }
                } @else {
                    (family::cards(scene))
                }
                (problems::plugs(scene))
            }
            (app_list(scene))
            @if scene.is_admin() { (backups::summary(scene)) }
        }
    }
}

fn app_list(scene: &Scene<'_>) -> Html {
    let is_shown = |name: &str| scene.is_admin() || scene.kind(name) != AppKind::Background;
    let mut lines = Vec::from_iter(scene.home.services.iter().filter(|line| is_shown(&line.name)));
    lines.sort_by_cached_key(|line| {
        let is_well = Health::from(Condition::of(scene.home, line)) != Health::Failing;
        (is_well, scene.kind(&line.name) != AppKind::Mail, scene.kind(&line.name) == AppKind::Background)
    });
    let shown = if scene.is_admin() { APPS_MAX } else { usize::MAX };

    html! {
        section #apps .card {
            .top {
                h2 { (scene.say(Word::Apps)) }
                @if lines.len() > shown { a href="/apps" lang="en" { "All " (lines.len()) } }
                @else if scene.is_admin() && !lines.is_empty() { a href="/apps#add" lang="en" { "Add an app" } }
            }
            @if lines.is_empty() {
                p.soft { (scene.say(Word::NoAppsYet)) }
                @if scene.is_admin() { (apps::how_to_add()) }
            } @else {
                ul.rows { @for line in lines.into_iter().take(shown) { (apps::row(scene, line)) } }
            }
        }
    }
}
