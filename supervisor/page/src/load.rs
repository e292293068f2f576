//! Fetches what a screen needs besides the view of the home.

use crate::screens::{DayCurves, Extras, Screen};
use crate::visit::Visit;
use axum::http::Uri;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::mail::{people, queue};
use thermidor_api::page::view::HomeView;
use thermidor_api::page::{Curve, LastDay, Mailboxes, Relayed, Right};
use thermidor_api::status::EventLine;
use thermidor_api::{CommandError, request};
use thermidor_model::{Problem, ProblemCode};

/// How long an open page keeps its extras, unless the home's state changes.
pub const EXTRAS_TTL: Duration = Duration::from_secs(30);

/// A screen is shown without the optional data that take longer than this.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);

fn unknown(text: String) -> CommandError {
    Problem::new(ProblemCode::UnknownName, text).into()
}

pub fn screen_at(uri: &Uri) -> Result<Screen, CommandError> {
    Screen::at(uri.path(), uri.query().unwrap_or_default())
        .ok_or_else(|| unknown("there is no such page".into()))
}

/// Fails unless the viewer may see the screen, and what it is about exists.
pub fn ensure_shown(screen: &Screen, view: &HomeView) -> Result<(), CommandError> {
    view.viewer.ensure(screen.needs())?;
    match screen {
        Screen::Room(name, _) if view.status.radiators.iter().all(|line| line.name != name.as_str()) => {
            Err(unknown(format!("the home has no radiator {name}")))
        }
        Screen::App(name) if view.status.services.iter().all(|line| line.name != name.as_str()) => {
            Err(unknown(format!("the home has no service or app {name}")))
        }
        _ => Ok(()),
    }
}

pub async fn extras(visit: &Visit, screen: &Screen, view: &HomeView) -> Result<Extras, CommandError> {
    ensure_shown(screen, view)?;

    let daemon = &visit.daemon;
    let mut extras = Extras::default();
    match screen {
        Screen::Home => extras.last_day = last_day(visit).await,
        Screen::Room(radiator, span) => {
            extras.last_day = last_day(visit).await;
            let times = span.times(view.now_ms, &visit.locale());
            let step_ms = span.step_ms();
            let curve =
                Curve { radiator: radiator.clone(), from_ms: times.start, until_ms: times.end, step_ms };
            extras.curve = Some(optional(daemon.request(curve)).await);
        }
        Screen::Mail => {
            extras.mailboxes = daemon.request(Mailboxes).await?;
            if !view.viewer.has(Right::Manage) {
                return Ok(extras);
            }

            for mailbox in &extras.mailboxes {
                let service = || mailbox.service.clone();
                let aliases = optional(
                    daemon.request(Relayed(request::Mail { service: service(), request: people::Aliases })),
                );
                let queue = optional(
                    daemon.request(Relayed(request::Mail { service: service(), request: queue::List })),
                );
                extras.aliases_and_queues.push(tokio::join!(aliases, queue));
            }
        }
        Screen::System => {
            let energy = optional(daemon.request(Relayed(request::Energy { month: None })));
            let (energy, logins, events) =
                tokio::join!(energy, daemon.request(Relayed(request::PageLogins)), events(visit));
            extras.energy = Some(energy);
            extras.logins = logins?;
            extras.events = events?;
        }
        Screen::Apps | Screen::App(_) if view.status.quorum => {
            match optional(daemon.request(Relayed(request::Usage))).await {
                Ok(usage) => extras.usage = usage,
                Err(error) => tracing::debug!("the page does not know what the apps use: {error}"),
            }
        }
        Screen::Apps | Screen::App(_) | Screen::Backups | Screen::Me => {}
    }
    Ok(extras)
}

/// Limits the wait for data that a screen can do without. The screen shows the error in their place.
async fn optional<T>(query: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
    let result = tokio::time::timeout(OPTIONAL_TIMEOUT, query).await;
    result.unwrap_or_else(|_| Err(CommandError::new("no answer came in time")))
}

pub async fn events(visit: &Visit) -> Result<Vec<EventLine>, CommandError> {
    let lines = visit.daemon.follow(Relayed(request::Events { follow: false })).await?.all().await?;
    lines
        .iter()
        .map(|line| serde_json::from_str(line).map_err(|error| CommandError::new(error.to_string())))
        .collect()
}

/// Returns the curves of the last day. The screen Home does without them if they can't be read, and a room's screen
/// then shows why.
async fn last_day(visit: &Visit) -> Arc<DayCurves> {
    let mut cached = visit.shared.last_day.lock().await;
    if cached.as_ref().is_none_or(|(at, _)| at.elapsed() >= EXTRAS_TTL) {
        match optional(visit.daemon.request(LastDay)).await {
            Ok(curves) => *cached = Some((Instant::now(), Arc::new(curves))),
            Err(error) => tracing::debug!("the page has no new curves: {error}"),
        }
    }
    cached.as_ref().map(|(_, curves)| curves.clone()).unwrap_or_default()
}
