//! The screen System.

use super::admin_forms::notifications;
use super::locale::DAY_MS;
use super::problems;
use super::scene::Scene;
use super::widgets::{action, facts, icon, marked, no_changes, unavailable};
use maud::{Html, html};
use thermidor_api::format::bytes;
use thermidor_api::page::SiteFacts;
use thermidor_api::page::action::PageAction;
use thermidor_api::states::RadiatorState;
use thermidor_api::verdict::is_unreachable;
use thermidor_model::name::UnixMs;

const EVENTS_MAX: usize = 60;

pub(super) fn screen(scene: &Scene<'_>, site: &SiteFacts) -> Html {
    html! {
        h1 { "System" }
        (no_changes(scene))
        #first .column {
            #problems .stack { (problems::cards(scene, |_| true)) }
            (radiators(scene)) (events(scene)) @if scene.home.heats || has_counted_energy(scene) { (energy(scene)) }
        }
        #second .column {
            (people(scene)) (notifications(scene))
            section #settings .card.deeds {
                h2 { "Settings" }
                .action { a.button href="/edit" { "Edit home.yaml" } code { "thermidor edit" } }
            }
            section #programs .card {
                h2 { "For programs" }
                (facts([
                    ("A token", Some("`thermidor page token grafana`".to_owned())),
                    ("Metrics", site.secure_url().map(|url| format!("`{url}/metrics`"))),
                ]))
                .do { a.button href="/api/v1/openapi.json" { "OpenAPI" } a.button href="/trust" { "Root certificate" } }
            }
            (problems::to_do(scene))
        }
    }
}

fn radiators(scene: &Scene<'_>) -> Html {
    html! {
        section #radiators .card {
            .top { h2 { "Radiators" } p { "Served by " (scene.view.here) ", version " (env!("CARGO_PKG_VERSION")) } }
            ul.rows {
                @for line in &scene.home.radiators {
                    @let disk = line.disk_free_bytes.zip(line.disk_size_bytes).map(|(free, size)| format!("{} of {} free", bytes(free), bytes(size)));
                    @let ip = line.address.as_deref().and_then(|it| it.rsplit_once(':')).map(|(ip, _)| ip.to_owned());
                    @let vote = (scene.home.leader.as_ref() == Some(&line.name)).then_some("leads").or(line.votes.then_some("votes"));
                    @let (class, word) = match &line.state {
                        _ if is_unreachable(line) => ("bad", "unreachable".to_owned()),
                        RadiatorState::On => ("good", "on".to_owned()),
                        other => ("idle", other.word()),
                    };
                    li #{ "radiator-" (line.name) } { a href={ "/rooms/" (line.name) } {
                        span.tile { (icon("logo")) }
                        span { b { (scene.title(&line.name)) } small { (Vec::from_iter([ip, vote.map(str::to_owned), disk].into_iter().flatten()).join(" · ")) } }
                        span.state.(class) { (super::scene::capitalized(&word)) }
                    } }
                }
            }
            (action(scene, "Check the home", &PageAction::Doctor))
        }
    }
}

fn events(scene: &Scene<'_>) -> Html {
    html! {
        section #events .card {
            .top { h2 { "Events" } code { "thermidor events" } }
            .scroll tabindex="0" role="region" aria-label="Events, the newest first" {
                ol.events { @for event in scene.extras.events.iter().rev().take(EVENTS_MAX) { li { time { (scene.when(Some(event.at_ms))) } span { (marked(&event.summary)) } } } }
            }
        }
    }
}

/// Energy is counted without a sensor too, where `power:` is given or measured.
fn has_counted_energy(scene: &Scene<'_>) -> bool {
    matches!(&scene.extras.energy, Some(Ok(report)) if !report.months.is_empty())
}

fn energy(scene: &Scene<'_>) -> Html {
    html! {
        section #energy .card {
            .top { h2 { "Energy by month" } code { "thermidor energy" } }
            @match &scene.extras.energy {
                Some(Ok(report)) if !report.months.is_empty() => table {
                    thead { tr { th { "Month" } th { "Given" } th { "Wasted" } th { "Cost" } } }
                    tbody {
                        @for month in report.months.iter().rev() {
                            tr {
                                td { (month.name) } td { (scene.estimate_mark()) (format!("{:.1} kWh", month.given_kwh)) } td { (scene.estimate_mark()) (format!("{:.1} kWh", month.wasted_kwh)) }
                                td { (month.cost.map_or("no price".to_owned(), |euros| format!("{}{euros:.2} €", scene.estimate_mark()))) }
                            }
                        }
                    }
                },
                Some(Err(error)) => (unavailable(scene, error)),
                _ => p.soft { "No heat was counted yet." },
            }
        }
    }
}

/// Describes a login's last use. It is vague because the home records a use only once a day.
fn last_use(scene: &Scene<'_>, seen_ms: Option<UnixMs>) -> String {
    match seen_ms {
        None => "Never used".to_owned(),
        Some(at_ms) if scene.view.now_ms.saturating_sub(at_ms) < DAY_MS => {
            "Used in the last 24 hours".to_owned()
        }
        Some(at_ms) => format!("Last used around {}", scene.locale.date(at_ms)),
    }
}

fn people(scene: &Scene<'_>) -> Html {
    let list = &scene.extras.logins;
    html! {
        section #people .card {
            h2 { "People and devices" }
            ul.rows.loose {
                @for login in &list.logins {
                    li #{ "login-" (login.number) } {
                        span {
                            b { (login.person) } " · " (login.role) @if scene.view.own_login == Some(login.number) { " · " b { "this device" } }
                            small { (login.device.as_deref().unwrap_or("Token")) @if !login.over_tls { ", without HTTPS" } ". " (last_use(scene, login.seen_ms)) "." }
                        }
                        (action(scene, "Revoke", &PageAction::Revoke { who: login.number.to_string() }))
                    }
                }
                @for link in &list.links {
                    li #(link.id()) {
                        span { b { (link.person) } " · " (link.role) small { "An unused link, until " (scene.when(Some(link.expires_ms))) "." } }
                        (action(scene, "Revoke", &PageAction::Revoke { who: link.id() }))
                    }
                }
            }
            form #invite .action method="post" action="/invite" {
                label { "Invite a family member" input name="person" required maxlength=(thermidor_model::page::LABEL_MAX) placeholder="marie"; }
                button disabled[!scene.home.quorum] { "Make a link" }
            }
        }
    }
}
