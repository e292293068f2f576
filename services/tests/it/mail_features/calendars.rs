//! Calendars and contacts, as the web server asks for them.

use super::people::shell;
use crate::engine::mail_fixture::{certs, config_folder, household, serve, start};
use crate::engine::{TIMEOUT, TestEngine, name};
use std::net::IpAddr;
use std::time::{Duration, Instant};
use thermidor_services::recipe::mail::write_config;
use tokio::process::Command;

const MARIE: &str = "Marie@example.org:sesame";
const EVENT: &str = "BEGIN:VCALENDAR\r\nVERSION:2.0\r\nPRODID:test\r\nBEGIN:VEVENT\r\nUID:1\r\n\
                     DTSTAMP:20260101T100000Z\r\nDTSTART:20260102T100000Z\r\nSUMMARY:Théâtre\r\nEND:VEVENT\r\n\
                     END:VCALENDAR\r\n";

/// Sends a request. Returns the response with its status at the end, which is `000` if no server responds.
async fn request(ip: IpAddr, login: &str, method: &str, path: &str, more: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "--max-time", "60", "-w", "%{http_code}", "-u", login, "-X", method]);
    curl.args(["-H", "X-Real-Ip: 192.0.2.7", "-H", "Depth: 1"])
        .args(more)
        .arg(format!("http://{ip}:5232/dav{path}"));
    String::from_utf8(curl.output().await.unwrap().stdout).unwrap()
}

async fn wait_for(ip: IpAddr, method: &str, path: &str, status: &str) -> String {
    let begun = Instant::now();
    loop {
        let response = request(ip, MARIE, method, path, &[]).await;
        if response.ends_with(status) {
            return response;
        }
        assert!(begun.elapsed() < TIMEOUT, "{response}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn an_account_has_its_own_calendar_which_outlasts_a_restart() {
    let fixture = TestEngine::set_up().await;
    let mut config = household(&certs());
    let ip = serve(&fixture, &config).await;
    assert_eq!(request(ip, MARIE, "PROPFIND", "/", &[]).await, "000");

    config.files.insert("calendars".into(), String::new());
    write_config(&config_folder(&fixture), &config).unwrap();
    let listed = wait_for(ip, "PROPFIND", "/marie/", "207").await;
    assert!(listed.contains("/dav/marie/calendar/") && listed.contains("/dav/marie/contacts/"), "{listed}");

    let event = "/marie/calendar/1.ics";
    let in_chunks = ["-H", "Transfer-Encoding: chunked", "--data-binary", EVENT];
    assert_eq!(request(ip, MARIE, "PUT", event, &in_chunks).await, "201");
    assert!(request(ip, "paul:open it", "GET", event, &[]).await.ends_with("403"));
    assert!(request(ip, "marie:open it", "GET", event, &[]).await.ends_with("401"));

    let moved = "/marie/calendar/2.ics";
    let to = "Destination: https://example.org/dav/marie/calendar/2.ics";
    let by_proxy = ["-H", "Host: example.org", "-H", "X-Forwarded-Host: example.org", "-H", to];
    assert_eq!(request(ip, MARIE, "MOVE", event, &by_proxy).await, "201");

    fixture.engine.stop(&name("mail"), TIMEOUT).await.unwrap();
    let ip = start(&fixture, 2).await;
    assert!(wait_for(ip, "GET", moved, "200").await.contains("SUMMARY:Théâtre"));

    config.files.clear();
    write_config(&config_folder(&fixture), &config).unwrap();
    wait_for(ip, "GET", event, "000").await;
}

/// Returns what has changed since a sync token, and the new token.
async fn changes(ip: IpAddr, token: &str) -> (String, String) {
    let report = format!(
        r#"<sync-collection xmlns="DAV:"><sync-token>{token}</sync-token><prop><getetag/></prop></sync-collection>"#
    );
    let response = request(ip, MARIE, "REPORT", "/marie/calendar/", &["--data-binary", &report]).await;
    let token =
        response.split_once("<sync-token>").and_then(|(_, rest)| Some(rest.split_once('<')?.0.to_owned()));
    (response, token.unwrap_or_default())
}

/// A token is a hash of the items' histories, so nothing has to be done when they go back in time.
#[tokio::test]
async fn after_a_restore_no_sync_token_hides_a_change() {
    let fixture = TestEngine::set_up().await;
    let mut config = household(&certs());
    config.files.insert("calendars".into(), String::new());
    let ip = serve(&fixture, &config).await;
    wait_for(ip, "PROPFIND", "/marie/", "207").await;

    let put = async |name: &str| {
        let path = format!("/marie/calendar/{name}.ics");
        let event = EVENT.replace("UID:1", &format!("UID:{name}"));
        assert_eq!(request(ip, MARIE, "PUT", &path, &["--data-binary", &event]).await, "201");
    };
    let delete = async || {
        assert!(request(ip, MARIE, "DELETE", "/marie/calendar/deleted.ics", &[]).await.ends_with("200"))
    };

    put("deleted").await;
    let (_, of_backup) = changes(ip, "").await;
    shell(&fixture, "cp -a /srv/mail/calendars /srv/mail/backup").await;

    delete().await;
    put("old").await;
    let (_, lost) = changes(ip, &of_backup).await;
    assert!(!lost.is_empty() && lost != of_backup);

    // The calendars are restored from the backup.
    shell(&fixture, "cd /srv/mail; mv calendars before; mv backup calendars").await;
    let (all, _) = changes(ip, "").await;
    assert!(all.contains("deleted.ics") && !all.contains("old.ics"), "{all}");

    // As many changes as were lost: a counter would be at the lost token again.
    delete().await;
    put("new").await;
    let (since_backup, now) = changes(ip, &of_backup).await;
    assert!(since_backup.contains("new.ics") && now != lost, "{since_backup}");
    let (refusal, _) = changes(ip, &lost).await;
    assert!(refusal.contains("valid-sync-token") && refusal.ends_with("403"), "{refusal}");
}
