//! A Tahoe-LAFS grid on loopback: an introducer, five storage servers, and a client that needs three shares of five.

use super::home::processor_seconds;
use crate::processes::{ChildProcess, free_port};
use crate::vault::peak_mib;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use thermidor_tests::homes::friends::files;

const SERVERS: usize = 5;
/// How long the grid may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// The costs of the client alone, as those of the vaults don't count either.
pub struct TahoeCost {
    pub up_cpu_s: f64,
    pub down_cpu_s: f64,
    pub peak_mib: f64,
    /// The bytes that all servers store.
    pub stored: u64,
}

fn output(command: &mut Command) -> Result<String> {
    let done = command.output().with_context(|| format!("start {command:?}"))?;
    ensure!(done.status.success(), "{command:?}: {}", String::from_utf8_lossy(&done.stderr));
    Ok(String::from_utf8(done.stdout)?.trim().to_owned())
}

fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        if let Some(value) = poll() {
            return Ok(value);
        }
        ensure!(begun.elapsed() < START_TIMEOUT, "Tahoe-LAFS: no {what}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Uploads a file through the client's web interface, downloads it again, and compares it.
pub fn round_trip(place: &Path, file: &Path) -> Result<TahoeCost> {
    let tahoe = output(&mut Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/tahoe")))?;
    let start = |name: &str, arguments: &[String]| {
        let dir = place.join(name).display().to_string();
        output(Command::new(&tahoe).args(arguments).arg(&dir))?;
        ChildProcess::start(
            Path::new(&tahoe),
            ["run", "--allow-stdin-close", &dir],
            &[],
            &place.join(format!("{name}.log")),
        )
    };
    let listening = |verb: &str| {
        let at = free_port()?;
        let port = format!("--port=tcp:{}:interface={}", at.port(), at.ip());
        anyhow::Ok(vec![verb.to_owned(), port, format!("--location=tcp:{at}")])
    };

    // The servers and the client find each other through the introducer.
    let mut grid = vec![start("introducer", &listening("create-introducer")?)?];
    let address = || {
        std::fs::read_to_string(place.join("introducer/private/introducer.furl"))
            .ok()
            .filter(|text| text.ends_with('\n'))
    };
    let introducer = format!("--introducer={}", wait_for("introducer", address)?.trim());
    for number in 0..SERVERS {
        let arguments =
            [listening("create-node")?, vec![introducer.clone(), "--webport=none".into()]].concat();
        grid.push(start(&format!("server-{number}"), &arguments)?);
    }

    let web = free_port()?;
    let webport = format!("--webport=tcp:{}:interface={}", web.port(), web.ip());
    let arguments =
        ["create-client", &introducer, &webport, "--shares-needed=3", "--shares-happy=5", "--shares-total=5"];
    let client = start("client", &arguments.map(String::from))?;
    let curl = |path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*"])
            .arg(format!("http://{web}/{path}"));
        curl
    };

    wait_for("connection to all servers", || {
        let status: serde_json::Value = serde_json::from_str(&output(&mut curl("?t=json")).ok()?).ok()?;
        (connected_servers(&status)? == SERVERS).then_some(())
    })?;

    let used = || processor_seconds(client.id()).map(|(own, _)| own);
    let before = used()?;
    let downloaded = place.join("downloaded");
    let capability = output(curl("uri").arg("--upload-file").arg(file))?;
    let between = used()?;
    output(curl(&format!("uri/{capability}")).arg("--output").arg(&downloaded))?;
    let after = used()?;
    output(Command::new("cmp").args([file, &downloaded]))?;

    let stored = stored_bytes(place)?;
    Ok(TahoeCost {
        up_cpu_s: between - before,
        down_cpu_s: after - between,
        peak_mib: peak_mib(client.id())?,
        stored,
    })
}

/// The size of the shares at all servers.
fn stored_bytes(place: &Path) -> Result<u64> {
    let mut stored = 0;
    for number in 0..SERVERS {
        stored += files(&place.join(format!("server-{number}/storage/shares")))?
            .iter()
            .map(|(_, bytes)| bytes)
            .sum::<u64>();
    }
    Ok(stored)
}

/// How many servers the client's status shows as connected.
fn connected_servers(status: &serde_json::Value) -> Option<usize> {
    let is_connected = |server: &&serde_json::Value| {
        server["connection_status"]
            .as_str()
            .is_some_and(|status| status.to_lowercase().starts_with("connected"))
    };
    Some(status["servers"].as_array()?.iter().filter(is_connected).count())
}
