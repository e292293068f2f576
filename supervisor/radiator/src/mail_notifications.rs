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
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{BEGUN_TOPIC, ENDED_TOPIC};
use thermidor_model::spec::{NotifySpec, SmtpSpec};
use thermidor_model::state::{Event, State, Weight};
use thermidor_model::{Command, NodeId};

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

/// Under these topics a note ends the trouble that was sent with the same key.
const ENDED_BY_NOTE: [&str; 4] = ["away", "heat", "late", "unpaired"];

/// Whether a person gets a message about it.
pub fn is_sent(event: &Event) -> bool {
    event.weight == Weight::Mail || event.key.split('/').next().is_some_and(|it| ENDED_BY_NOTE.contains(&it))
}

/// Each event has the time of the radiator that reported it, whose clock may be years off: a time in the future counts as
/// long ago.
fn within(since: UnixMs, until: UnixMs, span_ms: u64) -> bool {
    until.checked_sub(since).is_some_and(|passed| passed < span_ms)
}

/// Whether an event is held back because of an earlier one.
fn repeats(event: &Event, earlier: &Event) -> bool {
    let is_alike = match event.key.split('/').next() {
        // Who has heard that a problem is solved must hear that it is back. Those events are rare by themselves.
        Some(BEGUN_TOPIC | ENDED_TOPIC | "outage") => false,
        // That a volume has too few copies, and that it has enough again, share a key.
        Some("volume") => event.text == earlier.text,
        _ => event.weight == earlier.weight,
    };
    is_alike
        && event.key == earlier.key
        && earlier.number < event.number
        && within(earlier.at_ms, event.at_ms, SAME_KEY_MS)
}

/// The events that were sent, without those that were held back.
fn arrived(state: &State) -> Vec<&Event> {
    let mut arrived: Vec<&Event> = Vec::new();
    for event in state.events.iter().filter(|event| event.number <= state.notified && is_sent(event)) {
        if !arrived.iter().any(|earlier| repeats(event, earlier)) {
            arrived.push(event);
        }
    }
    arrived
}

/// The mail to send now, if any.
pub fn due_mail(state: &State, now_ms: UnixMs) -> Option<Digest> {
    let fresh: Vec<_> = state.events.iter().filter(|e| e.number > state.notified && is_sent(e)).collect();
    let first = fresh.first()?;
    if within(first.at_ms, now_ms, GATHER_MS) {
        return None;
    }
    let arrived = arrived(state);
    let told = |event: &Event| arrived.iter().any(|earlier| repeats(event, earlier));
    let mut keys = BTreeSet::new();
    // Only the last event of each key is mailed: of "below durability" and then "in sync again", the latter.
    let lines: Vec<_> = fresh.iter().rev().filter(|e| !told(e) && keys.insert(e.key.clone())).collect();
    let home = state.home.as_ref().map(|h| h.to_string()).unwrap_or_default();
    let subject = match lines.as_slice() {
        [one] => format!("[{home}] {}", one.text),
        many => format!("[{home}] {} events", many.len()),
    };
    let body = lines.iter().rev().map(|e| format!("{}\n", e.text)).collect();
    Some(Digest { up_to: fresh.last().map_or(first.number, |e| e.number), subject, body })
}

/// Topics whose events say how something is now.
const STATES: [&str; 4] = ["sick", "well", "volume", "late"];

/// An event that was not sent because it repeated its key, and that is still the last word on its subject an hour later.
/// It is told again, or a person would go on believing the message before it.
pub fn last_word(state: &State, now_ms: UnixMs) -> Option<Command> {
    let subject = |event: &Event| event.key.replacen("well/", "sick/", 1);
    let is_due = |event: &&Event| {
        let has_state = event.key.split('/').next().is_some_and(|topic| STATES.contains(&topic));
        let age_ms = now_ms.saturating_sub(event.at_ms);
        has_state && is_sent(event) && (SAME_KEY_MS..2 * SAME_KEY_MS).contains(&age_ms)
    };
    let is_moot = |event: &Event| {
        let is_wanted = |name: &str| {
            state.services.keys().any(|it| it.as_str() == name && !state.overrides.stopped.contains(it))
        };
        subject(event).strip_prefix("sick/").is_some_and(|name| !is_wanted(name))
    };
    let last = state.events.iter().filter(is_due).find(|event| {
        let mut later = state.events.iter().filter(|other| other.number > event.number && is_sent(other));
        later.all(|other| subject(other) != subject(event))
            && !is_moot(event)
            && arrived(state).iter().any(|earlier| repeats(event, earlier))
    })?;
    Some(Command::Tell {
        weight: last.weight,
        key: last.key.clone(),
        text: format!("an hour ago: {}", last.text),
    })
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
    use thermidor_model::Proposal;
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
    fn the_note_that_ends_a_trouble_of_heating_or_a_late_backup_is_sent_too() {
        let mut state = State::default();
        for key in ["heat/salon/sensor", "late/mail/alpes", "away/photos/lac", "unpaired/mail"] {
            for (weight, text) in [(Weight::Mail, "begun\n"), (Weight::Note, "ended\n")] {
                tell(&mut state, 1_000, weight, key, text.trim());
                let digest = due_mail(&state, 99_000).unwrap();
                state.notified = digest.up_to;
                assert_eq!(digest.body, text);
            }
        }
    }

    #[test]
    fn a_service_that_fails_again_within_the_hour_is_told_when_the_hour_is_over() {
        let (mut state, minute) = (thermidor_model::testing::serving_home(3, 1), 60_000);
        state.notified = state.events.back().unwrap().number;
        let mut sent = Vec::new();
        for at in 0..300 {
            match at {
                0 | 20 => tell(&mut state, at * minute, Weight::Mail, "sick/mail", "fails"),
                5 => tell(&mut state, at * minute, Weight::Mail, "well/mail", "works"),
                _ => {}
            }
            if let Some(command) = last_word(&state, at * minute) {
                state.apply(&Proposal { at_ms: at * minute, command });
            }
            if let Some(digest) = due_mail(&state, at * minute) {
                state.notified = digest.up_to;
                sent.push(digest.body);
            }
        }
        assert_eq!(sent.concat(), "fails\nworks\nan hour ago: fails\n");

        // What was held back holds nothing back.
        let bodies = [400, 450, 500].map(|at| {
            tell(&mut state, at * minute, Weight::Mail, "sick/mail", "fails");
            let digest = due_mail(&state, (at + 1) * minute).unwrap();
            state.notified = digest.up_to;
            digest.body
        });
        assert_eq!(bodies, ["fails\n", "", "fails\n"]);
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
