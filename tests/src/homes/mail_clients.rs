//! Clients that send mail and connect to a home while a test changes it, and what they have noticed.

use anyhow::{Context, Result, ensure};
use std::net::Ipv4Addr;
use std::time::Duration;
use thermidor_lab::client::audit::audit;
use thermidor_lab::client::connect_probe::ConnectReport;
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
/// How long the clients run at most, s.
const LIMIT_S: &str = "900";

/// What clients noticed.
#[derive(Debug)]
pub struct ClientsReport {
    pub connections: u64,
    /// Connections that got no greeting.
    pub refused: u64,
    /// Longest wait for a greeting, ms.
    pub longest_wait_ms: u64,
    pub messages: usize,
}

/// One client sends five messages a second; others connect to the home's address and to each radiator's own.
#[derive(Debug)]
pub struct MailClients {
    sender: ClientProcess,
    probes: Vec<ClientProcess>,
}

/// Sets the secret that [`MAIL_SERVICE`] names.
pub fn set_password(home: &Home) -> Result<()> {
    home.set_secret("mail/marie", PASSWORD)
}

impl MailClients {
    /// Starts them once a first message was accepted.
    pub fn start(lab: &Lab) -> Result<Self> {
        let addresses = lab.radiators().iter().map(|radiator| radiator.address());
        Self::with_probes(lab, addresses.chain([lab.floating()]))
    }

    /// Starts only the sender. The others keep a whole core busy.
    pub fn start_sender(lab: &Lab) -> Result<Self> {
        Self::with_probes(lab, std::iter::empty())
    }

    fn with_probes(lab: &Lab, addresses: impl Iterator<Item = Ipv4Addr>) -> Result<Self> {
        let start = |args: &[&str]| ClientProcess::start(lab, &[args, &["--limit-s", LIMIT_S]].concat(), &[]);
        let smtp = format!("{}:25", lab.floating());
        let send = |more: &[&str]| {
            start(&[&["smtp", "--to", &smtp, "--rcpt", USER, "--parallel", "1"], more].concat())
        };
        let first: DeliveryReport = send(&["--prefix", "first", "--count", "1"])?.report()?;
        ensure!(first.acknowledged.len() == 1, "mail is not accepted: {first:?}");

        let sender = send(&["--prefix", "during", "--pause-ms", "200"])?;
        let connect = |ip| start(&["connect", "--to", &format!("{ip}:25"), "--every-ms", "100"]);
        Ok(Self { sender, probes: addresses.map(connect).collect::<Result<_, _>>()? })
    }

    /// Stops them, and looks for every accepted message in the mailbox.
    pub fn stop(self, lab: &Lab) -> Result<ClientsReport> {
        let probes =
            self.probes.into_iter().map(ClientProcess::stop).collect::<Result<Vec<ConnectReport>, _>>()?;
        println!("{probes:#?}");
        let failed: Vec<_> = probes.iter().flat_map(|probe| &probe.failures).collect();
        if !failed.is_empty() {
            println!("{}", super::timeline::around(lab, &failed));
        }
        let sent: DeliveryReport = self.sender.stop()?;
        ensure!(sent.refused.is_empty(), "messages were refused: {:?}", sent.refused);
        let lost = missing(lab, &sent.acknowledged)?;
        ensure_kept(lost == 0, || format!("{lost} acknowledged messages are not in the mailbox"))?;
        Ok(ClientsReport {
            connections: probes.iter().map(|probe| probe.tried).sum(),
            refused: probes.iter().map(|probe| probe.tried - probe.greeted).sum(),
            longest_wait_ms: probes.iter().map(|probe| probe.longest_wait_ms).max().unwrap_or_default(),
            messages: sent.acknowledged.len(),
        })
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
