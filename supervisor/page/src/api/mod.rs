//! The HTTP API. The router, the check of rights and the OpenAPI document are all made from [`table::ROUTES`].

mod openapi;
mod table;

use crate::replies::{json, json_error};
use crate::visit::Visit;
use axum::Router;
use axum::extract::{Extension, RawPathParams, rejection::RawPathParamsRejection};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use axum::routing::{MethodFilter, get, on};
use futures::future::BoxFuture;
use schemars::{Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use thermidor_api::CommandError;
use thermidor_api::page::{Right, WhoAmI};
use thermidor_model::{Problem, ProblemCode};

type SchemaOf = fn(&mut SchemaGenerator) -> Schema;
type HandlerResult = Result<Response, CommandError>;

struct Route {
    method: Method,
    path: &'static str,
    needs: Right,
    summary: &'static str,
    /// The query's parameters, each with its name, its schema and its description.
    query: &'static [(&'static str, SchemaOf, &'static str)],
    body: Option<SchemaOf>,
    reply: ReplyKind,
    handle: fn(Call) -> BoxFuture<'static, HandlerResult>,
}

enum ReplyKind {
    Json(SchemaOf),
    /// The report of a command.
    Action,
    /// Text of this media type.
    Text(&'static str),
}

/// A request whose sender has the route's right.
struct Call {
    visit: Arc<Visit>,
    /// The parameters of the query, and `name` from the path.
    values: BTreeMap<String, String>,
}

fn usage_error(text: String) -> CommandError {
    Problem::new(ProblemCode::Usage, text).with_hint("/api/v1/openapi.json describes the API").into()
}

impl Call {
    fn optional<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, CommandError> {
        let given = self.values.get(name);
        given.map(|text| text.parse().map_err(|error| usage_error(format!("`{name}`: {error}")))).transpose()
    }

    fn name<T: FromStr<Err: Display>>(&self) -> Result<T, CommandError> {
        self.optional("name")?.ok_or_else(|| usage_error("the path lacks a name".into()))
    }

    /// Decodes the body. An empty body counts as an empty object.
    fn body<T: DeserializeOwned>(&self) -> Result<T, CommandError> {
        let body = if self.visit.body.is_empty() { b"{}" } else { &self.visit.body[..] };
        let object = serde_json::from_slice::<serde_json::Map<_, _>>(body);
        object
            .and_then(|object| serde_json::from_value(object.into()))
            .map_err(|error| usage_error(format!("the body: {error}")))
    }
}

async fn handle(
    route: &Route,
    visit: Arc<Visit>,
    names: Result<RawPathParams, RawPathParamsRejection>,
) -> HandlerResult {
    // The daemon checks again. Checking here first keeps a stranger from learning what else is wrong.
    visit.daemon.request(WhoAmI).await?.ensure(route.needs)?;

    let mut values = visit.query();
    if let Some(unknown) = values.keys().find(|given| route.query.iter().all(|(name, ..)| name != given)) {
        return Err(usage_error(format!("there is no parameter `{unknown}`")));
    }
    let names = names.map_err(|error| usage_error(error.body_text()))?;
    values.extend(names.iter().map(|(key, value)| (key.to_owned(), value.to_owned())));

    (route.handle)(Call { visit, values }).await
}

pub fn router() -> Router {
    let mut router =
        Router::new().route("/api/v1/openapi.json", get(async || json(StatusCode::OK, &openapi::document())));
    for route in &table::ROUTES {
        let Ok(method) = MethodFilter::try_from(route.method.clone()) else { continue };
        let handler = async move |Extension(visit): Extension<Arc<Visit>>, names| {
            handle(route, visit, names).await.unwrap_or_else(|error| json_error(&error))
        };
        router = router.route(route.path, on(method, handler));
    }
    router
}
