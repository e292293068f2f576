//! A page with a lock is fetched again and again, while its service and the web server move.

use anyhow::{Context, Result, ensure};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};

const TIMEOUT_S: u64 = 120;

/// A service that answers each request with its `X-Forwarded-For`.
pub const PAGE: &str = r#"  page:
    image: thermidor/record:1
    stop_grace_period: 1s
    web: { name: page.lan, port: 8000 }
    command:
      - perl
      - -MIO::Socket::INET
      - -e
      - |
        $$server = IO::Socket::INET->new(LocalPort => 8000, Listen => 64, ReuseAddr => 1) or die;
        $$SIG{PIPE} = "IGNORE";
        while ($$client = $$server->accept) {
          while (<$$client>) { last if /^\s+\z/; $$from = $$1 if /^X-Forwarded-For: (\S+)/i }
          print $$client "HTTP/1.0 200 OK\r\nContent-Length: " . length($$from) . "\r\n\r\n$$from";
          close $$client;
        }
"#;

fn fetch(curl: &mut Command) -> Result<String> {
    let output = curl.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn move_on(home: &RecordHome, service: &str) -> Result<()> {
    let status = home.home.wait(TIMEOUT_S, "it to run", |s| s.runs_on(service).is_some())?;
    let to =
        RADIATORS.into_iter().find(|name| status.runs_on(service) != Some(*name)).context("a radiator")?;

    // The move is refused until that radiator has the container and the volume.
    let moved = || Ok(home.home.run_here(&["move", service, to]).ok());
    until(Duration::from_secs(TIMEOUT_S), "the move to be accepted", moved)?;
    home.home.wait(TIMEOUT_S, "it to have moved", |s| s.runs_on(service) == Some(to)).map(drop)
}

#[test]
fn a_page_is_served_through_a_move_of_its_service_and_of_the_web_server() -> Result<()> {
    let home = RecordHome::form_patient("web")?;
    home.declare(PAGE)?;

    let timeout = Duration::from_secs(TIMEOUT_S);
    let report =
        || serde_json::from_str::<serde_json::Value>(&home.home.run_here(&["web", "-o", "json"]).ok()?).ok();
    let signed =
        until(
            timeout,
            "a certificate",
            || Ok(report().filter(|r| r["sites"][0]["certificate"].is_object())),
        )?;

    let root = tempfile::NamedTempFile::new()?;
    std::fs::write(root.path(), signed["root"]["pem"].as_str().context("the root")?)?;
    let mut curl = home.home.lab.client("curl");
    curl.args(["-sSf", "--noproxy", "*", "--max-time", "90", "https://page.lan/", "--resolve"]);
    curl.arg(format!("page.lan:443:{}", home.home.lab.floating())).arg("--cacert").arg(root.path());
    let client = thermidor_lab::switch::address(thermidor_lab::CLIENT).to_string();
    assert_eq!(until(timeout, "the page", || Ok(fetch(&mut curl).ok()))?, client);

    let has_moved = AtomicBool::new(false);
    std::thread::scope(|scope| -> Result<()> {
        let reader = scope.spawn(|| -> Result<()> {
            loop {
                let is_last = has_moved.load(Ordering::Relaxed);
                let seen = fetch(&mut curl)?;
                ensure!(seen == client, "the service took the client for {seen}");
                if is_last {
                    return Ok(());
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        let moved = move_on(&home, "page").and_then(|()| move_on(&home, "web"));
        has_moved.store(true, Ordering::Relaxed);
        reader.join().expect("the reader ends").and(moved)
    })?;

    assert_eq!(report().context("the report")?["root"], signed["root"]);
    Ok(())
}
