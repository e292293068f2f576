//! Jobs with the real restic at a place that is a folder.

use crate::fixture::home;
use crate::job::{Bob, clock, failure_of};
use jiff::{SignedDuration, Timestamp};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use thermidor_backup::job::{Forget, FrozenFiles, VaultJob};
use thermidor_backup::place::{OwnPlace, PlaceError, PlaceServer, Store, Writer};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::restic::RetentionPolicy;
use thermidor_model::backup::{BackupRecord, FailureEnds};
use thermidor_model::spec::BackupPlaceSpec;
use tokio::sync::watch;

const DAY_MS: u64 = 86_400_000;
const FIRST: Writer = Writer { generation: 1, since: 0 };

async fn store(disk: &Path) -> Store {
    let address = disk.to_str().unwrap().parse().unwrap();
    Store::of(&BackupPlaceSpec::at(address), None).await.unwrap()
}

async fn prepare(disk: &Path, kit: &Kit, writer: Writer) -> Result<(), PlaceError> {
    fs::create_dir_all(disk.join("thermidor")).unwrap();
    OwnPlace::prepare(store(disk).await, kit, &home("bob"), &home("alice"), writer).await.map(drop)
}

struct BobsDisk {
    bob: Bob,
    disk: PathBuf,
    server: PlaceServer,
    progress: watch::Sender<thermidor_backup::restic::Progress>,
}

impl BobsDisk {
    async fn new() -> Self {
        let bob = Bob::new().await;
        let disk = bob.dir.path().join("usb");
        prepare(&disk, &bob.kit, FIRST).await.unwrap();
        let place = OwnPlace::open(store(&disk).await, std::slice::from_ref(&bob.kit)).await.unwrap();
        let server = PlaceServer::open(place, Some(FIRST), None).await.unwrap();
        Self { bob, disk, server, progress: watch::Sender::default() }
    }

    fn job(&self) -> VaultJob<'_> {
        VaultJob { address: self.server.address(), is_place: true, ..self.bob.job() }
    }

    fn files(&self) -> FrozenFiles<'_> {
        FrozenFiles {
            dir: &self.bob.mail,
            taken: clock(),
            order: None,
            by: 2,
            is_scheduled: false,
            progress: &self.progress,
            positions: &[],
            images: &[],
            exclude: &[],
        }
    }

    async fn back_up(&self, previous: &BackupRecord) -> BackupRecord {
        let record = self.job().back_up_files(&self.files(), previous, clock).await;
        assert_eq!(record.failure, None, "{:?}", self.server.last_error());
        record
    }

    fn stored(&self, folder: &str) -> Vec<PathBuf> {
        fs::read_dir(self.disk.join("thermidor").join(folder)).unwrap().map(|it| it.unwrap().path()).collect()
    }

    /// Stock restic adds a backup that is some hours old.
    fn add_earlier(&self, hours: i64) {
        let time = (Timestamp::now() - SignedDuration::from_hours(hours)).strftime("%F %T").to_string();
        let mut restic = std::process::Command::new("restic");
        restic
            .env("TZ", "UTC")
            .env("RESTIC_PASSWORD", self.bob.kit.repository(&home("alice")).unwrap().expose());
        restic.args(["backup", "-q", "--no-cache", "--host=bob", "--tag=mail", "--time", &time, "-r"]);
        assert!(restic.arg(self.disk.join("thermidor/mail")).arg(&self.bob.mail).status().unwrap().success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_of_the_clock_makes_no_backup_older() {
    let setup = BobsDisk::new().await;
    setup.bob.restic.init(&setup.job().repository(None).unwrap()).await.unwrap();

    // Three backups, 40 hours apart, and then the clock has jumped by ten years.
    let jump_hours = 3650 * 24 - 1;
    [80, 40, 0].into_iter().for_each(|hours| setup.add_earlier(jump_hours + hours));
    let keep = RetentionPolicy {
        all_days: 2,
        daily_days: 0,
        pause_max_ms: Some(2 * DAY_MS),
        ..crate::job::ONE_A_DAY
    };

    let mut record = BackupRecord { made: Some(clock() - 3650 * DAY_MS), ..BackupRecord::default() };
    // The second backup deletes the one that had expired before the jump.
    for _ in 0..2 {
        record = setup.job().back_up_and_tidy(&setup.files(), &keep, &record, clock).await;
        assert_eq!((&record.failure, setup.stored("mail/snapshots").len()), (&None, 4));
    }
    assert_eq!(setup.job().prove(&record, clock).await.failure, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_deleted_where_another_home_or_a_later_generation_has_written() {
    for expected in [PlaceError::Superseded, PlaceError::Foreign] {
        let setup = BobsDisk::new().await;
        let stranger = Kit::generate().unwrap();
        let record = setup.back_up(&BackupRecord::default()).await;

        assert_eq!(prepare(&setup.disk, &stranger, FIRST).await, Err(PlaceError::Foreign));
        if expected == PlaceError::Superseded {
            prepare(&setup.disk, &setup.bob.kit, Writer { generation: 2, since: 0 }).await.unwrap();
        } else {
            let other = setup.bob.dir.path().join("other");
            prepare(&other, &stranger, FIRST).await.unwrap();
            assert!(
                std::process::Command::new("cp")
                    .arg("-rT")
                    .args([&other, &setup.disk])
                    .status()
                    .unwrap()
                    .success()
            );
        }

        assert!(setup.job().forget(Forget::Everything, &[], &record, clock).await.failure.is_some());
        assert_eq!((setup.server.last_error(), setup.stored("mail/snapshots").len()), (Some(expected), 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_found_and_repaired_and_a_swapped_disk_is_no_damage() {
    let setup = BobsDisk::new().await;
    let record = setup.back_up(&BackupRecord::default()).await;
    for pack in setup.stored("mail/data").iter().flat_map(|folder| folder.read_dir().unwrap()) {
        let pack = pack.unwrap();
        fs::write(pack.path(), vec![0; pack.metadata().unwrap().len() as usize]).unwrap();
    }

    let damaged = setup.job().audit(&record, clock).await;
    assert!(failure_of(&damaged).0.contains("`thermidor backup repair mail --at alice`"), "{damaged:?}");
    let (repaired, _) = setup.job().repair(&setup.files(), &damaged, clock).await;
    assert_eq!(repaired.failure, None);

    fs::rename(&setup.disk, setup.bob.dir.path().join("drawer")).unwrap();
    prepare(&setup.disk, &Kit::generate().unwrap(), FIRST).await.unwrap();
    assert_eq!(failure_of(&setup.job().audit(&repaired, clock).await).1, FailureEnds::ByItself);
    assert_eq!(
        failure_of(&setup.job().back_up_files(&setup.files(), &repaired, clock).await).1,
        FailureEnds::ByItself
    );
    assert_eq!(setup.stored("").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_creation_leaves_no_second_key_at_a_place_or_a_friend() {
    let setup = BobsDisk::new().await;

    for (job, folder) in
        [(setup.job(), setup.disk.join("thermidor/mail")), (setup.bob.job(), setup.bob.kept())]
    {
        setup.bob.restic.init(&job.repository(None).unwrap()).await.unwrap();
        fs::remove_file(folder.join("config")).unwrap();
        let record = job.back_up_files(&setup.files(), &BackupRecord::default(), clock).await;
        assert_eq!((record.failure, folder.join("keys").read_dir().unwrap().count()), (None, 1));
    }

    assert_eq!(
        setup.job().forget(Forget::Everything, &[], &BackupRecord::default(), clock).await,
        BackupRecord::default()
    );
    assert!(
        ["mail/keys", "mail/snapshots", "mail.heads/locks"]
            .iter()
            .all(|folder| setup.stored(folder).is_empty())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_is_named_exactly_if_restic_spoils_it() {
    let setup = BobsDisk::new().await;
    let latin = Path::new(std::ffi::OsStr::from_bytes(b"caf\xe9"));
    std::os::unix::fs::symlink(latin, setup.bob.mail.join("volumes/link")).unwrap();
    let snapshot = setup.back_up(&BackupRecord::default()).await.snapshot.unwrap().try_into().unwrap();

    let restore = thermidor_backup::restic::Restore {
        snapshot,
        target: setup.disk.join("back"),
        only: None,
        verify: false,
    };
    setup.bob.restic.restore(&setup.job().repository(None).unwrap(), &restore).await.unwrap();

    let is_spoiled = restore.target.join("volumes/link").read_link().unwrap() != latin;
    assert_eq!(
        setup.bob.restic.spoiled_link(&setup.bob.mail).await.unwrap(),
        is_spoiled.then(|| "volumes/link".into())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_opens_with_a_damaged_claim_and_keeps_the_old_kit_as_long_as_asked() {
    let setup = BobsDisk::new().await;
    let new = Kit::generate().unwrap();
    let record = setup.back_up(&BackupRecord::default()).await;
    fs::write(&setup.stored("home.claims/keys")[0], "rot").unwrap();

    assert!(VaultJob { kit: &new, ..setup.job() }.add_password(&setup.bob.kit).await.unwrap());
    setup.server.place().hand_over_to(&new, FIRST).await.unwrap();

    let place = OwnPlace::open(store(&setup.disk).await, std::slice::from_ref(&new)).await.unwrap();
    let server = PlaceServer::open(place, Some(FIRST), None).await.unwrap();
    let job = VaultJob { kit: &new, address: server.address(), ..setup.job() };
    let mut record = job.replace_kit(&setup.bob.kit, &record, clock).await;

    for (old_keys, keys) in [(true, 2), (false, 1)] {
        let keep = RetentionPolicy { old_keys, ..RetentionPolicy::default() };
        record = job.back_up_and_tidy(&setup.files(), &keep, &record, clock).await;
        assert_eq!((&record.failure, setup.stored("mail/keys").len()), (&None, keys));
    }
}
