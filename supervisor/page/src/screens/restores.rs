//! Restores: the forms that begin one, and what one waits for. The page has its own texts for that, because those of
//! the command line name options that a reader here can't give.

use super::scene::Scene;
use super::widgets::{action, action_with, sentence};
use maud::{Html, html};
use thermidor_api::format::listed;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::view::{MailboxView, PendingRestore};
use thermidor_api::recovery::{RestoreLine, progress_text};
use thermidor_model::ServiceName;
use thermidor_model::backup_check::Question;
use thermidor_model::name::HomeName;
use thermidor_model::restore::{Obstacle, RestoreSource};

fn places_text(places: &[HomeName]) -> String {
    listed(&Vec::from_iter(places.iter().map(ToString::to_string)))
}

fn backup_text(scene: &Scene<'_>, backup: &RestoreSource) -> String {
    format!("the backup at {} ({})", backup.friend, scene.when(Some(backup.made_ms)))
}

/// Describes what the restore of a service waits for, or why the service is held. Returns `None` if it waits for
/// nothing.
pub(super) fn waiting_text(scene: &Scene<'_>, service: &str) -> Option<String> {
    if let Some(question) = scene.view.backup_questions.get(service) {
        return Some(question_text(scene, question));
    }

    let line = scene.home.restores.iter().find(|line| line.service == service && !line.trouble.is_empty())?;
    let obstacle = scene.view.pending_restores.get(service).and_then(|pending| pending.obstacle.as_ref());
    Some(match obstacle {
        Some(Obstacle::Places(places)) => {
            format!("it waits for {}. Once that is connected, it goes on by itself", places_text(places))
        }
        Some(Obstacle::Room) => {
            "it waits for room: the volume is too small for both its files and the restored ones".into()
        }
        Some(Obstacle::Choice) => {
            "it can't tell which backup you want. Cancel it, and ask for an earlier time".into()
        }
        Some(Obstacle::Damage) => "its backup is damaged. Cancel it, and ask for another time".into(),
        None => format!("it has stopped, and is tried again: {}", line.trouble),
    })
}

fn question_text(scene: &Scene<'_>, question: &Question) -> String {
    let reason = match question {
        Question::Unasked { places, .. } => {
            format!(
                "{} may have newer data. Once that is connected, it goes on by itself",
                places_text(places)
            )
        }
        Question::BothHaveWrites(backup) => {
            format!(
                "the copy in the home and {} each have changes that the other lacks",
                backup_text(scene, backup)
            )
        }
        Question::NoPosition(backup) => {
            format!("{} may be newer than the copy in the home", backup_text(scene, backup))
        }
        Question::Incomplete(backup) => {
            format!("{} may be newer, but lacks files", backup_text(scene, backup))
        }
        Question::FilesSetAside(backup) => {
            format!("{} is newer, but an earlier restore still keeps files aside", backup_text(scene, backup))
        }
    };
    format!("it is stopped, because {reason}")
}

/// The cards of all restores and held services for which `is_wanted` holds.
pub(super) fn cards(scene: &Scene<'_>, is_wanted: impl Fn(&str) -> bool) -> Html {
    html! {
        @for (service, question) in scene.view.backup_questions.iter().filter(|(name, _)| is_wanted(name.as_str())) {
            (question_card(scene, service, question))
        }
        @for line in scene.home.restores.iter().filter(|line| is_wanted(&line.service)) {
            @if let Ok(service) = line.service.parse() { (card(scene, service, line)) }
        }
    }
}

fn question_card(scene: &Scene<'_>, service: &ServiceName, question: &Question) -> Html {
    let backup = if matches!(question, Question::FilesSetAside(_)) { None } else { question.backup() };
    html! {
        section.card.warn #{ "held-" (service) } lang="en" {
            h2 { "Which data should " (scene.title(service.as_str())) " have?" }
            p { (sentence(&question_text(scene, question))) }
            @if let Some(backup) = backup {
                @let page_action = PageAction::RestoreSnapshot { service: service.clone(), snapshot: backup.snapshot.clone() };
                (action(scene, &format!("Restore {}", backup_text(scene, backup)), &page_action))
            }
            (action(scene, "Start it with the copy in the home", &PageAction::CancelRestore { service: service.clone() }))
        }
    }
}

fn card(scene: &Scene<'_>, service: ServiceName, line: &RestoreLine) -> Html {
    let pending = scene.view.pending_restores.get(&service);
    let waiting = if line.trouble.is_empty() { None } else { waiting_text(scene, service.as_str()) };
    html! {
        section.card.warn[waiting.is_some()] #{ "restore-" (service) } lang="en" {
            h2 { "Restore of " (scene.title(service.as_str())) @if let Some(pending) = pending { ": " (pending.part) } }
            @if line.waits_for_a_person {
                @if line.undone { p { "It is undone. The restored files are set aside." } }
                @else { p { "It is done. The files that it has replaced are set aside." } }
                (action(scene, if line.undone { "Use the restored files again" } else { "Undo the restore" }, &PageAction::UndoRestore { service: service.clone() }))
                (action(scene, "Delete what is set aside", &PageAction::KeepRestore { service }))
            } @else {
                p { (sentence(waiting.as_deref().unwrap_or(&line.state))) }
                @if let (Some((done, total)), None) = (line.progress, &waiting) { p.soft { (progress_text(done, total, line.left_s)) } }
                @if let Some(pending) = pending { (action(scene, cancel_label(pending, line), &PageAction::CancelRestore { service })) }
            }
        }
    }
}

fn cancel_label(pending: &PendingRestore, line: &RestoreLine) -> &'static str {
    if line.held {
        "Cancel it, and start without any data"
    } else if pending.replaces_replica {
        "Cancel it, and start with the older copy in the home"
    } else {
        "Cancel the restore"
    }
}

/// Renders a form that begins a restore. Such a restore only adds files, so the form asks for no confirmation.
fn form(scene: &Scene<'_>, label: &str, service: &ServiceName, fields: Html) -> Html {
    let page_action = PageAction::Restore {
        service: service.clone(),
        path: String::new(),
        as_of: None,
        deleted_since: None,
    };
    action_with(scene, label, &page_action, fields)
}

pub(super) fn file_or_folder(scene: &Scene<'_>) -> Html {
    let saved =
        Vec::from_iter(scene.view.apps.iter().filter(|(_, app)| app.is_backed_up).map(|(name, _)| name));
    html! {
        @if let Some(Ok(service)) = saved.first().map(|name| name.parse()) {
            section #restore .card {
                h2 { "Restore a file or folder" }
                p.soft { "The service keeps running, and nothing is overwritten. What was deleted comes back. If you ask for an earlier time instead, a file that differs is put beside the present one, with " code { ".restored-" } " and the date after its name." }
                (form(scene, "Restore", &service, html! {
                    label { "Service" select name="service" { @for name in &saved { option value=(name) { (scene.title(name)) } } } }
                    label { "Path, or mail account and folder" input name="path" required placeholder="/data/photos"; }
                    label { "Deleted since" input name="deleted_since" value="7d"; }
                    label { "Or as it was at (optional)" input name="as_of" placeholder="yesterday, 3d or 2026-11-25"; }
                }))
            }
        }
    }
}

pub(super) fn deleted_mail(scene: &Scene<'_>, mailbox: &MailboxView) -> Html {
    let service = &mailbox.service;
    let is_backed_up = scene.view.apps.get(service.as_str()).is_some_and(|app| app.is_backed_up);
    html! {
        (cards(scene, |name| name == service.as_str()))
        section.card #{ "deleted-" (service) } lang="en" {
            h2 { "Get deleted mail back" }
            @if is_backed_up {
                p.soft { "Deleted messages come back from the backups into their folders. Nothing else changes." }
                (form(scene, "Bring it back", service, html! {
                    label { "Mailbox" select name="path" required { @for account in &mailbox.accounts { option #{ "deleted-" (service) "-" (account.address) } { (account.address) } } } }
                    label { "Deleted since" select name="deleted_since" { option { "yesterday" } option value="7d" { "a week ago" } option value="30d" { "a month ago" } } }
                }))
            } @else {
                p.soft { "That takes a " a href="/backups" { "backup" } ", and this mail has none." }
            }
        }
    }
}
