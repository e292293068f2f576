//! The editor of home.yaml: edit, see the plan, apply.

use super::frame;
use super::locale::Locale;
use super::outcome::output;
use super::translations::Word;
use maud::{Html, html};
use thermidor_api::page::YamlDraft;
use thermidor_api::page::action::ActionReport;
use thermidor_api::page::view::HomeView;

/// Returns a hash of the text. The button Apply carries the hash of the text whose plan it stands under.
pub fn fingerprint(draft: &YamlDraft) -> String {
    blake3::hash(draft.text.replace("\r\n", "\n").as_bytes()).to_hex().to_string()
}

/// Renders the editor. `last_step` is the report of the last step, and whether that step was to apply the text.
pub fn page(
    view: &HomeView,
    draft: &YamlDraft,
    last_step: Option<(&ActionReport, bool)>,
    locale: &Locale,
) -> Html {
    let content = match last_step {
        Some((report, true)) => html! {
            section.card {
                h2 { @if report.has_ended { "Saved" } @else { "Saving …" } }
                (output(report))
                .do { a.button.first href="/" { "Home" } a.button href="/edit" { "Edit it again" } }
            }
        },
        _ if draft.revision == 0 => html! {
            section.card { p { "No home.yaml was applied yet. Run " code { "thermidor add mail" } " or " code { "thermidor apply home.yaml" } " on a radiator." } }
        },
        _ => html! {
            form.stack method="post" action="/edit" {
                input type="hidden" name="revision" value=(draft.revision);
                section.card {
                    .top { label for="text" { b { "The text" } } code { "thermidor edit" } }
                    // A browser drops the first line end.
                    .numbered {
                        pre #numbers aria-hidden="true" {}
                        textarea #text name="text" rows="22" wrap="off" spellcheck="false" autocapitalize="none" { "\n" (draft.text) }
                    }
                    p.soft {
                        "Here you can change targets, schedules, prices, places, sizes and backups. What runs a program, reads a file or calls a URL needs "
                        code { "thermidor edit" } " on a radiator. Leave each " code { "\"(sealed)\"" } " as it is."
                    }
                    .do { button.first[last_step.is_none()] formaction="/edit#plan" { "Show the plan" } }
                }
                @if let Some((report, _)) = last_step {
                    section #plan .card { h2 { "The plan" } (output(report)) .do { button.first name="apply" value=(fingerprint(draft)) { "Apply" } } }
                }
            }
        },
    };
    frame::for_admin(view, "home.yaml", Word::System, locale, content)
}
