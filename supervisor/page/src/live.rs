//! Keeps an open screen up to date: renders it again and again, and sends the pieces that have changed.

use crate::load::{self, EXTRAS_KEPT};
use crate::replies::{event, streamed};
use crate::screens::{self, Extras, Screen};
use crate::visit::Visit;
use axum::extract::Extension;
use axum::http::Uri;
use axum::response::Response;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use thermidor_api::page::{Relayed, SiteFacts, View};
use thermidor_api::{CommandError, request};
use thermidor_model::ServiceName;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

/// The script connects anew when it has missed two.
const BEAT_EVERY: Duration = Duration::from_secs(1);

/// Readings are not in the home's state, so they are fetched so often, ms.
const LOOK_EVERY_MS: u64 = 2000;

/// The least time between two renderings while the state keeps changing.
const REST: Duration = Duration::from_millis(100);

/// The page must not be called live while the daemon hangs.
const VIEW_MAX: Duration = Duration::from_secs(6);

const LOG_LINES: u32 = 200;
const LOG_AGAIN: Duration = Duration::from_secs(3);

type Events = mpsc::Sender<String>;

async fn send(events: &Events, name: &str, data: serde_json::Value) -> Result<(), CommandError> {
    events.send(event(name, &data)).await.map_err(|_| CommandError::no_quorum("the client has gone"))
}

/// Waits for a change of the home's state, or for the next look. All pages look at the same moment, and share its work.
pub async fn next_look(changes: &mut watch::Receiver<Arc<SiteFacts>>) -> bool {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    sleep(REST).await;
    let wait = Duration::from_millis(LOOK_EVERY_MS - now_ms % LOOK_EVERY_MS).saturating_sub(REST);
    matches!(timeout(wait, changes.changed()).await, Ok(Ok(())))
}

pub async fn stream(Extension(visit): Extension<Arc<Visit>>) -> Response {
    streamed("text/event-stream", |events| async move {
        let Err(why) = follow(&visit, &events).await;
        // A refusal must not look like a lost connection. The script loads the page anew, which says why.
        if !why.is_no_quorum() && send(&events, "gone", json!(why.text)).await.is_err() {
            tracing::debug!("a page has closed before it heard that {why}");
        }
    })
}

async fn follow(visit: &Visit, events: &Events) -> Result<Infallible, CommandError> {
    let asked = visit.query().remove("screen").and_then(|screen| screen.parse::<Uri>().ok());
    let screen = load::screen_at(&asked.unwrap_or_default())?;
    let beats = async {
        loop {
            send(events, "beat", json!(0)).await?;
            sleep(BEAT_EVERY).await;
        }
    };
    tokio::select! {
        ended = beats => ended,
        ended = renderings(visit, &screen, events) => ended,
        Some(ended) = OptionFuture::from(screen.service().map(|service| log(visit, service, events))) => ended,
    }
}

async fn renderings(visit: &Visit, screen: &Screen, events: &Events) -> Result<Infallible, CommandError> {
    let mut changes = visit.shared.site.clone();
    let locale = visit.locale();
    let mut sent = Vec::new();
    let mut sent_time = String::new();
    let mut extras: Option<(Instant, Extras)> = None;
    // Extras may take seconds, and the view does not wait for new ones.
    let mut loading: Option<BoxFuture<'_, Result<Extras, CommandError>>> = None;
    let mut are_extras_stale = false;
    changes.borrow_and_update();
    loop {
        let view = timeout(VIEW_MAX, visit.daemon.ask(View)).await;
        let view = view.map_err(|_| CommandError::no_quorum("the daemon does not answer"))??;
        load::ensure_shown(screen, &view)?;
        let (loaded_at, present) = match &extras {
            Some(present) => present,
            None => extras.insert((Instant::now(), load::extras(visit, screen, &view).await?)),
        };
        let main = screens::main(screen, &view, present, &visit.site(), &locale).into_string();
        let pieces = pieces(&main);
        let time = screens::live_label(view.now_ms, &locale);
        let changed = BTreeMap::from_iter(
            pieces.iter().enumerate().filter(|(at, piece)| sent.get(*at) != Some(*piece)),
        );
        if !changed.is_empty() || pieces.len() != sent.len() || time != sent_time {
            send(events, "main", json!({ "count": pieces.len(), "changed": changed, "time": time })).await?;
        }
        (sent, sent_time) = (pieces, time);
        if loading.is_none() && (std::mem::take(&mut are_extras_stale) || loaded_at.elapsed() >= EXTRAS_KEPT)
        {
            loading = Some(async move { load::extras(visit, screen, &view).await }.boxed());
        }
        tokio::select! {
            has_changed = next_look(&mut changes) => are_extras_stale |= has_changed,
            Some(loaded) = OptionFuture::from(loading.as_mut()) => (extras, loading) = (Some((Instant::now(), loaded?)), None),
        }
    }
}

/// Cuts HTML where its larger elements begin, so that a new reading does not send a curve again.
fn pieces(html: &str) -> Vec<String> {
    let begins_piece = |at: &usize| {
        ["<article", "<section", "<svg", "<li", "<tr"].iter().any(|tag| html[*at..].starts_with(tag))
    };
    let cuts = Vec::from_iter(
        [0].into_iter()
            .chain(html.match_indices('<').map(|(at, _)| at).filter(begins_piece))
            .chain([html.len()]),
    );
    cuts.windows(2).map(|cut| html[cut[0]..cut[1]].to_owned()).collect()
}

/// The last lines and then the new ones. While the service runs nowhere, it says so and tries again.
async fn log(visit: &Visit, service: &ServiceName, events: &Events) -> Result<Infallible, CommandError> {
    let mut told = None;
    loop {
        let ask = request::Logs {
            service: service.clone(),
            part: None,
            follow: true,
            tail: LOG_LINES,
            since_ms: None,
            until_ms: None,
            timestamps: false,
        };
        let mut lines = visit.daemon.follow(Relayed(ask)).await?;
        let mut is_first = true;
        loop {
            let (text, is_end) = match lines.line_or_warning().await {
                Ok(Some(text)) => (text, false),
                Err(why) if told.as_ref() != Some(&why.text) => (told.insert(why.text).clone(), true),
                Ok(None) | Err(_) => break,
            };
            send(events, "log", json!({ "text": text, "anew": std::mem::take(&mut is_first) })).await?;
            if is_end {
                break;
            }
        }
        sleep(LOG_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pieces_make_the_whole() {
        let html = "<h1>é</h1><section><p>19°</p><svg></svg></section>";
        assert_eq!(pieces(html), ["<h1>é</h1>", "<section><p>19°</p>", "<svg></svg></section>"]);
    }
}
