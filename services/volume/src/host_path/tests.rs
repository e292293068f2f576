//! Folders on this machine. Whatever needs mounts is tested with real radiators.

use super::*;
use std::time::{Duration, Instant};

fn local(dir: &Path) -> Folder {
    let home = HomeName::new("maison").unwrap();
    Folder::new(dir.into(), home, VolumeName::new("notes").unwrap(), &VolumeDriver::Local)
}

#[tokio::test]
async fn a_folder_is_created_only_for_a_new_volume() {
    let dir = tempfile::tempdir().unwrap();
    let folder = local(dir.path());
    let missing = folder.check(false).await.unwrap();
    assert!(matches!(missing.usable, Err(FolderError::Unmarked { .. })), "{missing:?}");
    assert!(!folder.path().exists());

    folder.check(true).await.unwrap().usable.unwrap();
    std::fs::write(folder.path().join("note"), "kept").unwrap();
    let status = folder.check(false).await.unwrap();
    status.usable.unwrap();
    assert_eq!((status.mounted, status.epoch), (false, 0));

    // The disk was exchanged.
    std::fs::remove_dir_all(folder.path()).unwrap();
    assert!(folder.check(false).await.unwrap().usable.is_err());
}

#[tokio::test]
async fn a_folder_that_was_a_mount_is_refused_without_it_until_a_person_deletes_the_record() {
    let dir = tempfile::tempdir().unwrap();
    let folder = local(dir.path());
    folder.check(true).await.unwrap().usable.unwrap();

    // A link to a mount point counts as one, and needs no privileges.
    std::fs::remove_dir(folder.path()).unwrap();
    std::os::unix::fs::symlink("/proc", folder.path()).unwrap();
    folder.check(false).await.unwrap().usable.unwrap();

    std::fs::remove_file(folder.path()).unwrap();
    std::fs::create_dir(folder.path()).unwrap();
    assert!(folder.check(false).await.unwrap().usable.is_err());
    let Err(FolderError::Unmounted { record, .. }) = folder.attach(1).await else {
        panic!("it is not refused")
    };

    std::fs::remove_file(record).unwrap();
    folder.check(false).await.unwrap().usable.unwrap();
}

#[tokio::test]
async fn the_folder_of_another_volume_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    local(dir.path()).check(true).await.unwrap().usable.unwrap();
    let mut other = local(dir.path());
    other.volume = VolumeName::new("mail").unwrap();
    let error = other.check(true).await.unwrap().usable.unwrap_err().to_string();
    assert!(error.contains("volume notes of home maison"), "{error}");
    assert!(matches!(other.attach(1).await, Err(FolderError::Foreign { .. })));
}

#[tokio::test]
async fn an_unmounted_shared_folder_is_refused_and_not_created() {
    let path = "/not-mounted-anywhere/mail";
    let driver = VolumeDriver::Shared { path: path.into() };
    let dir = tempfile::tempdir().unwrap();
    let folder = Folder::new(
        dir.path().into(),
        HomeName::new("maison").unwrap(),
        VolumeName::new("m").unwrap(),
        &driver,
    );

    let status = folder.check(true).await.unwrap();
    assert!(status.usable.unwrap_err().to_string().contains("mount the shared file system here"));
    assert!(!Path::new(path).exists());
}

#[tokio::test]
async fn a_hanging_file_system_causes_a_timeout() {
    let began = Instant::now();
    let hangs = timed_command::run_within(Duration::from_millis(200), "looking", "exec sleep 60", &[]).await;
    assert!(matches!(hangs, Err(timed_command::ScriptError::Other(FolderError::Hangs { .. }))), "{hangs:?}");
    assert!(began.elapsed() < Duration::from_secs(30));
}

#[tokio::test]
async fn removing_a_folder_removes_its_records() {
    let dir = tempfile::tempdir().unwrap();
    let folder = local(dir.path());
    folder.check(true).await.unwrap().usable.unwrap();
    folder.remove().await.unwrap();
    folder.remove().await.unwrap();
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}
