//! The connection against a real Mosquitto, and against servers that are silent or not trusted.

use super::{Broker, Link, Login, MESSAGE_MAX, Message, PublishError, Will};
use rumqttc::tokio_rustls::TlsAcceptor;
use rustls::pki_types::PrivateKeyDer;
use std::sync::Arc;
use std::time::Duration;
use thermidor_testing::eventually;
use thermidor_testing::mosquitto::Mosquitto;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc::Receiver;

async fn next(messages: &mut Receiver<Message>) -> Message {
    tokio::time::timeout(Duration::from_secs(30), messages.recv()).await.unwrap().unwrap()
}

async fn wait_for_error(broker: &Broker) -> String {
    let link = broker.link();
    eventually("it is down", || link.borrow().error().is_some()).await;
    link.borrow().error().unwrap().to_string()
}

async fn listen(tls: bool) -> (TcpListener, Login) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, Login { host: "127.0.0.1".into(), port, tls, user: None, password: None })
}

#[tokio::test]
async fn mosquitto_killed_and_back_gets_the_subscriptions_again_and_no_old_message() {
    let mut server = Mosquitto::on_loopback(None).unwrap();
    let broker = Broker::connect(Login::at(&server), "test", None);
    let mut messages = broker.subscribe("été/+");
    let _invalid = broker.subscribe("a/#/b");
    broker.deliver("été/plug", "first", false).await.unwrap();
    assert_eq!(next(&mut messages).await.payload, "first");
    assert_eq!(broker.publish("a/+", "on", false), Err(PublishError::Topic("a/+".into())));

    server.kill().unwrap();
    broker.publish("été/plug", "queued", true).unwrap();
    let reason = wait_for_error(&broker).await;
    assert!(reason.contains("can't be reached"), "{reason}");
    assert_eq!(broker.deliver("été/plug", "refused", true).await, Err(PublishError::Down(reason)));

    server.restart().unwrap();
    let link = broker.link();
    eventually("it is back", || *link.borrow() == Link::Up(2)).await;
    broker.publish("été/plug", "new", false).unwrap();
    assert_eq!(next(&mut messages).await.payload, "new");
}

#[tokio::test]
async fn mosquitto_s_oversized_retained_message_costs_no_connection() {
    let server = Mosquitto::on_loopback(None).unwrap();
    server.publish("camera", &"x".repeat(3 * MESSAGE_MAX), true).unwrap();
    server.publish("salon", "20", true).unwrap();

    let broker = Broker::connect(Login::at(&server), "test", None);
    let mut camera = broker.subscribe("camera");
    let mut salon = broker.subscribe("salon");
    let large = next(&mut camera).await;
    let small = next(&mut salon).await;

    assert!(large.oversized && large.retained && large.payload.is_empty(), "{large:?}");
    assert!(!small.oversized && small.retained && small.payload == "20", "{small:?}");
    assert_eq!(*broker.link().borrow(), Link::Up(1));
}

#[tokio::test]
async fn mosquitto_gets_the_last_messages_and_publishes_the_will_when_the_last_clone_goes() {
    let server = Mosquitto::on_loopback(Some(("ada", "right"))).unwrap();
    let wrong = Broker::connect(Login { password: Some("wrong".into()), ..Login::at(&server) }, "test", None);
    let reason = wait_for_error(&wrong).await;
    assert!(reason.contains("refuses the login") && !reason.contains("wrong"), "{reason}");

    let watcher = Broker::connect(Login::at(&server), "test", None);
    let mut messages = watcher.subscribe("state");
    watcher.deliver("ready", "", false).await.unwrap();

    let will = Will { topic: "state".into(), payload: "gone".into(), retain: false };
    let clone = Broker::connect(Login::at(&server), "test", Some(will)).clone();
    clone.deliver("state", "here", false).await.unwrap();
    clone.publish("state", "leaving", false).unwrap();

    drop(clone);
    for expected in ["here", "leaving", "gone"] {
        assert_eq!(next(&mut messages).await.payload, expected);
    }
    assert_eq!(*watcher.link().borrow(), Link::Up(1), "one name, two connections");
}

#[tokio::test]
async fn a_broker_that_falls_silent_has_confirmed_nothing_and_is_left() {
    let (listener, login) = listen(false).await;
    let broker = Broker::connect(login, "test", None);
    let (mut stream, _) = listener.accept().await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), 0x10, "CONNECT");
    stream.write_all(&[0x20, 2, 0, 0]).await.unwrap();

    assert_eq!(broker.deliver("plug", "on", false).await, Err(PublishError::Silent));
    assert!(wait_for_error(&broker).await.contains("can't be reached"));
}

#[tokio::test]
async fn a_certificate_that_nobody_vouches_for_is_refused_in_words() {
    let own = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let config =
        rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key)
            .unwrap();

    let (listener, login) = listen(true).await;
    let broker = Broker::connect(login, "test", None);
    let (stream, _) = listener.accept().await.unwrap();
    assert!(TlsAcceptor::from(Arc::new(config)).accept(stream).await.is_err());
    assert!(wait_for_error(&broker).await.contains("has a certificate that"));
}

/// The machine's authorities come from the environment, so this test runs itself again as the client.
#[tokio::test]
async fn mosquitto_with_a_trusted_certificate_carries_login_messages_and_will() {
    const LOGIN: &str = "THERMIDOR_TEST_MQTT_LOGIN";
    if let Ok(login) = std::env::var(LOGIN) {
        return run_client(serde_json::from_str(&login).unwrap()).await;
    }

    let mut server = Mosquitto::on_loopback(Some(("ada", "right"))).unwrap();
    let own = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    server.encrypt(&own.cert.pem(), &own.signing_key.serialize_pem()).unwrap();
    let authority = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(authority.path(), own.cert.pem()).unwrap();

    let name = "mqtt::tests::mosquitto_with_a_trusted_certificate_carries_login_messages_and_will";
    let client = std::process::Command::new(std::env::current_exe().unwrap())
        .args([name, "--exact"])
        .env(LOGIN, serde_json::to_string(&Login { tls: true, ..Login::at(&server) }).unwrap())
        .env("SSL_CERT_FILE", authority.path())
        .env_remove("SSL_CERT_DIR")
        .output()
        .unwrap();

    let output = String::from_utf8_lossy(&client.stdout);
    assert!(client.status.success() && output.contains("1 passed"), "{output}");
}

async fn run_client(login: Login) {
    let watcher = Broker::connect(login.clone(), "test", None);
    let mut messages = watcher.subscribe("state");
    watcher.deliver("ready", "", false).await.unwrap();

    let will = Will { topic: "state".into(), payload: "gone".into(), retain: false };
    let speaker = Broker::connect(login, "test", Some(will));
    // This message takes many TLS records.
    let long = "x".repeat(200_000);
    speaker.deliver("state", &long, false).await.unwrap();
    drop(speaker);

    assert_eq!(next(&mut messages).await.payload.len(), long.len());
    assert_eq!(next(&mut messages).await.payload, "gone");
}

#[tokio::test]
async fn mosquitto_publishes_no_will_that_was_revoked() {
    let server = Mosquitto::on_loopback(Some(("ada", "right"))).unwrap();
    let watcher = Broker::connect(Login::at(&server), "test", None);
    let mut messages = watcher.subscribe("state");
    watcher.deliver("ready", "", false).await.unwrap();
    let will = Will { topic: "state".into(), payload: "gone".into(), retain: true };
    let speaker = Broker::connect(Login::at(&server), "test", Some(will));
    speaker.deliver("state", "here", false).await.unwrap();

    let mut link = speaker.link();
    speaker.revoke_will();
    drop(speaker);
    // The session ends once the broker has closed the connection.
    while link.changed().await.is_ok() {}
    watcher.deliver("state", "later", false).await.unwrap();
    for expected in ["here", "later"] {
        assert_eq!(next(&mut messages).await.payload, expected);
    }
}
