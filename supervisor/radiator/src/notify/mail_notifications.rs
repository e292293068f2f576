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

/// Time limit of one delivery; lettre's own covers only the connection.
const SEND_MAX: Duration = Duration::from_secs(60);

/// Builds the mail. Its Message-ID names the last event and the leader, so that mail programs show a mail sent twice as
/// one.
pub fn message(
    spec: &NotifySpec,
    smtp: &SmtpSpec,
    digest: &Digest,
    home: &str,
    node: NodeId,
) -> anyhow::Result<Message> {
    let mailbox =
        |text: &str| text.parse::<Mailbox>().map_err(|why| anyhow!("invalid mail address `{text}`: {why}"));
    // Providers accept mail only from the address that has logged in.
    let user = smtp.user.clone().filter(|user| user.contains('@'));
    let from = spec.from.clone().or(user).unwrap_or_else(|| match smtp.host.parse::<std::net::IpAddr>() {
        // Postfix refuses an IP address as the domain.
        Ok(_) => format!("thermidor@{home}.home.arpa"),
        Err(_) => format!("thermidor@{}", smtp.host),
    });
    let mut builder = Message::builder()
        .from(mailbox(&from)?)
        .subject(
            digest
                .headline
                .title
                .as_ref()
                .map_or_else(|| digest.subject.clone(), |it| format!("[{home}] {it}")),
        )
        .message_id(Some(format!("<{}.{node}.{home}@thermidor>", digest.up_to)));
    for to in &spec.to {
        builder = builder.to(mailbox(to)?);
    }
    builder.header(ContentType::TEXT_PLAIN).body(digest.body.clone()).map_err(|why| anyhow!("{why}"))
}

/// Sends a message to the SMTP server.
pub async fn send(smtp: &SmtpSpec, password: Option<String>, message: Message) -> anyhow::Result<()> {
    let SmtpSpec { host, port, .. } = smtp;
    let tls = if smtp.tls {
        let parameters = TlsParameters::new(host.clone()).map_err(|why| anyhow!("{why}"))?;
        if *port == 465 { Tls::Wrapper(parameters) } else { Tls::Required(parameters) }
    } else {
        Tls::None
    };
    let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host).port(*port).tls(tls);
    if let (Some(user), Some(password)) = (&smtp.user, password) {
        transport = transport.credentials(Credentials::new(user.clone(), password));
    }
    match tokio::time::timeout(SEND_MAX, transport.build().send(message)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(why)) => bail!("{host}:{port}: {why}"),
        Err(_) => bail!("{host}:{port} did not accept the mail within {} s", SEND_MAX.as_secs()),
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
        let digest = Digest {
            up_to: 7,
            subject: "[maison] gone".into(),
            body: "mail failed over\n".into(),
            ..Digest::default()
        };
        let mail = message(&spec(), &server_at(port), &digest, "maison", 1).unwrap();
        send(&server_at(port), None, mail.clone()).await.unwrap();
        let heard = server.await.unwrap();
        assert!(heard.contains("Message-ID: <7.1.maison@thermidor>"), "{heard}");
        assert!(heard.contains("MAIL FROM:<thermidor@maison.home.arpa>"), "{heard}");
        assert!(heard.contains("mail failed over"), "{heard}");
        assert!(heard.contains("Content-Type: text/plain; charset=utf-8"), "{heard}");
        let refused = send(&server_at(1), None, mail).await.unwrap_err().to_string();
        assert!(refused.contains("127.0.0.1:1"), "{refused}");
    }
}
