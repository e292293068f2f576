//! The screen Mail: one's own devices and passwords, and for an admin the accounts and the queue.

use super::admin_forms::new_account;
use super::entry::without_https;
use super::restores::deleted_mail;
use super::scene::{Loaded, Scene};
use super::translations::Word;
use super::widgets::{action, action_with, copyable, facts, no_changes, qr_code, unavailable};
use maud::{Html, html};
use thermidor_api::format::bytes;
use thermidor_api::mail::people::AliasLine;
use thermidor_api::mail::queue::MailQueue;
use thermidor_api::page::Right;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::view::MailboxView;
use thermidor_api::status::AccountLine;
use thermidor_model::mail::people::PASSWORD_MIN;

const QUEUED_MAX: usize = 20;

pub(super) fn screen(scene: &Scene<'_>) -> Html {
    let mailboxes = &scene.extras.mailboxes;
    html! {
        h1 { (scene.say(Word::Mail)) }
        (no_changes(scene))
        #first .column {
            @if mailboxes.is_empty() {
                section.card { p { (scene.say(Word::NoMail)) } @if scene.is_admin() { p { code { "thermidor add mail" } } } }
            }
            @for mailbox in mailboxes { (set_up(scene, mailbox)) }
            @for (mailbox, (aliases, queue)) in mailboxes.iter().zip(&scene.extras.aliases_and_queues) {
                (accounts(scene, mailbox, aliases)) (new_account(scene, &mailbox.service))
                (deleted_mail(scene, mailbox)) (delivery(scene, mailbox, queue))
            }
        }
        #second .column {
            @if scene.view.viewer.has(Right::Mail) {
                @for mailbox in mailboxes { (passwords(scene, mailbox)) }
            } @else if !mailboxes.is_empty() {
                section.card { h2 { (scene.say(Word::ChangePassword)) } (without_https(scene.locale)) }
            }
        }
    }
}

fn space(scene: &Scene<'_>, account: &AccountLine) -> Option<String> {
    let (used, quota) = account.used_bytes.zip(account.quota_bytes)?;
    Some(scene.locale.fill(Word::SpaceUsed, &[&bytes(used), &bytes(quota)]))
}

fn set_up(scene: &Scene<'_>, mailbox: &MailboxView) -> Html {
    let locale = scene.locale;
    let own = mailbox.own.as_ref();
    let row = |word, value: Html| html! { div { dt { (scene.say(word)) } dd { (value) } } };

    html! {
        section.card #{ "set-up-" (mailbox.service) } {
            .top { h2 { (scene.say(Word::SetUpDevice)) } @if let Some(space) = own.and_then(|own| space(scene, own)) { p { (space) } } }
            @if let Some(url) = &mailbox.profile_url { .do { a.button.first href=(url) { (scene.say(Word::AppleProfile)) } } }
            p.soft { (scene.say(if mailbox.profile_url.is_some() { Word::TypeThese } else { Word::TypeAll })) }
            dl.facts {
                @if let Some(own) = own { (row(Word::Address, copyable(&own.address, locale))) }
                (row(Word::Server, copyable(&mailbox.host, locale)))
                @for (word, (port, tls)) in [Word::Incoming, Word::Outgoing, Word::Filters].into_iter().zip(&mailbox.servers) {
                    (row(word, html! { (locale.fill(Word::Port, &[port, tls])) }))
                }
                @if let Some(url) = &mailbox.calendars_url { (row(Word::Calendars, copyable(url, locale))) }
                @if let Some(url) = &mailbox.webmail_url { (row(Word::Webmail, html! { a href=(url) { (url) } })) }
            }
            @if let Some(url) = &mailbox.profile_url {
                details { summary { (scene.say(Word::AnotherDevice)) } p.soft { (scene.say(Word::ScanThis)) } (qr_code(url, locale)) }
            }
        }
    }
}

fn passwords(scene: &Scene<'_>, mailbox: &MailboxView) -> Html {
    let password = |word, name, kind| html! { label { (scene.say(word)) input type="password" name=(name) required minlength=[(kind == "new-password").then_some(PASSWORD_MIN)] autocomplete=(kind); } };
    let form = |fields: Html, button| {
        html! {
            form.fields method="post" action="/mailbox" {
                input type="hidden" name="service" value=(mailbox.service);
                label { (scene.say(Word::Address)) input name="login" required autocomplete="username" autocapitalize="none" value=[mailbox.own.as_ref().map(|own| &own.address)]; }
                (password(Word::YourPassword, "password", "current-password"))
                (fields)
                button disabled[!scene.home.quorum] { (scene.say(button)) }
            }
        }
    };

    html! {
        section.card #{ "app-passwords-" (mailbox.service) } {
            h2 { (scene.say(Word::AppPasswords)) }
            p.soft { (scene.say(Word::AppPasswordsAre)) }
            @if !mailbox.app_passwords.is_empty() { p { (scene.locale.fill(Word::YouHave, &[&mailbox.app_passwords.join(", ")])) } }
            (form(html! { label { (scene.say(Word::DeviceName)) input name="label" required maxlength=(crate::input::DEVICE_NAME_MAX) autocomplete="off"; } }, Word::MakeAppPassword))
        }
        section.card #{ "password-" (mailbox.service) } {
            h2 { (scene.say(Word::ChangePassword)) }
            (form(html! { (password(Word::NewPassword, "new", "new-password")) (password(Word::NewPasswordAgain, "again", "new-password")) }, Word::ChangePassword))
        }
    }
}

fn accounts(scene: &Scene<'_>, mailbox: &MailboxView, aliases: &Loaded<Vec<AliasLine>>) -> Html {
    let names =
        Vec::from_iter(mailbox.accounts.iter().filter_map(|account| account.address.split('@').next()));

    html! {
        section.card #{ "accounts-" (mailbox.service) } lang="en" {
            .top { h2 { "Accounts" } code { "thermidor mail account ls" } }
            dl.facts { @for account in &mailbox.accounts { div { dt { (account.address) } dd { (space(scene, account).unwrap_or_else(|| format!("from {}", account.from))) } } } }
            @match aliases {
                Ok(aliases) if aliases.is_empty() => {}
                Ok(aliases) => { h3 { "Aliases" } dl.facts { @for alias in aliases { div { dt { (alias.alias) } dd { (alias.accounts.join(", ")) } } } } }
                Err(error) => (unavailable(scene, error)),
            }
            @if let Some(first) = names.first() {
                @let page_action = PageAction::ShowImports { service: mailbox.service.clone(), account: (*first).to_owned() };
                (action_with(scene, "Show its imports", &page_action, html! {
                    select name="account" aria-label="Account" { @for name in &names { option { (name) } } }
                }))
            }
        }
    }
}

fn delivery(scene: &Scene<'_>, mailbox: &MailboxView, queue: &Loaded<MailQueue>) -> Html {
    let service = || mailbox.service.clone();
    let expires_ms = scene.view.certificates_end_ms.get(mailbox.service.as_str());
    html! {
        section.card #{ "delivery-" (mailbox.service) } lang="en" {
            h2 { "Delivery" }
            (facts([("Certificate", Some(expires_ms.map_or("signed by the home".to_owned(), |ms| format!("expires {}", scene.when(Some(*ms))))))]))
            (action(scene, "Check DNS and the line", &PageAction::CheckMail { service: service() }))
            h3 { "Queue" }
            @match queue {
                Ok(queue) if queue.messages.is_empty() => p.soft { "No message is waiting." },
                Ok(queue) => {
                    ul.rows.loose {
                        @for message in queue.messages.iter().take(QUEUED_MAX) {
                            li { span {
                                "From " (message.sender) ", " (scene.when(Some(message.arrived_ms)))
                                @for to in &message.recipients { small { "To " (to.address) @if let Some(reason) = &to.delay_reason { ": " (reason) } } }
                            } }
                        }
                    }
                    (action(scene, &format!("Retry now ({} waiting)", queue.messages.len()), &PageAction::RetryQueue { service: service() }))
                }
                Err(error) => (unavailable(scene, error)),
            }
        }
    }
}
