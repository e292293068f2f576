//! The screen Backups, and its summary on Home.

use super::admin_forms::backup_place;
use super::scene::Scene;
use super::widgets::{action, facts, icon, no_changes};
use super::{problems, restores};
use maud::{Html, html};
use std::collections::BTreeMap;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::view::BackupRow;
use thermidor_model::backup_days::DAYS_SHOWN;
use thermidor_model::{ProblemCode, ProblemSubject};

fn bars(days: [Option<bool>; DAYS_SHOWN]) -> Html {
    let known = days.iter().flatten().count();
    let made = days.iter().flatten().filter(|it| **it).count();
    html! {
        @if known > 0 {
            span.days role="img" aria-label={ "Days with a backup: " (made) " of " (known) } {
                @for was_made in days.into_iter().flatten() { i.no[!was_made] {} }
            }
        }
    }
}

fn tile(has_failed: bool) -> Html {
    html! { span.tile.bad[has_failed] { (icon(if has_failed { "warn" } else { "home" })) } }
}

fn has_failed(row: &BackupRow) -> bool {
    row.line.failure.is_some()
        || row.line.drill.as_ref().is_some_and(|test| test.failure.is_some() && !test.inconclusive)
}

fn last_test(scene: &Scene<'_>, row: &BackupRow) -> Html {
    html! {
        @if let Some(test) = &row.line.drill {
            @let when = scene.when(Some(test.at_ms));
            @let is_bad = test.failure.is_some() && !test.inconclusive;
            p.proof.bad[is_bad] {
                (icon(if test.failure.is_some() { "warn" } else { "check" }))
                span {
                    "Test restore of " (row.line.subject) ", " (when) ": "
                    @match &test.failure {
                        Some(reason) if is_bad => { b { "failed" } ": " (reason) }
                        Some(reason) => { "inconclusive: " (reason) }
                        None => (test.text),
                    }
                }
            }
        }
    }
}

/// Renders the summary on Home. A day counts for a friend if every service was backed up there.
pub(super) fn summary(scene: &Scene<'_>) -> Html {
    let mut friends = BTreeMap::<&str, Vec<&BackupRow>>::new();
    let of_services = scene.view.backups.iter().filter(|row| scene.view.apps.contains_key(&row.line.subject));
    for row in of_services.clone() {
        friends.entry(&row.line.friend).or_default().push(row);
    }
    let tested = of_services.max_by_key(|row| {
        row.line.drill.as_ref().map(|test| (test.failure.is_some(), !test.inconclusive, test.at_ms))
    });

    html! {
        @if let Some(tested) = tested {
            section #backups .card.warn[friends.values().flatten().copied().any(has_failed)] lang="en" {
                .top { h2 { "Backups" } p { "Last " (DAYS_SHOWN) " days" } }
                ul.rows {
                    @for (friend, rows) in friends {
                        li { a href="/backups" {
                            (tile(rows.iter().copied().any(has_failed)))
                            span {
                                b { (friend) }
                                @if rows.iter().any(|row| row.line.failure.is_some()) { small.bad { b { "Failing" } } }
                                @else if rows.iter().any(|row| row.line.is_partial()) { small.bad { b { "Partial" } } }
                                @else { small { "Last complete: " (scene.when(rows.iter().map(|row| row.line.made_ms).min().flatten())) } }
                            }
                            (bars(std::array::from_fn(|day| rows.iter().filter_map(|row| row.days[day]).min())))
                        } }
                    }
                }
                (last_test(scene, tested))
            }
        }
    }
}

pub(super) fn screen(scene: &Scene<'_>) -> Html {
    let is_of_backups = |it: &thermidor_model::Problem| {
        matches!(it.subject, ProblemSubject::Friend { .. })
            || matches!(it.code, ProblemCode::BackupAtRisk | ProblemCode::BackupUntested)
    };

    html! {
        h1 { "Backups" }
        (no_changes(scene))
        #first .column {
            #problems .stack { (problems::cards(scene, is_of_backups)) }
            @for rows in scene.view.backups.chunk_by(|row, next| row.line.subject == next.line.subject) { (subject(scene, rows)) }
            @if scene.view.backups.is_empty() {
                section.card {
                    h2 { "Nothing is backed up yet" }
                    p { "The copies on your radiators don’t help against fire or theft. A disk, a server or a friend’s home can keep encrypted backups." }
                    (facts([("To set them up", Some("`thermidor add backup`".into()))]))
                }
            }
        }
        #second .column { (backup_place(scene)) (restores::cards(scene, |_| true)) (restores::file_or_folder(scene)) (kit(scene)) }
    }
}

fn subject(scene: &Scene<'_>, rows: &[BackupRow]) -> Html {
    let name = &rows[0].line.subject;
    let is_service = scene.view.apps.contains_key(name);
    html! {
        section.card.warn[rows.iter().any(has_failed)] #{ "backup-" (name) } {
            .top { h2 { @if is_service { (scene.title(name)) } @else { "The home’s settings and keys" } } p { "Last " (DAYS_SHOWN) " days" } }
            ul.rows {
                @for row in rows {
                    li {
                        div {
                            (tile(has_failed(row)))
                            span {
                                b { (row.line.friend) }
                                small { "Made: " (scene.when(row.line.made_ms)) ". Read back: " (scene.when(row.line.proved_ms)) "." }
                                @if row.line.is_partial() { small.bad { b { "Partial" } ": it lacks " (row.line.missing.join(" and ")) } }
                                @if let Some(reason) = &row.line.failure { small.bad { b { "Failing" } ": " (reason) } }
                            }
                            (bars(row.days))
                        }
                        (last_test(scene, row))
                    }
                }
            }
            (action(scene, "Back up now", &PageAction::BackUp { service: name.parse().ok() }))
        }
    }
}

fn kit(scene: &Scene<'_>) -> Html {
    let kit = scene.home.kit.as_ref();
    html! {
        section #kit .card {
            h2 { "Recovery kit" }
            p.soft { "If all radiators are lost, only its words open the backups. The page never shows them." }
            (facts([
                ("Printed", Some(scene.when(kit.and_then(|kit| kit.printed_ms)))),
                ("Split into shares", kit.and_then(|kit| kit.split.as_ref()).map(|_| "yes".to_owned())),
                ("Tried", Some(scene.when(kit.and_then(|kit| kit.rehearsed_ms)))),
                ("To print it", Some("`thermidor kit print`".to_owned())),
            ]))
        }
    }
}
