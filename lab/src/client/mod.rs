//! A client of the home, which the lab runs on the client's machine. It sends mail, reads it, tests connections or
//! writes records. It ends when its work is done or its standard input is closed, and then prints a report as JSON.

pub mod audit;
pub mod connect_probe;
pub mod imap;
pub mod insecure_tls;
pub mod line_protocol;
pub mod load;
pub mod record;
pub mod smtp;

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use thermidor_cli::lab::ClientCommand;

/// A flag that is set when the client must stop.
pub type Stop = Arc<AtomicBool>;

pub fn stopped(stop: &Stop) -> bool {
    stop.load(Ordering::Relaxed)
}

/// Sleeps, but at most until the client must stop; checks every 10 ms.
pub fn pause(stop: &Stop, duration: Duration) {
    let deadline = std::time::Instant::now() + duration;
    while !stopped(stop) {
        let remaining = deadline.saturating_duration_since(std::time::Instant::now());
        if remaining.is_zero() {
            return;
        }
        std::thread::sleep(remaining.min(Duration::from_millis(10)));
    }
}

/// Runs the client and returns its report as JSON.
pub fn run(command: ClientCommand) -> anyhow::Result<String> {
    let stop = Stop::default();
    std::thread::spawn({
        let stop = stop.clone();
        move || {
            let mut byte = [0];
            // Nothing is ever written, so this returns when standard input is closed or fails.
            while std::io::stdin().read(&mut byte).is_ok_and(|n| n > 0) {}
            stop.store(true, Ordering::Relaxed);
        }
    });

    let report = match command {
        ClientCommand::Smtp { to, rcpt, from, load } => {
            serde_json::to_string(&load::run(&load, &stop, || smtp::Smtp::open(to, &from, &rcpt)))
        }
        ClientCommand::Imap { to, user } => {
            let password = std::env::var("THERMIDOR_IMAP_PASSWORD").unwrap_or_default();
            serde_json::to_string(&imap::Imap::open(to, &user, &password)?.into_inbox_ids()?)
        }
        ClientCommand::Connect { to, every_ms, limit_s } => serde_json::to_string(&connect_probe::run(
            to,
            Duration::from_millis(every_ms),
            Duration::from_secs(limit_s),
            &stop,
        )),
        ClientCommand::Record { to, load } => {
            serde_json::to_string(&load::run(&load, &stop, || record::Record::open(to)))
        }
        ClientCommand::RecordList { to } => serde_json::to_string(&record::list(to)?),
    };
    Ok(report?)
}
