//! The screen that removes an app: first the plan, then what was done.

use super::locale::Locale;
use super::outcome::of_error;
use super::scene::title;
use super::store::{framed, output};
use maud::{Markup, html};
use thermidor_api::page::deed::DeedReport;
use thermidor_api::page::view::HomeView;

pub fn page(view: &HomeView, name: &str, report: &DeedReport, is_applied: bool, locale: &Locale) -> Markup {
    let heading = match (is_applied, report.has_ended) {
        (false, true) => "The plan",
        (false, false) => "The plan is taking too long. Try again in a minute.",
        (true, true) => "The app is removed",
        (true, false) => "The home is still removing the app",
    };
    let is_offered = !is_applied && report.has_ended && report.error.is_none();
    let content = html! {
        form #plan .card.warn[report.error.is_some()] method="post" action={ "/apps/" (name) "/remove" } {
            @if let Some(error) = &report.error { (of_error(error, &locale.in_english())) }
            @else {
                h2 { (heading) }
                p { "Its data stay on the radiators, without new backups, until you run " code { "thermidor volume rm " (name) } "." }
            }
            (output(report))
            .do { @if is_offered { button.first { "Remove it" } } a.button href="/apps" { "Apps" } }
        }
    };
    framed(view, &format!("Remove {}", title(view, name)), locale, content)
}
