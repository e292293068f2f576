//! What an account may send: its limit of recipients, and nothing with a password that it has lost.

use super::people::{shell, until};
use crate::engine::mail_fixture::{
    Sender, TestCertificate, account, certs, config_folder, header, household, log, serve, start,
};
use crate::engine::{TestEngine, name};
use std::net::{IpAddr, SocketAddr};
use thermidor_model::mail::send_limit::LimitRefusal;
use thermidor_services::recipe::mail::{PeopleConfig, refusal_file, write_config};

/// For AUTH PLAIN: Marie@example.org with `sesame`, marie with `another`, and paul with `open it`.
const MARIE: &str = "AE1hcmllQGV4YW1wbGUub3JnAHNlc2FtZQ==";
const MARIE_LATER: &str = "AG1hcmllAGFub3RoZXI=";
const PAUL: &str = "AHBhdWwAb3BlbiBpdA==";
const CLIENT: [u8; 4] = [192, 0, 2, 7];

const ACCEPTED: &str = "250 2.0.0";
const LATER: &str = "421 4.7.1";
const TOO_MANY: &str = "554 5.7.1";
const OUTDATED: &str = "421 4.7.0";

/// The files of a relay for all mail to other domains.
pub fn relay_files(at: SocketAddr) -> [(String, String); 3] {
    let hop = format!("[{}]:{}", at.ip(), at.port());
    let relays = format!("relay-1 all {hop} relay-1:{hop}\n");
    [("sending", "on\n"), ("relays", relays.as_str()), ("relay-transport", "")]
        .map(|(file, text)| (file.to_owned(), text.to_owned()))
}

/// A relay at a closed port of the container, so that mail to other domains stays in the queue.
pub fn closed_relay() -> [(String, String); 3] {
    relay_files(([127, 0, 0, 1], 9).into())
}

async fn log_in(ip: IpAddr, certs: &TestCertificate, login: &str) -> Sender {
    Sender::submit(SocketAddr::new(ip, 10465), Some(&header(CLIENT)), certs, login).await.unwrap()
}

/// Begins a message to Paul, to an unknown name, and to so many in another domain.
async fn begin(sender: &mut Sender, others: usize) {
    let others = (0..others).map(|number| (format!("RCPT TO:<{number}@elsewhere.example>"), "250"));
    let own = [
        ("MAIL FROM:<a@home>", "250"),
        ("RCPT TO:<paul@example.org>", "250"),
        ("RCPT TO:<x@example.org>", "550"),
    ];
    let own = own.map(|(line, code)| (line.to_owned(), code));

    for (line, code) in own.into_iter().chain(others).chain([("DATA".to_owned(), "354")]) {
        let response = sender.send(&line).await.unwrap();
        assert!(response.starts_with(code), "{line}: {response}");
    }
}

/// Ends the message, and returns the two codes of the response.
async fn end(sender: &mut Sender) -> String {
    sender.send("From: root\r\nSubject: scan\r\n\r\nA page.\r\n.").await.unwrap()[..ACCEPTED.len()].to_owned()
}

async fn send(sender: &mut Sender, others: usize) -> String {
    begin(sender, others).await;
    end(sender).await
}

#[tokio::test]
async fn an_account_sends_up_to_its_limit_and_only_with_its_present_password() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let volume = fixture.folder("volume");
    let people =
        PeopleConfig { send_limit: 5, send_limits: [("paul".to_owned(), 0)].into(), ..Default::default() };
    let mut config = household(&certs);
    config.files.extend(people.files().unwrap().into_iter().chain(closed_relay()));
    let ip = serve(&fixture, &config).await;

    // Each of these messages fits by itself, but only two of them do together.
    let mut sessions = Vec::new();
    for _ in 0..3 {
        let mut sender = log_in(ip, &certs, MARIE).await;
        begin(&mut sender, 2).await;
        sessions.push(sender);
    }

    let mut codes = futures::future::join_all(sessions.iter_mut().map(end)).await;
    codes.sort();
    assert_eq!(codes, [ACCEPTED, ACCEPTED, LATER]);
    let recorded = std::fs::read_to_string(volume.join(refusal_file("marie"))).unwrap();
    let refusal = LimitRefusal::read("marie", &recorded).unwrap();
    assert_eq!((refusal.limit, refusal.client), (5, Some(CLIENT.into())));

    // The count survives a kill.
    fixture.engine.kill(&name("mail")).await.unwrap();
    let ip = start(&fixture, 2).await;
    let mut marie = log_in(ip, &certs, MARIE).await;
    let mut paul = log_in(ip, &certs, PAUL).await;
    for (others, code) in [(2, LATER), (6, TOO_MANY), (1, ACCEPTED), (1, LATER), (0, ACCEPTED)] {
        assert_eq!(send(&mut log_in(ip, &certs, MARIE).await, others).await, code, "to {others}");
    }
    assert_eq!(send(&mut paul, 6).await, ACCEPTED);
    assert_eq!(shell(&fixture, "postqueue -j | grep -o '@elsewhere.example\"' | wc -l").await.trim(), "11");
    assert_eq!(
        std::fs::read_to_string(volume.join(refusal_file("marie"))).unwrap(),
        recorded,
        "once an hour"
    );

    shell(&fixture, "echo \"$((EPOCHSECONDS - 3600)) 5\" > /srv/mail/people/sent-marie").await;
    assert_eq!(send(&mut marie, 5).await, ACCEPTED, "an hour later");

    // A new password ends Marie's open sessions.
    let mut idle = log_in(ip, &certs, MARIE).await;
    begin(&mut marie, 0).await;
    config.accounts.insert("marie".into(), account("another", &[]));
    write_config(&config_folder(&fixture), &config).unwrap();
    until(&fixture, "the password is taken", async || log(&fixture).await.contains("took configuration"))
        .await;

    assert_eq!(end(&mut marie).await, OUTDATED);
    idle.send("MAIL FROM:<a@home>").await.unwrap();
    assert!(idle.send("RCPT TO:<paul@example.org>").await.unwrap().starts_with(OUTDATED));
    assert!(marie.send("NOOP").await.is_err() && idle.send("NOOP").await.is_err(), "both are closed");
    assert_eq!(send(&mut paul, 0).await, ACCEPTED, "another account's session stays");
    assert_eq!(send(&mut log_in(ip, &certs, MARIE_LATER).await, 0).await, ACCEPTED);
}

#[tokio::test]
async fn a_sieve_script_forwards_up_to_the_limit_and_the_rest_later() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let volume = fixture.folder("volume");
    let mut config = household(&certs);
    let people = PeopleConfig { send_limit: 2, ..Default::default() };
    config.files.extend(people.files().unwrap().into_iter().chain(closed_relay()));
    let ip = serve(&fixture, &config).await;

    let mut stranger = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    stranger.send("EHLO client.example").await.unwrap();
    let is_queued = async |wanted: &str| {
        let count = "postqueue -j | grep -oE '\"address\": \"[a-z]+' | cut -d'\"' -f4 | sort | xargs";
        until(&fixture, wanted, async || shell(&fixture, count).await.trim() == wanted).await;
    };

    for (account, script) in [("marie", "redirect"), ("paul", "require \"copy\"; redirect :copy")] {
        let put =
            format!("echo '{script} \"far@elsewhere.example\";' | doveadm sieve put -u {account} -a all");
        shell(&fixture, &put).await;
        // A bounce names no account that could be charged.
        for _ in 0..3 {
            for line in ["MAIL FROM:<>", &format!("RCPT TO:<{account}@example.org>"), "DATA"] {
                assert!(stranger.send(line).await.unwrap().starts_with(['2', '3']), "{line}");
            }
            assert_eq!(end(&mut stranger).await, ACCEPTED);
        }

        let refusal = volume.join(refusal_file(account));
        until(&fixture, "the refusal is noted", async || refusal.exists()).await;
        let recorded = std::fs::read_to_string(refusal).unwrap();
        assert_eq!(LimitRefusal::read(account, &recorded).unwrap().client, None);
    }

    is_queued("far far far far").await;
    let queue = "/usr/share/thermidor/features/relay/queue";
    let waiting =
        format!("{queue} list | grep -o '[a-z]* has reached its send_limit' | cut -d' ' -f1 | xargs");
    until(&fixture, "both wait", async || shell(&fixture, &waiting).await.trim() == "marie paul").await;
    shell(&fixture, &format!("{queue} retry")).await;
    assert_eq!(shell(&fixture, &waiting).await.trim(), "marie paul", "the hour is not over");

    // Paul's is removed. Marie's outlasts a kill, and leaves by itself when the hour is over.
    shell(&fixture, &format!("{queue} remove $({queue} list | grep 'paul has reached' | cut -d'\"' -f4)"))
        .await;
    fixture.engine.kill(&name("mail")).await.unwrap();
    for account in ["marie", "paul"] {
        std::fs::write(volume.join(format!("people/sieve-{account}")), "1 2\n").unwrap();
    }

    let ip = start(&fixture, 2).await;
    is_queued("far far far far far").await;
    until(&fixture, "none waits", async || shell(&fixture, &waiting).await.trim().is_empty()).await;
    assert_eq!(send(&mut log_in(ip, &certs, MARIE).await, 2).await, ACCEPTED, "her own count is untouched");
}

#[tokio::test]
async fn only_submitted_mail_gets_a_date_and_a_message_id() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;
    assert_eq!(send(&mut log_in(ip, &certs, MARIE).await, 0).await, ACCEPTED);

    let mut stranger = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(stranger.recipient("marie@example.org").await.starts_with("250"));
    assert!(stranger.send("DATA").await.unwrap().starts_with("354"));
    assert_eq!(end(&mut stranger).await, ACCEPTED);

    for (account, wanted) in [("paul", "Date: From: root Message-Id:"), ("marie", "From: root")] {
        let found = format!(
            "cat /srv/mail/boxes/{account}/Maildir/new/* 2>/dev/null | grep -oE '^(Date:|From: .*|Message-Id:)' | sort | xargs"
        );
        until(&fixture, wanted, async || shell(&fixture, &found).await.trim() == wanted).await;
    }
}

#[tokio::test]
async fn a_client_waits_until_dovecot_listens_and_needs_no_socket_that_a_reload_removes() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let ip = serve(&fixture, &household(&certs)).await;

    let hide = "cd /run/dovecot; until [ -e master.pid ]; do sleep 0.1; done; rm auth-client && mv master.pid master.late";
    shell(&fixture, hide).await;

    let late = async {
        let sender = log_in(ip, &certs, MARIE).await;
        assert_eq!(
            shell(&fixture, "ls /run/dovecot | grep -c master.late || true").await.trim(),
            "0",
            "it did not wait"
        );
        sender
    };
    let listen = shell(&fixture, "cd /run/dovecot && sleep 2 && mv master.late master.pid");
    let (mut sender, _) = tokio::join!(late, listen);
    assert_eq!(send(&mut sender, 0).await, ACCEPTED);
}
