//! Postfix sends to the domains of `other_servers.py`, which have MTA-STS, DANE, both or neither.

use super::people::{shell, until};
use crate::engine::AsService as _;
use crate::engine::mail_fixture::{Sender, certs, config_folder, household, log, plan, start};
use crate::engine::{TIMEOUT, TestEngine, name, script};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{BindMount, ContainerSpec};
use thermidor_services::recipe::mail::{mail_image, write_config};

const DELIVERED: &str = "delivered";
const UNVERIFIED: &str = "Server certificate not verified";
const NO_SERVER: &str = "server unavailable or unable to receive mail";

fn mount(host: &Path, path: &str) -> BindMount {
    BindMount {
        host: host.into(),
        subpath: None,
        path: path.into(),
        read_only: false,
        mountpoint: None,
        seed: false,
    }
}

/// Starts the other servers, and then mail with their resolver and their certificate authority.
async fn serve_beside_others(fixture: &TestEngine) -> IpAddr {
    let shared = fixture.folder("shared");
    let others = ContainerSpec {
        image: mail_image(),
        entrypoint: Some(vec!["python3".into(), "-c".into()]),
        command: Some(vec![include_str!("other_servers.py").into()]),
        mounts: vec![mount(&shared, "/shared")],
        stop_grace_s: 0,
        ..script("others", "")
    };
    assert_eq!(fixture.engine.prepare_service(&others).await, Readiness::Ready);
    fixture.engine.start_service(&name("others"), 1).await.unwrap();

    let begun = Instant::now();
    while !shared.join("resolv.conf").exists() {
        assert!(begun.elapsed() < TIMEOUT, "the other servers never listen");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    write_config(&config_folder(fixture), &household(&certs())).unwrap();
    let mut mail = plan(fixture);
    mail.mounts.extend([
        mount(&shared, "/shared"),
        mount(&shared.join("certs"), "/etc/ssl/certs"),
        mount(&shared.join("resolv.conf"), "/etc/resolv.conf"),
    ]);
    assert_eq!(fixture.engine.prepare_service(&mail).await, Readiness::Ready);
    start(fixture, 1).await
}

async fn expect_outcomes(fixture: &TestEngine, resolver: &str, outcomes: &[(&str, &str)]) {
    let domains = outcomes.iter().map(|(domain, _)| format!("{domain}.test"));
    let command = ["bash", "-c", include_str!("send-to"), "send-to", resolver].map(String::from);
    let output =
        fixture.engine.run_tool(&name("mail"), command.into_iter().chain(domains).collect(), TIMEOUT).await;
    let wanted: Vec<_> =
        outcomes.iter().map(|(domain, outcome)| format!("{domain}.test: {outcome}")).collect();
    assert_eq!(output.unwrap().trim(), wanted.join("\n"), "{resolver}\n{}", log(fixture).await);
}

#[tokio::test]
async fn mail_waits_unless_the_server_is_the_one_that_mta_sts_or_dane_names() {
    let fixture = TestEngine::set_up().await;
    serve_beside_others(&fixture).await;

    let all = [
        ("plain", DELIVERED),
        ("sts-right", DELIVERED),
        ("sts-wildcard", DELIVERED),
        ("sts-wrong", UNVERIFIED),
        ("sts-self-signed", UNVERIFIED),
        ("sts-other-mx", NO_SERVER),
        ("sts-testing", DELIVERED),
        ("sts-invalid", DELIVERED),
        ("dane-right", DELIVERED),
        ("dane-wrong", UNVERIFIED),
        ("dane-wrong-sts-right", UNVERIFIED),
    ];
    expect_outcomes(&fixture, "validates", &all).await;

    let without_dane = [("dane-wrong", DELIVERED), ("sts-right", DELIVERED), ("sts-wrong", UNVERIFIED)];
    for resolver in ["does-not-validate", "rejects-edns"] {
        expect_outcomes(&fixture, resolver, &without_dane).await;
    }

    fixture.engine.kill(&name("mail")).await.unwrap();
    start(&fixture, 2).await;
    expect_outcomes(&fixture, "hides-policies", &[("sts-right", DELIVERED), ("sts-wrong", UNVERIFIED)]).await;
}

#[tokio::test]
async fn a_forward_that_the_other_server_refuses_comes_back_whole() {
    let fixture = TestEngine::set_up().await;
    let ip = serve_beside_others(&fixture).await;
    shell(&fixture, r#"echo 'redirect "unknown@plain.test";' | doveadm sieve put -u paul -a all"#).await;

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.recipient("paul@example.org").await.starts_with("250"));
    assert!(sender.send("DATA").await.unwrap().starts_with("354"));
    let text = format!("Subject: long\r\n\r\n{}the last line\r\n.", "a line\r\n".repeat(20_000));
    assert!(sender.send(&text).await.unwrap().starts_with("250"));

    let copies = "grep -rl 'the last line' /srv/mail/boxes/paul/Maildir/new 2> /dev/null | wc -l";
    until(&fixture, "Paul has it", async || shell(&fixture, copies).await.trim() == "1").await;
}
