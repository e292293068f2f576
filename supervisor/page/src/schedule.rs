//! The requests that change a room's weekly schedule.

use crate::forms::{carry_out, incomplete};
use crate::replies::{html, or_failure, status_of};
use crate::screens::schedule::{self, ScheduleFault};
use crate::visit::{Visit, fields};
use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use std::sync::Arc;
use thermidor_api::CommandError;
use thermidor_api::page::deed::{Deed, SPANS_MAX};
use thermidor_api::page::{Right, View};
use thermidor_model::spec::units::span_minutes;
use thermidor_model::spec::{ComfortSpan, ComfortSpec, Weekdays};
use thermidor_model::{Problem, ProblemCode};

pub async fn show(Extension(visit): Extension<Arc<Visit>>, Path(name): Path<String>) -> Response {
    let shown = async {
        let view = visit.daemon.ask(View).await?;
        view.viewer.ensure(Right::Heat)?;
        let comfort = view.rooms.get(&name).and_then(|plan| plan.comfort.as_ref());
        let comfort = comfort.ok_or_else(|| {
            Problem::new(ProblemCode::UnknownName, format!("the home has no room {name} with a target"))
        })?;
        Ok(html(StatusCode::OK, schedule::page(&view, &name, comfort, None, &visit.locale())))
    };
    or_failure(&visit, shown).await
}

/// A schedule that is refused is shown again as it was typed.
pub async fn save(Extension(visit): Extension<Arc<Visit>>, Path(name): Path<String>) -> Response {
    let done = async {
        let view = visit.daemon.ask(View).await?;
        view.viewer.ensure(Right::Heat)?;
        let comfort = comfort_of(&visit.body)?;
        let deed =
            Deed::SetSchedule { radiator: name.parse().map_err(incomplete)?, comfort: comfort.clone() };
        let (status, fault) = match fault_of(&comfort.schedule) {
            Some(fault) => (StatusCode::BAD_REQUEST, fault),
            None => {
                let report = carry_out(&visit, deed).await;
                match report.error {
                    Some(error) => (status_of(&error), ScheduleFault::Refused(Box::new(error))),
                    None if !report.has_ended => (StatusCode::ACCEPTED, ScheduleFault::Unconfirmed),
                    None => return Ok(Redirect::to(&format!("/rooms/{name}")).into_response()),
                }
            }
        };
        Ok(html(status, schedule::page(&view, &name, &comfort, Some(&fault), &visit.locale())))
    };
    or_failure(&visit, done).await
}

/// Periods without a temperature are left out.
fn comfort_of(form: &[u8]) -> Result<ComfortSpec, CommandError> {
    let fields = fields(form);
    let field = |name: &str| fields.get(name).map_or("", |typed| typed.trim());
    let degrees = |typed: &str| {
        let number = typed.replace(',', ".").parse::<f64>().ok().filter(|it| it.is_finite());
        number.ok_or_else(|| incomplete(format!("`{typed}` is no temperature")))
    };
    if fields.contains_key(&format!("celsius.{SPANS_MAX}")) {
        return Err(incomplete(format!("a schedule may have {SPANS_MAX} periods on the page")));
    }
    let mut schedule = Vec::new();
    for row in 0..SPANS_MAX {
        let [from, until, celsius] = ["from", "until", "celsius"].map(|name| field(&format!("{name}.{row}")));
        if celsius.is_empty() {
            continue;
        }
        let hours =
            span_minutes(&format!("{from}-{until}")).ok_or_else(|| incomplete("a time is missing"))?;
        let is_all_day = hours.0 == hours.1;
        let (from_minute, until_minute) = if is_all_day { (0, 0) } else { hours };
        let days = Weekdays::of((0..7).filter(|day| fields.contains_key(&format!("day.{row}.{day}"))));
        let days = (is_all_day || days != Weekdays::of(0..7)).then_some(days);
        schedule.push(ComfortSpan { from_minute, until_minute, target_c: degrees(celsius)?, days });
    }
    Ok(ComfortSpec { target_c: degrees(field("celsius"))?, schedule })
}

/// Finds the usual mistakes before the home does, which would name them in English and by lines of home.yaml.
fn fault_of(spans: &[ComfortSpan]) -> Option<ScheduleFault> {
    spans.iter().enumerate().find_map(|(row, span)| {
        if span.days == Some(Weekdays::of([])) {
            return Some(ScheduleFault::NoDay(row + 1));
        }
        let other = spans[..row].iter().position(|other| span.clashes_with(other))?;
        Some(ScheduleFault::Overlap(other + 1, row + 1))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each period has its days as digits, two times and a temperature.
    fn spans(periods: &[[&str; 4]]) -> Result<Vec<ComfortSpan>, CommandError> {
        let mut form = vec!["celsius=20".to_owned()];
        for (row, [days, from, until, celsius]) in periods.iter().enumerate() {
            form.push(format!("from.{row}={from}&until.{row}={until}&celsius.{row}={celsius}"));
            form.extend(days.chars().map(|day| format!("day.{row}.{day}=on")));
        }
        comfort_of(form.join("&").as_bytes()).map(|comfort| comfort.schedule)
    }

    #[test]
    fn periods_are_read_and_their_mistakes_are_named() {
        let night = ["0123456", "22:00", "06:00", "16,5"];
        let read = spans(&[night, ["0", "08:00", "09:00", ""], ["56", "08:00", "08:00", "21"]]).unwrap();
        assert_eq!(Vec::from_iter(read.iter().map(ComfortSpan::text)), ["22:00-06:00", "sat,sun"]);
        assert!(read[0].target_c == 16.5 && fault_of(&read).is_none());
        let fault = |other| fault_of(&spans(&[night, other]).unwrap());
        assert!(matches!(fault(night), Some(ScheduleFault::Overlap(1, 2))));
        assert!(matches!(fault(["", "08:00", "09:00", "18"]), Some(ScheduleFault::NoDay(2))));
        assert!(
            spans(&[["0", "", "09:00", "18"]]).is_err() && spans(&[["0", "08:00", "09:00", "NaN"]]).is_err()
        );
        assert!(spans(&[night; SPANS_MAX + 1]).is_err());
    }
}
