//! The requests that add an app (search the stores, fill in a form, see the plan) and that remove one.

use crate::forms::carry_out;
use crate::input::incomplete;
use crate::replies::{html, or_failure};
use crate::screens::store::{self, ANSWER_PREFIX};
use crate::visit::{Visit, fields};
use axum::extract::{Extension, Path};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use thermidor_api::CommandError;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::{Act, View};
use thermidor_api::store::{AppOrder, StoreOffer};

/// Runs an action that prints JSON, and decodes its output.
async fn read<T: DeserializeOwned>(visit: &Visit, action: PageAction) -> Result<T, CommandError> {
    let report = visit.daemon.request(Act { action }).await?;
    match report.error {
        Some(error) => Err(error),
        None if !report.has_ended => Err(CommandError::new("the store is still being downloaded")
            .with_hint("reload this page in a minute")),
        None => serde_json::from_str(&report.output).map_err(|reason| {
            CommandError::new(format!("the page can't show this: {reason}"))
                .with_hint(format!("run `{}` on a radiator", report.command))
        }),
    }
}

pub async fn search(Extension(visit): Extension<Arc<Visit>>) -> Response {
    let response = async {
        let query = visit.query().remove("search").unwrap_or_default();
        let results = read(&visit, PageAction::SearchStores { text: query.clone() }).await?;
        let view = visit.daemon.request(View).await?;
        Ok(html(StatusCode::OK, store::listing(&view, &query, &results, &visit.locale())))
    };
    or_failure(&visit, response).await
}

pub async fn show_form(Extension(visit): Extension<Arc<Visit>>, Path(id): Path<String>) -> Response {
    let response = async {
        let offer = read(&visit, PageAction::ShowOffer { id }).await?;
        let view = visit.daemon.request(View).await?;
        Ok(html(StatusCode::OK, store::form(&view, &offer, &AppOrder::default(), None, &visit.locale())))
    };
    or_failure(&visit, response).await
}

pub async fn add(Extension(visit): Extension<Arc<Visit>>, Path(id): Path<String>) -> Response {
    let response = async {
        let offer: StoreOffer = read(&visit, PageAction::ShowOffer { id: id.clone() }).await?;
        let answers = fields(&visit.body)
            .into_iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(ANSWER_PREFIX)?.to_owned(), value)));
        let trimmed = |name| visit.field(name).trim().to_owned();
        let order = AppOrder {
            id,
            fingerprint: offer.fingerprint.clone(),
            name: trimmed("name"),
            web: trimmed("web"),
            media: trimmed("media"),
            answers: answers.collect(),
        };

        // Only the entry and the answers whose plan was shown are applied.
        let apply = visit.field("apply") == store::fingerprint(&order);
        let report = carry_out(&visit, PageAction::AddApp { order: Box::new(order.clone()), apply }).await?;

        let view = visit.daemon.request(View).await?;
        let page = if apply {
            store::added(&view, &offer, &report, &visit.locale())
        } else {
            store::form(&view, &offer, &order, Some(&report), &visit.locale())
        };
        Ok(html(StatusCode::OK, page))
    };
    or_failure(&visit, response).await
}

/// Removes an app. GET shows the plan, and POST applies it.
pub async fn remove(Extension(visit): Extension<Arc<Visit>>, Path(name): Path<String>) -> Response {
    let response = async {
        let view = visit.daemon.request(View).await?;
        let apply = visit.head.method == Method::POST;
        let action = PageAction::RemoveApp { service: name.parse().map_err(incomplete)?, apply };
        let report = carry_out(&visit, action).await?;
        Ok(html(StatusCode::OK, store::removal(&view, &name, &report, apply, &visit.locale())))
    };
    or_failure(&visit, response).await
}
