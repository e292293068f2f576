//! A client that follows the screen Home, and connects again when the page's script would.

use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use thermidor_lab::Lab;
use thermidor_lab::command::until;
use thermidor_model::spec::PAGE_PORT;

/// As in `supervisor/page/assets/page.js`: how long the script waits for a heartbeat, and after an error.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(2500);
const RETRY_DELAY: Duration = Duration::from_secs(1);

const UPDATE_TIMEOUT: Duration = Duration::from_secs(60);

/// An event `main`.
#[derive(Debug, Clone)]
pub struct Update {
    pub at: Instant,
    /// When the client began the connection on which it came.
    pub connected_at: Instant,
    /// The parts of the screen that have changed.
    pub html: String,
    pub bytes: usize,
}

#[derive(Default)]
struct ReceivedEvents {
    updates: Mutex<Vec<Update>>,
    bytes: AtomicUsize,
    last_error: Mutex<Option<String>>,
    is_closed: AtomicBool,
}

/// An open page, which closes within a heartbeat when it is dropped.
pub struct OpenPage {
    received: Arc<ReceivedEvents>,
}

impl OpenPage {
    /// Opens a page on the client's machine, at the floating address, and waits until it is live.
    pub fn open(lab: &Lab, token: &str) -> Result<Self> {
        let page = Self { received: Arc::default() };
        let began = Instant::now();
        let received = page.received.clone();
        let token = token.to_owned();
        let to = SocketAddr::from((lab.floating(), PAGE_PORT));
        // A thread is in the network of the one that starts it.
        lab.as_client(|| drop(std::thread::spawn(move || keep_following(to, &token, &received))))?;
        page.live_after(began)?;
        Ok(page)
    }

    /// The first update on a connection that began after that moment.
    pub fn live_after(&self, moment: Instant) -> Result<Update> {
        self.wait("a page to be live", |update| update.connected_at >= moment)
    }

    /// The first update after that moment with this text.
    pub fn showing(&self, moment: Instant, text: &str) -> Result<Update> {
        self.wait(&format!("a page to show {text}"), |update| {
            update.at >= moment && update.html.contains(text)
        })
    }

    /// How many bytes the page has received.
    pub fn bytes(&self) -> usize {
        self.received.bytes.load(Ordering::Relaxed)
    }

    fn wait(&self, what: &str, is_wanted: impl Fn(&Update) -> bool) -> Result<Update> {
        until(UPDATE_TIMEOUT, what, || {
            Ok(self.received.updates.lock().iter().find(|update| is_wanted(update)).cloned())
        })
        .with_context(|| {
            format!("its last error: {}", self.received.last_error.lock().as_deref().unwrap_or("none"))
        })
    }
}

impl Drop for OpenPage {
    fn drop(&mut self) {
        self.received.is_closed.store(true, Ordering::Relaxed);
    }
}

fn keep_following(to: SocketAddr, token: &str, received: &ReceivedEvents) {
    while !received.is_closed.load(Ordering::Relaxed) {
        let Err(error) = follow(to, token, received) else { return };
        *received.last_error.lock() = Some(format!("{error:#}"));
        let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
        if !matches!(kind, Some(ErrorKind::TimedOut | ErrorKind::WouldBlock)) {
            std::thread::sleep(RETRY_DELAY);
        }
    }
}

/// Follows the stream over one connection. With HTTP/1.0 the events come without chunks.
fn follow(to: SocketAddr, token: &str, received: &ReceivedEvents) -> Result<()> {
    let connected_at = Instant::now();
    let mut stream = TcpStream::connect_timeout(&to, SILENCE_TIMEOUT)?;
    stream.write_all(
        format!("GET /stream?screen=/ HTTP/1.0\r\nHost: {to}\r\nAuthorization: Bearer {token}\r\n\r\n")
            .as_bytes(),
    )?;

    let mut stream = BufReader::new(stream);
    let mut beat_at = connected_at;
    let mut event = String::new();
    while !received.is_closed.load(Ordering::Relaxed) {
        let remaining = SILENCE_TIMEOUT.saturating_sub(beat_at.elapsed()).max(Duration::from_millis(1));
        stream.get_ref().set_read_timeout(Some(remaining))?;
        let mut line = String::new();
        let bytes = stream.read_line(&mut line)?;
        ensure!(bytes > 0, "the stream has ended");
        received.bytes.fetch_add(bytes, Ordering::Relaxed);

        match (line.trim_end().split_once(": "), event.as_str()) {
            (Some(("event", name)), _) => event = name.to_owned(),
            (Some(("data", _)), "beat") => beat_at = Instant::now(),
            (Some(("data", data)), "main") => {
                let at = Instant::now();
                received.updates.lock().push(Update { at, connected_at, html: changed_html(data)?, bytes });
            }
            (Some(("data", reason)), "gone") => bail!("the page is refused: {reason}"),
            _ => {}
        }
    }
    Ok(())
}

fn changed_html(data: &str) -> Result<String> {
    #[derive(Deserialize)]
    struct Main {
        changed: BTreeMap<usize, String>,
    }
    Ok(serde_json::from_str::<Main>(data).context("an event `main`")?.changed.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_waits_as_long_as_the_script() {
        let script = include_str!("../../../../supervisor/page/assets/page.js");
        for (name, time) in [("SILENT_MAX_MS", SILENCE_TIMEOUT), ("RETRY_MS", RETRY_DELAY)] {
            assert!(script.contains(&format!("const {name} = {};", time.as_millis())), "{name}");
        }
    }
}
