//! The pages for logging in and out.

use super::frame::plain;
use super::house::from_outside;
use super::locale::{Language, Locale};
use super::problems::first_sentence;
use super::refusal::{FormError, explained};
use super::scene::Scene;
use super::translations::Word;
use maud::{Html, html};
use thermidor_api::page::SiteFacts;
use thermidor_api::page::view::HomeSummary;
use thermidor_api::verdict::Level;
use thermidor_model::page::{PageLink, PageRole};

fn how_to_get_in(locale: &Locale) -> Html {
    html! { p { (locale.say(Word::AskForLink)) } p.soft { (locale.say(Word::IfThatIsYou)) } pre { code { "sudo thermidor page" } } }
}

pub(super) fn without_https(locale: &Locale) -> Html {
    html! {
        p { (locale.say(Word::RoomsOnly)) " " (locale.say(Word::NeedsHttps)) }
        .do { a.button href="/trust" { (locale.say(Word::Trust)) } }
    }
}

pub fn visitor(glance: &HomeSummary, site: &SiteFacts, locale: &Locale) -> Html {
    plain(
        locale.say(Word::Home),
        site,
        locale,
        html! {
            h1 { (first_sentence(glance, locale)) @if glance.level == Level::Attention { " " (locale.say(Word::SomethingNeedsALook)) } }
            (from_outside())
            // The script then asks for this address again, with its token.
            section #visitor .card { h2 { (locale.say(Word::HowToGetIn)) } (how_to_get_in(locale)) }
            noscript { p { (locale.say(Word::NeedsScript)) } }
        },
    )
}

/// Renders what a browser caches for `/`. It says nothing about the home, because it may be shown a year later.
pub fn shell(site: &SiteFacts, locale: &Locale) -> Html {
    let content = html! {
        h1 #visitor .unseen data-kept { (site.home) }
        (from_outside())
        noscript { p { (locale.say(Word::NeedsScript)) } }
    };
    plain(locale.say(Word::Home), site, locale, content)
}

pub fn link(link: &PageLink, is_secure: bool, site: &SiteFacts, locale: &Locale) -> Html {
    plain(
        locale.say(Word::LogIn),
        site,
        locale,
        html! {
            h1 { (locale.fill(Word::Welcome, &[&link.person])) }
            (from_outside())
            form.card.fields method="post" {
                p { (locale.say(Word::LinkWorksOnce)) @if !is_secure && link.role == PageRole::Admin { " " b { (locale.say(Word::RoomsOnly)) } } }
                button #enter .first disabled { (locale.say(Word::LogIn)) }
                noscript { p { (locale.say(Word::NeedsScript)) } }
            }
        },
    )
}

pub fn dead_link(site: &SiteFacts, locale: &Locale) -> Html {
    plain(
        locale.say(Word::Refused),
        site,
        locale,
        html! {
            h1 #dead-link { (locale.say(Word::DeadLink)) }
            section.card { (how_to_get_in(locale)) .do { a.button href="/" { (locale.say(Word::Home)) } } }
        },
    )
}

pub fn failure(error: &FormError, is_admin: bool, site: &SiteFacts, locale: &Locale) -> Html {
    plain(
        locale.say(Word::Refused),
        site,
        locale,
        html! {
            h1.unseen { (locale.say(Word::Refused)) }
            section.card {
                (explained(error, is_admin, locale))
                .do { a.button.first href="/" { (locale.say(Word::Home)) } }
            }
        },
    )
}

pub fn trust(site: &SiteFacts, locale: &Locale) -> Html {
    plain(
        locale.say(Word::Trust),
        site,
        locale,
        html! {
            h1 { (locale.say(Word::Trust)) }
            section.card {
                p { (locale.say(Word::TrustMeans)) }
                @if let Some(tls) = &site.tls {
                    .do { a.button.first href="/root.crt" { (locale.say(Word::Download)) } }
                    p { (locale.say(Word::Compare)) }
                    p { b { (tls.root_name) } ", SHA-256: " code { (tls.root_fingerprint) } }
                    ul.rows.loose { @for word in [Word::OnApple, Word::OnAndroid, Word::OnComputer] { li { (locale.say(word)) } } }
                    p { (locale.say(Word::AfterTrust)) }
                } @else {
                    p.soft lang="en" { "The home has none yet: " code { "thermidor page" } " makes it." }
                }
            }
        },
    )
}

pub(super) fn me(scene: &Scene<'_>) -> Html {
    let viewer = &scene.view.viewer;
    let locale = scene.locale;
    let role = match viewer.role {
        PageRole::Family => scene.say(Word::FamilyRole).to_owned(),
        PageRole::Read => scene.say(Word::ReadRole).to_owned(),
        PageRole::Admin => viewer.role.to_string(),
    };

    html! {
        .narrow {
            h1 { (scene.say(Word::ThisDevice)) }
            section.card {
                p { (locale.fill(Word::LoggedInAs, &[&viewer.person, &role])) }
                @if !viewer.is_secure { (without_https(locale)) }
            }
            form.card method="post" action="/language" {
                h2 { (scene.say(Word::Language)) }
                .do {
                    @for it in Language::ALL {
                        button.first[it == locale.language] name="language" value=(it.code()) lang=(it.code()) aria-pressed=(it == locale.language) { (it.own_name()) }
                    }
                }
            }
            form.card method="post" action="/logout" data-ask={ (scene.say(Word::LogOutNow)) " " (scene.say(Word::LogOutMeans)) } { p.soft { (scene.say(Word::LogOutMeans)) } .do { button { (scene.say(Word::LogOut)) } } }
        }
    }
}
