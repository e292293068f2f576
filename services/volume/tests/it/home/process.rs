//! This test program as a volume process and as its watchdog.

use super::keys::link;
use super::volume;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::scrub::Pace;
use thermidor_model::{Command, NodeId, Outcome};
use thermidor_volume::Unknown;
use thermidor_volume::process::{VolumeOptions, prepare, run};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// The variable that has the [`ProcessOptions`].
pub const ROLE: &str = "THERMIDOR_VOLUME_TEST";

/// The options of a process under test.
#[derive(Serialize, Deserialize)]
pub struct ProcessOptions {
    pub node: NodeId,
    pub root: PathBuf,
    pub listen: IpAddr,
    pub replica_timeout_ms: u64,
    /// The delays between two passes of the scrub and between two extents, or `None` for the defaults.
    pub pace_ms: Option<(u64, u64)>,
    pub trim_interval_ms: u64,
}

/// Runs the re-executed test binary as a volume process.
pub fn be_a_process() {
    let Ok(process_options) = std::env::var(ROLE) else { return };
    let process_options: ProcessOptions = serde_json::from_str(&process_options).unwrap();

    for refused in prepare(&volume()) {
        eprintln!("refused: {refused}");
    }
    tracing_subscriber::fmt()
        .with_env_filter(std::env::var("RUST_LOG").unwrap_or("thermidor_volume=info".into()))
        .with_writer(std::io::stderr)
        .init();

    let ProcessOptions { node, root, listen, replica_timeout_ms, pace_ms, trim_interval_ms } =
        process_options;
    let pace = pace_ms.map_or_else(Pace::default, |(pass_interval_ms, extent_interval_ms)| Pace {
        pass_interval_ms,
        first_pass_delay_ms: 4 * extent_interval_ms,
        interval_min_ms: extent_interval_ms,
        interval_max_ms: extent_interval_ms,
        ..Pace::default()
    });

    let raft = root.join("raft.sock");
    let options = VolumeOptions {
        name: volume(),
        dir: root.join(node.to_string()).join("volumes/mail"),
        run_dir: root.join(node.to_string()),
        node,
        link: link(&root, node),
        listen,
        propose: Arc::new(move |command| {
            let raft = raft.clone();
            Box::pin(async move { propose(&raft, &command).await.map_err(|_| Unknown) })
        }),
        lease_page: root.join(node.to_string()).join("leases"),
        watchdog: again("be_a_watchdog").into_iter().map(OsString::from).collect(),
        replica_timeout: Duration::from_millis(replica_timeout_ms),
        lease: Duration::from_millis(thermidor_model::timing::Timing::default().lease_ms),
        pace,
        trim_interval: Duration::from_millis(trim_interval_ms),
    };

    std::fs::create_dir_all(&options.dir).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(3).enable_all().build().unwrap();
    runtime.block_on(run(options)).unwrap();
    std::process::exit(0);
}

/// Runs the re-executed test binary as a watchdog.
pub fn be_a_watchdog() {
    use thermidor_volume::watchdog;
    if std::env::var(ROLE).is_err() {
        return;
    }

    let arguments: Vec<OsString> = std::env::args_os().collect();
    let watch = watchdog::Watch::from_arguments(&arguments[arguments.len() - 6..]).unwrap();
    let ended = watchdog::run(&watch, std::io::stdin()).unwrap();
    eprintln!("the watchdog ended: {ended:?}");
    std::process::exit(0);
}

/// Returns the command that runs this test binary again, with only the ignored test `entry`.
pub fn again(entry: &str) -> Vec<String> {
    let exe = std::env::current_exe().unwrap();
    [exe.to_str().unwrap(), "--ignored", "--exact", entry, "--nocapture", "--test-threads=1"]
        .map(String::from)
        .to_vec()
}

async fn propose(raft: &Path, command: &Command) -> std::io::Result<Outcome> {
    let mut stream = BufReader::new(UnixStream::connect(raft).await?);
    let mut line = serde_json::to_vec(command)?;
    line.push(b'\n');
    stream.write_all(&line).await?;

    let mut line = String::new();
    stream.read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}
