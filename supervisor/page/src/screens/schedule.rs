//! The form for a room's weekly schedule. It is not live, so nothing moves while somebody fills it in.

use super::frame;
use super::locale::Locale;
use super::scene::title;
use super::translations::Word;
use maud::{Html, html};
use thermidor_api::page::Right;
use thermidor_api::page::action::{SPANS_MAX, schedule_revision};
use thermidor_api::page::view::HomeView;
use thermidor_model::spec::units::clock_text;
use thermidor_model::spec::{ComfortSpan, ComfortSpec};

/// The hours that a new period starts with, as minutes of the day.
pub const NEW_PERIOD_HOURS: (u16, u16) = (22 * 60, 6 * 60);

/// Renders the input for a temperature. For all but admins it is limited to the family's range, widened to the present
/// value, so that a temperature that an admin has set outside the range does not keep the form from being sent.
fn degrees_field(view: &HomeView, name: &str, celsius: Option<f64>, is_required: bool) -> Html {
    let (lowest, highest) = view.settings.family_range_c;
    let is_limited = !view.viewer.has(Right::Manage);
    let min = is_limited.then_some(lowest.min(celsius.unwrap_or(lowest)));
    let max = is_limited.then_some(highest.max(celsius.unwrap_or(highest)));
    html! { input type="number" name=(name) step="any" min=[min] max=[max] value=[celsius] required[is_required]; }
}

fn period(view: &HomeView, row: usize, span: Option<&ComfortSpan>, locale: &Locale) -> Html {
    let (from, until) = span.map_or(NEW_PERIOD_HOURS, |it| (it.from_minute, it.until_minute));
    let days = span.and_then(|it| it.days);

    html! {
        fieldset.card.period {
            legend { @if span.is_some() { (locale.fill(Word::PeriodNumber, &[&(row + 1)])) } @else { (locale.say(Word::NewPeriod)) } }
            .weekdays {
                @for day in 0..7_u16 {
                    label {
                        (locale.weekday(usize::from(day)))
                        input type="checkbox" name={ "day." (row) "." (day) } checked[days.is_none_or(|days| days.contains(day))];
                    }
                }
            }
            label { (locale.say(Word::PeriodFrom)) input type="time" name={ "from." (row) } value=(clock_text(from)) required; }
            label { (locale.say(Word::PeriodTo)) input type="time" name={ "until." (row) } value=(clock_text(until)) required; }
            label { (locale.say(Word::Target)) " (°C)" (degrees_field(view, &format!("celsius.{row}"), span.map(|it| it.target_c), false)) }
        }
    }
}

pub fn page(view: &HomeView, name: &str, comfort: &ComfortSpec, locale: &Locale) -> Html {
    let title = title(view, name);
    let count = comfort.schedule.len();
    let content = html! {
        form.narrow method="post" action={ "/rooms/" (name) "/schedule#schedule" } {
            h1 { (title) }
            input type="hidden" name="revision" value=(schedule_revision(comfort));
            input type="hidden" name="new" value=(count);
            section.card.fields {
                h2 { (locale.say(Word::Schedule)) }
                label { (locale.say(Word::UsualTarget)) " (°C)" (degrees_field(view, "celsius", Some(comfort.target_c), true)) }
                p.soft { (locale.say(Word::HowPeriodsWork)) }
            }
            @for (row, span) in comfort.schedule.iter().enumerate() { (period(view, row, Some(span), locale)) }
            @if count < SPANS_MAX { (period(view, count, None, locale)) }
            .do { button.first { (locale.say(Word::SaveSchedule)) } a.button href={ "/rooms/" (name) } { (locale.say(Word::Back)) } }
        }
    };

    let header = frame::header(view, Word::Home, None, locale);
    frame::document(&title, &view.status.home, locale, header, frame::main(locale, content))
}
