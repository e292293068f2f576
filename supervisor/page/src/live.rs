//! Keeps an open screen up to date: renders it again and again, and sends the chunks that have changed.

use crate::load::{self, EXTRAS_TTL};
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

/// The script connects anew when it has missed two heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Readings are not in the home's state, so they are polled at this interval.
const POLL_INTERVAL_MS: u64 = 2000;

/// The least time between two renderings while the state keeps changing.
const RENDER_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// How long the daemon may take to send a view. The page must not claim to be live while the daemon hangs.
const VIEW_TIMEOUT: Duration = Duration::from_secs(6);

const LOG_LINES: u32 = 200;
const LOG_RETRY_DELAY: Duration = Duration::from_secs(3);

type Events = mpsc::Sender<String>;

async fn send(events: &Events, name: &str, data: serde_json::Value) -> Result<(), CommandError> {
    events.send(event(name, &data)).await.map_err(|_| CommandError::no_quorum("the client has gone"))
}

/// Waits for a change of the home's state or for the next poll, and returns whether the state has changed. All pages
/// poll at the same moment, and share the work.
pub async fn next_poll(changes: &mut watch::Receiver<Arc<SiteFacts>>) -> bool {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    sleep(RENDER_INTERVAL_MIN).await;
    let wait = Duration::from_millis(POLL_INTERVAL_MS - now_ms % POLL_INTERVAL_MS)
        .saturating_sub(RENDER_INTERVAL_MIN);
    matches!(timeout(wait, changes.changed()).await, Ok(Ok(())))
}

pub async fn stream(Extension(visit): Extension<Arc<Visit>>) -> Response {
    streamed("text/event-stream", |events| async move {
        let Err(error) = follow(&visit, &events).await;
        // A refusal must not look like a lost connection. The script loads the page anew, which says why.
        if !error.is_no_quorum() && send(&events, "gone", json!(error.text)).await.is_err() {
            tracing::debug!("a page has closed before it heard that {error}");
        }
    })
}

async fn follow(visit: &Visit, events: &Events) -> Result<Infallible, CommandError> {
    let uri = visit.query().remove("screen").and_then(|screen| screen.parse::<Uri>().ok());
    let screen = load::screen_at(&uri.unwrap_or_default())?;

    let heartbeats = async {
        loop {
            send(events, "beat", json!(0)).await?;
            sleep(HEARTBEAT_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = heartbeats => ended,
        ended = send_renderings(visit, &screen, events) => ended,
        Some(ended) = OptionFuture::from(screen.service().map(|service| send_log(visit, service, events))) => ended,
    }
}

async fn send_renderings(
    visit: &Visit,
    screen: &Screen,
    events: &Events,
) -> Result<Infallible, CommandError> {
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
        let view = timeout(VIEW_TIMEOUT, visit.daemon.request(View)).await;
        let view = view.map_err(|_| CommandError::no_quorum("the daemon does not answer"))??;
        load::ensure_shown(screen, &view)?;

        let (loaded_at, present) = match &extras {
            Some(present) => present,
            None => extras.insert((Instant::now(), load::extras(visit, screen, &view).await?)),
        };

        let main = screens::main(screen, &view, present, &visit.site(), &locale).into_string();
        let chunks = chunks(&main);
        let time = screens::live_label(view.now_ms, &locale);
        let changed = BTreeMap::from_iter(
            chunks.iter().enumerate().filter(|(at, chunk)| sent.get(*at) != Some(*chunk)),
        );
        if !changed.is_empty() || chunks.len() != sent.len() || time != sent_time {
            send(events, "main", json!({ "count": chunks.len(), "changed": changed, "time": time })).await?;
        }
        sent = chunks;
        sent_time = time;

        if loading.is_none() && (std::mem::take(&mut are_extras_stale) || loaded_at.elapsed() >= EXTRAS_TTL) {
            loading = Some(async move { load::extras(visit, screen, &view).await }.boxed());
        }
        tokio::select! {
                    has_changed = next_poll(&mut changes) => are_extras_stale |= has_changed,
        Some(loaded) = OptionFuture::from(loading.as_mut()) => {
                        extras = Some((Instant::now(), loaded?));
                        loading = None;
                    }
                }
    }
}

/// Cuts HTML where its larger elements begin, so that a new reading does not send a curve again.
fn chunks(html: &str) -> Vec<String> {
    let begins_chunk = |at: &usize| {
        ["<article", "<section", "<svg", "<li", "<tr"].iter().any(|tag| html[*at..].starts_with(tag))
    };
    let mut cuts = vec![0];
    cuts.extend(html.match_indices('<').map(|(at, _)| at).filter(begins_chunk));
    cuts.push(html.len());
    cuts.windows(2).map(|cut| html[cut[0]..cut[1]].to_owned()).collect()
}

/// Sends the last lines of a log, and then the new ones. While the service runs nowhere, it reports that and tries
/// again.
async fn send_log(visit: &Visit, service: &ServiceName, events: &Events) -> Result<Infallible, CommandError> {
    let mut last_error = None;
    loop {
        let logs = request::Logs {
            service: service.clone(),
            part: None,
            follow: true,
            tail: LOG_LINES,
            since_ms: None,
            until_ms: None,
            timestamps: false,
        };
        let mut lines = visit.daemon.follow(Relayed(logs)).await?;

        let mut is_first = true;
        loop {
            let (text, is_end) = match lines.line_or_warning().await {
                Ok(Some(text)) => (text, false),
                Err(error) if last_error.as_ref() != Some(&error.text) => {
                    (last_error.insert(error.text).clone(), true)
                }
                Ok(None) | Err(_) => break,
            };
            send(events, "log", json!({ "text": text, "anew": std::mem::take(&mut is_first) })).await?;
            if is_end {
                break;
            }
        }
        sleep(LOG_RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pieces_make_the_whole() {
        let html = "<h1>é</h1><section><p>19°</p><svg></svg></section>";
        assert_eq!(chunks(html), ["<h1>é</h1>", "<section><p>19°</p>", "<svg></svg></section>"]);
    }
}
