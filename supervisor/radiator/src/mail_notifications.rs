//! Mails important events to the user, through an SMTP server outside the home, because the home's own may be what
//! failed. The home's event list is the outbox: Raft stores which events were mailed, so a new leader continues where
//! the old one stopped.

use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Tls, TlsParameters};
use lettre::{AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_model::NodeId;
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{BEGUN_TOPIC, ENDED_TOPIC};
use thermidor_model::spec::{NotifySpec, SmtpSpec};
use thermidor_model::state::{State, Weight};

/// Of several events with the same key within this time only one is mailed, ms.
const SAME_KEY_MS: u64 = 3_600_000;

/// How long an event waits before it is mailed, so that others can go into the same mail, ms.
const GATHER_MS: u64 = 5_000;

/// Time limit of one delivery; lettre's own covers only the connection.
const SEND_MAX: Duration = Duration::from_secs(60);

/// One mail to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digest {
    /// Number of the last event that it covers.
    pub up_to: u64,
    pub subject: String,
    /// Empty if every event was a repetition: then nothing is sent.
    pub body: String,
}

impl Digest {
    /// The mail about something that the home can't record. Its time makes the Message-ID unique.
    pub fn unrecorded(home: &str, text: &str, now_ms: UnixMs) -> Self {
        Self { up_to: now_ms, subject: format!("[{home}] {text}"), body: format!("{text}\n") }
    }
}

/// The mail to send now, if any.
pub fn due_mail(state: &State, now_ms: UnixMs) -> Option<Digest> {
    let fresh: Vec<_> =
        state.events.iter().filter(|e| e.number > state.notified && e.weight == Weight::Mail).collect();
    let first = fresh.first()?;
    // Each event has the time of the radiator that reported it, whose clock may be years off: a time in the future counts
    // as long ago.
    let within = |since: UnixMs, until: UnixMs, span_ms| {
        until.checked_sub(since).is_some_and(|passed| passed < span_ms)
    };
    if within(first.at_ms, now_ms, GATHER_MS) {
        return None;
    }
    let told = |key: &str, at_ms: UnixMs| {
        let earlier = state.events.iter().filter(|e| e.weight == Weight::Mail && e.number <= state.notified);
        // Who has heard that a problem is solved must hear that it is back. Those events are rare by themselves.
        let is_rare =
            key.split('/').next().is_some_and(|topic| [BEGUN_TOPIC, ENDED_TOPIC, "outage"].contains(&topic));
        !is_rare && earlier.into_iter().any(|e| e.key == key && within(e.at_ms, at_ms, SAME_KEY_MS))
    };
    let mut keys = BTreeSet::new();
    // Only the last event of each key is mailed: of "below durability" and then "in sync again", the latter.
    let lines: Vec<_> =
        fresh.iter().rev().filter(|e| !told(&e.key, e.at_ms) && keys.insert(e.key.clone())).collect();
    let home = state.home.as_ref().map(|h| h.to_string()).unwrap_or_default();
    let subject = match lines.as_slice() {
        [one] => format!("[{home}] {}", one.text),
        many => format!("[{home}] {} events", many.len()),
    };
    let body = lines.iter().rev().map(|e| format!("{}\n", e.text)).collect();
    Some(Digest { up_to: fresh.last().map_or(first.number, |e| e.number), subject, body })
}

#[derive(Debug, thiserror::Error)]
pub enum NotifyError {
    #[error("invalid mail address `{address}`: {why}")]
    Address { address: String, why: lettre::address::AddressError },
    #[error("{0}")]
    Message(lettre::error::Error),
    #[error("{0}")]
    Tls(lettre::transport::smtp::Error),
    #[error("{host}:{port}: {why}")]
    Server { host: String, port: u16, why: lettre::transport::smtp::Error },
    #[error("{host}:{port} did not accept the mail within {} s", SEND_MAX.as_secs())]
    Late { host: String, port: u16 },
}

/// Builds the mail. Its Message-ID names the last event and the leader, so that mail programs show a mail sent twice as
/// one.
pub fn message(
    spec: &NotifySpec,
    smtp: &SmtpSpec,
    digest: &Digest,
    home: &str,
    node: NodeId,
) -> Result<Message, NotifyError> {
    let mailbox = |text: &str| {
        text.parse::<Mailbox>().map_err(|why| NotifyError::Address { address: text.to_owned(), why })
    };
    // Providers accept mail only from the address that has logged in.
    let user = smtp.user.clone().filter(|user| user.contains('@'));
    let from = spec.from.clone().or(user).unwrap_or_else(|| format!("thermidor@{}", smtp.host));
    let mut builder = Message::builder()
        .from(mailbox(&from)?)
        .subject(digest.subject.clone())
        .message_id(Some(format!("<{}.{node}.{home}@thermidor>", digest.up_to)));
    for to in &spec.to {
        builder = builder.to(mailbox(to)?);
    }
    builder.header(ContentType::TEXT_PLAIN).body(digest.body.clone()).map_err(NotifyError::Message)
}

/// Sends a message to the SMTP server.
pub async fn send(smtp: &SmtpSpec, password: Option<String>, message: Message) -> Result<(), NotifyError> {
    let tls = match (smtp.tls, smtp.port) {
        (false, _) => Tls::None,
        (true, port) => {
            let parameters = TlsParameters::new(smtp.host.clone()).map_err(NotifyError::Tls)?;
            if port == 465 { Tls::Wrapper(parameters) } else { Tls::Required(parameters) }
        }
    };
    let mut transport =
        AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(&smtp.host).port(smtp.port).tls(tls);
    if let (Some(user), Some(password)) = (&smtp.user, password) {
        transport = transport.credentials(Credentials::new(user.clone(), password));
    }
    match tokio::time::timeout(SEND_MAX, transport.build().send(message)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(why)) => Err(NotifyError::Server { host: smtp.host.clone(), port: smtp.port, why }),
        Err(_) => Err(NotifyError::Late { host: smtp.host.clone(), port: smtp.port }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::{Command, Proposal};
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    fn tell(state: &mut State, at_ms: u64, weight: Weight, key: &str, text: &str) {
        state.apply(&Proposal {
            at_ms,
            command: Command::Tell { weight, key: key.into(), text: text.into() },
        });
    }

    fn spec() -> NotifySpec {
        NotifySpec { to: vec!["marie@elsewhere.example".into()], ..NotifySpec::default() }
    }

    fn server_at(port: u16) -> SmtpSpec {
        SmtpSpec { host: "127.0.0.1".into(), port, tls: false, user: None, password: None }
    }

    #[test]
    fn the_sender_is_the_login_by_default_if_that_is_an_address() {
        let sender = |from: Option<&str>, user: Option<&str>| {
            let spec = NotifySpec { from: from.map(String::from), ..spec() };
            let smtp =
                SmtpSpec { host: "smtp.example".into(), user: user.map(String::from), ..server_at(465) };
            let digest = Digest { up_to: 1, subject: "gone".into(), body: "cave left\n".into() };
            let mail = message(&spec, &smtp, &digest, "maison", 1).unwrap();
            mail.envelope().from().unwrap().to_string()
        };
        assert_eq!(sender(None, Some("paul@example.org")), "paul@example.org");
        assert_eq!(sender(Some("home@example.org"), Some("paul@example.org")), "home@example.org");
        assert_eq!(sender(None, Some("paul")), "thermidor@smtp.example");
        assert_eq!(sender(None, None), "thermidor@smtp.example");
    }

    #[test]
    fn clocks_that_are_years_off_hold_up_no_mail() {
        let mut state = State::default();
        tell(&mut state, u64::MAX / 2, Weight::Mail, "kit", "from the future");
        state.notified = due_mail(&state, 99_000).unwrap().up_to;
        tell(&mut state, 1_000, Weight::Mail, "kit", "from 1970");
        assert!(due_mail(&state, 99_000).unwrap().body.contains("from 1970"));
    }

    #[test]
    fn notes_are_not_mailed_and_of_one_key_only_the_last_event_is() {
        let mut state = State::default();
        tell(&mut state, 1_000, Weight::Note, "a", "for the record");
        assert_eq!(due_mail(&state, 99_000), None);
        tell(&mut state, 2_000, Weight::Mail, "volume/box", "box is below its durability");
        tell(&mut state, 3_000, Weight::Mail, "volume/box", "box is whole again");
        tell(&mut state, 3_000, Weight::Mail, "home", "cave left");
        assert_eq!(due_mail(&state, 4_000), None, "it waits for other events first");
        let digest = due_mail(&state, 99_000).unwrap();
        assert_eq!(digest.body, "box is whole again\ncave left\n");
        assert_eq!(digest.up_to, 4);
        state.apply(&Proposal { at_ms: 0, command: Command::Notified { up_to: 4 } });
        assert_eq!(due_mail(&state, 99_000), None, "not twice");
        tell(&mut state, 50_000, Weight::Mail, "volume/box", "box is below its durability");
        assert_eq!(due_mail(&state, 99_000).unwrap().body, "", "it was mailed within the last hour");
        tell(&mut state, 9_000_000, Weight::Mail, "volume/box", "box is below its durability");
        assert!(due_mail(&state, 9_900_000).unwrap().body.contains("below"));
    }

    #[tokio::test]
    async fn a_digest_reaches_an_outside_server_and_a_closed_port_is_named_in_the_error() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let (read, mut write) = stream.into_split();
            let mut lines = BufReader::new(read).lines();
            let mut heard = Vec::new();
            let mut in_data = false;
            write.write_all(b"220 outside\r\n").await.unwrap();
            while let Ok(Some(line)) = lines.next_line().await {
                let answer: &[u8] = match (&line[..], in_data) {
                    (".", true) => {
                        in_data = false;
                        b"250 ok\r\n"
                    }
                    (_, true) => b"",
                    ("DATA", _) => {
                        in_data = true;
                        b"354 go on\r\n"
                    }
                    ("QUIT", _) => b"221 bye\r\n",
                    _ => b"250 ok\r\n",
                };
                heard.push(line);
                write.write_all(answer).await.unwrap();
            }
            heard.join("\n")
        });
        let digest = Digest { up_to: 7, subject: "[maison] gone".into(), body: "mail failed over\n".into() };
        let mail = message(&spec(), &server_at(port), &digest, "maison", 1).unwrap();
        send(&server_at(port), None, mail.clone()).await.unwrap();
        let heard = server.await.unwrap();
        assert!(heard.contains("Message-ID: <7.1.maison@thermidor>"), "{heard}");
        assert!(heard.contains("mail failed over"), "{heard}");
        assert!(heard.contains("Content-Type: text/plain; charset=utf-8"), "{heard}");
        let refused = send(&server_at(1), None, mail).await.unwrap_err().to_string();
        assert!(refused.contains("127.0.0.1:1"), "{refused}");
    }
}
