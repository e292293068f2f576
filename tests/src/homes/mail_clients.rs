//! Clients that send mail to a home while a test changes it, and what they have noticed.

use anyhow::{Context, Result, ensure};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use thermidor_lab::client::audit::audit;
use thermidor_lab::client::load::DeliveryReport;
use thermidor_lab::client::smtp::message_id;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::promise::ensure_kept;
use thermidor_lab::{ClientProcess, Lab};

/// The lines for the sections `services:` and `volumes:` of the home.yaml.
pub const MAIL_SERVICE: &str = "  mail:\n    recipe: mail\n    \
    settings: { domain: maison.example, accounts: { marie: { password: \"secret:mail/marie\" } } }\n    \
    volumes: [ \"mail:/srv/mail\" ]\n";
pub const MAIL_VOLUME: &str = "  mail: { size: 256m }\n";

/// The account of [`MAIL_SERVICE`].
pub const USER: &str = "marie@maison.example";
pub const PASSWORD: &str = "lavande-et-thym-7";
/// How long the clients run at most.
const LIMIT_S: &str = "900";

/// What clients noticed.
#[derive(Debug)]
pub struct ClientsReport {
    pub messages: usize,
    /// The longest time in which no message was accepted.
    pub longest_pause_ms: u64,
}

/// A client that sends five messages a second.
#[derive(Debug)]
pub struct MailClients {
    sender: ClientProcess,
}

/// Sets the secret that [`MAIL_SERVICE`] names.
pub fn set_password(home: &Home) -> Result<()> {
    home.set_secret("mail/marie", PASSWORD)
}

impl MailClients {
    /// Starts the sender, once a first message was accepted.
    pub fn start_sender(lab: &Lab) -> Result<Self> {
        let start = |args: &[&str]| ClientProcess::start(lab, &[args, &["--limit-s", LIMIT_S]].concat(), &[]);
        let smtp = format!("{}:25", lab.floating());
        let send = |more: &[&str]| {
            start(&[&["smtp", "--to", &smtp, "--rcpt", USER, "--parallel", "1"], more].concat())
        };

        let first: DeliveryReport = send(&["--prefix", "first", "--count", "1"])?.report()?;
        ensure!(first.acknowledged.len() == 1, "mail is not accepted: {first:?}");

        // A message of an earlier sender must not stand in for one that was lost.
        static SENDERS: AtomicU32 = AtomicU32::new(0);
        let prefix = format!("during{}", SENDERS.fetch_add(1, Ordering::Relaxed));
        let sender = send(&["--prefix", &prefix, "--pause-ms", "200"])?;
        Ok(Self { sender })
    }

    /// Stops the sender, and looks for every accepted message in the mailbox.
    pub fn stop(self, lab: &Lab) -> Result<ClientsReport> {
        let sent: DeliveryReport = self.sender.stop()?;
        ensure!(sent.refused.is_empty(), "messages were refused: {:?}", sent.refused);
        let lost = missing(lab, &sent.acknowledged)?;
        ensure_kept(lost == 0, || format!("{lost} acknowledged messages are not in the mailbox"))?;
        Ok(ClientsReport { messages: sent.acknowledged.len(), longest_pause_ms: sent.longest_gap_ms })
    }
}

/// How many of these messages do not reach the mailbox.
fn missing(lab: &Lab, names: &[String]) -> Result<usize> {
    let ids: Vec<String> = names.iter().map(|name| message_id(name)).collect();
    let args = ["imap", "--to", &format!("{}:993", lab.floating()), "--user", USER];

    let mut missing = None;
    let delivered = until(Duration::from_secs(60), "every message", || {
        let present: Vec<String> =
            ClientProcess::start(lab, &args, &[("THERMIDOR_IMAP_PASSWORD", PASSWORD)])?.report()?;
        missing = Some(audit(&ids, &present).missing.len());
        Ok((missing == Some(0)).then_some(()))
    });
    missing.with_context(|| format!("can't read the mailbox: {delivered:?}"))
}
