//! Addresses, quotas, filters and passwords of the household.

use crate::engine::mail_fixture::{
    Sender, certs, config_folder, header, household, inbox, inbox_at, log, messages_on_disk, responses,
    serve, wait_for_message,
};
use crate::engine::{TIMEOUT, TestEngine, name};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use thermidor_services::recipe::mail::{
    ImportClient, MailConfig, PeopleConfig, config_name, hash_password, write_config,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

fn people() -> PeopleConfig {
    let to = |address: &str, accounts: &[&str]| {
        (address.to_owned(), accounts.iter().map(|a| (*a).to_owned()).collect::<BTreeSet<_>>())
    };
    PeopleConfig {
        domain: "example.org".into(),
        other_domains: ["example.net".to_owned()].into(),
        recipients: [
            to("@example.net", &["marie"]),
            to("family@example.org", &["marie", "paul"]),
            to("office@example.net", &["paul"]),
        ]
        .into(),
        app_passwords: ["phone", "tablet"]
            .map(|password| ("marie".to_owned(), hash_password(password).unwrap()))
            .into(),
        import_hash: Some(hash_password("master").unwrap()),
        import_clients: vec![ImportClient::Host, ImportClient::Radiator([192, 0, 2, 2].into())],
        quotas: [("paul".to_owned(), 100_000)].into(),
        managesieve: true,
        ..PeopleConfig::default()
    }
}

async fn smtp(ip: IpAddr) -> Sender {
    Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap()
}

async fn deliver(ip: IpAddr, to: &str, id: &str, lines: usize) {
    let mut sender = smtp(ip).await;
    let response = sender.recipient(to).await;
    assert!(response.starts_with("250"), "{to}: {response}");

    assert!(sender.send("DATA").await.unwrap().starts_with("354"));
    let body = format!("{}\r\n", "x".repeat(98)).repeat(lines);
    let text = format!("From: someone@elsewhere.example\r\nTo: {to}\r\nMessage-ID: {id}\r\n\r\n{body}.");
    assert!(sender.send(&text).await.unwrap().starts_with("250"));
}

pub async fn shell(fixture: &TestEngine, line: &str) -> String {
    let command = ["bash", "-c", line].map(String::from).to_vec();
    fixture.engine.run_tool(&name("mail"), command, TIMEOUT).await.unwrap()
}

pub async fn until(fixture: &TestEngine, what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !condition().await {
        assert!(begun.elapsed() < TIMEOUT, "never: {what}\n{}", log(fixture).await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn addresses_quotas_and_filters_work_together() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &MailConfig { files: people().files().unwrap(), ..household(&certs) }).await;

    let mut marie = inbox(ip, &certs, "marie", "tablet").await.unwrap();
    let mut paul = inbox(ip, &certs, "paul*thermidor-import", "master").await.unwrap();
    let special = responses(&mut marie, r#"LIST (SPECIAL-USE SUBSCRIBED) "" Archive"#).await.concat();
    assert!(special.contains(r"\Archive"), "{special}");

    // The second client is a router that hides outside clients behind its own address.
    for (client, is_admitted) in [([192, 0, 2, 2], true), ([192, 0, 2, 1], false)] {
        let ingress = SocketAddr::new(ip, 10993);
        let from = header(client);
        let login = inbox_at(ingress, Some(&from), &certs, "paul*thermidor-import", "master").await;
        assert_eq!(login.is_ok(), is_admitted, "{client:?}");
    }

    let paused = shell(&fixture, "doveadm penalty").await;
    assert!(
        paused.contains("192.0.2.1 ") && paused.lines().filter(|line| line.contains('.')).count() == 1,
        "only the client must wait: {paused}"
    );

    deliver(ip, "anybody@example.net", "<caught@test>", 1).await;
    wait_for_message(&mut marie, "<caught@test>").await;
    assert!(smtp(ip).await.recipient("anybody@example.org").await.starts_with("550"));
    assert!(smtp(ip).await.recipient("marie+é@example.org").await.starts_with("553"));

    // Paul may send from his own and from shared addresses, but not from one that only the catch-all takes.
    let mut sender =
        Sender::submit(SocketAddr::new(ip, 465), None, &certs, "AHBhdWwAb3BlbiBpdA==").await.unwrap();
    for (from, code) in
        [("office@example.net", "250"), ("family@example.org", "250"), ("x@example.net", "553")]
    {
        sender.send(&format!("MAIL FROM:<{from}>")).await.unwrap();
        let response = sender.send("RCPT TO:<marie@example.org>").await.unwrap();
        assert!(response.starts_with(code), "{from}: {response}");
        sender.send("RSET").await.unwrap();
    }

    // The second message is larger than the whole quota, and was accepted while there was room.
    for (id, lines, warning) in [("<most@test>", 850, "80% full"), ("<over@test>", 2000, "is full")] {
        deliver(ip, "office+bills@example.net", id, lines).await;
        until(&fixture, warning, async || {
            paul.run_command("NOOP").await.unwrap();
            !paul.search("Subject", warning).await.unwrap().is_empty()
        })
        .await;
        wait_for_message(&mut paul, id).await;
    }

    for to in ["paul@example.org", "Office+x@example.net"] {
        let response = smtp(ip).await.recipient(to).await;
        assert!(response.starts_with("452 4.2.2"), "{to}: {response}");
    }

    deliver(ip, "family@example.org", "<both@test>", 1).await;
    wait_for_message(&mut marie, "<both@test>").await;
    wait_for_message(&mut paul, "<both@test>").await;

    let mut sieve = BufReader::new(TcpStream::connect((ip, 14190)).await.unwrap());
    sieve.write_all(&header([192, 0, 2, 7])).await.unwrap();
    let mut greeting = String::new();
    tokio::time::timeout(TIMEOUT, sieve.read_line(&mut greeting)).await.unwrap().unwrap();
    assert!(greeting.contains("IMPLEMENTATION"), "{greeting}");

    // Reply and copy go to Paul, so that nothing leaves the container.
    let script = r#"require ["vacation", "copy"]; vacation "away"; redirect :copy "paul@example.org";"#;
    shell(&fixture, &format!("echo '{script}' | doveadm sieve put -u marie -a away")).await;
    let text =
        "From: office@example.net\r\nTo: contact@example.org\r\nMessage-ID: <away@test>\r\n\r\nhello\r\n.";
    for line in ["MAIL FROM:<office@example.net>", "RCPT TO:<contact@example.org>", "DATA", text] {
        let response = sender.send(line).await.unwrap();
        assert!(response.starts_with(['2', '3']), "{line}: {response}");
    }

    wait_for_message(&mut marie, "<away@test>").await;
    until(&fixture, "Paul has the reply", async || {
        paul.run_command("NOOP").await.unwrap();
        !paul.search("In-Reply-To", "<away@test>").await.unwrap().is_empty()
    })
    .await;
    wait_for_message(&mut paul, "<away@test>").await;
}

#[tokio::test]
async fn sieve_opens_its_port_while_mail_runs_and_a_reopened_mailbox_forwards_nothing() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let mut config = household(&certs);
    let ip = serve(&fixture, &config).await;

    let apply_config = async |config: &MailConfig| {
        write_config(&config_folder(&fixture), config).unwrap();
        let wanted = config_name(config).unwrap();
        until(&fixture, &wanted, async || {
            shell(&fixture, "ls /run/thermidor | grep ^v-").await.trim() == wanted
        })
        .await;
    };

    shell(&fixture, r#"echo 'redirect "marie@example.org";' | doveadm sieve put -u paul -a away"#).await;

    config.files = PeopleConfig { managesieve: true, ..PeopleConfig::default() }.files().unwrap();
    let paul = config.accounts.remove("paul").unwrap();
    apply_config(&config).await;

    let mut sieve = BufReader::new(TcpStream::connect((ip, 14190)).await.unwrap());
    sieve.write_all(&header([192, 0, 2, 7])).await.unwrap();
    let mut greeting = String::new();
    tokio::time::timeout(TIMEOUT, sieve.read_line(&mut greeting)).await.unwrap().unwrap();
    assert!(greeting.contains("IMPLEMENTATION"), "{greeting}");

    config.accounts.insert("paul".into(), paul);
    apply_config(&config).await;
    deliver(ip, "paul@example.org", "<new@test>", 1).await;
    wait_for_message(&mut inbox(ip, &certs, "paul", "open it").await.unwrap(), "<new@test>").await;
    assert_eq!(
        shell(&fixture, "doveadm sieve list -u paul").await.trim(),
        "away",
        "it is kept, but not active"
    );
}

#[tokio::test]
async fn what_is_removed_loses_its_sessions_but_no_accepted_mail() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let mut config = MailConfig { files: people().files().unwrap(), ..household(&certs) };
    let ip = serve(&fixture, &config).await;

    let mut phone = inbox(ip, &certs, "marie", "phone").await.unwrap();
    shell(&fixture, "mv /run/dovecot/lmtp /run/dovecot/away").await;
    deliver(ip, "office@example.net", "<waiting@test>", 1).await;
    until(&fixture, "it is deferred", async || shell(&fixture, "postqueue -j").await.contains("deferred"))
        .await;

    // Paul, the extra addresses, one app password and the import clients are removed.
    let mut fewer = people();
    fewer.recipients.clear();
    fewer.app_passwords.remove(0);
    fewer.import_clients.clear();
    config.files = fewer.files().unwrap();
    config.accounts.remove("paul");
    write_config(&config_folder(&fixture), &config).unwrap();

    until(&fixture, "the session ends", async || phone.run_command("NOOP").await.is_err()).await;
    // Dovecot has read its settings again, since a file of app passwords is gone, and has made the socket anew.
    until(&fixture, "it is in the mailbox that Paul has left", async || {
        shell(&fixture, "postqueue -f").await;
        messages_on_disk(&fixture.folder("volume"), "paul") == 1
    })
    .await;

    inbox(ip, &certs, "marie", "tablet").await.unwrap();
    let (phone, import) = tokio::join!(
        inbox(ip, &certs, "marie", "phone"),
        inbox(ip, &certs, "marie*thermidor-import", "master")
    );
    assert!(phone.is_err() && import.is_err());
}
