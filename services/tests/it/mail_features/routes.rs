//! Relays, and mail that is held for a friend.

use crate::engine::mail_fixture::{
    Sender, certs, config_folder, household, inbox, log, messages_on_disk, serve, wait_for_message,
};
use crate::engine::{TIMEOUT, TestEngine, name};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_model::mail::MailRecords;
use thermidor_model::mail::holding::HeldHome;
use thermidor_model::name::HomeName;
use thermidor_model::spec::{MailSpec, RelayLogin, RelaySpec, RelayUse, SecretName};
use thermidor_services::recipe::mail::write_config;
use thermidor_services::recipe::mail_routes::{ADDRESS_REFUSED, MailRoutes, RELAY_FAILS, hold_request};

const RELAY: &str = "/usr/share/thermidor/features/relay";

/// The program that feeds `seal` ends in the middle of a message, as Postfix does at a stop. Counts what is kept.
const CUT_OFF: &str = r#"cd /srv/mail/holding/for/maison
    { echo half; until test -e /tmp/gone; do sleep 0.1; done; } | {
      sh -c 'exec 3<&0; /usr/share/thermidor/features/holding/seal maison 1 a@b "" "" "" c@d <&3 2>&1 &
        until ls -A | grep -q "^[.]"; do sleep 0.1; done'
      touch /tmp/gone
    } | cat > /dev/null
    ls -A | wc -l"#;

/// Responses of other servers, each with whether a relay helps.
const DIRECT_RESPONSES: [(&str, bool); 10] = [
    (
        "4.4.1 host mx[192.0.2.1] refused to talk to me: 421 4.4.1 the gateway a got no connection to 192.0.2.1: no",
        true,
    ),
    (
        "4.4.1 host mx[192.0.2.1] refused to talk to me: 421 4.4.1 the gateway a has stopped answering: no",
        false,
    ),
    (
        "5.7.1 host x said: 550 5.7.1 Service unavailable, Client host [192.0.2.1] blocked using Spamhaus",
        true,
    ),
    ("5.7.25 host x said: 550-5.7.25 The IP address sending this message does not have a PTR record", true),
    ("5.7.511 host x said: 550 5.7.511 Access denied, banned sender[192.0.2.1]", true),
    ("4.0.0 host x refused to talk to me: 554 Nemesis ESMTP Service not available", true),
    ("4.4.1 connect to x[192.0.2.1]:25: Connection timed out", true),
    ("4.2.0 host x said: 450 4.2.0 Your IP is greylisted", false),
    ("5.1.1 host x said: 550 5.1.1 <blacklist@x.example>: User unknown", false),
    (
        "5.7.26 host x said: 550 5.7.26 This mail has been blocked because the sender is unauthenticated",
        false,
    ),
];

/// Responses of relays, each with whether the message waits.
const RELAY_RESPONSES: [(&str, bool); 4] = [
    ("5.7.1 host x said: 554 5.7.1 Relay access denied (in reply to RCPT TO command)", true),
    (
        "5.1.0 host x said: 550 5.1.0 Sender address rejected: User unknown (in reply to RCPT TO command)",
        true,
    ),
    ("5.0.0 host x said: 550 Unrouteable address (in reply to RCPT TO command)", false),
    (
        "5.1.1 host x said: 550 5.1.1 User unknown in relay recipient table (in reply to RCPT TO command)",
        false,
    ),
];

fn settings(domain: &str) -> MailSpec {
    MailSpec {
        domain: domain.into(),
        hostname: "localhost".into(),
        accounts: BTreeMap::new(),
        message_max_bytes: 1_000_000,
        certificate: None,
        probe_interval_s: 300,
        features: Box::default(),
    }
}

fn files(settings: &MailSpec, records: &MailRecords, secret: &str) -> BTreeMap<String, String> {
    MailRoutes { settings, records, is_friend: &|_| true, secret: &|_| Some(secret.to_owned()) }.files()
}

async fn shell(fixture: &TestEngine, line: &str) -> String {
    let command = ["sh", "-c", line].map(str::to_owned).to_vec();
    fixture.engine.run_tool(&name("mail"), command, TIMEOUT).await.unwrap()
}

async fn until(fixture: &TestEngine, line: &str) {
    let begun = Instant::now();
    while shell(fixture, &format!("if {line}; then echo yes; fi")).await != "yes" {
        assert!(begun.elapsed() < TIMEOUT, "never: {line}\n{}", log(fixture).await);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// One server is first the friend's, and then also the home's: it hands over to itself.
#[tokio::test(flavor = "multi_thread")]
async fn mail_waits_for_a_relay_and_held_mail_is_sealed_and_delivered_once() {
    let fixture = TestEngine::set_up().await;
    let certs = certs();
    let mut own = settings("alpes.example");
    own.features.relays.push(RelaySpec {
        host: "127.0.0.1".into(),
        port: 587,
        login: Some(RelayLogin { user: "marie".into(), password: SecretName("relay".into()) }),
        used_for: RelayUse::All,
        spf: None,
        root_pem: None,
    });

    let mut config = household(&certs);
    config.domain = own.domain.clone();
    config.hostname = own.hostname.clone();
    config.files = files(&own, &MailRecords::default(), "sesame");
    let ip = serve(&fixture, &config).await;

    // Nobody has signed that relay's certificate, so it does not get the password, which it would accept.
    shell(&fixture, &format!("{RELAY}/queue test marie@alpes.example a@big.example token")).await;
    until(&fixture, &format!("{RELAY}/queue list | grep -q '{RELAY_FAILS}Server certificate not'")).await;
    shell(&fixture, "postsuper -d ALL").await;

    for (response, helps) in DIRECT_RESPONSES {
        let status =
            shell(&fixture, &format!("postmap -q '{response}' pcre:{RELAY}/direct-status || true")).await;
        assert_eq!(
            status.starts_with('4') && status.contains(ADDRESS_REFUSED),
            helps,
            "{response}: {status}"
        );
    }
    for (response, waits) in RELAY_RESPONSES {
        let status = shell(&fixture, &format!("postmap -q '{response}' pcre:{RELAY}/relay-status")).await;
        assert_eq!(status.starts_with('4'), waits, "{response}: {status}");
    }

    // As the friend, the server holds mail for maison and seals it.
    let maison = HomeName::new("maison").unwrap();
    let keys = shell(&fixture, "age-keygen 2>/dev/null").await;
    let mut theirs = settings("example.org");
    let mut request = hold_request(&theirs, &["contact@example.org".to_owned()].into(), &keys).unwrap();
    request.order.chunk_bytes = 200;
    let mut records = MailRecords::default();
    let held = HeldHome { proved: request.order.domains.clone(), order: request.order };
    records.holding.holds_for.insert(maison.clone(), held);
    own.features.holds_for.insert(maison.clone());
    config.files = files(&own, &records, &request.key);
    write_config(&config_folder(&fixture), &config).unwrap();
    until(&fixture, "test -S /srv/mail/queue/private/seal && test -d /srv/mail/holding").await;

    let connect = || async move { Sender::connect(SocketAddr::new(ip, 25), None).await.unwrap() };
    for (to, code) in [("nobody@example.org", "450"), ("contact@sub.example.org", "554")] {
        let response = connect().await.recipient(to).await;
        assert!(response.starts_with(code), "{to}: {response}");
    }

    assert!(connect().await.deliver("Contact+x@example.org", "<held@test>").await.starts_with("250"));
    until(&fixture, &format!("{RELAY}/queue list | grep -q '\"messages\": 1'")).await;
    let sealed = "/srv/mail/holding/for/maison";
    assert_eq!(
        shell(&fixture, &format!("cp -p {sealed}/* /tmp/copy; grep -c example /tmp/copy || true")).await,
        "0"
    );
    assert_eq!(shell(&fixture, CUT_OFF).await, "1");

    // As maison, the server fetches the held mail.
    theirs.features.held_by = BTreeSet::from([maison]);
    config.domain = theirs.domain.clone();
    config.files = files(&theirs, &records, &keys);
    write_config(&config_folder(&fixture), &config).unwrap();
    until(&fixture, "ls /srv/mail/holding/from/maison/delivered/* > /dev/null 2>&1").await;
    wait_for_message(&mut inbox(ip, &certs, "marie", "sesame").await.unwrap(), "<held@test>").await;

    // The message is handed over again, as after a confirmation that was lost.
    shell(&fixture, &format!("cp -p /tmp/copy {sealed}/.1 && mv {sealed}/.1 {sealed}/1-1")).await;
    until(&fixture, &format!("! test -e {sealed}/1-1")).await;
    until(&fixture, "! postqueue -j | grep -q 'held.invalid\\|example.org'").await;
    assert_eq!(messages_on_disk(&fixture.folder("volume"), "marie"), 1);

    assert_eq!(
        super::people::shell(&fixture, include_str!("unseal-cases")).await,
        "4.3.0 the message was cut short\nstatus 75\n\
         75 75 75 4.3.0 can't open it with the key for maison\nstatus 75\n\
         postmaster@example.org has got held mail for what is no address here any more: gone@example.org\n\
         3 begun, 3 whole, 2 told\nkept 4-1, 1 told\nstatus 75"
    );

    let faults = ["python3", "-Bc", include_str!("holding.py")].map(str::to_owned).to_vec();
    fixture.engine.run_tool(&name("mail"), faults, 3 * TIMEOUT).await.unwrap();
    let returned = super::people::shell(&fixture, include_str!("expiry-cases")).await;
    assert_eq!(returned, "2 days ago: []\n1 minute ago: [a]");
}
