//! Connects repeatedly and waits for the greeting each time. This shows whether connections are refused or reset while
//! a service moves, and the longest wait.

use super::line_protocol::{ANSWER_TIMEOUT, Lines};
use super::{Stop, pause, stopped};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The most connections at once; further ones are skipped and counted.
const UNDER_WAY_MAX: u64 = 600;
/// How many failures are kept with their times.
const FAILURES_MAX: usize = 5;

/// A connection that got no greeting.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FailedConnection {
    pub to: SocketAddr,
    /// Unix ms.
    pub began_ms: i64,
    pub waited_ms: i64,
    pub why: String,
}

/// The results of all connections.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ConnectReport {
    pub tried: u64,
    pub greeted: u64,
    pub refused: u64,
    /// Reset or closed before the greeting.
    pub reset: u64,
    /// Not connected or not greeted in time.
    pub timed_out: u64,
    /// Any other failure.
    pub other: u64,
    /// Text of the first failure of any kind.
    pub first_failure: Option<String>,
    /// The first failures.
    #[serde(default)]
    pub failures: Vec<FailedConnection>,
    /// Longest wait for a greeting, ms.
    pub longest_wait_ms: u64,
    /// Longest time between two greetings, ms.
    pub longest_gap_ms: u64,
    /// When that time ended, Unix ms.
    #[serde(default)]
    pub longest_gap_end_ms: i64,
    /// Not tried, because too many were open.
    pub skipped: u64,
}

impl ConnectReport {
    /// How many were refused, or reset before the greeting.
    pub fn refused_count(&self) -> u64 {
        self.refused + self.reset
    }

    fn count(&mut self, outcome: &Outcome) {
        self.tried += 1;
        match &outcome.fared {
            Ok(()) => {
                self.greeted += 1;
                self.longest_wait_ms = self.longest_wait_ms.max(outcome.waited.as_millis() as u64);
            }
            Err((kind, text)) => {
                match kind {
                    ErrorKind::ConnectionRefused => self.refused += 1,
                    ErrorKind::ConnectionReset
                    | ErrorKind::ConnectionAborted
                    | ErrorKind::BrokenPipe
                    | ErrorKind::UnexpectedEof => self.reset += 1,
                    ErrorKind::TimedOut | ErrorKind::WouldBlock => self.timed_out += 1,
                    _ => self.other += 1,
                }
                self.first_failure.get_or_insert_with(|| text.clone());
                if self.failures.len() < FAILURES_MAX {
                    self.failures.push(FailedConnection {
                        to: outcome.to,
                        began_ms: outcome.began_ms,
                        waited_ms: outcome.waited.as_millis() as i64,
                        why: text.clone(),
                    });
                }
            }
        }
    }
}

struct Outcome {
    to: SocketAddr,
    began_ms: i64,
    fared: Result<(), (ErrorKind, String)>,
    waited: Duration,
    at: Instant,
}

fn once(to: SocketAddr) -> Outcome {
    let began = Instant::now();
    let began_ms = jiff::Timestamp::now().as_millisecond();
    let greeting = || {
        // During a move a client waits for its connection as it otherwise does for the greeting.
        let stream = TcpStream::connect_timeout(&to, ANSWER_TIMEOUT)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        Lines::new(stream).read_line().map(|_| ())
    };
    let fared = greeting().map_err(|e: std::io::Error| (e.kind(), e.to_string()));
    Outcome { to, began_ms, fared, waited: began.elapsed(), at: Instant::now() }
}

/// Connects at this interval until `stop` is set, for at most `limit`, and then waits for the open connections.
pub fn run(to: SocketAddr, every: Duration, limit: Duration, stop: &Stop) -> ConnectReport {
    run_with_progress(to, every, limit, stop, |_| ())
}

/// The same; `progress` sees the report after each connection.
pub fn run_with_progress(
    to: SocketAddr,
    every: Duration,
    limit: Duration,
    stop: &Stop,
    progress: impl Fn(&ConnectReport),
) -> ConnectReport {
    let began = Instant::now();
    let mut connected = ConnectReport::default();
    let mut last_greeting: Option<Instant> = None;
    let mut under_way = 0;
    let (sender, outcomes) = mpsc::channel();
    let mut take = |connected: &mut ConnectReport, outcome: Outcome| {
        connected.count(&outcome);
        if outcome.fared.is_ok() {
            let gap = last_greeting.map(|last| outcome.at.saturating_duration_since(last));
            let gap_ms = gap.unwrap_or_default().as_millis() as u64;
            if gap_ms > connected.longest_gap_ms {
                connected.longest_gap_ms = gap_ms;
                connected.longest_gap_end_ms = outcome.began_ms + outcome.waited.as_millis() as i64;
            }
            last_greeting = Some(outcome.at);
        }
        progress(connected);
    };
    while !stopped(stop) && began.elapsed() < limit {
        if under_way < UNDER_WAY_MAX {
            under_way += 1;
            let sender = sender.clone();
            // The receiver outlives every sender: it is drained below.
            std::thread::spawn(move || sender.send(once(to)).ok());
        } else {
            connected.skipped += 1;
        }
        pause(stop, every);
        for outcome in outcomes.try_iter() {
            under_way -= 1;
            take(&mut connected, outcome);
        }
    }
    drop(sender);
    for outcome in outcomes {
        take(&mut connected, outcome);
    }
    connected
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net::TcpListener;

    #[test]
    fn greeted_refused_and_reset_are_told_apart() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut first, _) = listener.accept().unwrap();
            first.write_all(b"220 hi\r\n").unwrap();
            drop(listener.accept().unwrap());
        });
        let mut connected = ConnectReport::default();
        connected.count(&once(to));
        connected.count(&once(to));
        server.join().unwrap();
        connected.count(&once(to));
        assert_eq!((connected.tried, connected.greeted, connected.reset, connected.refused), (3, 1, 1, 1));
        assert_eq!(connected.refused_count(), 2);
        assert!(connected.first_failure.is_some() && connected.failures.len() == 2);
    }

    #[test]
    fn those_under_way_at_the_end_are_counted_too() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                std::thread::sleep(Duration::from_millis(50));
                (&stream).write_all(b"220 hi\r\n").ok();
            }
        });
        let connected = run(to, Duration::from_millis(5), Duration::from_millis(60), &Stop::default());
        assert!(connected.tried >= 1);
        assert_eq!(connected.greeted, connected.tried);
    }
}
