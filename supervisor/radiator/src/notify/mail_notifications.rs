//! Mails important events to the user, through an SMTP server outside the home, because the home's own may be what
//! failed.

use anyhow::{anyhow, bail};
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Tls, TlsParameters};
use lettre::{AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor};
use std::time::Duration;
use thermidor_api::digest::Digest;
use thermidor_model::NodeId;
use thermidor_model::spec::{NotifySpec, SmtpSpec};

/// The timeout of one delivery. The timeout of lettre covers only the connection.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Builds the mail. Its Message-ID names the last event and the leader, so that mail programs show a mail sent twice as
/// one.
pub fn message(
    spec: &NotifySpec,
    smtp: &SmtpSpec,
    digest: &Digest,
    home: &str,
    node: NodeId,
) -> anyhow::Result<Message> {
    let mailbox = |text: &str| {
        text.parse::<Mailbox>().map_err(|error| anyhow!("invalid mail address `{text}`: {error}"))
    };

    // Providers accept mail only from the address that has logged in.
    let user = smtp.user.clone().filter(|user| user.contains('@'));
    let from = spec.from.clone().or(user).unwrap_or_else(|| match smtp.host.parse::<std::net::IpAddr>() {
        // Postfix refuses an IP address as the domain.
        Ok(_) => format!("thermidor@{home}.home.arpa"),
        Err(_) => format!("thermidor@{}", smtp.host),
    });
    let subject = match &digest.headline.title {
        Some(title) => format!("[{home}] {title}"),
        None => digest.subject.clone(),
    };

    let mut builder = Message::builder()
        .from(mailbox(&from)?)
        .subject(subject)
        .message_id(Some(format!("<{}.{node}.{home}@thermidor>", digest.up_to)));
    for to in &spec.to {
        builder = builder.to(mailbox(to)?);
    }
    builder.header(ContentType::TEXT_PLAIN).body(digest.body.clone()).map_err(|error| anyhow!("{error}"))
}

/// Sends a message to the SMTP server.
pub async fn send(smtp: &SmtpSpec, password: Option<String>, message: Message) -> anyhow::Result<()> {
    let SmtpSpec { host, port, .. } = smtp;
    let tls = if smtp.tls {
        let parameters = TlsParameters::new(host.clone()).map_err(|error| anyhow!("{error}"))?;
        if *port == 465 { Tls::Wrapper(parameters) } else { Tls::Required(parameters) }
    } else {
        Tls::None
    };

    let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host).port(*port).tls(tls);
    if let (Some(user), Some(password)) = (&smtp.user, password) {
        transport = transport.credentials(Credentials::new(user.clone(), password));
    }

    match tokio::time::timeout(SEND_TIMEOUT, transport.build().send(message)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => bail!("{host}:{port}: {error}"),
        Err(_) => bail!("{host}:{port} did not accept the mail within {} s", SEND_TIMEOUT.as_secs()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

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
            let digest =
                Digest { up_to: 1, subject: "gone".into(), body: "cave left\n".into(), ..Digest::default() };
            let mail = message(&spec, &smtp, &digest, "maison", 1).unwrap();
            mail.envelope().from().unwrap().to_string()
        };
        assert_eq!(sender(None, Some("paul@example.org")), "paul@example.org");
        assert_eq!(sender(Some("home@example.org"), Some("paul@example.org")), "home@example.org");
        assert_eq!(sender(None, Some("paul")), "thermidor@smtp.example");
        assert_eq!(sender(None, None), "thermidor@smtp.example");
    }

    #[tokio::test]
    async fn a_digest_reaches_an_outside_server_and_a_closed_port_is_named_in_the_error() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let (read, mut write) = stream.into_split();
            let mut lines = BufReader::new(read).lines();
            let mut received = Vec::new();
            let mut in_data = false;
            write.write_all(b"220 outside\r\n").await.unwrap();
            while let Ok(Some(line)) = lines.next_line().await {
                let response: &[u8] = match (&line[..], in_data) {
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
                received.push(line);
                write.write_all(response).await.unwrap();
            }
            received.join("\n")
        });

        let digest = Digest {
            up_to: 7,
            subject: "[maison] gone".into(),
            body: "mail failed over\n".into(),
            ..Digest::default()
        };
        let mail = message(&spec(), &server_at(port), &digest, "maison", 1).unwrap();
        send(&server_at(port), None, mail.clone()).await.unwrap();

        let received = server.await.unwrap();
        assert!(received.contains("Message-ID: <7.1.maison@thermidor>"), "{received}");
        assert!(received.contains("MAIL FROM:<thermidor@maison.home.arpa>"), "{received}");
        assert!(received.contains("mail failed over"), "{received}");
        assert!(received.contains("Content-Type: text/plain; charset=utf-8"), "{received}");

        let refused = send(&server_at(1), None, mail).await.unwrap_err().to_string();
        assert!(refused.contains("127.0.0.1:1"), "{refused}");
    }
}
