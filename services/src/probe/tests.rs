//! Probes against servers that work, fail, stay silent or send something else.

use super::*;
use crate::docker::EngineConfig;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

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

async fn probed(probe: Probe) -> Probed {
    let dir = tempfile::tempdir().unwrap();
    let config = EngineConfig { socket: dir.path().join("none"), ..EngineConfig::new("t", dir.path()) };
    let engine = Engine::new(config).unwrap();
    probe.run(&ServiceName::new("it").unwrap(), IpAddr::from([127, 0, 0, 1]), &engine).await
}

const LIMIT: Duration = Duration::from_secs(30);
/// The limit for a server that stays silent.
const SOON: Duration = Duration::from_millis(300);

#[tokio::test]
async fn a_greeting_is_checked_and_every_failure_is_explained() {
    let greeting = |port| Probe::Greeting { port, begins: "220 ".into(), limit: LIMIT };
    let good = probed(greeting(server("220 mail ESMTP\r\n", false).await)).await;
    assert_eq!(good.healthy, Some(true));
    assert_eq!(good.legs.iter().map(|l| l.name).collect::<Vec<_>>(), ["connect", "greeting"]);
    assert!(good.to_string().starts_with("healthy (connect "), "{good}");
    for (reply, hangs_up, words) in
        [("554 no\r\n", false, "greets with"), ("", true, "closed the connection")]
    {
        let bad = probed(greeting(server(reply, hangs_up).await)).await;
        assert_eq!(bad.healthy, Some(false));
        assert!(bad.trouble.contains(words), "{bad}");
    }
    let late =
        probed(Probe::Greeting { port: server("", false).await, begins: "220 ".into(), limit: SOON }).await;
    assert!(late.healthy == Some(false) && late.trouble.contains("no answer in 0.3 s"), "{late}");
    let silent = Probe::Greeting { port: server("", false).await, begins: String::new(), limit: LIMIT };
    assert_eq!(probed(silent).await.healthy, Some(true));
    let closed = probed(greeting(1)).await;
    assert!(closed.trouble.contains("refused"), "{closed}");
}

#[tokio::test]
async fn a_page_must_answer_with_success() {
    let page = |port| Probe::Http { port, path: "/Status.html".into(), limit: LIMIT };
    for reply in [
        "HTTP/1.1 200 OK\r\n\r\n",
        "HTTP/1.0 302\nLocation : /\nno colon\n\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\nonly the start",
    ] {
        let good = probed(page(server(reply, false).await)).await;
        assert_eq!(good.healthy, Some(true), "{reply:?}: {good}");
    }
    for (reply, hangs_up, words) in
        [("HTTP/1.1 503 Busy\r\n\r\n", false, "status 503"), ("220 mail\r\n", false, "does not speak HTTP")]
    {
        let bad = probed(page(server(reply, hangs_up).await)).await;
        assert_eq!(bad.healthy, Some(false));
        assert!(bad.trouble.contains(words), "{bad}");
    }
    let late = probed(Probe::Http { port: server("", false).await, path: "/".into(), limit: SOON }).await;
    assert!(late.healthy == Some(false) && late.trouble.contains("no answer in 0.3 s"), "{late}");
}

#[tokio::test]
async fn health_is_unknown_while_docker_is_gone() {
    let unknown = probed(Probe::Health).await;
    assert_eq!(unknown.healthy, None);
    assert!(unknown.trouble.contains("can't reach Docker"), "{unknown}");
}

/// A mail probe whose submission and IMAP server is the test's own.
fn mail_probe(port: u16, authority_pem: &str) -> Probe {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    Probe::Mail(Box::new(MailProbe {
        smtp: None,
        submission: address,
        imap: address,
        server_name: "mail.example.org".into(),
        authority_pem: authority_pem.into(),
        user: "marie".into(),
        address: "marie@example.org".into(),
        password: "sesame".into(),
        own_mailbox: false,
        limit: SOON,
    }))
}

#[tokio::test]
async fn failures_of_a_mail_server_are_explained_without_the_password() {
    let key = rcgen::KeyPair::generate().unwrap();
    let authority = rcgen::CertificateParams::new(vec![]).unwrap().self_signed(&key).unwrap().pem();
    let silent = mail_probe(server("", false).await, &authority);
    assert!(!format!("{silent:?}").contains("sesame"));
    let bad = probed(silent).await;
    assert_eq!(bad.trouble, "submission: no answer in 0.3 s");
    assert_eq!((bad.healthy, bad.legs.len()), (Some(false), 0));
    let closed = probed(mail_probe(server("", true).await, &authority)).await;
    assert!(closed.trouble.starts_with("submission: "), "{closed}");
    let paperless = probed(mail_probe(server("", false).await, "no certificate")).await;
    assert_eq!(paperless.healthy, Some(false), "{paperless}");
}
