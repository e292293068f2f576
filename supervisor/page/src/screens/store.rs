//! The screens that add and remove an app. A store's texts are shown as text, and none of its pictures or links.

use super::frame::for_admin;
use super::locale::Locale;
use super::outcome::output;
use super::scene::title;
use super::translations::Word;
use super::widgets::icon;
use maud::{Html, html};
use thermidor_api::page::action::ActionReport;
use thermidor_api::page::view::HomeView;
use thermidor_api::store::{AppOrder, StoreListing, StoreOffer, StoreQuestion};

/// The prefix of the names of the fields for an entry's own questions.
pub const ANSWER_PREFIX: &str = "answer.";

/// Returns a hash of the order. The button that adds the app carries the hash of the order whose plan it stands under.
pub fn fingerprint(order: &AppOrder) -> String {
    blake3::hash(serde_json::json!(order).to_string().as_bytes()).to_hex().to_string()
}

pub fn listing(view: &HomeView, query: &str, results: &StoreListing, locale: &Locale) -> Html {
    let content = html! {
        .stack {
            form.card.stack method="get" action="/add" role="search" {
                label { "Name or purpose" input type="search" name="search" value=(query); }
                .do { button.first { "Search" } }
                p.soft { "These apps come from a store in Runtipi’s format. Thermidor has not tested them." }
            }
            section.card {
                @if results.apps.is_empty() { p { "No app matches." } }
                ul.rows {
                    @for app in &results.apps {
                        li { a href={ "/add/" (app.id) } { span.tile { (icon("apps")) } span { b { (app.title) } small { (app.summary) } } } }
                    }
                }
                @if results.total > results.apps.len() { p.soft { "These are the first of " (results.total) " apps. Search to find the others." } }
            }
        }
    };
    for_admin(view, "Add an app", Word::Apps, locale, content)
}

fn field(question: &StoreQuestion, order: &AppOrder) -> Html {
    let name = format!("{ANSWER_PREFIX}{}", question.variable);
    let typed = order.answers.get(&question.variable);
    let (kind, completion) = if question.is_secret { ("password", "new-password") } else { ("text", "off") };

    html! {
        label {
            (question.label) @if !question.is_required && question.default.is_empty() { " (optional)" }
            @if question.choices.is_empty() {
                input type=(kind) name=(name) value=[typed] placeholder=(question.default) required[question.is_required]
                    autocomplete=(completion) autocapitalize="none";
            } @else {
                select name=(name) required[question.is_required] {
                    @if question.default.is_empty() { option value="" { "Not set" } }
                    @for (value, label) in &question.choices {
                        option value=(value) selected[value == typed.unwrap_or(&question.default)] { (label) }
                    }
                }
            }
            @if !question.hint.is_empty() { span { (question.hint) } }
        }
    }
}

fn media_field(offer: &StoreOffer, order: &AppOrder) -> Html {
    html! {
        label {
            "Media folder"
            select name="media" {
                option value="" { "Its own, which starts empty" }
                @for name in &offer.shared_folders {
                    option value=(name) selected[*name == order.media] { "The shared folder " (name) }
                }
            }
            span { "For a disk or a NAS, add the app with the command above, on a radiator." }
        }
    }
}

pub fn form(
    view: &HomeView,
    offer: &StoreOffer,
    order: &AppOrder,
    plan: Option<&ActionReport>,
    locale: &Locale,
) -> Html {
    let id = &offer.app.id;
    let content = html! {
        form.stack method="post" action={ "/add/" (id) "#plan" } {
            section.card.stack {
                p { (offer.app.summary) }
                p.soft { (offer.title_and_version()) ", from the store " (offer.store) ". Thermidor has not tested it." }
                p { code { "thermidor add " (id) } }
                label { "Name in this home" input name="name" value=(order.name) placeholder=(id) autocomplete="off" autocapitalize="none"; }
                @if offer.has_site {
                    label {
                        "Host name" input name="web" value=(order.web) placeholder={ (id) ".local" } autocapitalize="none";
                        span { "A name that ends in .local answers only at home, and needs no setting in the router. A public name answers everybody." }
                    }
                }
                @if offer.has_media { (media_field(offer, order)) }
                @for question in &offer.questions { (field(question, order)) }
                .do { button.first[plan.is_none()] { "Show the plan" } a.button href="/add" { "Other apps" } }
            }
            @if let Some(report) = plan {
                section #plan .card {
                    @if !report.has_ended { p { "The plan is taking too long. Try again in a minute." } }
                    @else { h2 { "The plan" } (output(report)) .do { button.first name="apply" value=(fingerprint(order)) { "Add it" } } }
                }
            }
        }
    };
    for_admin(view, &offer.app.title, Word::Apps, locale, content)
}

pub fn added(view: &HomeView, offer: &StoreOffer, report: &ActionReport, locale: &Locale) -> Html {
    let content = html! {
        section.card {
            h2 { @if report.has_ended { "The app is added" } @else { "The home is still adding the app" } }
            p { "It starts once its images are downloaded." }
            (output(report))
            .do { a.button.first href="/apps" { "Apps" } }
        }
    };
    for_admin(view, &offer.app.title, Word::Apps, locale, content)
}

/// The screen that removes an app: first the plan, then what was done.
pub fn removal(
    view: &HomeView,
    name: &str,
    report: &ActionReport,
    is_applied: bool,
    locale: &Locale,
) -> Html {
    let heading = match (is_applied, report.has_ended) {
        (false, true) => "The plan",
        (false, false) => "The plan is taking too long. Try again in a minute.",
        (true, true) => "The app is removed",
        (true, false) => "The home is still removing the app",
    };
    let is_offered = !is_applied && report.has_ended;

    let content = html! {
        form #plan .card method="post" action={ "/apps/" (name) "/remove" } {
            h2 { (heading) }
            p { "Its data stays on the radiators, without new backups, until you run " code { "thermidor volume rm " (name) } "." }
            (output(report))
            .do { @if is_offered { button.first { "Remove it" } } a.button href="/apps" { "Apps" } }
        }
    };
    for_admin(view, &format!("Remove {}", title(view, name)), Word::Apps, locale, content)
}
