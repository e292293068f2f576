//! The three targets for restic: a friend's vault in its own process over TLS, a folder, and rclone.

use crate::bench::processes::ChildProcess;
use anyhow::{Context, Result, ensure};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use thermidor_backup::job::challenge_store::ChallengeStore;
use thermidor_backup::restic::{Repository, SamplingProxy, Secret};
use thermidor_backup::transport::{Forwarder, OwnCertificate, Pin, TransportKeyPair};
use thermidor_backup::vault::{Folder, Signer};
use thermidor_backup::vault_process::{FriendConfig, ProcessPaths, VaultConfig};
use thermidor_model::name::HomeName;
use zeroize::Zeroizing;

/// How long a server may take to start.
const OPEN: Duration = Duration::from_secs(20);
/// The quota, which is never reached.
const QUOTA: u64 = 1 << 40;
const PASSWORD: &str = "of the bench";

/// A target for restic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Vault,
    /// A folder on the disk.
    Folder,
    /// `rclone serve restic` on loopback, without TLS.
    Rclone,
}

impl Side {
    /// All targets, in the order of measurement.
    pub const ALL: [Side; 3] = [Side::Vault, Side::Folder, Side::Rclone];
}

/// The times of one measurement, s.
#[derive(Debug, Clone, Copy)]
pub struct Timings {
    pub backup_s: f64,
    /// The time of the restore.
    pub restore_s: f64,
}

/// The vault's process and its address.
pub struct Vault {
    pub process: ChildProcess,
    at: SocketAddr,
}

fn key(seed: u8) -> Result<TransportKeyPair> {
    TransportKeyPair::from_seed(Zeroizing::new([seed; 32])).context("a transport key")
}

fn home(name: &str) -> Result<HomeName> {
    Ok(HomeName::new(name)?)
}

impl Vault {
    /// Starts the vault with an empty folder.
    pub fn start(place: &Path) -> Result<Self> {
        for folder in ["config", "data", "run"] {
            std::fs::create_dir(place.join(folder)).context("a folder of the vault")?;
        }
        let friend = FriendConfig {
            transport: key(2)?.public(),
            key: Signer::from_seed(&[3; 32])?.public(),
            generation: 1,
            quota: QUOTA,
            keep_s: 1,
            up: None,
            up_by_hours: Vec::new(),
            down: None,
            windows: Vec::new(),
            calls_us: None,
        };
        let config = VaultConfig::new(home("alice")?, 1, &key(1)?, [(home("bob")?, friend)].into());
        config.write(&place.join("config"))?;
        let at = free_port()?;
        let this = std::env::current_exe()?;
        let (root, listen) = (place.display().to_string(), at.to_string());
        let process = ChildProcess::start(&this, [super::VAULT, &root, &listen], &[], &place.join("log"))?;
        opens(at)?;
        Ok(Self { process, at })
    }

    /// A port on loopback that forwards to the vault over TLS.
    pub async fn forwarder(&self) -> Result<Forwarder> {
        let own = OwnCertificate::new(&key(2)?, 1)?;
        let pin = Pin::Key(key(1)?.public());
        Ok(Forwarder::open(vec![self.at.to_string()], own, pin, OPEN).await?)
    }
}

/// Serves a vault until the process is killed.
pub fn serve(root: &Path, listen: SocketAddr) -> Result<()> {
    let places =
        ProcessPaths { config: root.join("config"), data: root.join("data"), run: root.join("run"), listen };
    // The same runtime as in the program itself.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    Ok(runtime.block_on(thermidor_backup::vault_process::run(places, std::future::pending()))?)
}

fn free_port() -> Result<SocketAddr> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?)
}

fn opens(at: SocketAddr) -> Result<()> {
    let begun = Instant::now();
    while TcpStream::connect(at).is_err() {
        ensure!(begun.elapsed() < OPEN, "no server listens on {at}");
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Measures a backup into a new repository and a restore, and checks the number of restored messages.
pub async fn measure(side: Side, place: &Path, source: &Path, messages: u64) -> Result<Timings> {
    let (mut servers, mut forwarder, mut watch) = (Vec::new(), None, None);
    let repository = match side {
        Side::Folder => place.join("repository").display().to_string(),
        Side::Vault => {
            let vault = Vault::start(place)?;
            let open = vault.forwarder().await?;
            let url = format!("rest:http://{}/bob/mail/", open.at());
            watch = Some(SamplingProxy::begin(&at_the_friends(open.at())?, ChallengeStore::default()).await?);
            (servers, forwarder) = (vec![vault.process], Some(open));
            url
        }
        Side::Rclone => {
            let at = free_port()?;
            let (folder, listen) = (place.join("repository").display().to_string(), at.to_string());
            let args = ["serve", "restic", "--addr", &listen, &folder];
            servers.push(ChildProcess::start(Path::new("rclone"), args, &[], &place.join("log"))?);
            opens(at)?;
            format!("rest:http://{at}/")
        }
    };
    // As in the program, a backup goes through the proxy that samples challenges, and a restore does not.
    let filled = watch.as_ref().map(|watch| url(watch.repository())).unwrap_or_else(|| repository.clone());
    let (place, source) = (place.to_owned(), source.to_owned());
    let took =
        tokio::task::spawn_blocking(move || turn(&filled, &repository, &place, &source, messages)).await??;
    if let Some(watch) = watch {
        ensure!(
            watch.challenge_store() != ChallengeStore::default(),
            "no challenge was drawn of what was backed up"
        );
    }
    drop(forwarder);
    for mut server in servers {
        server.check_running()?;
    }
    Ok(took)
}

fn at_the_friends(at: SocketAddr) -> Result<Repository> {
    Ok(Repository {
        at,
        home: home("bob")?,
        folder: Folder::new("mail").context("a folder")?,
        password: None,
        key: Secret::new(PASSWORD),
        as_of: None,
    })
}

fn url(repository: &Repository) -> String {
    let password = repository.password.as_ref().map_or("", Secret::expose);
    format!("rest:http://bob:{password}@{}/bob/mail/", repository.at)
}

fn restic(repository: &str, place: &Path, dir: &Path, args: &[&str]) -> Result<f64> {
    let mut command = Command::new("restic");
    command
        .args(args)
        .current_dir(dir)
        .env("RESTIC_REPOSITORY", repository)
        .env("RESTIC_PASSWORD", PASSWORD)
        .env("RESTIC_CACHE_DIR", place.join("cache"))
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    let begun = Instant::now();
    let done = command.output().context("start restic")?;
    let took = begun.elapsed().as_secs_f64();
    ensure!(done.status.success(), "restic {}: {}", args[0], String::from_utf8_lossy(&done.stderr));
    Ok(took)
}

fn turn(filled: &str, repository: &str, place: &Path, source: &Path, messages: u64) -> Result<Timings> {
    restic(filled, place, source, &["init", "--repository-version", "2"])?;
    let backup_s = restic(filled, place, source, &["backup", "."])?;
    let restored = place.join("restored");
    let target = restored.display().to_string();
    let restore_s = restic(repository, place, source, &["restore", "latest", "--target", &target])?;
    let there = count(&restored)?;
    ensure!(there == messages, "{there} of {messages} messages were restored");
    Ok(Timings { backup_s, restore_s })
}

fn count(dir: &Path) -> Result<u64> {
    let mut folders: Vec<PathBuf> = vec![dir.to_owned()];
    let mut count = 0;
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).with_context(|| folder.display().to_string())? {
            let entry = entry?;
            if entry.file_type()?.is_dir() { folders.push(entry.path()) } else { count += 1 }
        }
    }
    Ok(count)
}
