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
pub const EXTRAS_KEPT: Duration = Duration::from_secs(30);

/// A screen shows without what takes longer.
const OPTIONAL_MAX: Duration = Duration::from_secs(3);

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
            extras.curve = Some(optional(daemon.ask(curve)).await);
        }
        Screen::Mail => {
            extras.mailboxes = daemon.ask(Mailboxes).await?;
            for mailbox in extras.mailboxes.iter().filter(|_| view.viewer.has(Right::Manage)) {
                let service = || mailbox.service.clone();
                let aliases =
                    optional(daemon.ask(Relayed(request::Mail { service: service(), ask: people::Aliases })));
                let queue =
                    optional(daemon.ask(Relayed(request::Mail { service: service(), ask: queue::List })));
                extras.aliases_and_queues.push(tokio::join!(aliases, queue));
            }
        }
        Screen::System => {
            let energy = optional(daemon.ask(Relayed(request::Energy { month: None })));
            let (energy, logins, events) =
                tokio::join!(energy, daemon.ask(Relayed(request::PageLogins)), events(visit));
            (extras.energy, extras.logins, extras.events) = (Some(energy), logins?, events?);
        }
        Screen::Apps | Screen::App(_) if view.status.quorum => {
            match optional(daemon.ask(Relayed(request::Usage))).await {
                Ok(usage) => extras.usage = usage,
                Err(why) => tracing::debug!("the page does not know what the apps use: {why}"),
            }
        }
        Screen::Apps | Screen::App(_) | Screen::Backups | Screen::Me => {}
    }
    Ok(extras)
}

/// The screen shows the error in its place.
async fn optional<T>(asked: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
    let answer = tokio::time::timeout(OPTIONAL_MAX, asked).await;
    answer.unwrap_or_else(|_| Err(CommandError::new("no answer came in time")))
}

pub async fn events(visit: &Visit) -> Result<Vec<EventLine>, CommandError> {
    let lines = visit.daemon.follow(Relayed(request::Events { follow: false })).await?.all().await?;
    lines
        .iter()
        .map(|line| serde_json::from_str(line).map_err(|why| CommandError::new(why.to_string())))
        .collect()
}

/// Home does without its curves if they can't be read. A room's screen then shows why.
async fn last_day(visit: &Visit) -> Arc<DayCurves> {
    let mut kept = visit.shared.last_day.lock().await;
    if kept.as_ref().is_none_or(|(at, _)| at.elapsed() >= EXTRAS_KEPT) {
        match optional(visit.daemon.ask(LastDay)).await {
            Ok(curves) => *kept = Some((Instant::now(), Arc::new(curves))),
            Err(why) => tracing::debug!("the page has no new curves: {why}"),
        }
    }
    kept.as_ref().map(|(_, curves)| curves.clone()).unwrap_or_default()
}
