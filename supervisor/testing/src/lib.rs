//! What the tests of several crates need: a home with one radiator, an MQTT broker, a friend's vault that runs the same
//! code as in its container, and a device that speaks HTTP.

#![forbid(unsafe_code)]

pub mod mosquitto;
pub mod small_home;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::vault::HomeKey;
use thermidor_backup::vault_process::{FriendConfig, FriendStatus, ProcessPaths, Status, VaultConfig, run};
use thermidor_model::name::HomeName;
use thermidor_transport::{TransportKey, TransportKeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;

const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Friend {
    pub name: HomeName,
    pub address: String,
    pub key: TransportKey,
    pub own: TransportKeyPair,
    pub task: JoinHandle<()>,
    dir: TempDir,
}

impl Drop for Friend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A port that nothing listens on.
pub fn free_port() -> u16 {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

impl Friend {
    /// The home `name`, which lends space to maison, knows it by `kit`, and has confirmed a generation of it.
    pub async fn new(name: &str, kit: &Kit, generation: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let name = HomeName::new(name).unwrap();
        let at: SocketAddr = ([127, 0, 0, 1], free_port()).into();
        let own = Kit::generate().unwrap().transport().unwrap();
        let config = believing(&name, &own, kit, generation);
        let place = |below: &str| {
            let path = dir.path().join(below);
            std::fs::create_dir(&path).unwrap();
            path
        };
        let places = ProcessPaths {
            config: place("config"),
            data: place("data"),
            run: place("run"),
            listen: at,
            passed: None,
        };
        config.write(&places.config).unwrap();
        let task = tokio::spawn(async move { run(places, std::future::pending()).await.unwrap() });
        let until = Instant::now() + TIMEOUT;
        while tokio::net::TcpStream::connect(at).await.is_err() {
            assert!(Instant::now() < until, "the vault does not open");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Self { name, address: at.to_string(), key: own.public(), task, own, dir }
    }

    /// Confirms another kit or generation of maison; the vault notices within a second or two.
    pub fn confirm(&self, kit: &Kit, generation: u64) {
        believing(&self.name, &self.own, kit, generation).write(&self.dir.path().join("config")).unwrap();
    }

    /// The vault's files in a folder of mail's repository, such as `index`; the largest one last.
    pub fn stored(&self, kind: &str) -> Vec<PathBuf> {
        let mut folders = vec![self.dir.path().join("data")];
        let mut files = Vec::new();
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                let list = if path.is_dir() { &mut folders } else { &mut files };
                list.push(path);
            }
        }
        files.retain(|path| path.to_string_lossy().contains(&format!("/mail/{kind}/")));
        files.sort_by_key(|path| path.metadata().unwrap().len());
        files
    }

    /// The status of the vault's space for maison.
    pub async fn status(&self) -> FriendStatus {
        let status = Status::fetch(&self.dir.path().join("run"), TIMEOUT).await.unwrap();
        status.friends[&HomeName::new("maison").unwrap()].clone()
    }
}

fn believing(name: &HomeName, own: &TransportKeyPair, kit: &Kit, generation: u64) -> VaultConfig {
    let agreed = FriendConfig {
        transport: kit.transport().unwrap().public(),
        key: HomeKey(kit.signer().unwrap().public().0),
        generation,
        quota: 1 << 30,
        keep_s: 3600,
        up: None,
        up_by_hours: Vec::new(),
        down: None,
        windows: vec![],
        calls_us: None,
    };
    let maison = HomeName::new("maison").unwrap();
    VaultConfig::new(name.clone(), 1, own, [(maison, agreed)].into())
}

/// The URL of a server that answers each request as `answer` says: a status and a body, or never.
pub async fn http_device(answer: impl Fn(&str) -> Option<(String, String)> + Send + 'static) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut silent = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = String::new();
            // A body is JSON.
            while !request.ends_with(if request.starts_with("POST") { "}" } else { "\r\n\r\n" }) {
                let mut part = [0; 4096];
                let Ok(length @ 1..) = stream.read(&mut part).await else { break };
                request.push_str(&String::from_utf8_lossy(&part[..length]));
            }
            let Some((status, body)) = answer(&request) else {
                silent.push(stream);
                continue;
            };
            let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close", body.len());
            let _sent = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await;
        }
    });
    url
}

/// Waits until this is true.
pub async fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let until = Instant::now() + TIMEOUT;
    while !is_so() {
        assert!(Instant::now() < until, "not so: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
