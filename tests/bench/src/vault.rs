//! Alice's vault in a process of its own, with space for bob, and bob's way to it over TLS.

use super::footprint::usage::field;
use super::processes::{ChildProcess, free_port};
use anyhow::{Context, Result, ensure};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::vault_process::{FriendConfig, ProcessPaths, VaultConfig};
use thermidor_model::name::HomeName;
use thermidor_transport::{Forwarder, OwnCertificate, Pin, TransportKeyPair};
use tokio::runtime::Runtime;
use zeroize::Zeroizing;

/// The command with which this program runs as the vault's process.
pub const COMMAND: &str = "friends-vault";
pub const ALICE: &str = "alice";
pub const BOB: &str = "bob";
/// The generation of both homes.
pub const GENERATION: u64 = 1;
/// The aim for a vault's memory.
pub const MEMORY_MAX_MIB: f64 = 64.0;

/// How long a server may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// The quota, which is never reached.
const QUOTA: u64 = 1 << 40;

/// The vault's process and its address.
pub struct Vault {
    pub process: ChildProcess,
    pub at: SocketAddr,
}

fn alices_key() -> Result<TransportKeyPair> {
    TransportKeyPair::from_seed(Zeroizing::new([1; 32])).context("a transport key")
}

pub fn bobs_kit() -> Result<Kit> {
    Kit::from_entropy(&[2; 32]).context("a kit")
}

impl Vault {
    /// Starts the vault in a folder, with what an earlier one has stored there.
    pub fn start(place: &Path) -> Result<Self> {
        Self::start_as(place, ALICE, None)
    }

    /// Like [`Self::start`], for a home of another name, which sends at most `down` bytes a second.
    pub fn start_as(place: &Path, name: &str, down: Option<u64>) -> Result<Self> {
        for folder in ["config", "data", "run"] {
            std::fs::create_dir_all(place.join(folder)).context("a folder of the vault")?;
        }

        let kit = bobs_kit()?;
        let friend = FriendConfig {
            transport: kit.transport()?.public(),
            key: kit.signer()?.public(),
            generation: GENERATION,
            quota: QUOTA,
            keep_s: 1,
            up: None,
            up_by_hours: Vec::new(),
            down,
            windows: Vec::new(),
            calls_us: None,
        };
        let friends = [(HomeName::new(BOB)?, friend)].into();
        VaultConfig::new(HomeName::new(name)?, GENERATION, &alices_key()?, friends)
            .write(&place.join("config"))?;

        let at = free_port()?;
        let program = std::env::current_exe()?;
        let root = place.display().to_string();
        let listen = at.to_string();
        let process = ChildProcess::start(&program, [COMMAND, &root, &listen], &[], &place.join("log"))?;
        wait_for_listener(at)?;
        Ok(Self { process, at })
    }
}

/// A port on loopback that forwards to the vault at an address over TLS.
pub async fn forwarder(vault: SocketAddr) -> Result<Forwarder> {
    let own = OwnCertificate::new(&bobs_kit()?.transport()?, GENERATION)?;
    let pin = Pin::Key(alices_key()?.public());
    Ok(Forwarder::open(vec![vault.to_string()], own, pin, START_TIMEOUT).await?)
}

/// Serves a vault until the process is killed. `thermidor vault` does the same with the paths of its container.
pub fn serve(root: &Path, listen: SocketAddr) -> Result<()> {
    let places = ProcessPaths {
        config: root.join("config"),
        data: root.join("data"),
        run: root.join("run"),
        listen,
        passed: None,
    };
    Ok(runtime()?.block_on(thermidor_backup::vault_process::run(places, std::future::pending()))?)
}

/// The same runtime as in the daemon and the vault of `thermidor`.
pub fn runtime() -> Result<Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?)
}

/// The most resident memory that a process has had so far.
pub fn peak_mib(pid: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).context("read a process's status")?;
    Ok(field(&status, "VmHWM")? as f64 / 1024.0)
}

pub fn wait_for_listener(at: SocketAddr) -> Result<()> {
    let begun = Instant::now();
    while TcpStream::connect(at).is_err() {
        ensure!(begun.elapsed() < START_TIMEOUT, "no server listens on {at}");
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}
