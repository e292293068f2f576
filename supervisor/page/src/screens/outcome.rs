//! What a form has done.

use super::frame::plain;
use super::locale::Locale;
use super::translations::Word;
use super::widgets::{copyable, qr_code};
use maud::{Html, html};
use thermidor_api::page::action::ActionReport;
use thermidor_api::page::logins::PageInvitation;
use thermidor_api::page::{Right, SiteFacts, Viewer};

/// Renders an outcome on a page of its own, where it does not vanish.
pub fn page(message: Html, back: &str, site: &SiteFacts, locale: &Locale) -> Html {
    plain(
        locale.say(Word::Home),
        site,
        locale,
        html! {
            h1.unseen { (site.home) }
            section.card { (message) .do { a.button href=(back) { (locale.say(Word::Back)) } } }
        },
    )
}

/// Renders an action's report, for an admin only. The family sees a new target on the room itself.
pub fn of_action(report: &ActionReport, is_of_family: bool, viewer: &Viewer) -> Html {
    html! {
        @if viewer.has(Right::Manage) {
            div lang="en" data-brief[is_of_family] {
                p { code { (report.command) } }
                @if !report.output.is_empty() { pre tabindex="0" { (report.output) } }
                @if !report.has_ended { p { "The home is still working on it. You can close this." } }
                @else if report.output.is_empty() { p { "It has succeeded." } }
            }
        }
    }
}

pub(super) fn output(report: &ActionReport) -> Html {
    html! { @if !report.output.is_empty() { pre.lines tabindex="0" { (report.output) } } }
}

pub fn of_invitation(person: &str, invitation: &PageInvitation, locale: &Locale) -> Html {
    let locale = &locale.in_english();
    html! {
        div lang="en" {
            h2 { "A link for " (person) }
            p { "It logs one device in, and works until " (invitation.expires_ms.map(|ms| locale.local(ms).strftime("%Y-%m-%d %H:%M").to_string()).unwrap_or_default()) "." }
            @if let Some(link) = invitation.plain_link() { (qr_code(&link, locale)) p { (copyable(&link, locale)) } }
            @if let Some(link) = invitation.secure_link() {
                p.soft { "That one shows the rooms and the mail settings. To change mail passwords too, the device must trust the " a href="/trust" { "home’s certificate" } " and use this one instead:" }
                p { (copyable(&link, locale)) }
            }
        }
    }
}

pub fn of_new_password(locale: &Locale) -> Html {
    html! { h2 { (locale.say(Word::PasswordChanged)) } p { (locale.say(Word::EnterItAgain)) } }
}

pub fn of_app_password(password: &str, locale: &Locale) -> Html {
    html! { h2 { (locale.say(Word::YourAppPassword)) } p.large { (copyable(password, locale)) } p { (locale.say(Word::ShownOnce)) } }
}
