//! Signing and the spam filter. `filter.py` is the client, with dkimpy and a Knot and a relay of its own.

use super::submission::relay_files;
use crate::engine::mail_fixture::{certs, config_folder, household, log, serve, start};
use crate::engine::{TIMEOUT, TestEngine, name};
use std::io::Write;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};
use thermidor_model::mail::dkim::DkimPublic;
use thermidor_model::spec::{DnsSpec, MailSpec, RecipeSpec};
use thermidor_model::testing::{box_volume, mail_on};
use thermidor_services::recipe::mail::write_config;
use thermidor_services::recipe::mail_filter::{MAKE_KEYS, SigningKey, files};

const COUNT_LESSONS: &str = "redis-cli -s /run/filter/redis/socket hget RS learns_spam";
const WAY_TO_HELD_MAIL: &str =
    "setsid -f socat TCP4-LISTEN:30026,fork TCP4:127.0.0.1:20026 < /dev/null > /dev/null 2>&1";

fn signing_settings() -> MailSpec {
    let Some(RecipeSpec::Mail(mut settings)) = mail_on(box_volume()).recipe else { panic!("not mail") };
    settings.domain = "example.org".into();
    settings.features.dkim = true;
    settings
}

/// Returns a free port at the address under which the container reaches this machine.
fn name_server_for(container: IpAddr) -> SocketAddr {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.connect((container, 25)).unwrap();
    socket.local_addr().unwrap()
}

async fn run_client_step(
    fixture: &TestEngine,
    ip: IpAddr,
    [names, relay]: [SocketAddr; 2],
    step: &str,
    key: Option<&DkimPublic>,
) {
    let records = key.into_iter().map(DkimPublic::record).flat_map(|txt| [txt.selector, txt.text]);
    let output = std::process::Command::new("/usr/bin/python3")
        .args(["-c", include_str!("filter.py")])
        .args([ip.to_string(), names.ip().to_string(), names.port().to_string(), relay.port().to_string()])
        .arg(fixture.folder("knot"))
        .arg(step)
        .args(records)
        .output()
        .unwrap();

    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{step}: {stderr}\n{}", log(fixture).await);
}

async fn shell(fixture: &TestEngine, line: &str) -> Result<String, String> {
    let command = ["sh", "-c", line].map(String::from).to_vec();
    fixture.engine.run_tool(&name("mail"), command, TIMEOUT).await.map_err(|e| e.to_string())
}

async fn until_prints(fixture: &TestEngine, line: &str, wanted: &str) {
    let begun = Instant::now();
    loop {
        let printed = shell(fixture, line).await;
        if printed.as_deref().map(str::trim) == Ok(wanted) {
            return;
        }
        assert!(begun.elapsed() < TIMEOUT, "{line}: {printed:?}\n{}", log(fixture).await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn own_mail_is_signed_and_other_mail_is_checked_and_what_was_learned_survives_a_kill() {
    let fixture = TestEngine::set_up().await;
    let mut config = household(&certs());
    let mut settings = signing_settings();
    config.files = files(&settings, None);
    let ip = serve(&fixture, &config).await;

    let names = name_server_for(ip);
    let relay = TcpListener::bind((names.ip(), 0)).unwrap().local_addr().unwrap();
    run_client_step(&fixture, ip, [names, relay], "without-key", None).await;

    // Signing and the spam filter are turned on.
    let (key, public) =
        SigningKey::from_output(&shell(&fixture, MAKE_KEYS).await.unwrap(), "202601").unwrap();
    settings.features.spam_filter = true;
    settings.features.junk.allow =
        ["club.net", "club.github.io", "club.xn--55qx5d.cn", "strict.net"].map(String::from).into();
    settings.features.dns = Some(DnsSpec { resolver: Some(names.to_string()), ..Default::default() });
    config.files = files(&settings, Some(&key));
    config.files.extend(relay_files(relay));
    config.files.insert("held-mailboxes".into(), "0 alpes\n".into());
    write_config(&config_folder(&fixture), &config).unwrap();

    let rules = format!(
        "install -d -o vmail -g vmail /srv/mail/boxes/paul && cat > /srv/mail/boxes/paul/.dovecot.sieve <<'END'\n{}END",
        include_str!("filter.sieve")
    );
    shell(&fixture, &rules).await.unwrap();
    until_prints(&fixture, "ls /run/filter/rspamd | grep -x controller", "controller").await;
    shell(&fixture, WAY_TO_HELD_MAIL).await.unwrap();

    run_client_step(&fixture, ip, [names, relay], "with-names", Some(&public)).await;
    until_prints(&fixture, "ls /srv/mail/filter/lessons", "").await;
    until_prints(&fixture, COUNT_LESSONS, "2").await;
    assert_eq!(log(&fixture).await.matches("has learned a message as ham").count(), 1);

    // A kill leaves a torn record at the end of what the filter has learned.
    fixture.engine.kill(&name("mail")).await.unwrap();
    let learned_log = fixture.folder("volume").join("filter/learned/log/words.1.incr.aof");
    std::fs::File::options()
        .append(true)
        .open(learned_log)
        .unwrap()
        .write_all(b"*4\r\n$7\r\nHINC\0\0\0\0\0\0")
        .unwrap();

    let ip = start(&fixture, 2).await;
    until_prints(&fixture, COUNT_LESSONS, "2").await;
    run_client_step(&fixture, ip, [names, relay], "without-names", None).await;

    config.files.clear();
    write_config(&config_folder(&fixture), &config).unwrap();
    until_prints(
        &fixture,
        "cat /proc/[0-9]*/comm 2>/dev/null | grep -c 'rspamd\\|redis\\|learn' || true",
        "0",
    )
    .await;
}
