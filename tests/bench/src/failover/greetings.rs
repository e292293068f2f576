//! A client that connects again and again, and whose report can be read while it runs. Connections to a radiator that
//! has lost its power end only after many seconds, and nothing waits for them.

use anyhow::Result;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use thermidor_lab::Lab;
use thermidor_lab::client::Stop;
use thermidor_lab::client::connect_probe::{ConnectReport, run_with_progress};
use thermidor_lab::command::until;

/// After so long a client repeats an unanswered SYN for the first time.
const SYN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// So many greetings show that a service answers.
const GREETINGS: u64 = 10;
/// How long those greetings may take.
const GREETINGS_TIMEOUT: Duration = Duration::from_secs(120);

/// A period between two greetings, in milliseconds of Unix time.
#[derive(Debug, Clone, Copy)]
pub struct Gap {
    pub from_ms: i64,
    pub until_ms: i64,
    /// The longest time from connecting to the greeting, which includes repeated SYNs.
    pub longest_wait_s: f64,
}

impl Gap {
    pub fn seconds(&self) -> f64 {
        (self.until_ms - self.from_ms) as f64 / 1000.0
    }
}

/// A client that keeps connecting until it is dropped.
pub struct GreetedClient {
    report: Arc<Mutex<ConnectReport>>,
    stop: Stop,
}

impl GreetedClient {
    /// Starts the client on the client's machine, and waits until it is greeted.
    pub fn start(lab: &Lab, to: SocketAddr, interval: Duration) -> Result<Self> {
        let client = Self { report: Arc::default(), stop: Stop::default() };
        let report = client.report.clone();
        let stop = client.stop.clone();
        let connect = move || {
            run_with_progress(to, interval, Duration::MAX, &stop, |now| report.lock().clone_from(now));
        };

        // A thread is in the network of the one that starts it.
        lab.as_client(|| drop(std::thread::spawn(connect)))?;
        client.wait_for_greetings()?;
        Ok(client)
    }

    /// Waits until it is greeted again, and returns the longest time without a greeting.
    pub fn longest_gap(self) -> Result<Gap> {
        // The delays between SYNs at most double.
        std::thread::sleep(
            SYN_RETRY_DELAY + Duration::from_millis(self.wait_for_greetings()?.longest_gap_ms),
        );
        let ConnectReport { longest_wait_ms, longest_gap_ms, longest_gap_end_ms: until_ms, .. } =
            self.wait_for_greetings()?;
        Ok(Gap {
            from_ms: until_ms - longest_gap_ms as i64,
            until_ms,
            longest_wait_s: longest_wait_ms as f64 / 1000.0,
        })
    }

    fn wait_for_greetings(&self) -> Result<ConnectReport> {
        let wanted = self.report.lock().greeted + GREETINGS;
        let greeted = || {
            let report = self.report.lock();
            Ok((report.greeted >= wanted).then(|| report.clone()))
        };
        Ok(until(GREETINGS_TIMEOUT, "the service's greetings", greeted)?)
    }
}

impl Drop for GreetedClient {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
