//! Probes against servers that work, fail, stay silent or send something else.

use super::*;
use crate::docker::EngineConfig;
use rustls::pki_types::PrivateKeyDer;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

/// A server that sends a text to its first client, and may then close the connection.
async fn server(reply: &'static str, hangs_up: bool) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(reply.as_bytes()).await.unwrap();
        if !hangs_up {
            std::future::pending::<()>().await;
        }
    });
    port
}

async fn run_probe(probe: Probe) -> ProbeOutcome {
    let dir = tempfile::tempdir().unwrap();
    let config = EngineConfig { socket: dir.path().join("none"), ..EngineConfig::new("t", dir.path()) };
    let engine = Engine::new(config).unwrap();
    probe.run(&ServiceName::new("it").unwrap(), IpAddr::from([127, 0, 0, 1]), &engine).await
}

const TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for a server that stays silent.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

#[tokio::test]
async fn a_greeting_is_checked_and_every_failure_is_explained() {
    let greeting = |port| Probe::Greeting { port, prefix: "220 ".into(), timeout: TIMEOUT };
    let good = run_probe(greeting(server("220 mail ESMTP\r\n", false).await)).await;
    assert_eq!(good.healthy, Some(true));
    assert_eq!(good.legs.iter().map(|l| l.name).collect::<Vec<_>>(), ["connect", "greeting"]);
    assert!(good.to_string().starts_with("healthy (connect "), "{good}");

    for (reply, hangs_up, expected) in
        [("554 no\r\n", false, "greets with"), ("", true, "closed the connection")]
    {
        let bad = run_probe(greeting(server(reply, hangs_up).await)).await;
        assert_eq!(bad.healthy, Some(false));
        assert!(bad.problem.contains(expected), "{bad}");
    }

    let late = run_probe(Probe::Greeting {
        port: server("", false).await,
        prefix: "220 ".into(),
        timeout: SHORT_TIMEOUT,
    })
    .await;
    assert!(late.healthy == Some(false) && late.problem.contains("no answer in 0.3 s"), "{late}");

    let silent = Probe::Greeting { port: server("", false).await, prefix: String::new(), timeout: TIMEOUT };
    assert_eq!(run_probe(silent).await.healthy, Some(true));

    let closed = run_probe(greeting(1)).await;
    assert!(closed.problem.contains("refused"), "{closed}");
}

#[tokio::test]
async fn a_page_must_answer_with_success() {
    let page = |port| Probe::Http { port, path: "/Status.html".into(), timeout: TIMEOUT };
    for reply in [
        "HTTP/1.1 200 OK\r\n\r\n",
        "HTTP/1.0 302\nLocation : /\nno colon\n\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\nonly the start",
    ] {
        let good = run_probe(page(server(reply, false).await)).await;
        assert_eq!(good.healthy, Some(true), "{reply:?}: {good}");
    }

    for (reply, hangs_up, expected) in
        [("HTTP/1.1 503 Busy\r\n\r\n", false, "status 503"), ("220 mail\r\n", false, "does not speak HTTP")]
    {
        let bad = run_probe(page(server(reply, hangs_up).await)).await;
        assert_eq!(bad.healthy, Some(false));
        assert!(bad.problem.contains(expected), "{bad}");
    }

    let late =
        run_probe(Probe::Http { port: server("", false).await, path: "/".into(), timeout: SHORT_TIMEOUT })
            .await;
    assert!(late.healthy == Some(false) && late.problem.contains("no answer in 0.3 s"), "{late}");
}

#[tokio::test]
async fn health_is_unknown_while_docker_is_gone() {
    let unknown = run_probe(Probe::Health).await;
    assert_eq!(unknown.healthy, None);
    assert!(unknown.problem.contains("can't reach Docker"), "{unknown}");
}

/// A mail probe whose submission and IMAP server is the test's own.
fn mail_probe(port: u16, authority_pem: &str) -> Probe {
    Probe::Mail(Box::new(mail_account(port, authority_pem)))
}

fn mail_account(port: u16, authority_pem: &str) -> MailProbe {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    MailProbe {
        smtp: None,
        submission: address,
        imap: address,
        server_name: "mail.example.org".into(),
        authority_pem: authority_pem.into(),
        user: "marie".into(),
        address: "marie@example.org".into(),
        password: "sesame".into(),
        own_mailbox: false,
        timeout: SHORT_TIMEOUT,
    }
}

#[tokio::test]
async fn failures_of_a_mail_server_are_explained_without_the_password() {
    let key = rcgen::KeyPair::generate().unwrap();
    let authority = rcgen::CertificateParams::new(vec![]).unwrap().self_signed(&key).unwrap().pem();
    let silent = mail_probe(server("", false).await, &authority);
    assert!(!format!("{silent:?}").contains("sesame"));

    let bad = run_probe(silent).await;
    assert_eq!(bad.problem, "submission: no answer in 0.3 s");
    assert_eq!((bad.healthy, bad.legs.len()), (Some(false), 0));

    let closed = run_probe(mail_probe(server("", true).await, &authority)).await;
    assert!(closed.problem.starts_with("submission: "), "{closed}");

    let without_authority = run_probe(mail_probe(server("", false).await, "no certificate")).await;
    assert_eq!(without_authority.healthy, Some(false), "{without_authority}");
}

/// Serves one client over TLS, and responds to each of its lines. The task returns those lines.
async fn tls_server(
    tls: TlsAcceptor,
    greeting: &'static str,
    respond: impl Fn(&str) -> String + Send + 'static,
) -> (SocketAddr, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        let mut stream = BufStream::new(tls.accept(listener.accept().await.unwrap().0).await.unwrap());
        let mut lines = Vec::new();
        let mut reply = greeting.to_owned();
        loop {
            stream.write_all(reply.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            let mut line = String::new();
            if !matches!(stream.read_line(&mut line).await, Ok(1..)) {
                return lines;
            }
            reply = respond(line.trim_end());
            lines.push(line.trim_end().to_owned());
        }
    });
    (address, task)
}

/// Probes a mail server that refuses this command, if any. Returns the commands that it got, by SMTP and then by IMAP.
async fn probe_mail_server(
    kind: fn(Box<MailProbe>) -> Probe,
    refused: Option<&'static str>,
) -> (ProbeOutcome, String) {
    let certified = rcgen::generate_simple_self_signed(["mail.example.org".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![certified.cert.der().clone()], key).unwrap();
    let tls = TlsAcceptor::from(Arc::new(config));

    let respond_smtp = move |line: &str| {
        let response = match line.split(' ').next().unwrap() {
            command if Some(command) == refused => "451 4.3.0 try again later\r\n",
            "EHLO" => "250-mail\r\n250 AUTH PLAIN\r\n",
            "AUTH" => "235 ok\r\n",
            "MAIL" | "RCPT" | "RSET" | "." | "QUIT" => "250 ok\r\n",
            "DATA" => "354 go on\r\n",
            _ => "",
        };
        response.to_owned()
    };
    let respond_imap = |line: &str| {
        let (tag, command) = line.split_once(' ').unwrap();
        let data = if command.starts_with("UID SEARCH") { "* SEARCH 1" } else { "* CAPABILITY IMAP4rev1" };
        format!("{data}\r\n{tag} OK done\r\n")
    };

    let (submission, smtp_lines) = tls_server(tls.clone(), "220 mail\r\n", respond_smtp).await;
    let (imap, imap_lines) = tls_server(tls, "* OK ready\r\n", respond_imap).await;
    let account =
        MailProbe { imap, timeout: TIMEOUT, ..mail_account(submission.port(), &certified.cert.pem()) };
    let result = run_probe(kind(Box::new(account))).await;
    if result.healthy != Some(true) {
        return (result, String::new());
    }

    let lines = [smtp_lines.await.unwrap(), imap_lines.await.unwrap()].concat();
    let known =
        ["AUTH", "MAIL", "RCPT", "RSET", "DATA", "QUIT", "LOGIN", "SELECT", "EXAMINE", "EXPUNGE", "LOGOUT"];
    let words = lines.iter().flat_map(|line| line.split(' ').take(3));
    (result, Vec::from_iter(words.filter(|word| known.contains(word))).join(" "))
}

#[tokio::test]
async fn a_login_sends_no_message_and_notices_a_refused_sender_or_recipient() {
    let (delivery, commands) = probe_mail_server(Probe::Mail, None).await;
    assert_eq!(commands, "AUTH MAIL RCPT DATA QUIT LOGIN SELECT EXPUNGE LOGOUT", "{delivery}");
    let (login, commands) = probe_mail_server(Probe::MailLogin, None).await;
    assert_eq!(commands, "AUTH MAIL RCPT RSET QUIT LOGIN EXAMINE LOGOUT", "{login}");

    for command in ["MAIL", "RCPT"] {
        let (result, _) = probe_mail_server(Probe::MailLogin, Some(command)).await;
        assert!(result.healthy == Some(false) && result.is_refusal, "{command}: {result}");
    }
}
