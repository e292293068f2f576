//! Compares the home's verdict with what a client finds.

use super::three_radiators::{RecordHome, SERVICE};
use anyhow::{Context, Result};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use thermidor_api::status::HomeStatus;
use thermidor_api::verdict::{Condition, Level, Verdict};
use thermidor_api::{client, request};
use thermidor_lab::command::until;
use thermidor_lab::home::Home;

/// How long the verdict may take to agree with a client. The aim is 30 s, and the actual time is printed.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(120);
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);

/// What a client finds and what the home says, at about the same time.
#[derive(Debug)]
pub struct Observation {
    pub is_served: bool,
    pub condition: Condition,
    pub verdict: Verdict,
}

impl Observation {
    /// Whether the home's view matches the client's. A service whose state is unknown may respond or not.
    fn is_consistent(&self) -> bool {
        match self.condition {
            Condition::Running => self.is_served,
            Condition::Unknown => true,
            _ => !self.is_served,
        }
    }

    pub fn is_healthy(&self) -> bool {
        self.is_served && self.verdict.level == Level::Good && self.verdict.problems.is_empty()
    }
}

impl RecordHome {
    pub fn agrees(&self, what: &str, wanted: impl Fn(&Observation) -> bool) -> Result<Observation> {
        let address = self.service_address().parse()?;
        GreetedClient { home: &self.home, service: SERVICE, address, first_words: "" }.agrees(what, wanted)
    }
}

/// A client of a service. It counts as served if it receives a byte after it has sent `first_words`.
pub struct GreetedClient<'a> {
    pub home: &'a Home,
    pub service: &'a str,
    pub address: SocketAddr,
    pub first_words: &'a str,
}

impl GreetedClient<'_> {
    /// Waits until the verdict agrees with a client, and is as wanted.
    pub fn agrees(&self, what: &str, wanted: impl Fn(&Observation) -> bool) -> Result<Observation> {
        let began = Instant::now();
        let mut last = String::new();
        let poll = || {
            let sight = self.sight();
            last = format!("{sight:?}");
            let agreed = sight.ok().filter(|sight| sight.is_consistent() && wanted(sight));
            if agreed.is_none() {
                std::thread::sleep(Duration::from_millis(250));
            }
            Ok(agreed)
        };

        let agreed = until(AGREEMENT_TIMEOUT, &format!("the verdict on {what}"), poll);
        let sight = agreed.with_context(|| format!("the last was {last}"))?;

        println!(
            "{what}: the verdict agrees after {:.1} s: {}",
            began.elapsed().as_secs_f64(),
            sight.verdict.text
        );
        Ok(sight)
    }

    pub fn sight(&self) -> Result<Observation> {
        let address = self.address;
        let first_words = self.first_words;
        let greeted = || {
            let mut stream = TcpStream::connect_timeout(&address, GREETING_TIMEOUT)?;
            stream.set_read_timeout(Some(GREETING_TIMEOUT))?;
            stream.write_all(first_words.as_bytes())?;
            stream.read_exact(&mut [0])
        };
        let is_served = self.home.lab.as_client(greeted)?.is_ok();

        let paths = self.home.lab.radiator(self.home.current_radiator())?.paths()?;
        let home: HomeStatus = client::call(&paths, request::Status)?;
        let line = home.services.iter().find(|line| line.name == self.service).context("the service")?;
        Ok(Observation {
            is_served,
            condition: Condition::of(&home, line),
            verdict: Verdict::in_status(&home, thermidor_host::clock::unix_ms()),
        })
    }
}
