//! What a form has done.

use super::frame::plain;
use super::locale::Locale;
use super::translations::Word;
use super::widgets::{copyable, marked, qr_code, sentence};
use maud::{Html, html};
use thermidor_api::CommandError;
use thermidor_api::mail::people::MailboxOutcome;
use thermidor_api::page::deed::DeedReport;
use thermidor_api::page::logins::PageInvitation;
use thermidor_api::page::{Right, SiteFacts, Viewer};
use thermidor_model::ProblemCode;

/// For what must not vanish.
pub fn page(said: Html, back: &str, site: &SiteFacts, locale: &Locale) -> Html {
    plain(
        locale.say(Word::Home),
        site,
        locale,
        html! {
            h1.unseen { (site.home) }
            section.card { (said) .do { a.button href=(back) { (locale.say(Word::Back)) } } }
        },
    )
}

/// The home's own words are English, so the usual refusals are said in the reader's language first.
pub fn of_error(error: &CommandError, locale: &Locale) -> Html {
    let problem = error.problem();
    let word = match problem.code {
        ProblemCode::NoQuorum => Word::NoChangesNow,
        ProblemCode::NotAllowed | ProblemCode::NeedsTls | ProblemCode::NoLogin => Word::NotAllowed,
        _ => Word::Refused,
    };
    html! {
        p { b { (locale.say(word)) } }
        p.lines lang="en" { (marked(&problem.text)) }
        @if let Some(hint) = &problem.hint { p.soft lang="en" { (sentence(hint)) } }
    }
}

/// The family sees a new target on the room itself.
pub fn of_deed(report: &DeedReport, is_of_family: bool, viewer: &Viewer, locale: &Locale) -> Html {
    html! {
        @if let Some(error) = &report.error { (of_error(error, locale)) }
        @if viewer.has(Right::Manage) {
            div lang="en" data-brief[is_of_family && report.error.is_none()] {
                p { code { (report.command) } }
                @if !report.output.is_empty() { pre tabindex="0" { (report.output) } }
                @if !report.has_ended { p { "The home is still working on it. You can close this." } }
                @else if report.output.is_empty() && report.error.is_none() { p { "It has succeeded." } }
            }
        }
    }
}

pub(super) fn output(report: &DeedReport) -> Html {
    html! { @if !report.output.is_empty() { pre.lines tabindex="0" { (report.output) } } }
}

pub fn of_invitation(person: &str, made: &PageInvitation, locale: &Locale) -> Html {
    let locale = &locale.in_english();
    html! {
        div lang="en" {
            h2 { "A link for " (person) }
            p { "It logs one device in, and works until " (made.expires_ms.map(|ms| locale.local(ms).strftime("%Y-%m-%d %H:%M").to_string()).unwrap_or_default()) "." }
            @if let Some(link) = made.plain_link() { (qr_code(&link, locale)) p { (copyable(&link, locale)) } }
            @if let Some(link) = made.secure_link() {
                p.soft { "That one shows the rooms and the mail settings. To change mail passwords too, the device must trust the " a href="/trust" { "home’s certificate" } " and use this one instead:" }
                p { (copyable(&link, locale)) }
            }
        }
    }
}

/// `None`: the two new passwords differ.
pub fn of_mailbox(done: Option<&MailboxOutcome>, locale: &Locale) -> Html {
    let refused = |text: &str| html! { h2 { (locale.say(Word::Refused)) } p { (text) } };
    match done {
        None => refused(locale.say(Word::PasswordsDiffer)),
        Some(MailboxOutcome::Changed) => {
            html! { h2 { (locale.say(Word::PasswordChanged)) } p { (locale.say(Word::EnterItAgain)) } }
        }
        Some(MailboxOutcome::AppPassword(password)) => html! {
            h2 { (locale.say(Word::YourAppPassword)) } p.large { (copyable(password, locale)) } p { (locale.say(Word::ShownOnce)) }
        },
        Some(MailboxOutcome::Wrong) => refused(locale.say(Word::WrongPassword)),
        Some(MailboxOutcome::Paused { seconds }) => refused(&locale.fill(Word::TooManyTries, &[seconds])),
        Some(MailboxOutcome::Failed) => refused(locale.say(Word::TryLater)),
        Some(MailboxOutcome::Unfit(why)) => {
            html! { h2 { (locale.say(Word::Refused)) } p lang="en" { (sentence(why)) } }
        }
    }
}
