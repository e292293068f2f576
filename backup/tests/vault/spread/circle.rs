//! Bob's photos and the vaults of his friends. Each vault is behind a door, which can be closed, can lie, and can record
//! the vaults' disks after each request that changes one.

use crate::fixture::{home, listen, random_bytes, send_request};
use crate::job::clock;
use crate::restic_process::restic;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::{fs, io};
use thermidor_backup::job::{Forget, FrozenFiles, VaultJob};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::restic::{Progress, Restic};
use thermidor_backup::spread::{FILL_SLICE, HolderAccess, SpreadServer, SpreadSetup};
use thermidor_backup::vault::challenge_store::ChallengeStore;
use thermidor_backup::vault::{Caller, Folder, Terms, Vault, VaultSettings};
use thermidor_host::disk_space::DiskSpace;
use thermidor_model::ServiceName;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::name::HomeName;
use thermidor_model::spread::{HolderRecord, SpreadRecord};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub const FIVE: [&str; 5] = ["alpes", "plaine", "lac", "port", "colline"];
pub const FOLDER: &str = "photos.spread";

/// Files by their paths below some folder.
pub type Files = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Door {
    Open,
    Closed,
    /// Closes when a pack arrives.
    Breaking,
    /// Changes the last byte of each share or part of one that leaves.
    Lying,
    /// Can't read its shares.
    Failing,
    /// Acknowledges each share, and drops it.
    Dropping,
    /// Lists its files, but hangs up at each challenge.
    Evading,
    /// Hangs up when it is to check a file.
    Unchecking,
}

pub struct Friend {
    pub vault: Vault,
    pub door: Arc<Mutex<Door>>,
    /// Bytes of shares that have left.
    pub served: Arc<Mutex<usize>>,
    /// The vault itself, and its door.
    pub direct: SocketAddr,
    at: SocketAddr,
    tasks: [JoinHandle<()>; 2],
}

impl Drop for Friend {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// The vaults' disks after each change, recorded while this is `Some`. Changes wait for one another meanwhile.
type Steps = Arc<tokio::sync::Mutex<Option<Vec<Files>>>>;

pub struct Circle {
    pub kit: Kit,
    pub restic: Restic,
    pub friends: BTreeMap<&'static str, Friend>,
    pub record: BackupRecord,
    pub steps: Steps,
    pub dir: tempfile::TempDir,
}

pub fn files_below(root: &Path) -> Files {
    let mut files = Files::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let path = entry.path();
            if !entry.file_type().unwrap().is_dir() {
                files.insert(path.strip_prefix(root).unwrap().to_owned(), fs::read(&path).unwrap());
            } else if !path.ends_with("tmp") && !path.ends_with("locks") {
                folders.push(path);
            }
        }
    }
    files
}

pub fn write_files(root: &Path, files: &Files) {
    for (path, content) in files {
        fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        fs::write(root.join(path), content).unwrap();
    }
}

fn frozen<'a>(
    dir: &'a Path,
    taken: u64,
    is_scheduled: bool,
    progress: &'a watch::Sender<Progress>,
) -> FrozenFiles<'a> {
    FrozenFiles {
        dir,
        taken,
        order: None,
        by: 1,
        is_scheduled,
        progress,
        positions: &[],
        images: &[],
        exclude: &[],
    }
}

/// The ten ways to choose three of the five.
pub fn triples() -> Vec<Vec<&'static str>> {
    let chosen = |bits: u32| (0..5).filter(|at| bits >> at & 1 == 1).map(|at| FIVE[at]).collect();
    (0..32_u32).filter(|bits| bits.count_ones() == 3).map(chosen).collect()
}

impl Circle {
    pub async fn new() -> Self {
        let circle = Self::over(Kit::generate().unwrap(), &Files::new(), BackupRecord::default()).await;
        circle.photo("first", 1, 400_001);
        circle
    }

    /// Creates a circle whose vaults have these files.
    pub async fn over(kit: Kit, disks: &Files, record: BackupRecord) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let restic = restic(dir.path()).await;
        let friends = BTreeMap::new();
        let steps = Steps::default();
        let mut circle = Self { kit, restic, friends, record, steps, dir };

        write_files(&circle.vaults(), disks);
        for name in FIVE {
            if circle.folder(name).exists() {
                for kind in ["data", "index", "keys", "locks", "snapshots"] {
                    fs::create_dir_all(circle.folder(name).join(kind)).unwrap();
                }
            }
            circle.add_friend(name).await;
        }
        circle.spread_over(&FIVE);
        circle
    }

    pub async fn add_friend(&mut self, name: &'static str) {
        let root = self.vaults().join(name);
        fs::create_dir_all(&root).unwrap();
        let vault = Vault::open(&root, VaultSettings::new(home(name))).unwrap();
        let (direct, serving) = listen(vault.clone(), Caller::Proved(home("bob"))).await;

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let door = Arc::new(Mutex::new(Door::Open));
        let served = Arc::default();
        let keeper = Doorkeeper {
            direct,
            door: door.clone(),
            served: Arc::clone(&served),
            steps: self.steps.clone(),
            vaults: self.vaults(),
        };

        let tasks = [serving, tokio::spawn(keeper.serve(listener))];
        self.friends.insert(name, Friend { vault, door, served, direct, at, tasks });
        self.lend(name, 1 << 30);
    }

    pub fn lend(&self, name: &str, quota: u64) {
        let terms =
            Terms { key: Some(self.kit.signer().unwrap().public()), reserve: 1 << 30, ..Terms::new(quota) };
        self.friends[name].vault.lend(&home("bob"), terms).unwrap();
    }

    pub fn spread_over(&mut self, names: &[&str]) {
        let names: Vec<HomeName> = names.iter().copied().map(home).collect();
        self.record.spread = Some(Box::new(SpreadRecord::for_friends(self.record.spread.as_deref(), &names)));
    }

    pub fn set(&self, names: &[&str], door: Door) {
        names.iter().for_each(|name| *self.friends[name].door.lock() = door);
    }

    pub fn only(&self, names: &[&str]) {
        for (name, friend) in &self.friends {
            *friend.door.lock() = if names.contains(name) { Door::Open } else { Door::Closed };
        }
    }

    pub fn vaults(&self) -> PathBuf {
        self.dir.path().join("vaults")
    }

    pub fn folder(&self, name: &str) -> PathBuf {
        self.vaults().join(name).join("friends/bob/repo").join(FOLDER)
    }

    /// A friend's files of one kind, the largest one last.
    pub fn stored(&self, name: &str, kind: &str) -> Vec<PathBuf> {
        let top = self.folder(name).join(kind);
        let mut files: Vec<_> = files_below(&top).into_iter().collect();
        files.sort_by_key(|(_, content)| content.len());
        files.into_iter().map(|(path, _)| top.join(path)).collect()
    }

    pub fn photos(&self) -> PathBuf {
        self.dir.path().join("photos")
    }

    pub fn photo(&self, name: &str, seed: u64, length: usize) {
        write_files(&self.photos(), &[(name.into(), random_bytes(seed, length))].into());
    }

    pub fn spread(&self) -> &SpreadRecord {
        self.record.spread.as_ref().unwrap()
    }

    pub fn holder(&self, name: &str) -> &HolderRecord {
        &self.spread().holders[name]
    }

    /// How many challenges wait to be sent to a friend.
    pub fn challenges(&self, name: &str) -> usize {
        ChallengeStore::read(&self.dir.path().join("challenges").join(name)).unwrap().len()
    }

    /// The friends that were found to have lost or changed something.
    pub fn named(&self) -> Vec<&str> {
        self.spread()
            .holders
            .iter()
            .filter(|(_, it)| it.fault.is_some())
            .map(|(name, _)| name.as_str())
            .collect()
    }

    pub async fn open(&self) -> SpreadServer {
        let access = |(name, friend): (&&str, &Friend)| {
            let challenges = self.dir.path().join("challenges").join(name);
            (
                home(name),
                Ok(HolderAccess {
                    at: friend.at,
                    home: home("bob"),
                    kit: self.kit.clone(),
                    read_only: false,
                    challenges,
                }),
            )
        };

        let reached = self.friends.iter().map(access).collect();
        let record = self.spread().clone();
        let folder = Folder::new(FOLDER).unwrap();
        let setup =
            SpreadSetup { home: home("bob"), generation: 0, kit: self.kit.clone(), folder, record, reached };
        SpreadServer::open(setup).await.unwrap()
    }

    pub fn job(&self, server: &SpreadServer) -> VaultJob<'_> {
        VaultJob {
            restic: &self.restic,
            address: server.at(),
            kit: &self.kit,
            home: home("bob"),
            generation: 0,
            vault: HomeName::spread(),
            is_place: false,
            subject: Subject::Service(ServiceName::new("photos").unwrap()),
            folder_name: FOLDER.into(),
            challenges: self.dir.path().join("unused"),
        }
    }

    /// Stores the record of a task, and returns the task's error if it has failed.
    fn store_record(&mut self, record: BackupRecord) -> Option<String> {
        self.record = record;
        self.record.failure.as_ref().map(|failure| failure.error.clone())
    }

    pub async fn try_backup(&mut self) -> Option<String> {
        self.try_backup_at(clock(), false).await
    }

    pub async fn try_backup_at(&mut self, taken: u64, is_scheduled: bool) -> Option<String> {
        let server = self.open().await;
        let dir = self.photos();
        let progress = Default::default();
        let files = frozen(&dir, taken, is_scheduled, &progress);
        let record = server
            .run(&self.record, clock, self.job(&server).back_up_files(&files, &self.record, clock))
            .await;
        self.store_record(record)
    }

    pub async fn back_up(&mut self) {
        assert_eq!(self.try_backup().await, None);
        assert_eq!(self.record.proven, self.record.made);
    }

    pub async fn repair(&mut self) -> Option<String> {
        let server = self.open().await;
        let dir = self.photos();
        let progress = Default::default();
        let files = frozen(&dir, clock(), false, &progress);
        let job = async { self.job(&server).repair(&files, &self.record, clock).await.0 };
        let record = server.run(&self.record, clock, job).await;
        self.store_record(record)
    }

    /// Deletes all snapshots but the last.
    pub async fn prune(&mut self) -> Option<String> {
        let server = self.open().await;
        let job = async { self.job(&server).forget(Forget::Before(clock()), &[], &self.record, clock).await };
        let record = server.run(&self.record, clock, job).await;
        self.store_record(record)
    }

    pub async fn fill(&mut self) {
        self.record = self.open().await.fill(&self.record, FILL_SLICE, clock).await;
    }

    pub async fn audit(&mut self) {
        self.record = self.open().await.audit(&self.record, clock).await;
    }

    /// Restores the last backup with restic, and compares it with the photos.
    pub async fn assert_restores(&mut self) {
        let server = self.open().await;
        let target = tempfile::tempdir().unwrap();
        let space = DiskSpace { used: 0, free: u64::MAX / 2, size: u64::MAX, free_files: None };
        self.job(&server).test_restore(target.path(), space, u64::MAX, &self.record).await.unwrap();
        assert!(files_below(target.path()) == files_below(&self.photos()), "other files were restored");
        self.record = server.with_findings(self.record.clone(), clock()).await;
    }

    /// Runs the stock restic on a plain repository, and returns its output.
    pub fn stock_restic(&self, repository: &Path, arguments: &[&str]) -> String {
        let password = self.kit.password(&HomeName::spread(), &Folder::new(FOLDER).unwrap()).unwrap();
        let mut restic = Command::new("restic");
        restic
            .env("RESTIC_PASSWORD", password.expose())
            .args(["--no-cache", "--no-lock", "-r"])
            .arg(repository);
        let done = restic.args(arguments).output().unwrap();
        assert!(done.status.success(), "restic {arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }
}

/// Returns the names and sizes that a vault or a spread backup lists in a folder.
pub async fn listed(at: SocketAddr, below: &str) -> BTreeMap<String, u64> {
    let reply =
        send_request(at, "GET", &format!("/bob/{below}/"), &[("Accept", crate::fixture::V2)], b"").await;
    assert_eq!(reply.status, 200, "{below}: {}", reply.text());
    let entries: Vec<serde_json::Value> = serde_json::from_slice(&reply.body).unwrap();
    entries
        .iter()
        .map(|entry| (entry["name"].as_str().unwrap().into(), entry["size"].as_u64().unwrap()))
        .collect()
}

#[derive(Clone)]
struct Doorkeeper {
    direct: SocketAddr,
    door: Arc<Mutex<Door>>,
    served: Arc<Mutex<usize>>,
    steps: Steps,
    vaults: PathBuf,
}

impl Doorkeeper {
    async fn serve(self, listener: TcpListener) {
        loop {
            let stream = listener.accept().await.unwrap().0;
            let keeper = self.clone();
            stream.set_nodelay(true).unwrap();
            let service = service_fn(move |request| keeper.clone().forward(request));
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(hyper_util::rt::TokioIo::new(stream), service),
            );
        }
    }

    async fn forward(self, request: Request<Incoming>) -> io::Result<Response<Full<Bytes>>> {
        let (parts, body) = request.into_parts();
        let method = parts.method.as_str();
        let path = parts.uri.to_string();
        let is_share = path.contains("/data/") && !path.ends_with('/');

        let door = *self.door.lock();
        if door == Door::Closed || door == Door::Breaking && is_share && method == "POST" {
            *self.door.lock() = Door::Closed;
            return Err(io::Error::other("away"));
        }
        if door == Door::Evading && path.contains("/challenge")
            || door == Door::Unchecking && path.contains("/verify")
        {
            return Err(io::Error::other("not this"));
        }
        if door == Door::Failing && is_share {
            return Ok(Response::builder().status(500).body(Full::default()).unwrap());
        }

        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        if door == Door::Dropping && is_share && method == "POST" {
            return Ok(Response::default());
        }

        let header = |name| Some((name, parts.headers.get(name)?.to_str().unwrap()));
        let headers: Vec<_> = ["Accept", "Range"].into_iter().filter_map(header).collect();
        let is_change = method == "POST" && !path.contains("/locks/");
        let mut steps =
            if is_change { Some(self.steps.lock().await).filter(|steps| steps.is_some()) } else { None };
        let mut reply = send_request(self.direct, method, &path, &headers, &body).await;
        if let Some(steps) = steps.as_mut().and_then(|steps| steps.as_mut()) {
            steps.push(files_below(&self.vaults));
        }

        if is_share && method == "GET" && reply.status < 300 {
            *self.served.lock() += reply.body.len();
            *reply.body.last_mut().unwrap() ^= u8::from(door == Door::Lying);
        }
        Ok(Response::builder().status(reply.status).body(Full::new(reply.body.into())).unwrap())
    }
}
