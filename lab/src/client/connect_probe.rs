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
const IN_FLIGHT_MAX: u64 = 600;
/// How many failures are kept with their times.
const FAILURES_MAX: usize = 5;

/// A connection that got no greeting.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FailedConnection {
    pub to: SocketAddr,
    /// When the attempt began, in Unix milliseconds.
    pub began_ms: i64,
    pub waited_ms: i64,
    #[serde(rename = "why")]
    pub reason: String,
}

/// The results of all connections.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ConnectReport {
    pub tried: u64,
    pub greeted: u64,
    pub refused: u64,
    /// Connections that were reset or closed before the greeting.
    pub reset: u64,
    /// Attempts that were not connected or not greeted in time.
    pub timed_out: u64,
    /// Any other failure.
    pub other: u64,
    /// Text of the first failure of any kind.
    pub first_failure: Option<String>,
    /// The first failures.
    #[serde(default)]
    pub failures: Vec<FailedConnection>,
    /// The longest wait for a greeting.
    pub longest_wait_ms: u64,
    /// The longest time between two greetings.
    pub longest_gap_ms: u64,
    /// When the longest gap ended, in Unix milliseconds.
    #[serde(default)]
    pub longest_gap_end_ms: i64,
    /// Attempts that were skipped because too many connections were open.
    pub skipped: u64,
}

impl ConnectReport {
    /// Returns how many connections were refused, or reset before the greeting.
    pub fn refused_count(&self) -> u64 {
        self.refused + self.reset
    }

    fn count(&mut self, outcome: &Outcome) {
        self.tried += 1;
        match &outcome.result {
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
                        reason: text.clone(),
                    });
                }
            }
        }
    }
}

struct Outcome {
    to: SocketAddr,
    began_ms: i64,
    result: Result<(), (ErrorKind, String)>,
    waited: Duration,
    at: Instant,
}

fn connect_once(to: SocketAddr) -> Outcome {
    let began = Instant::now();
    let began_ms = jiff::Timestamp::now().as_millisecond();
    let greeting = || {
        // During a move a client waits for its connection as it otherwise does for the greeting.
        let stream = TcpStream::connect_timeout(&to, ANSWER_TIMEOUT)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        Lines::new(stream).read_line().map(|_| ())
    };
    let result = greeting().map_err(|e: std::io::Error| (e.kind(), e.to_string()));
    Outcome { to, began_ms, result, waited: began.elapsed(), at: Instant::now() }
}

/// Connects at this interval until `stop` is set, for at most `limit`, and then waits for the open connections.
pub fn run(to: SocketAddr, interval: Duration, limit: Duration, stop: &Stop) -> ConnectReport {
    run_with_progress(to, interval, limit, stop, |_| ())
}

/// Like [`run`], and calls `progress` with the report after each connection.
pub fn run_with_progress(
    to: SocketAddr,
    interval: Duration,
    limit: Duration,
    stop: &Stop,
    progress: impl Fn(&ConnectReport),
) -> ConnectReport {
    let began = Instant::now();
    let mut report = ConnectReport::default();
    let mut last_greeting: Option<Instant> = None;
    let mut in_flight = 0;
    let (sender, outcomes) = mpsc::channel();

    let mut record = |report: &mut ConnectReport, outcome: Outcome| {
        report.count(&outcome);
        if outcome.result.is_ok() {
            let gap = last_greeting.map(|last| outcome.at.saturating_duration_since(last));
            let gap_ms = gap.unwrap_or_default().as_millis() as u64;
            if gap_ms > report.longest_gap_ms {
                report.longest_gap_ms = gap_ms;
                report.longest_gap_end_ms = outcome.began_ms + outcome.waited.as_millis() as i64;
            }
            last_greeting = Some(outcome.at);
        }
        progress(report);
    };

    while !stopped(stop) && began.elapsed() < limit {
        if in_flight < IN_FLIGHT_MAX {
            in_flight += 1;
            let sender = sender.clone();
            // The receiver outlives every sender: it is drained below.
            std::thread::spawn(move || sender.send(connect_once(to)).ok());
        } else {
            report.skipped += 1;
        }

        pause(stop, interval);
        for outcome in outcomes.try_iter() {
            in_flight -= 1;
            record(&mut report, outcome);
        }
    }

    drop(sender);
    for outcome in outcomes {
        record(&mut report, outcome);
    }
    report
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

        let mut report = ConnectReport::default();
        report.count(&connect_once(to));
        report.count(&connect_once(to));
        server.join().unwrap();
        report.count(&connect_once(to));

        assert_eq!((report.tried, report.greeted, report.reset, report.refused), (3, 1, 1, 1));
        assert_eq!(report.refused_count(), 2);
        assert!(report.first_failure.is_some() && report.failures.len() == 2);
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

        let report = run(to, Duration::from_millis(5), Duration::from_millis(60), &Stop::default());
        assert!(report.tried >= 1);
        assert_eq!(report.greeted, report.tried);
    }
}
