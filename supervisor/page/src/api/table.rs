//! The routes of the HTTP API, each with who may call it, what it takes and what it answers.

use super::{Call, HandlerResult, ReplyKind, Route, SchemaOf};
use crate::live::next_poll;
use crate::replies::{event, json, streamed, typed};
use crate::{load, metrics};
use axum::http::{Method, StatusCode};
use futures::FutureExt;
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use std::time::SystemTime;
use thermidor_api::backups::BackupLine;
use thermidor_api::energy::EnergyReport;
use thermidor_api::history::{HistoryPoint, STEP_MS};
use thermidor_api::page::action::PageAction;
use thermidor_api::page::{Act, Curve, Relayed, Right, View};
use thermidor_api::request;
use thermidor_api::status::{EventLine, Explanation, HomeStatus, Listing, VERSION};
use thermidor_api::verdict::Verdict;
use thermidor_model::energy_ledger::CalendarMonth;
use thermidor_model::heat::Mode;
use thermidor_model::{Problem, RadiatorName, ServiceName};

const DAY_MS: u64 = 86_400_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewTarget {
    /// °C
    celsius: f64,
    /// As `--until` takes it, such as `2h` or `18:00`. Default: the schedule's next step, or 4 hours without a schedule.
    until: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewMode {
    mode: Mode,
    /// When to be warm again, as `--until` takes it.
    until: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SwitchOff {
    /// It also gives up its vote, because its power will be cut.
    #[serde(default)]
    power_off: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Destination {
    radiator: RadiatorName,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct BackupWish {
    /// Default: everything.
    service: Option<ServiceName>,
}

const fn schema_of<T: JsonSchema>() -> SchemaOf {
    SchemaGenerator::subschema_for::<T>
}

macro_rules! read {
    ($path:literal, $needs:ident, $summary:literal, $query:expr, $reply:expr, $answer:expr) => {
        Route {
            method: Method::GET,
            path: $path,
            needs: Right::$needs,
            summary: $summary,
            query: &$query,
            body: None,
            reply: $reply,
            handle: |call| $answer(call).boxed(),
        }
    };
}

macro_rules! change {
    ($method:ident $path:literal, $needs:ident, $summary:literal, $body:expr, |$call:ident| $action:expr) => {
        Route {
            method: Method::$method,
            path: $path,
            needs: Right::$needs,
            summary: $summary,
            query: &[],
            body: $body,
            reply: ReplyKind::Action,
            handle: |$call| async move { carry_out(&$call, $action).await }.boxed(),
        }
    };
}

use ReplyKind::{Json, Text};

#[rustfmt::skip]
pub(super) static ROUTES: [Route; 21] = [
    read!("/api/v1/status", Look, "The whole home, as `thermidor status -o json`", [], Json(schema_of::<HomeStatus>()), status),
    read!("/api/v1/problems", Look, "What is wrong, the most serious first", [], Json(schema_of::<Listing<Problem>>()), problems),
    read!("/api/v1/stream", Look, "Server-sent events: `status` after each change, and every 2 seconds", [],
        Text("text/event-stream"), stream),
    read!("/api/v1/energy", Look, "The heat that was given and what it cost, as `thermidor energy -o json`",
        [("month", schema_of::<CalendarMonth>(), "Such as 2027-01. Default: all that are kept.")], Json(schema_of::<EnergyReport>()), energy),
    read!("/api/v1/history/{name}", Look, "A radiator's temperature, target and heat, as `thermidor history -o json`",
        [("from", schema_of::<u64>(), "Unix ms. Default: a day before `to`."), ("to", schema_of::<u64>(), "Unix ms. Default: now."),
         ("step", schema_of::<u32>(), "Seconds, a multiple of 300, which is the default. There may be 10,000 steps.")],
        Json(schema_of::<Listing<HistoryPoint>>()), history),
    read!("/api/v1/events", Inspect, "What has happened, the oldest first",
        [("after", schema_of::<u64>(), "Only events with a higher number.")], Json(schema_of::<Listing<EventLine>>()), events),
    read!("/api/v1/backups", Inspect, "Each backup at each friend, as `thermidor backup ls -o json`", [],
        Json(schema_of::<Listing<BackupLine>>()), backups),
    read!("/api/v1/services/{name}/explanation", Inspect, "Why a service runs where it does, as `thermidor explain -o json`",
        [], Json(schema_of::<Explanation>()), explanation),
    read!("/api/v1/services/{name}/logs", Manage, "A service's log",
        [("tail", schema_of::<u16>(), "The number of lines from the end. Default: 100."), ("follow", schema_of::<bool>(), "Keep sending new lines.")],
        Text("text/plain"), logs),
    read!("/metrics", Inspect, "The whole home, for Prometheus", [], Text("text/plain"), all_metrics),
    change!(PUT "/api/v1/radiators/{name}/target", Heat, "Sets a target for a while", Some(schema_of::<NewTarget>()), |call| {
        let NewTarget { celsius, until } = call.body()?;
        PageAction::Target { radiator: call.name()?, celsius, until }
    }),
    change!(DELETE "/api/v1/radiators/{name}/target", Heat, "Follows home.yaml again", None,
        |call| PageAction::FollowSchedule { radiator: call.name()? }),
    change!(PUT "/api/v1/mode", Heat, "Sets the home's mode; only an admin may set `summer`", Some(schema_of::<NewMode>()), |call| {
        let NewMode { mode, until } = call.body()?;
        PageAction::SetMode { mode, until }
    }),
    change!(POST "/api/v1/radiators/{name}/off", Manage, "Moves a radiator's services away, and stops heating with it",
        Some(schema_of::<SwitchOff>()), |call| PageAction::Off { radiator: call.name()?, power_off: call.body::<SwitchOff>()?.power_off }),
    change!(POST "/api/v1/radiators/{name}/on", Manage, "Heats with a radiator again", None, |call| PageAction::On { radiator: call.name()? }),
    change!(POST "/api/v1/services/{name}/start", Manage, "Starts a service that was stopped", None,
        |call| PageAction::Start { service: call.name()? }),
    change!(POST "/api/v1/services/{name}/stop", Manage, "Stops a service", None, |call| PageAction::Stop { service: call.name()? }),
    change!(POST "/api/v1/services/{name}/restart", Manage, "Restarts a service", None, |call| PageAction::Restart { service: call.name()? }),
    change!(POST "/api/v1/services/{name}/move", Manage, "Moves a service to another radiator", Some(schema_of::<Destination>()),
        |call| PageAction::Move { service: call.name()?, radiator: call.body::<Destination>()?.radiator }),
    change!(POST "/api/v1/services/{name}/update", Manage, "Updates a service to its newest image", None,
        |call| PageAction::Update { service: call.name()? }),
    change!(POST "/api/v1/backups/run", Manage, "Makes backups now", Some(schema_of::<BackupWish>()),
        |call| PageAction::BackUp { service: call.body::<BackupWish>()?.service }),
];

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

fn ok(value: impl Serialize) -> HandlerResult {
    Ok(json(StatusCode::OK, &value))
}

fn listing(items: Vec<impl Serialize>) -> HandlerResult {
    ok(Listing { version: VERSION, items })
}

async fn carry_out(call: &Call, action: PageAction) -> HandlerResult {
    let mut report = call.visit.daemon.request(Act { action }).await?;
    match report.error.take() {
        Some(error) => Err(error),
        None => Ok(json(if report.has_ended { StatusCode::OK } else { StatusCode::ACCEPTED }, &report)),
    }
}

async fn status(call: Call) -> HandlerResult {
    ok(call.visit.daemon.request(Relayed(request::Status)).await?)
}

async fn problems(call: Call) -> HandlerResult {
    let view = call.visit.daemon.request(View).await?;
    listing(Verdict::in_status(&view.status, view.now_ms).problems)
}

async fn stream(call: Call) -> HandlerResult {
    Ok(streamed("text/event-stream", |events| async move {
        let mut changes = call.visit.shared.site.clone();
        while let Ok(view) = call.visit.daemon.request(View).await
            && events.send(event("status", &serde_json::json!(view.status))).await.is_ok()
        {
            next_poll(&mut changes).await;
        }
    }))
}

async fn energy(call: Call) -> HandlerResult {
    ok(call.visit.daemon.request(Relayed(request::Energy { month: call.optional("month")? })).await?)
}

async fn history(call: Call) -> HandlerResult {
    let until_ms = call.optional("to")?.unwrap_or_else(now_ms);
    let from_ms = call.optional("from")?.unwrap_or(until_ms.saturating_sub(DAY_MS));
    let step_ms = call.optional::<u32>("step")?.map_or(STEP_MS, |seconds| 1000 * u64::from(seconds));
    let curve = Curve { radiator: call.name()?, from_ms: from_ms - from_ms % STEP_MS, until_ms, step_ms };
    listing(call.visit.daemon.request(curve).await?)
}

async fn events(call: Call) -> HandlerResult {
    let after: u64 = call.optional("after")?.unwrap_or(0);
    listing(load::events(&call.visit).await?.into_iter().filter(|event| event.number > after).collect())
}

async fn backups(call: Call) -> HandlerResult {
    listing(call.visit.daemon.request(Relayed(request::Backups)).await?.items)
}

async fn explanation(call: Call) -> HandlerResult {
    ok(call.visit.daemon.request(Relayed(request::Explain { service: call.name()? })).await?)
}

async fn logs(call: Call) -> HandlerResult {
    const PLAIN: &str = "text/plain; charset=utf-8";
    let service = call.name::<ServiceName>()?;
    let tail = call.optional::<u16>("tail")?.unwrap_or(100).into();
    let is_followed =
        call.values.get("follow").is_some_and(String::is_empty) || call.optional("follow")? == Some(true);

    let view = call.visit.daemon.request(View).await?;
    load::ensure_shown(&crate::screens::Screen::App(service.clone()), &view)?;
    let logs_request = |tail, follow| {
        Relayed(request::Logs {
            service: service.clone(),
            part: None,
            follow,
            tail,
            since_ms: None,
            until_ms: None,
            timestamps: false,
        })
    };

    // A refusal must come before the response's head, so the log is first read without following it.
    let first_tail = if is_followed { 1 } else { tail };
    let present = call.visit.daemon.follow(logs_request(first_tail, false)).await?.all().await?;
    if !is_followed {
        let text: String = present.iter().flat_map(|line| [line, "\n"]).collect();
        return Ok(typed(StatusCode::OK, PLAIN, text));
    }

    let mut lines = call.visit.daemon.follow(logs_request(tail, true)).await?;
    Ok(streamed(PLAIN, |out| async move {
        while let Ok(Some(line)) = lines.line().await
            && out.send(line + "\n").await.is_ok()
        {}
    }))
}

async fn all_metrics(call: Call) -> HandlerResult {
    let text = metrics::text(&*call.visit.daemon.request(View).await?);
    Ok(typed(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text))
}
