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

/// As in `supervisor/page/assets/page.js`: how long it waits for a beat, and after an error.
const SILENT_MAX: Duration = Duration::from_millis(2500);
const RETRY: Duration = Duration::from_secs(1);

const PATIENCE: Duration = Duration::from_secs(60);

/// An event `main`.
#[derive(Debug, Clone)]
pub struct Update {
    pub at: Instant,
    /// When the client began the connection on which it came.
    pub connected_at: Instant,
    /// The pieces that have changed.
    pub html: String,
    pub bytes: usize,
}

#[derive(Default)]
struct Heard {
    updates: Mutex<Vec<Update>>,
    bytes: AtomicUsize,
    last_error: Mutex<Option<String>>,
    is_closed: AtomicBool,
}

/// It closes within a beat when this is dropped.
pub struct OpenPage {
    heard: Arc<Heard>,
}

impl OpenPage {
    /// Opens it on the client's machine, at the floating address, and waits until it is live.
    pub fn open(lab: &Lab, token: &str) -> Result<Self> {
        let page = Self { heard: Arc::default() };
        let began = Instant::now();
        let heard = page.heard.clone();
        let token = token.to_owned();
        let to = SocketAddr::from((lab.floating(), PAGE_PORT));
        // A thread is in the network of the one that starts it.
        lab.as_client(|| drop(std::thread::spawn(move || keep_following(to, &token, &heard))))?;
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

    /// All that it has received.
    pub fn bytes(&self) -> usize {
        self.heard.bytes.load(Ordering::Relaxed)
    }

    fn wait(&self, what: &str, is_it: impl Fn(&Update) -> bool) -> Result<Update> {
        until(PATIENCE, what, || Ok(self.heard.updates.lock().iter().find(|update| is_it(update)).cloned()))
            .with_context(|| {
                format!("its last error: {}", self.heard.last_error.lock().as_deref().unwrap_or("none"))
            })
    }
}

impl Drop for OpenPage {
    fn drop(&mut self) {
        self.heard.is_closed.store(true, Ordering::Relaxed);
    }
}

fn keep_following(to: SocketAddr, token: &str, heard: &Heard) {
    while !heard.is_closed.load(Ordering::Relaxed) {
        let Err(error) = follow(to, token, heard) else { return };
        *heard.last_error.lock() = Some(format!("{error:#}"));
        let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
        if !matches!(kind, Some(ErrorKind::TimedOut | ErrorKind::WouldBlock)) {
            std::thread::sleep(RETRY);
        }
    }
}

/// One connection. With HTTP/1.0 the events come without chunks.
fn follow(to: SocketAddr, token: &str, heard: &Heard) -> Result<()> {
    let connected_at = Instant::now();
    let mut stream = TcpStream::connect_timeout(&to, SILENT_MAX)?;
    stream.write_all(
        format!("GET /stream?screen=/ HTTP/1.0\r\nHost: {to}\r\nAuthorization: Bearer {token}\r\n\r\n")
            .as_bytes(),
    )?;
    let mut stream = BufReader::new(stream);
    let mut beat_at = connected_at;
    let mut event = String::new();
    while !heard.is_closed.load(Ordering::Relaxed) {
        let left = SILENT_MAX.saturating_sub(beat_at.elapsed()).max(Duration::from_millis(1));
        stream.get_ref().set_read_timeout(Some(left))?;
        let mut line = String::new();
        let bytes = stream.read_line(&mut line)?;
        ensure!(bytes > 0, "the stream has ended");
        heard.bytes.fetch_add(bytes, Ordering::Relaxed);
        match (line.trim_end().split_once(": "), event.as_str()) {
            (Some(("event", name)), _) => event = name.to_owned(),
            (Some(("data", _)), "beat") => beat_at = Instant::now(),
            (Some(("data", data)), "main") => {
                let at = Instant::now();
                heard.updates.lock().push(Update { at, connected_at, html: changed_html(data)?, bytes });
            }
            (Some(("data", why)), "gone") => bail!("the page is refused: {why}"),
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
        for (name, time) in [("SILENT_MAX_MS", SILENT_MAX), ("RETRY_MS", RETRY)] {
            assert!(script.contains(&format!("const {name} = {};", time.as_millis())), "{name}");
        }
    }
}
