//! The requests that change a room's weekly schedule.

use crate::forms::carry_out;
use crate::input::{incomplete, number};
use crate::replies::{html, or_failure};
use crate::screens::Word;
use crate::screens::refusal::FormError;
use crate::screens::schedule::{self, NEW_PERIOD_HOURS};
use crate::visit::{Visit, fields};
use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use std::sync::Arc;
use thermidor_api::CommandError;
use thermidor_api::page::action::{PageAction, SPANS_MAX};
use thermidor_api::page::view::HomeView;
use thermidor_api::page::{Right, View};
use thermidor_model::refusal::PageRefusal;
use thermidor_model::spec::units::span_minutes;
use thermidor_model::spec::{ComfortSpan, ComfortSpec, DAY_MINUTES, Weekdays};
use thermidor_model::{Problem, ProblemCode, Refusal};

/// Each period with its row in the form, which counts from 0.
type Periods = Vec<(usize, ComfortSpan)>;

fn present<'v>(view: &'v HomeView, name: &str) -> Result<&'v ComfortSpec, CommandError> {
    view.viewer.ensure(Right::Heat)?;
    let comfort = view.rooms.get(name).and_then(|plan| plan.comfort.as_ref());
    comfort.ok_or_else(|| {
        Problem::new(ProblemCode::UnknownName, format!("the home has no room {name} with a target")).into()
    })
}

pub async fn show(Extension(visit): Extension<Arc<Visit>>, Path(name): Path<String>) -> Response {
    let response = async {
        let view = visit.daemon.request(View).await?;
        Ok(html(StatusCode::OK, schedule::page(&view, &name, present(&view, &name)?, &visit.locale())))
    };
    or_failure(&visit, response).await
}

pub async fn save(Extension(visit): Extension<Arc<Visit>>, Path(name): Path<String>) -> Response {
    let response = async {
        let view = visit.daemon.request(View).await?;
        let present = present(&view, &name)?;
        let target_c = number("celsius", &visit.field("celsius"))?;
        let periods = periods_of(&visit.body)?;
        check_overlaps(&periods, &present.schedule)?;

        let comfort =
            ComfortSpec { target_c, schedule: periods.iter().map(|(_, span)| span.clone()).collect() };
        let radiator = name.parse().map_err(incomplete)?;
        let action = PageAction::SetSchedule { radiator, comfort, revision: visit.field("revision") };
        let report =
            carry_out(&visit, action).await.map_err(|error| point_at_period(error, &periods, present))?;
        if !report.has_ended {
            return Err(FormError::input("", Word::NotSent));
        }
        Ok(Redirect::to(&format!("/rooms/{name}")).into_response())
    };
    or_failure(&visit, response).await
}

/// Reads the periods of a form. A period whose temperature was cleared is left out, and so is the new one if nobody has
/// touched it.
fn periods_of(form: &[u8]) -> Result<Periods, FormError> {
    let fields = fields(form);
    let field = |name: &str| fields.get(name).map_or("", |typed| typed.trim());
    if fields.contains_key(&format!("celsius.{SPANS_MAX}")) {
        return Err(incomplete(format!("a schedule may have {SPANS_MAX} periods on the page")).into());
    }

    let mut periods = Vec::new();
    for row in 0..SPANS_MAX {
        let from = format!("from.{row}");
        let until = format!("until.{row}");
        let celsius = format!("celsius.{row}");
        let hours = span_minutes(&format!("{}-{}", field(&from), field(&until)));
        let days = Weekdays::of((0..7).filter(|day| fields.contains_key(&format!("day.{row}.{day}"))));
        let is_every_day = days == Weekdays::of(0..7);

        if field(&celsius).is_empty() {
            let is_new = field("new").parse() == Ok(row);
            if is_new && !(is_every_day && hours == Some(NEW_PERIOD_HOURS)) {
                return Err(FormError::input(&celsius, Word::PeriodHasNoTarget));
            }
            continue;
        }

        let without_time = if field(&from).is_empty() { &from } else { &until };
        let hours = hours.ok_or_else(|| FormError::input(without_time, Word::FillThisIn))?;
        if days == Weekdays::of([]) {
            return Err(FormError::input(&format!("day.{row}.0"), Word::PeriodHasNoDay));
        }

        let is_all_day = hours.0 == hours.1;
        let (from_minute, until_minute) = if is_all_day { (0, 0) } else { hours };
        let days = (is_all_day || !is_every_day).then_some(days);
        let target_c = number(&celsius, field(&celsius))?;
        periods.push((row, ComfortSpan { from_minute, until_minute, target_c, days }));
    }
    Ok(periods)
}

/// Refuses what the home would refuse by lines of home.yaml, and new hours that another period would overrule.
fn check_overlaps(periods: &Periods, present: &[ComfortSpan]) -> Result<(), FormError> {
    for (row, span) in periods {
        let is_overruled_by = |other: &ComfortSpan| {
            let (has_hours, _) = span.rank();
            has_hours
                && !present.contains(span)
                && other.rank() > span.rank()
                && (0..7 * DAY_MINUTES).any(|minute| span.covers(minute) && other.covers(minute))
        };

        let obstacle = periods.iter().find(|(other_row, other)| {
            (other_row < row && span.clashes_with(other)) || is_overruled_by(other)
        });
        if let Some((other_row, _)) = obstacle {
            return Err(FormError::input_with(
                &format!("from.{row}"),
                Word::PeriodsOverlap,
                &[&(other_row + 1)],
            ));
        }
    }
    Ok(())
}

/// If the home has refused a temperature that the family may not set, names the field of the period that has it.
fn point_at_period(mut refused: FormError, periods: &Periods, present: &ComfortSpec) -> FormError {
    if let FormError::Home { error, field, .. } = &mut refused
        && let Some(Refusal::Page(refusal)) = error.refusal.as_deref()
        && let PageRefusal::OutOfFamilyRange { celsius, .. } = **refusal
        && let Some((row, _)) =
            periods.iter().find(|(_, span)| span.target_c == celsius && !present.schedule.contains(span))
    {
        *field = Some(format!("celsius.{row}"));
    }
    refused
}

#[cfg(test)]
mod tests {
    use super::*;

    const NIGHT: [&str; 4] = ["0123456", "22:00", "06:00", "16,5"];

    /// Each period has its days as digits, two times and a temperature. The last one is the form's new period.
    fn read(periods: &[[&str; 4]]) -> Result<Periods, FormError> {
        let mut form = vec![format!("new={}", periods.len() - 1)];
        for (row, [days, from, until, celsius]) in periods.iter().enumerate() {
            form.push(format!("from.{row}={from}&until.{row}={until}&celsius.{row}={celsius}"));
            form.extend(days.chars().map(|day| format!("day.{row}.{day}=on")));
        }
        periods_of(form.join("&").as_bytes())
    }

    #[test]
    fn cleared_and_untouched_periods_are_left_out() {
        let untouched = ["0123456", "22:00", "06:00", ""];
        let periods =
            read(&[NIGHT, ["0", "08:00", "09:00", ""], ["56", "08:00", "08:00", "21"], untouched]).unwrap();
        assert_eq!(Vec::from_iter(periods.iter().map(|(_, span)| span.text())), ["22:00-06:00", "sat,sun"]);
        assert!(periods[0].1.target_c == 16.5 && check_overlaps(&periods, &[]).is_ok());
        assert!(read(&[NIGHT; SPANS_MAX + 1]).is_err());
    }

    #[test]
    fn a_mistake_is_named_at_its_field() {
        let workdays = ["01234", "21:00", "23:00", "19"];
        for (periods, at, expected) in [
            ([NIGHT, NIGHT], "from.1", Word::PeriodsOverlap),
            ([workdays, NIGHT], "from.1", Word::PeriodsOverlap),
            ([NIGHT, ["", "08:00", "09:00", "18"]], "day.1.0", Word::PeriodHasNoDay),
            ([NIGHT, ["0", "08:00", "09:00", ""]], "celsius.1", Word::PeriodHasNoTarget),
            ([NIGHT, ["0", "", "09:00", "18"]], "from.1", Word::FillThisIn),
            ([NIGHT, ["0", "08:00", "09:00", "NaN"]], "celsius.1", Word::NoNumber),
        ] {
            let refused = read(&periods).and_then(|periods| check_overlaps(&periods, &[]));
            assert!(
                matches!(&refused, Err(FormError::Input { field, word, .. }) if field == at && *word == expected),
                "{refused:?}"
            );
        }
    }

    #[test]
    fn an_exception_to_a_period_that_the_room_has_already_is_taken() {
        let periods = read(&[NIGHT, ["01234", "21:00", "23:00", "19"]]).unwrap();
        assert!(check_overlaps(&periods, &[periods[0].1.clone()]).is_ok());
    }
}
