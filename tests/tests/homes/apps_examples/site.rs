//! An app with `web:`, reached at the floating address while it and the web server are on different radiators.

use anyhow::{Context, Result};
use std::fs;
use thermidor_api::{client, request::State};
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::{CLIENT, switch};
use thermidor_tests::homes::apps::{APP_TIMEOUT_S, eventually, write_project_file};

const COMPOSE: &str = "services:\n  app:\n    image: python:3.11-slim\n    init: true\n    \
    command: python3 /app.py 0.0.0.0\n    environment: { PORT: 8000 }\n    expose: [ 8000 ]\n    \
    volumes: [ ./app.py:/app.py:ro ]\n";
/// An address in the internet, from a range that is reserved for examples.
const OUTSIDER: &str = "203.0.113.9";
const UPLOAD_BYTES: u64 = 100 << 20;

pub fn write_project(home: &Home) -> Result<()> {
    write_project_file(home, "page/compose.yaml", COMPOSE)?;
    write_project_file(home, "page/app.py", include_str!("../../../../services/tests/it/web/app.py"))
}

/// A connection ends if the address, the web server or the app gets a new lease, as after a stall of the lab. A request may
/// fail for no other reason.
fn undisturbed(home: &Home, request: impl Fn() -> Result<String>) -> Result<String> {
    let epochs = || -> Result<_> {
        let state = client::call(&home.lab.radiator("salon")?.paths()?, State)
            .map_err(|e| anyhow::anyhow!(e.text))?;
        Ok([state.address.epoch, state.services["web"].epoch, state.services["page"].epoch])
    };

    let before = epochs()?;
    request().or_else(|failure| {
        let moved = eventually("a new lease", || {
            Some(epochs()?).filter(|now| *now != before).context("there is none")
        });
        println!("the epochs were {before:?}, and are {moved:?}");
        if moved.is_ok() { eventually("the request", request) } else { Err(failure) }
    })
}

pub fn everything_passes(home: &Home) -> Result<()> {
    let status = home.wait(APP_TIMEOUT_S, "the web server", |s| s.runs_on("web").is_some())?;
    if status.runs_on("web") == Some("ballon") {
        eventually("a move of the web server", || home.run_here(&["move", "web", "salon"]))?;
        // A move ends an upload.
        home.wait(APP_TIMEOUT_S, "it to have moved", |s| s.runs_on("web") == Some("salon"))?;
    }

    let root = eventually("the home's root", || {
        let report: serde_json::Value = serde_json::from_str(&home.run_here(&["web", "-o", "json"])?)?;
        Ok(report["root"]["pem"].as_str().context("there is none")?.to_owned())
    })?;

    let dir = tempfile::tempdir()?;
    let floating = home.lab.floating();
    fs::write(dir.path().join("root"), root)?;
    fs::write(dir.path().join("hosts"), format!("{floating} page.lan\n"))?;
    fs::write(
        dir.path().join("socket.py"),
        include_str!("../../../../services/tests/it/web/socket_client.py"),
    )?;
    fs::File::create(dir.path().join("large"))?.set_len(UPLOAD_BYTES)?;

    let as_client = |line: &str| -> Result<String> {
        let script = format!("cd {}; mount --bind hosts /etc/hosts; {line}", dir.path().display());
        Ok(output(home.lab.client("unshare").args(["--mount", "sh", "-ec", &script]))?.trim().to_owned())
    };
    let curl = |arguments: &str| {
        as_client(&format!("curl -sS --noproxy '*' --max-time 60 --cacert root {arguments}"))
    };

    let page = format!("page.lan {} https", switch::address(CLIENT));
    assert_eq!(eventually("the page", || curl("--fail https://page.lan/"))?, page);
    assert_eq!(
        undisturbed(home, || curl("--fail -T large https://page.lan/large"))?,
        UPLOAD_BYTES.to_string()
    );
    assert_eq!(
        as_client(&format!("echo warm | python3 -I socket.py {floating} page.lan root"))?,
        "open\nwarm"
    );
    let by_quic =
        "gtlsclient --quiet --exit-on-all-streams-close --download . page.lan 443 https://page.lan/page";
    assert_eq!(as_client(&format!("timeout 60 {by_quic} >&2; cat page"))?, page);

    // A client from the internet is refused.
    as_client(&format!("ip address add {OUTSIDER}/32 dev eth0"))?;
    for radiator in home.lab.radiators() {
        radiator.run("ip", &["route", "add", OUTSIDER, "dev", "eth0"])?;
    }
    let refusal = undisturbed(home, || {
        curl(&format!("--interface {OUTSIDER} -o /dev/null -w '%{{http_code}}' https://page.lan/"))
    })?;
    assert_eq!(refusal, "403");
    Ok(())
}
