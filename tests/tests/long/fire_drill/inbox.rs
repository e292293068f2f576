//! Marie's inbox, on the radiator where commands are run: filled by SMTP, and read whole by IMAP.

use anyhow::{Result, anyhow};
use std::net::SocketAddr;
use thermidor_lab::client::imap::{Imap, ImapError, Response};
use thermidor_lab::client::load::SendError;
use thermidor_lab::client::smtp::{ID_DOMAIN, Smtp};
use thermidor_lab::home::Home;
use thermidor_tests::homes::friends::FriendHomes;
use thermidor_tests::homes::mail_clients::{PASSWORD, USER};

/// Each message with its headers; lines are separated by CR LF.
pub struct Inbox(Vec<String>);

fn address(home: &Home, port: u16) -> Result<SocketAddr> {
    Ok(SocketAddr::from((home.lab.radiator(home.current_radiator())?.address(), port)))
}

/// Lines of hex digits with that many random bytes, which restic can't make smaller.
fn random_text(bytes: usize) -> String {
    let line = |_| format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>());
    (0..bytes / 32).map(line).collect::<Vec<_>>().join("\r\n")
}

impl Inbox {
    /// Sends messages with `bytes` of random data each, and returns the inbox once it has their texts.
    pub fn receive(homes: &FriendHomes, prefix: &str, count: usize, bytes: usize) -> Result<Self> {
        let home = &homes.home;
        let to = address(home, 25)?;
        let bodies: Vec<String> = (0..count).map(|_| random_text(bytes)).collect();
        let send = || -> Result<(), SendError> {
            let mut smtp = Smtp::open(to, &format!("paul@{ID_DOMAIN}"), &[USER.to_owned()])?;
            bodies.iter().enumerate().try_for_each(|(n, body)| smtp.send(&format!("{prefix}-{n}"), body))
        };

        homes.wait_for("a login", || Self::read(home).map(Some))?;
        home.lab.as_client(send)?.map_err(|error| anyhow!("SMTP: {error:?}"))?;
        homes.wait_for(&format!("the messages `{prefix}`"), || {
            let inbox = Self::read(home)?;
            let has_all = bodies.iter().all(|body| inbox.0.iter().any(|message| message.ends_with(body)));
            Ok(has_all.then_some(inbox))
        })
    }

    pub fn read(home: &Home) -> Result<Self> {
        let to = address(home, 993)?;
        let fetch = || -> Result<Response, ImapError> {
            let mut session = Imap::open(to, USER, PASSWORD)?;
            session.request("EXAMINE INBOX")?;
            session.request("UID FETCH 1:* (BODY.PEEK[])")
        };

        let lines = home.lab.as_client(fetch)?.map_err(|error| anyhow!("IMAP: {error:?}"))?;
        let fetched = lines.split(|line| line.starts_with("* ") && line.contains("BODY[]")).skip(1);
        let text = |lines: &[String]| {
            lines.iter().map(String::as_str).take_while(|line| *line != ")").collect::<Vec<_>>().join("\r\n")
        };
        Ok(Self(fetched.map(text).collect()))
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// How many messages of the other inbox are missing or different here.
    pub fn lacks(&self, other: &Self) -> usize {
        other.0.iter().filter(|message| !self.0.contains(message)).count()
    }
}
