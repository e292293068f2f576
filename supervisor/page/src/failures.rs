//! The page for a request that has failed.

use crate::replies::{html, status_of};
use crate::screens::entry;
use crate::visit::Visit;
use axum::http::StatusCode;
use axum::response::Response;
use thermidor_api::CommandError;
use thermidor_api::page::Glance;
use thermidor_model::ProblemCode;

/// A page that says why there is no other.
pub async fn failure(visit: &Visit, error: &CommandError) -> Response {
    let (site, locale) = (visit.site(), visit.locale());
    if error.problem().code == ProblemCode::NoLogin
        && let Ok(glance) = visit.daemon.ask(Glance).await
    {
        let status = if visit.head.uri.path() == "/" { StatusCode::OK } else { StatusCode::UNAUTHORIZED };
        return html(status, entry::visitor(&glance, &site, &locale));
    }
    html(status_of(error), entry::failure(error, &site, &locale))
}

pub async fn or_failure(
    visit: &Visit,
    answer: impl Future<Output = Result<Response, CommandError>>,
) -> Response {
    match answer.await {
        Ok(response) => response,
        Err(error) => failure(visit, &error).await,
    }
}
