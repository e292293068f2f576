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
type Answered = Result<Response, CommandError>;

struct Route {
    method: Method,
    path: &'static str,
    needs: Right,
    summary: &'static str,
    /// Each with its type and its meaning.
    query: &'static [(&'static str, SchemaOf, &'static str)],
    body: Option<SchemaOf>,
    reply: ReplyKind,
    answer: fn(Call) -> BoxFuture<'static, Answered>,
}

enum ReplyKind {
    Json(SchemaOf),
    /// The report of a command.
    Deed,
    /// With its media type.
    Text(&'static str),
}

/// A request whose sender has the route's right.
struct Call {
    visit: Arc<Visit>,
    /// Those of the query, and `name` of the path.
    values: BTreeMap<String, String>,
}

fn wrong(text: String) -> CommandError {
    Problem::new(ProblemCode::Usage, text).with_hint("/api/v1/openapi.json describes the API").into()
}

impl Call {
    fn optional<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, CommandError> {
        let given = self.values.get(name);
        given.map(|text| text.parse().map_err(|why| wrong(format!("`{name}`: {why}")))).transpose()
    }

    fn name<T: FromStr<Err: Display>>(&self) -> Result<T, CommandError> {
        self.optional("name")?.ok_or_else(|| wrong("the path lacks a name".into()))
    }

    /// No body is an empty object.
    fn body<T: DeserializeOwned>(&self) -> Result<T, CommandError> {
        let body = if self.visit.body.is_empty() { b"{}" } else { &self.visit.body[..] };
        let object = serde_json::from_slice::<serde_json::Map<_, _>>(body);
        object
            .and_then(|object| serde_json::from_value(object.into()))
            .map_err(|why| wrong(format!("the body: {why}")))
    }
}

async fn answer(
    route: &Route,
    visit: Arc<Visit>,
    names: Result<RawPathParams, RawPathParamsRejection>,
) -> Answered {
    // The daemon checks again. This is so that a stranger hears nothing of what else is wrong.
    visit.daemon.ask(WhoAmI).await?.ensure(route.needs)?;
    let mut values = visit.query();
    if let Some(unknown) = values.keys().find(|given| route.query.iter().all(|(name, ..)| name != given)) {
        return Err(wrong(format!("there is no parameter `{unknown}`")));
    }
    let names = names.map_err(|why| wrong(why.body_text()))?;
    values.extend(names.iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
    (route.answer)(Call { visit, values }).await
}

pub fn router() -> Router {
    let mut router =
        Router::new().route("/api/v1/openapi.json", get(async || json(StatusCode::OK, &openapi::document())));
    for route in &table::ROUTES {
        let Ok(method) = MethodFilter::try_from(route.method.clone()) else { continue };
        let handler = async move |Extension(visit): Extension<Arc<Visit>>, names| {
            answer(route, visit, names).await.unwrap_or_else(|error| json_error(&error))
        };
        router = router.route(route.path, on(method, handler));
    }
    router
}
