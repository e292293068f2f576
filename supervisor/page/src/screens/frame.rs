//! What is around every screen, and the files that it loads.

use super::locale::Locale;
use super::scene::title;
use super::translations::Word;
use super::widgets::icon;
use maud::{DOCTYPE, Html, html};
use std::net::SocketAddr;
use std::sync::LazyLock;
use thermidor_api::page::view::{AppKind, HomeView};
use thermidor_api::page::{Right, SiteFacts};
use thermidor_api::states::{RadiatorState, RadiatorUse};
use thermidor_model::name::UnixMs;

/// The static files, each with its path, its media type and its content.
pub const ASSETS: [(&str, &str, &str); 3] = [
    ("/page.css", "text/css; charset=utf-8", include_str!("../../assets/page.css")),
    ("/page.js", "text/javascript; charset=utf-8", include_str!("../../assets/page.js")),
    ("/icon.svg", "image/svg+xml", include_str!("../../assets/icon.svg")),
];

/// The URLs of the assets. Each has a hash of its content, so that a browser does not use an older one from its cache.
static ASSET_URLS: LazyLock<[String; 3]> = LazyLock::new(|| {
    ASSETS.map(|(path, _, text)| format!("{path}?{}", &blake3::hash(text.as_bytes()).to_hex()[..8]))
});

pub(crate) fn live_label(now_ms: UnixMs, locale: &Locale) -> String {
    locale.fill(Word::Live, &[&locale.clock(now_ms)])
}

pub(super) fn document(title: &str, home: &str, locale: &Locale, header: Html, main: Html) -> Html {
    let [style, script, picture] = &*ASSET_URLS;
    html! {
        (DOCTYPE)
        html lang=(locale.language.code()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · " (home) }
                link rel="stylesheet" href=(style);
                link rel="icon" href=(picture);
                script defer src=(script) {}
            }
            body data-not-sent=(locale.say(Word::NotSent)) data-working=(locale.say(Word::Working)) data-copied=(locale.say(Word::Copied)) {
                (Html::from_already_escaped_const(include_str!("../../assets/symbols.svg")))
                (header)
                (main)
                aside #toast hidden {
                    div #said role="status" {}
                    button type="button" aria-label=(locale.say(Word::Close)) { (icon("close")) }
                }
            }
        }
    }
}

pub(super) fn main(locale: &Locale, content: Html) -> Html {
    html! { main lang=(locale.language.code()) { (content) } }
}

/// A page of one card, for somebody who may not be logged in.
pub(super) fn plain(title: &str, site: &SiteFacts, locale: &Locale, content: Html) -> Html {
    let header = html! { header { (brand(&site.home)) } };
    document(title, &site.home, locale, header, main(locale, html! { .narrow { (content) } }))
}

/// A page that is not live, and in English below its header.
pub(super) fn for_admin(view: &HomeView, title: &str, section: Word, locale: &Locale, content: Html) -> Html {
    let main = main(&locale.in_english(), html! { h1 { (title) } .wide { (content) } });
    document(title, &view.status.home, locale, header(view, section, None, locale), main)
}

fn brand(home: &str) -> Html {
    html! { a.name href="/" { (icon("logo")) span { (home) } } }
}

/// Renders the header. If `site` is given, the script keeps the screen up to date.
pub(super) fn header(view: &HomeView, section: Word, site: Option<&SiteFacts>, locale: &Locale) -> Html {
    let viewer = &view.viewer;
    let has_mail = view.apps.values().any(|app| app.kind == AppKind::Mail);
    let is_admin = viewer.has(Right::Manage);
    let places = [
        ("/", "home", Word::Home, true),
        ("/apps", "apps", Word::Apps, is_admin),
        ("/mail", "mail", Word::Mail, is_admin || (has_mail && viewer.has(Right::MailSettings))),
        ("/backups", "safe", Word::Backups, is_admin),
        ("/system", "more", Word::System, is_admin),
    ];
    let places: Vec<_> = places.into_iter().filter(|(.., is_shown)| *is_shown).collect();
    let initial: String = viewer.person.chars().take(1).flat_map(char::to_uppercase).collect();

    html! {
        header {
            (brand(&view.status.home))
            @if places.len() > 1 {
                nav {
                    @for (path, picture, word, _) in places {
                        a href=(path) aria-current=[(word == section).then_some("page")] { (icon(picture)) (locale.say(word)) }
                    }
                }
            }
            span #live data-lost[site.is_some()] {
                @if site.is_some() { (locale.clock(view.now_ms)) }
            }
            a.me href="/me" aria-label={ (initial) ": " (locale.say(Word::ThisDevice)) } { (initial) }
        }
        @if let Some(site) = site { (lost_contact(view, site, locale)) }
    }
}

/// Renders the hidden notice that the home does not answer. The script shows it in place of the headline, and keeps it
/// for when the page is opened without contact.
fn lost_contact(view: &HomeView, site: &SiteFacts, locale: &Locale) -> Html {
    let expected = view
        .status
        .radiators
        .iter()
        .filter(|line| line.heats != RadiatorUse::Witness && line.state != RadiatorState::PoweredOff);
    let computers =
        expected.filter_map(|line| Some((line, line.address.as_ref()?.parse::<SocketAddr>().ok()?.ip())));
    let has_mail = view.apps.values().any(|app| app.kind == AppKind::Mail);
    let unknown = if has_mail { Word::StateIsUnknown } else { Word::AppsMayBeDown };

    html! {
        aside #lost .card.warn hidden aria-label=(locale.say(Word::NoAnswer)) data-since=(locale.say(Word::NoContact)) {
            p role="alert" {}
            p { (locale.say(unknown)) " " (locale.say(Word::KeepsTrying)) }
            p #none-answers hidden { (locale.say(Word::CheckWifi)) }
            p { (locale.say(Word::SwitchOnWhatIsOff)) }
            ul.rows.loose {
                @for (line, ip) in computers {
                    li data-ping={ (site.plain_url(ip)) "/ping" } {
                        // This is no link, because a login holds only at the address where it was made.
                        div {
                            b { (title(view, &line.name)) }
                            span.state.bad.off { (locale.say(Word::NoAnswer)) } span.state.on { (locale.say(Word::Answers)) }
                        }
                    }
                }
            }
            @if let Some(name) = site.names.first() { p { (locale.say(Word::MayAnswerAt)) " " a href={ "//" (name) ":" (site.port) } { (name) } } }
        }
    }
}
