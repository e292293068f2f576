//! What an account may send: its limit of recipients, and nothing with a password that it has lost.

use super::people::{shell, until};
use crate::engine::mail_fixture::{
    Sender, TestCertificate, account, config_folder, header, household, log, paper, serve, start,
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

const TAKEN: &str = "250 2.0.0";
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

async fn log_in(ip: IpAddr, paper: &TestCertificate, login: &str) -> Sender {
    Sender::submit(SocketAddr::new(ip, 10465), Some(&header(CLIENT)), paper, login).await.unwrap()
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
        let answer = sender.send(&line).await.unwrap();
        assert!(answer.starts_with(code), "{line}: {answer}");
    }
}

/// Returns the two codes of the answer.
async fn end(sender: &mut Sender) -> String {
    sender.send("From: root\r\nSubject: scan\r\n\r\nA page.\r\n.").await.unwrap()[..TAKEN.len()].to_owned()
}

async fn send(sender: &mut Sender, others: usize) -> String {
    begin(sender, others).await;
    end(sender).await
}

#[tokio::test]
async fn an_account_sends_up_to_its_limit_and_only_with_its_present_password() {
    let stage = TestEngine::set().await;
    let paper = paper();
    let volume = stage.folder("volume");
    let people =
        PeopleConfig { send_limit: 5, send_limits: [("paul".to_owned(), 0)].into(), ..Default::default() };
    let mut config = household(&paper);
    config.files.extend(people.files().unwrap().into_iter().chain(closed_relay()));
    let ip = serve(&stage, &config).await;

    // Each of these messages fits by itself, but only two of them do together.
    let mut sessions = Vec::new();
    for _ in 0..3 {
        let mut sender = log_in(ip, &paper, MARIE).await;
        begin(&mut sender, 2).await;
        sessions.push(sender);
    }
    let mut codes = futures::future::join_all(sessions.iter_mut().map(end)).await;
    codes.sort();
    assert_eq!(codes, [TAKEN, TAKEN, LATER]);
    let noted = std::fs::read_to_string(volume.join(refusal_file("marie"))).unwrap();
    let refusal = LimitRefusal::read("marie", &noted).unwrap();
    assert_eq!((refusal.limit, refusal.client), (5, Some(CLIENT.into())));

    stage.engine.kill(&name("mail")).await.unwrap();
    let ip = start(&stage, 2).await;
    let mut marie = log_in(ip, &paper, MARIE).await;
    let mut paul = log_in(ip, &paper, PAUL).await;
    for (others, code) in [(2, LATER), (6, TOO_MANY), (1, TAKEN), (1, LATER), (0, TAKEN)] {
        assert_eq!(send(&mut log_in(ip, &paper, MARIE).await, others).await, code, "to {others}");
    }
    assert_eq!(send(&mut paul, 6).await, TAKEN);
    assert_eq!(shell(&stage, "postqueue -j | grep -o '@elsewhere.example\"' | wc -l").await.trim(), "11");
    assert_eq!(std::fs::read_to_string(volume.join(refusal_file("marie"))).unwrap(), noted, "once an hour");
    shell(&stage, "echo \"$((EPOCHSECONDS - 3600)) 5\" > /srv/mail/people/sent-marie").await;
    assert_eq!(send(&mut marie, 5).await, TAKEN, "an hour later");

    let mut idle = log_in(ip, &paper, MARIE).await;
    begin(&mut marie, 0).await;
    config.accounts.insert("marie".into(), account("another", &[]));
    write_config(&config_folder(&stage), &config).unwrap();
    until(&stage, "the password is taken", async || log(&stage).await.contains("took configuration")).await;
    assert_eq!(end(&mut marie).await, OUTDATED);
    idle.send("MAIL FROM:<a@home>").await.unwrap();
    assert!(idle.send("RCPT TO:<paul@example.org>").await.unwrap().starts_with(OUTDATED));
    assert!(marie.send("NOOP").await.is_err() && idle.send("NOOP").await.is_err(), "both are closed");
    assert_eq!(send(&mut paul, 0).await, TAKEN, "another account's session stays");
    assert_eq!(send(&mut log_in(ip, &paper, MARIE_LATER).await, 0).await, TAKEN);
}

#[tokio::test]
async fn a_sieve_script_forwards_up_to_the_limit_and_the_rest_later() {
    let stage = TestEngine::set().await;
    let paper = paper();
    let volume = stage.folder("volume");
    let mut config = household(&paper);
    let people = PeopleConfig { send_limit: 2, ..Default::default() };
    config.files.extend(people.files().unwrap().into_iter().chain(closed_relay()));
    let ip = serve(&stage, &config).await;
    let mut stranger = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    stranger.send("EHLO client.example").await.unwrap();
    let is_queued = async |wanted: &str| {
        let count = "postqueue -j | grep -oE '\"address\": \"[a-z]+' | cut -d'\"' -f4 | sort | xargs";
        until(&stage, wanted, async || shell(&stage, count).await.trim() == wanted).await;
    };
    for (account, script) in [("marie", "redirect"), ("paul", "require \"copy\"; redirect :copy")] {
        let put =
            format!("echo '{script} \"far@elsewhere.example\";' | doveadm sieve put -u {account} -a all");
        shell(&stage, &put).await;
        // A bounce names no account that could be charged.
        for _ in 0..3 {
            for line in ["MAIL FROM:<>", &format!("RCPT TO:<{account}@example.org>"), "DATA"] {
                assert!(stranger.send(line).await.unwrap().starts_with(['2', '3']), "{line}");
            }
            assert_eq!(end(&mut stranger).await, TAKEN);
        }
        let refusal = volume.join(refusal_file(account));
        until(&stage, "the refusal is noted", async || refusal.exists()).await;
        let noted = std::fs::read_to_string(refusal).unwrap();
        assert_eq!(LimitRefusal::read(account, &noted).unwrap().client, None);
    }
    is_queued("far far far far").await;
    let queue = "/usr/share/thermidor/features/relay/queue";
    let waiting =
        format!("{queue} list | grep -o '[a-z]* has reached its send_limit' | cut -d' ' -f1 | xargs");
    until(&stage, "both wait", async || shell(&stage, &waiting).await.trim() == "marie paul").await;
    shell(&stage, &format!("{queue} retry")).await;
    assert_eq!(shell(&stage, &waiting).await.trim(), "marie paul", "the hour is not over");

    // Paul's is removed. Marie's outlasts a kill, and leaves by itself when the hour is over.
    shell(&stage, &format!("{queue} remove $({queue} list | grep 'paul has reached' | cut -d'\"' -f4)"))
        .await;
    stage.engine.kill(&name("mail")).await.unwrap();
    for account in ["marie", "paul"] {
        std::fs::write(volume.join(format!("people/sieve-{account}")), "1 2\n").unwrap();
    }
    let ip = start(&stage, 2).await;
    is_queued("far far far far far").await;
    until(&stage, "none waits", async || shell(&stage, &waiting).await.trim().is_empty()).await;
    assert_eq!(send(&mut log_in(ip, &paper, MARIE).await, 2).await, TAKEN, "her own count is untouched");
}

#[tokio::test]
async fn only_submitted_mail_gets_a_date_and_a_message_id() {
    let stage = TestEngine::set().await;
    let paper = paper();
    let ip = serve(&stage, &household(&paper)).await;
    assert_eq!(send(&mut log_in(ip, &paper, MARIE).await, 0).await, TAKEN);
    let mut stranger = Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap();
    assert!(stranger.recipient("marie@example.org").await.starts_with("250"));
    assert!(stranger.send("DATA").await.unwrap().starts_with("354"));
    assert_eq!(end(&mut stranger).await, TAKEN);
    for (account, wanted) in [("paul", "Date: From: root Message-Id:"), ("marie", "From: root")] {
        let found = format!(
            "cat /srv/mail/boxes/{account}/Maildir/new/* 2>/dev/null | grep -oE '^(Date:|From: .*|Message-Id:)' | sort | xargs"
        );
        until(&stage, wanted, async || shell(&stage, &found).await.trim() == wanted).await;
    }
}

#[tokio::test]
async fn a_client_waits_until_dovecot_listens_and_needs_no_socket_that_a_reload_removes() {
    let stage = TestEngine::set().await;
    let paper = paper();
    let ip = serve(&stage, &household(&paper)).await;
    let hide = "cd /run/dovecot; until [ -e master.pid ]; do sleep 0.1; done; rm auth-client && mv master.pid master.late";
    shell(&stage, hide).await;
    let late = async {
        let sender = log_in(ip, &paper, MARIE).await;
        assert_eq!(
            shell(&stage, "ls /run/dovecot | grep -c master.late || true").await.trim(),
            "0",
            "it did not wait"
        );
        sender
    };
    let listen = shell(&stage, "cd /run/dovecot && sleep 2 && mv master.late master.pid");
    let (mut sender, _) = tokio::join!(late, listen);
    assert_eq!(send(&mut sender, 0).await, TAKEN);
}
