//! A step of the first half: the household's switch reboots. Mail pauses, and goes on where it was.

use super::steps::{Demo, RADIATORS, SERVICE, errors_of, ms, title};
use crate::client::line_protocol::Lines;
use crate::client::load::DeliveryReport;
use crate::home::Status;
use anyhow::{Context, Result};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const OUTAGE: Duration = Duration::from_secs(5);
/// The time between the return of one link and the next.
const LINK_INTERVAL: Duration = Duration::from_secs(1);

impl Demo {
    pub(super) fn reboot_switch(&mut self) -> Result<()> {
        title("The switch reboots: all links are down for 5 s, and return one by one");
        let is_whole = |s: &Status| {
            let has_address = s.runs_on(SERVICE).is_some_and(|active| s.address_holder() == Some(active));
            s.quorum && has_address && RADIATORS.iter().all(|r| s.in_sync(r))
        };
        let epoch = |status: Status| status.service(SERVICE).map(|mail| mail.epoch).context("mail exists");
        let before = epoch(self.home.wait(60, "mail to have the address", is_whole)?)?;

        let to = SocketAddr::from((self.home.lab.floating(), 25));
        let mut connection = self.home.lab.as_client(|| Lines::greeted_listener(to))??;

        self.home.lab.reboot_switch(OUTAGE, &RADIATORS, LINK_INTERVAL)?;
        let back = Instant::now();
        let response = connection.send_line("NOOP").and_then(|()| connection.read_line());
        self.ledger.time("from the last link's return until mail answers", ms(back));
        let goes_on = response.as_ref().is_ok_and(|response| response.starts_with("250"));
        let observed = response.unwrap_or_else(|error| error.to_string());
        self.ledger.claim("a connection from before the outage goes on", goes_on, observed);

        let delivered: DeliveryReport = self.smtp("switch", &["--count", "20"])?.report()?;
        let after = epoch(self.home.wait(60, "mail to run", is_whole)?)?;
        let is_same = after == before && delivered.acknowledged.len() == 20;
        let observed = format!("epoch {before} before, {after} after{}", errors_of(&delivered));
        self.ledger.claim("mail accepts messages again, and was never restarted", is_same, observed);
        self.remember(&delivered);
        Ok(())
    }
}
