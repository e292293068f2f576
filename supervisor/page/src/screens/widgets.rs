//! Small parts that many screens have.

use super::locale::Locale;
use super::scene::{Scene, capitalized};
use super::translations::Word;
use maud::{Html, html};
use qrcode::{Color, QrCode};
use thermidor_api::CommandError;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::view::AppKind;

/// An icon, and the parts of an app's name that suggest it.
const ICONS_BY_NAME: [(&str, &str); 3] = [
    ("picture", "photo foto immich"),
    ("film", "film movie video jellyfin plex"),
    ("paper", "wiki paper book note"),
];

pub(super) fn icon(name: &str) -> Html {
    html! { svg.i aria-hidden="true" { use href={ "#i-" (name) } {} } }
}

pub(super) fn app_icon(scene: &Scene<'_>, service: &str) -> Html {
    icon(match scene.kind(service) {
        AppKind::Mail => "mail",
        AppKind::Search => "search",
        AppKind::Background => "gear",
        AppKind::Other => {
            let is_named = |signs: &str| signs.split(' ').any(|sign| service.contains(sign));
            ICONS_BY_NAME.iter().find(|(_, signs)| is_named(signs)).map_or("cloud", |(icon, _)| icon)
        }
    })
}

/// Renders a text of the home, in which backticks mark commands.
pub(super) fn marked(text: &str) -> Html {
    html! {
        @for (at, part) in text.split('`').enumerate() {
            @if at % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// Renders a text like [`marked`], with a capital and a full stop.
pub(super) fn sentence(text: &str) -> Html {
    html! { (marked(&capitalized(text))) @if !text.ends_with(['.', '?']) { "." } }
}

/// Renders the hidden field with a form's action, which the form's other fields can fill in.
pub(super) fn action_field(action: &PageAction) -> Html {
    html! { input type="hidden" name="deed" value=(serde_json::json!(action)); }
}

/// An admin's button, with its command.
pub(super) fn action(scene: &Scene<'_>, label: &str, action: &PageAction) -> Html {
    // These actions take something away from everybody or replace data, so the script asks first.
    let is_drastic = matches!(
        action,
        PageAction::Stop { .. }
            | PageAction::Off { .. }
            | PageAction::Update { .. }
            | PageAction::UndoUpdate { .. }
            | PageAction::RestoreSnapshot { .. }
            | PageAction::KeepRestore { .. }
            | PageAction::CancelRestore { .. }
            | PageAction::UndoRestore { .. }
            | PageAction::Revoke { .. }
    );
    let question = is_drastic.then(|| format!("{label}?\n\n{}", action.command()));

    html! {
        form.action method="post" action="/do" data-ask=[question] {
            (action_field(action)) (button(scene, label, action)) code { (action.command()) }
        }
    }
}

/// A button after fields that fill its action in. It shows no command, which would have placeholders.
pub(super) fn action_with(scene: &Scene<'_>, label: &str, action: &PageAction, fields: Html) -> Html {
    html! { form.action method="post" action="/do" { (action_field(action)) (fields) (button(scene, label, action)) } }
}

fn button(scene: &Scene<'_>, label: &str, action: &PageAction) -> Html {
    html! { button disabled[action.is_change() && !scene.home.quorum] { (label) } }
}

/// Why the buttons are disabled, if they are.
pub(super) fn no_changes(scene: &Scene<'_>) -> Html {
    html! { @if !scene.home.quorum { p #frozen .card.warn.wide { (scene.say(Word::NoChangesNow)) } } }
}

pub(super) fn unavailable(scene: &Scene<'_>, error: &CommandError) -> Html {
    html! { p.soft { (scene.say(Word::CannotBeShown)) @if scene.is_admin() { " " span lang="en" { (sentence(&error.problem().text)) } } } }
}

/// Rows of a label and a value.
pub(super) fn facts(rows: impl IntoIterator<Item = (&'static str, Option<String>)>) -> Html {
    html! { dl.facts { @for (label, value) in rows { @if let Some(value) = value { div { dt { (label) } dd { (marked(&value)) } } } } } }
}

/// Renders a text with a button that copies it. The script makes the button visible.
pub(super) fn copyable(text: &str, locale: &Locale) -> Html {
    html! { span.copy { code { (text) } button type="button" aria-label={ (locale.say(Word::Copy)) ": " (text) } { (locale.say(Word::Copy)) } } }
}

pub(super) fn qr_code(text: &str, locale: &Locale) -> Html {
    let Ok(code) = QrCode::new(text) else { return html! {} };
    let width = code.width();
    let colors = code.to_colors();
    let dark = colors.iter().enumerate().filter(|(_, color)| **color == Color::Dark);
    let path: String =
        dark.map(|(at, _)| format!("M{} {}h1v1h-1z", at % width + 4, at / width + 4)).collect();

    html! {
        svg.qr viewBox={ "0 0 " (width + 8) " " (width + 8) } role="img" aria-label=(locale.say(Word::QrCode)) { path d=(path) {} }
    }
}
