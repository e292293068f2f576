//! The admin's forms for a new mail account, a place for backups, and notifications.

use super::scene::Scene;
use super::widgets::{action, action_with};
use maud::{Html, html};
use thermidor_api::page::action::PageAction;
use thermidor_model::ServiceName;
use thermidor_model::mail::people::PASSWORD_MIN;

/// The password is visible, because the admin has to pass it on.
pub(super) fn new_account(scene: &Scene<'_>, service: &ServiceName) -> Html {
    let page_action = PageAction::AddMailAccount {
        service: service.clone(),
        account: String::new(),
        password: String::new(),
    };
    html! {
        section.card #{ "new-account-" (service) } lang="en" {
            h2 { "Add an account" }
            p.soft { "If you then " a href="/system#invite" { "invite its owner" } " by the same name, the link shows the settings for a mail program." }
            (action_with(scene, "Add the account", &page_action, html! {
                label { "Name before the @" input name="account" required autocomplete="off" spellcheck="false"; }
                label { "First password" input name="password" required minlength=(PASSWORD_MIN) autocomplete="off" autocapitalize="none" autocorrect="off" spellcheck="false" data-secret; }
            }))
        }
    }
}

pub(super) fn backup_place(scene: &Scene<'_>) -> Html {
    let services = &scene.view.services_with_data;
    let places = &scene.view.backup_places;
    let Some((service, place)) = services.first().zip(places.first()) else { return html! {} };
    let page_action = PageAction::AddBackup { service: service.clone(), place: place.clone() };
    html! {
        section #new-backup .card {
            h2 { "Choose a place for an app" }
            p.soft { "The app keeps the places that it has. To add a new disk, server or friend, run " code { "thermidor add backup" } "." }
            p.soft { "A disk that has no backups yet must be plugged into " (scene.title(&scene.view.here)) ", which serves this page." }
            (action_with(scene, "Back it up there", &page_action, html! {
                label { "App" select name="service" { @for name in services { option #{ "data-of-" (name) } value=(name) { (scene.title(name.as_str())) } } } }
                label { "Place" select name="place" { @for name in places { option #{ "place-" (name) } { (name) } } } }
            }))
        }
    }
}

pub(super) fn notifications(scene: &Scene<'_>) -> Html {
    let page_action = PageAction::SetNtfy { url: String::new(), token: None };
    html! {
        section #notifications .card {
            .top { h2 { "Notifications" } p { @if scene.view.notifies { "On" } @else { "Not set up" } } }
            p.soft { "Install the app ntfy on your phone, and subscribe to a topic whose name nobody can guess. What you save here replaces both the address and the token, and is not shown again." }
            (action_with(scene, "Test and save", &page_action, html! {
                label { "Address of the topic" input name="url" required inputmode="url" placeholder="ntfy.sh/my-topic" autocomplete="off" autocapitalize="none" spellcheck="false" data-secret; }
                label { "Access token (optional)" input name="token" autocomplete="off" autocapitalize="none" spellcheck="false"; }
            }))
            (action(scene, "Send a test notification", &PageAction::TestNotifications))
        }
    }
}
