//! The list of services and apps, and the screen of one.

use super::problems;
use super::scene::{Scene, capitalized};
use super::translations::Word;
use super::widgets::{action, action_with, app_icon, facts, icon, no_changes, sentence};
use maud::{Html, html};
use thermidor_api::format::bytes;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::view::{AppKind, Health};
use thermidor_api::states::{RadiatorState, RadiatorUse};
use thermidor_api::status::ServiceLine;
use thermidor_api::usage::UsageTexts;
use thermidor_api::verdict::{Condition, copies, is_unreachable};
use thermidor_model::ServiceName;

/// The most ports that are listed. An app may publish a range of thousands.
const PORTS_MAX: usize = 12;

fn state(scene: &Scene<'_>, line: &ServiceLine) -> Html {
    let condition = Condition::of(scene.home, line);
    let (class, word) = match Health::from(condition) {
        Health::Running => ("good", Word::Running),
        Health::Changing => ("idle", Word::Changing),
        // The headline calls it stopped too.
        Health::Failing if !scene.home.quorum => ("bad", Word::Stopped),
        Health::Failing => ("bad", Word::Failing),
        Health::Stopped => ("idle", Word::Stopped),
        Health::Unknown => ("idle", Word::Unknown),
    };

    let is_exact = scene.is_admin() && scene.locale.language == super::locale::Language::English;
    html! { span.state.(class) { @if is_exact { (capitalized(condition.word())) } @else { (scene.say(word)) } } }
}

/// Renders a service's row, which leads an admin to the app's screen, and the family to the app.
pub(super) fn row(scene: &Scene<'_>, line: &ServiceLine) -> Html {
    row_with(scene, line, None)
}

/// Returns a text such as "3 % CPU · 120.0 MiB memory · 2.1 GiB disk".
fn usage(scene: &Scene<'_>, line: &ServiceLine) -> Option<String> {
    let UsageTexts { cpu, memory, disk } = scene.extras.usage.texts(scene.home, &line.name);
    let all = [(cpu, "CPU"), (memory, "memory"), (disk, "disk")];
    let known = Vec::from_iter(all.into_iter().filter_map(|(text, what)| Some(format!("{} {what}", text?))));
    (!known.is_empty()).then(|| known.join(" · "))
}

/// Returns the app's address only while it runs, because a link would otherwise lead to an error.
fn url_to_open<'s>(scene: &Scene<'s>, line: &ServiceLine) -> Option<&'s String> {
    if Health::from(Condition::of(scene.home, line)) != Health::Running {
        return None;
    }
    scene.view.apps.get(&line.name)?.url.as_ref()
}

fn row_with(scene: &Scene<'_>, line: &ServiceLine, usage: Option<String>) -> Html {
    let address = match scene.kind(&line.name) {
        _ if scene.is_admin() => Some(format!("/apps/{}", line.name)),
        AppKind::Mail => Some("/mail".to_owned()),
        _ => url_to_open(scene, line).cloned(),
    };

    let volumes = scene.home.volumes.iter().filter(|volume| volume.service == line.name && scene.is_admin());
    let copies = volumes.filter_map(|volume| copies(scene.home, volume)).min();
    let place = if scene.home.quorum { line.active.as_deref().map(|name| scene.title(name)) } else { None };

    let content = html! {
        span.tile { (app_icon(scene, &line.name)) }
        span {
            b { (scene.title(&line.name)) }
            small { @if let Some(place) = &place { (place) } @if let Some(copies) = copies { span lang="en" { @if place.is_some() { " · " } (copies.text()) } } }
            @if let Some(usage) = usage { small { (usage) } }
        }
        (state(scene, line))
    };
    html! { li #{ "app-" (line.name) } { @match address { Some(address) => a href=(address) { (content) }, None => div { (content) } } } }
}

pub(super) fn how_to_add() -> Html {
    html! {
        ul.rows lang="en" {
            li { a href="/add" { span.tile { (icon("apps")) } span { b { "An app from a store" } small { "Choose one, and answer its questions" } } } }
            li { div { span.tile { (icon("mail")) } span { b { "Mail for the family" } small { code { "thermidor add mail" } } } } }
            li { div {
                span.tile { (icon("apps")) }
                span { b { "Any Compose project" } small { code { "thermidor add ./PROJECT" } } }
            } }
        }
    }
}

pub(super) fn list(scene: &Scene<'_>) -> Html {
    html! {
        h1 { "Apps" }
        #first .column {
            section.card aria-label="Services and apps" {
                @if scene.home.services.is_empty() { p.soft { (scene.say(Word::NoAppsYet)) } }
                @else { ul.rows.alone { @for line in &scene.home.services { (row_with(scene, line, usage(scene, line))) } } }
            }
            (kept_data(scene))
        }
        #second .column { section #add .card { h2 { "Add an app" } (how_to_add()) } }
    }
}

fn kept_data(scene: &Scene<'_>) -> Html {
    let kept = &scene.view.kept_volumes;
    html! {
        @if !kept.is_empty() {
            section #kept .card {
                h2 { "Data of removed apps" }
                p.soft { "It gets no new backups. An app that is added again under its former name has its data back." }
                ul.rows.loose { @for name in kept { li { b { (name) } small { "To delete it, run " code { "thermidor volume rm " (name) } " on a radiator." } } } }
            }
        }
    }
}

pub(super) fn screen(scene: &Scene<'_>, name: &ServiceName) -> Html {
    let Some(line) = scene.home.services.iter().find(|line| line.name == name.as_str()) else {
        return html! {};
    };
    let declared = scene.view.apps.get(&line.name);
    let url = declared.and_then(|app| app.url.as_ref());
    let UsageTexts { cpu, memory, disk } = scene.extras.usage.texts(scene.home, &line.name);

    html! {
        h1 { (scene.title(&line.name)) " " (state(scene, line)) }
        (no_changes(scene))
        #first .column {
            #problems .stack { (problems::cards(scene, |it| it.concerns(&thermidor_model::ProblemSubject::Service { name: line.name.clone() }))) }
            section #about .card {
                .top { h2 { "Where it runs" } @if let Some(url) = url_to_open(scene, line) { a href=(url) { "Open it" } } }
                @if !line.reason.is_empty() { p { (sentence(&line.reason)) } }
                (facts([
                    ("Radiator", line.active.as_ref().map(|active| format!("{}, since {}", scene.title(active), scene.when(Some(line.since_ms))))),
                    ("Address", url.cloned()),
                    ("Published ports", declared.and_then(|app| ports(&app.ports))),
                    ("Processor", cpu.map(|percent| format!("{percent} of a core"))),
                    ("Memory", memory),
                    ("Disk space", disk),
                    ("Power", line.power_w.filter(|_| scene.home.heats).map(|watts| format!("~{watts:.0} W"))),
                    ("Last message", Some(line.detail.clone()).filter(|detail| !detail.is_empty())),
                    ("Update", scene.home.updates.iter().find(|it| it.service == line.name).map(|update| update.text.clone())),
                ]))
                @if let Some(app) = line.app.as_ref().filter(|app| !app.parts.is_empty()) {
                    h3 { "Parts" }
                    dl.facts { @for part in &app.parts { div { dt { (part.name) } dd { (part.report) } } } }
                }
            }
            section #logs .card {
                .top { h2 { "Log" } code { "thermidor logs " (name) " -f" } }
                label.filter { "Filter" input #filter type="search" autocomplete="off"; }
                #log data-keep role="log" aria-live="off" aria-label="Log" tabindex="0" {}
            }
        }
        #second .column { (actions(scene, name, line)) (volumes(scene, line)) }
    }
}

fn ports(all: &[String]) -> Option<String> {
    let first = all.chunks(PORTS_MAX).next()?.join(", ");
    Some(if all.len() > PORTS_MAX { format!("{first} and {} more", all.len() - PORTS_MAX) } else { first })
}

fn actions(scene: &Scene<'_>, name: &ServiceName, line: &ServiceLine) -> Html {
    let service = || name.clone();
    let is_elsewhere = |it: &&thermidor_api::status::RadiatorLine| {
        it.heats != RadiatorUse::Witness
            && it.state == RadiatorState::On
            && !is_unreachable(it)
            && Some(&it.name) != line.active.as_ref()
    };
    let others = Vec::from_iter(scene.home.radiators.iter().filter(is_elsewhere));

    html! {
        section #actions .card.deeds {
            h2 { "Actions" }
            @if line.down_on_purpose {
                (action(scene, "Start", &PageAction::Start { service: service() }))
            } @else {
                (action(scene, "Restart", &PageAction::Restart { service: service() }))
                (action(scene, "Stop", &PageAction::Stop { service: service() }))
            }
            @if let Some(Ok(radiator)) = others.first().map(|line| line.name.parse()) {
                (action_with(scene, "Move", &PageAction::Move { service: service(), radiator }, html! {
                    select name="radiator" aria-label="Move to" { @for other in &others { option #{ "to-" (other.name) } value=(other.name) { (scene.title(&other.name)) } } }
                }))
            }
            (action(scene, "Look for updates", &PageAction::CheckUpdate { service: service() }))
            (action(scene, "Update", &PageAction::Update { service: service() }))
            @if scene.view.apps.get(&line.name).is_some_and(|app| app.can_undo_update) {
                @let label = match scene.kind(&line.name) {
                    AppKind::Mail => "Undo the last update",
                    _ => "Undo the last update, and set aside what was written since",
                };
                (action(scene, label, &PageAction::UndoUpdate { service: service() }))
            }
            @if scene.home.quorum && scene.view.apps.get(&line.name).is_some_and(|app| app.is_project) {
                .action { a.button href={ "/apps/" (name) "/remove" } { "Remove" } code { "thermidor edit" } }
            }
        }
    }
}

fn volumes(scene: &Scene<'_>, line: &ServiceLine) -> Html {
    html! {
        @for volume in scene.home.volumes.iter().filter(|volume| volume.service == line.name) {
            section.card #{ "volume-" (volume.name) } {
                .top { h2 { "Copies of " (volume.name) } p { (copies(scene.home, volume).map_or_else(|| volume.state.word(), |it| it.brief())) } }
                dl.facts {
                    @for replica in &volume.replicas {
                        div {
                            dt { (scene.title(&replica.radiator)) }
                            dd {
                                @match &replica.state {
                                    thermidor_api::states::ReplicaCondition::NotHeard => "no answer",
                                    thermidor_api::states::ReplicaCondition::Failed(reason) => { "failed: " (reason) }
                                    _ if replica.in_sync => { "current, " (bytes(replica.used_bytes)) " of " (bytes(volume.size_bytes)) }
                                    _ => "catching up",
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}
