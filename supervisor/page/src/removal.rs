//! The requests that remove an app.

use crate::failures::or_failure;
use crate::forms::incomplete;
use crate::replies::{html, status_of};
use crate::screens::removal;
use crate::visit::Visit;
use axum::extract::{Extension, Path};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use std::sync::Arc;
use thermidor_api::page::deed::Deed;
use thermidor_api::page::{Act, View};

/// GET shows the plan, and POST applies it.
pub async fn answer(Extension(visit): Extension<Arc<Visit>>, Path(name): Path<String>) -> Response {
    let done = async {
        let (view, apply) = (visit.daemon.ask(View).await?, visit.head.method == Method::POST);
        let deed = Deed::RemoveApp { service: name.parse().map_err(incomplete)?, apply };
        let report = visit.daemon.ask(Act { deed }).await?;
        let status = report.error.as_ref().map_or(StatusCode::OK, status_of);
        Ok(html(status, removal::page(&view, &name, &report, apply, &visit.locale())))
    };
    or_failure(&visit, done).await
}
