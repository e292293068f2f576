//! Postfix sends to the domains of `other_servers.py`, which have MTA-STS, DANE, both or neither.

use super::people::{shell, until};
use crate::engine::mail_fixture::{Sender, config_folder, household, log, paper, plan, start};
use crate::engine::{PATIENCE, TestEngine, name, script};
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
async fn serve_beside_others(stage: &TestEngine) -> IpAddr {
    let shared = stage.folder("shared");
    let others = ContainerSpec {
        image: mail_image(),
        entrypoint: Some(vec!["python3".into(), "-c".into()]),
        command: Some(vec![include_str!("other_servers.py").into()]),
        mounts: vec![mount(&shared, "/shared")],
        stop_grace_s: 0,
        ..script("others", "")
    };
    assert_eq!(stage.engine.prepare(&others).await, Readiness::Ready);
    stage.engine.start(&name("others"), 1).await.unwrap();
    let begun = Instant::now();
    while !shared.join("resolv.conf").exists() {
        assert!(begun.elapsed() < PATIENCE, "the other servers never listen");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    write_config(&config_folder(stage), &household(&paper())).unwrap();
    let mut mail = plan(stage);
    mail.mounts.extend([
        mount(&shared, "/shared"),
        mount(&shared.join("certs"), "/etc/ssl/certs"),
        mount(&shared.join("resolv.conf"), "/etc/resolv.conf"),
    ]);
    assert_eq!(stage.engine.prepare(&mail).await, Readiness::Ready);
    start(stage, 1).await
}

async fn expect(stage: &TestEngine, resolver: &str, outcomes: &[(&str, &str)]) {
    let domains = outcomes.iter().map(|(domain, _)| format!("{domain}.test"));
    let command = ["bash", "-c", include_str!("send-to"), "send-to", resolver].map(String::from);
    let said =
        stage.engine.run_tool(&name("mail"), command.into_iter().chain(domains).collect(), PATIENCE).await;
    let wanted = Vec::from_iter(outcomes.iter().map(|(domain, outcome)| format!("{domain}.test: {outcome}")));
    assert_eq!(said.unwrap().trim(), wanted.join("\n"), "{resolver}\n{}", log(stage).await);
}

#[tokio::test]
async fn mail_waits_unless_the_server_is_the_one_that_mta_sts_or_dane_names() {
    let stage = TestEngine::set().await;
    serve_beside_others(&stage).await;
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
    expect(&stage, "validates", &all).await;

    let without_dane = [("dane-wrong", DELIVERED), ("sts-right", DELIVERED), ("sts-wrong", UNVERIFIED)];
    for resolver in ["does-not-validate", "rejects-edns"] {
        expect(&stage, resolver, &without_dane).await;
    }

    stage.engine.kill(&name("mail")).await.unwrap();
    start(&stage, 2).await;
    expect(&stage, "hides-policies", &[("sts-right", DELIVERED), ("sts-wrong", UNVERIFIED)]).await;
}

#[tokio::test]
async fn a_forward_that_the_other_server_refuses_comes_back_whole() {
    let stage = TestEngine::set().await;
    let ip = serve_beside_others(&stage).await;
    shell(&stage, r#"echo 'redirect "unknown@plain.test";' | doveadm sieve put -u paul -a all"#).await;

    let mut sender = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(sender.recipient("paul@example.org").await.starts_with("250"));
    assert!(sender.send("DATA").await.unwrap().starts_with("354"));
    let text = format!("Subject: long\r\n\r\n{}the last line\r\n.", "a line\r\n".repeat(20_000));
    assert!(sender.send(&text).await.unwrap().starts_with("250"));

    let copies = "grep -rl 'the last line' /srv/mail/boxes/paul/Maildir/new 2> /dev/null | wc -l";
    until(&stage, "Paul has it", async || shell(&stage, copies).await.trim() == "1").await;
}
