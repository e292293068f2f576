//! Jobs with the real restic at places as people have them: strict buckets, crowded SFTP servers, and the folders of a NAS.

mod bucket;
mod bucket_server;
mod long;

use crate::fixture::{home, random_bytes};
use crate::job::{Bob, clock};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use thermidor_backup::job::{FrozenFiles, VaultJob};
use thermidor_backup::place::{OwnPlace, PlaceError, PlaceServer, Store, Writer};
use thermidor_backup::restic::{RetentionPolicy, Secret};
use thermidor_host::disk_space::DiskSpace;
use thermidor_model::backup::BackupRecord;
use thermidor_model::spec::BackupPlaceSpec;
use tokio::sync::watch;

const WRITER: Writer = Writer { generation: 1, since: 0 };
const PASSWORD: &str = "s@same: $ouvre/toi#1";

/// Bob's mail and a place for it. Each task opens the place anew, as in the daemon.
struct Owner {
    bob: Bob,
    place: BackupPlaceSpec,
    secret: String,
}

impl Owner {
    async fn at(address: &str) -> Self {
        Self {
            bob: Bob::new().await,
            place: BackupPlaceSpec::at(address.parse().unwrap()),
            secret: PASSWORD.into(),
        }
    }

    async fn store(&self) -> Store {
        Store::of(&self.place, Some(Secret::new(&self.secret))).await.unwrap()
    }

    async fn prepare(&self) -> Result<OwnPlace, PlaceError> {
        OwnPlace::prepare(self.store().await, &self.bob.kit, &home("bob"), &home("alice"), WRITER).await
    }

    async fn open(&self) -> Result<PlaceServer, PlaceError> {
        let place = OwnPlace::open(self.store().await, std::slice::from_ref(&self.bob.kit)).await?;
        Ok(PlaceServer::open(place, Some(WRITER), None).await.unwrap())
    }

    fn job(&self, server: &PlaceServer) -> VaultJob<'_> {
        VaultJob { address: server.address(), is_place: true, ..self.bob.job() }
    }

    fn add_file(&self, name: &str, seed: u64, length: usize) {
        fs::write(self.bob.mail.join(name), random_bytes(seed, length)).unwrap();
    }

    /// Makes a backup. If old backups are due to be deleted, only the last of each day stays.
    async fn try_to_back_up(&self, previous: &BackupRecord, taken: u64) -> Result<BackupRecord, PlaceError> {
        let server = self.open().await?;
        let progress = watch::Sender::default();
        let files = FrozenFiles {
            dir: &self.bob.mail,
            taken,
            order: None,
            by: 2,
            is_scheduled: false,
            positions: Default::default(),
            images: &[],
            exclude: &[],
            progress: &progress,
        };
        let keep = RetentionPolicy { all_days: 0, ..RetentionPolicy::default() };

        let job = self.job(&server);
        tokio::select! {
            record = job.back_up_and_tidy(&files, &keep, previous, clock) => Ok(record),
            error = server.wait_for_lasting_error() => Err(error),
        }
    }

    async fn back_up(&self, previous: &BackupRecord, taken: u64) -> BackupRecord {
        let record = self.try_to_back_up(previous, taken).await.unwrap();
        assert_eq!((&record.failure, record.proven), (&None, Some(taken)));
        record
    }

    /// Returns the bytes that were restored and compared.
    async fn test_restore(&self, record: &BackupRecord, budget: u64) -> u64 {
        let server = self.open().await.unwrap();
        let target = tempfile::tempdir().unwrap();
        let space = DiskSpace::of(target.path()).unwrap();
        self.job(&server).test_restore(target.path(), space, budget, record).await.unwrap().bytes
    }

    /// Backs up, lets something else use the place, backs up again, deletes the first backup, and restores the second.
    async fn back_up_around(&self, disturb: impl FnOnce()) {
        self.add_file("old", 1, 3 << 20);
        let first = self.back_up(&BackupRecord::default(), clock()).await;
        disturb();

        fs::remove_file(self.bob.mail.join("old")).unwrap();
        self.add_file("new", 2, 3 << 20);
        let second = self.back_up(&BackupRecord { tidied: None, ..first }, clock()).await;
        let server = self.open().await.unwrap();
        assert_eq!(self.job(&server).snapshot_count().await.unwrap(), 1);
        assert_eq!(self.job(&server).prove(&second, clock).await.failure, None);
        assert_eq!(self.test_restore(&second, u64::MAX).await, second.size.unwrap().bytes);
    }
}

/// Returns the paths that a NAS, a Mac and Windows leave in a folder that has these entries. A Synology repeats the
/// names of the entries.
fn foreign_paths(entries: &[String]) -> Vec<String> {
    let fixed =
        [".DS_Store", "Thumbs.db", "desktop.ini", "lost+found/#1234", "#recycle/desktop.ini", "abc/file"];
    let named = entries.iter().flat_map(|name| {
        [
            format!("._{name}"),
            format!("@eaDir/{name}/SYNOINDEX"),
            format!("@eaDir/{name}@SynoEAStream"),
            format!("#recycle/{name}"),
        ]
    });
    let deleted_pack = format!("#recycle/{}", "ab".repeat(32));
    fixed.map(String::from).into_iter().chain(named).chain([deleted_pack]).collect()
}

/// Adds foreign files to a folder and to all below it, and returns them. Only root can open the foreign folders.
fn litter(folder: &Path) -> Vec<std::path::PathBuf> {
    let entries =
        Vec::from_iter(folder.read_dir().unwrap().map(|it| it.unwrap().file_name().into_string().unwrap()));
    let below = entries.iter().map(|name| folder.join(name)).filter(|path| path.is_dir());
    let mut added = Vec::from_iter(below.flat_map(|path| litter(&path)));

    for path in foreign_paths(&entries).iter().map(|path| folder.join(path)) {
        let above = path.parent().unwrap();
        if above != folder {
            fs::create_dir_all(above).unwrap();
            fs::set_permissions(above, fs::Permissions::from_mode(0o700)).unwrap();
        }
        fs::write(&path, "foreign").unwrap();
        added.push(path);
    }
    added
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_files_on_a_disk_disturb_nothing_and_stay() {
    crate::job::keep_clear_of_midnight().await;
    let disk = tempfile::tempdir().unwrap();
    fs::create_dir(disk.path().join("thermidor")).unwrap();
    let owner = Owner::at(disk.path().to_str().unwrap()).await;
    owner.prepare().await.unwrap();

    let unfinished = disk.path().join("thermidor/mail/tmp");
    let mut foreign = Vec::new();
    let disturb = || {
        foreign = litter(disk.path());
        fs::write(unfinished.join("4711"), "an interrupted upload").unwrap();
    };
    owner.back_up_around(disturb).await;

    // The folder `abc` is named like an upload, so its removal has failed.
    assert!(foreign.iter().all(|path| path.exists()) && !unfinished.join("4711").exists());
}
