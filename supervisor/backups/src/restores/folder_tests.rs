//! Restores of services whose backups have `host:` folders, or leave paths out.

use super::tests::MailHome;
use super::*;
use std::path::Path;
use thermidor_api::events::Wording;
use thermidor_backup::volume_files;
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::BackupSpec;
use thermidor_model::backup_sources::folder_name;
use thermidor_model::restore::RestoreOptions;
use thermidor_model::spec::ServiceSpec;
use thermidor_model::testing::{declare, home_spec, mail, plain_service};
use thermidor_testing::Friend;

fn album() -> ServiceName {
    ServiceName::new("album").unwrap()
}

/// Gives mail and a second service these settings.
async fn declare_backups(home: &MailHome, friend: &Friend, backup: BackupSpec) {
    let mut spec = home_spec(1);
    let backup = Some(BackupSpec { to: vec![friend.name.clone()], ..backup });
    spec.services.get_mut(&mail()).unwrap().backup = backup.clone();
    spec.services.insert(album(), ServiceSpec { backup, ..plain_service() });
    home.apply(declare(&home.state(), spec)).await;
}

/// Returns a home whose backup has the file `sea` in a folder, its state after `recover`, the snapshot, and the friend
/// that keeps it. The test does the stages itself.
async fn lost_with_folder(folder: &Path) -> (MailHome, State, String, Friend) {
    let home = MailHome::new().await;
    home.workers.shutdown().await;
    let alice = home.add_friend("alice").await;
    let folder = folder.display().to_string();
    declare_backups(&home, &alice, BackupSpec { folders: [folder.clone()].into(), ..Default::default() })
        .await;

    home.put("sea", "blue");
    let snapshot = home.back_up_as(&alice, &folder_name(&folder)).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;

    home.order(RestoreOrder::Begin { options: RestoreOptions::default() }).await;
    let mut state = (*home.state()).clone();
    let number = state.restores[&mail()].number;
    state.restores.insert(mail(), Restore::new(number, RestoreOptions::default(), true, unix_ms()));
    (home, state, snapshot, alice)
}

async fn fill(home: &MailHome, state: &State) -> anyhow::Result<RestoreOrder> {
    home.restores.do_stage(state, &mail(), &state.restores[&mail()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_app_starts_before_a_folder_that_it_shares_is_restored() {
    let photos = tempfile::tempdir().unwrap();
    let (home, mut state, _, _alice) = lost_with_folder(photos.path()).await;
    for stage in [RestoreStage::Filling { held: true }, RestoreStage::Swapping] {
        state
            .restores
            .insert(album(), Restore { stage, ..Restore::new(9, RestoreOptions::default(), true, 0) });
        let reason = fill(&home, &state).await.unwrap_err().to_string();
        assert!(reason.contains("once album is restored"), "{reason}");
        host_folders::ensure_first_in_folders(&state, &album()).unwrap();
    }

    // The other restore was cancelled, so this one fills the folder.
    state.restores.remove(&album());
    fill(&home, &state).await.unwrap();
    let staged = photos.path().join(volume_files::STAGING).join("volumes");
    assert!(staged.join(folder_name(photos.path().to_str().unwrap())).join("sea").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_that_a_recovery_leaves_out_is_reported_with_its_command() {
    let dir = tempfile::tempdir().unwrap();
    let photos = dir.path().join("photos");
    let (home, state, snapshot, _alice) = lost_with_folder(&photos).await;
    let command =
        format!("`thermidor restore mail {} --from alice --snapshot {}", photos.display(), &snapshot[..8]);

    let assert_reported = async |reason: &str, rest: &str| {
        fill(&home, &state).await.unwrap();
        let is_reported = |state: &State| {
            let source = state.restores[&mail()].source.iter();
            let mut remarks = source.flat_map(|source| {
                source.remarks.iter().map(|it| Wording::of_remark(&mail(), source, it).to_string())
            });
            remarks.any(|remark| remark.contains(reason) && remark.contains(&format!("{command}{rest}`")))
        };
        home.until(reason, is_reported).await;
    };

    assert_reported("does not exist", " --to FOLDER").await;

    std::fs::write(&photos, "one file").unwrap();
    assert_reported("single file", " --to FOLDER").await;

    std::fs::remove_file(&photos).unwrap();
    std::fs::create_dir(&photos).unwrap();
    std::fs::write(photos.join("stray"), "").unwrap();
    assert_reported("already has files", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_restore_leaves_excluded_files_in_place_or_names_them() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("a", "early");
    home.put("b.tmp", "early");
    home.back_up(&alice).await;

    let exclude = vec!["/srv/films".to_owned(), "*.tmp".to_owned()];
    declare_backups(&home, &alice, BackupSpec { exclude, ..Default::default() }).await;
    for name in ["a", "b.tmp", "films/long"] {
        home.put(name, "late");
    }

    home.order(RestoreOrder::Begin { options: RestoreOptions::default() }).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    let state = home.state();
    let named = Wording::of(state.excluded_set_aside(&mail()).unwrap()).text;
    assert!(named.ends_with("set aside: /srv/b.tmp"), "{named}");

    home.order(RestoreOrder::Keep).await;
    home.until_stage(None).await;
    assert_eq!(
        (home.read("a").as_deref(), home.read("films/long").as_deref()),
        (Some("early"), Some("late"))
    );
}
