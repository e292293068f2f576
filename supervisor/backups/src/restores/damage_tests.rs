//! Restores from a friend whose disk has changed a byte, or while another friend is away.

use super::tests::MailHome;
use super::*;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use thermidor_api::RestoreRequest;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::restore::RestoreOptions;
use thermidor_model::testing::mail;

/// Changes the byte in the middle of a file.
fn corrupt(file: &Path) {
    let mut content = std::fs::read(file).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 1;
    std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o600)).unwrap();
    std::fs::write(file, content).unwrap();
}

impl MailHome {
    async fn begin(&self, options: RestoreOptions) {
        self.order(resolve_request(&self.state(), &mail(), RestoreRequest::Begin { options }).unwrap()).await;
    }

    fn last_event(&self) -> String {
        thermidor_api::events::Wording::of(self.state().last_restore_event(&mail()).unwrap()).to_string()
    }

    /// Restores into a folder, which fails; returns the folder and the message.
    async fn save_intact(&self) -> (PathBuf, String) {
        let dir = self.dir.path().join("saved");
        let progress_sender = Default::default();
        let failed = self
            .restores
            .restore_into(&mail(), &Default::default(), &dir, &progress_sender)
            .await
            .unwrap_err();
        (dir, format!("{failed:#}"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_can_let_a_restore_finish_without_a_damaged_file() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    // The file is so large that the middle of the largest pack is in it.
    let noise: Vec<String> = (0..4000_u32).map(|n| blake3::hash(&n.to_le_bytes()).to_string()).collect();
    home.put("large", &noise.concat());
    home.put("small", "early");
    home.back_up(&alice).await;
    home.put("small", "late");
    corrupt(alice.stored("data").last().unwrap());

    let (dir, message) = home.save_intact().await;
    assert!(message.contains("names the rest: box/large."), "{message}");
    assert_eq!(std::fs::read_to_string(dir.join("box/small")).unwrap(), "early");
    assert!(dir.join("box/large.damaged").exists() && !dir.join("box/large").exists());

    home.begin(Default::default()).await;
    home.until("the refusal", |state| !state.restores[&mail()].error.is_empty()).await;
    let trouble = home.state().restores[&mail()].error.clone();
    assert!(
        ["--from OTHER", "--to", "--accept-damaged"].iter().all(|way| trouble.contains(way)),
        "{trouble}"
    );

    let options = RestoreOptions { accept_damaged: true, ..Default::default() };
    home.begin(options).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert_eq!(home.read("small").as_deref(), Some("early"));
    assert!(!home.root().join("large").exists() && !home.root().join("large.damaged").exists());
    assert!(home.last_event().contains("and left out: box/large;"), "{}", home.last_event());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_index_costs_only_the_files_that_it_lists() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("old/1", "in the first index");
    home.back_up(&alice).await;
    let first = alice.stored("index");
    home.put("new/2", "in the second index");
    home.back_up(&alice).await;
    first.iter().for_each(|index| corrupt(index));

    let (dir, message) = home.save_intact().await;
    assert_eq!(std::fs::read_to_string(dir.join("box/new/2")).unwrap(), "in the second index", "{message}");
    assert!(
        std::fs::read_to_string(dir.join("damaged-files.txt")).unwrap().contains("box/old/"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_an_older_backup_does_not_hold_up_the_newest() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("marie/1", "older");
    home.back_up(&alice).await;
    let first = alice.stored("index");
    home.put("marie/1", "newer");
    home.back_up(&alice).await;
    first.iter().for_each(|index| corrupt(index));

    std::fs::remove_file(home.root().join("marie/1")).unwrap();
    let path = Some("box/marie".to_owned());
    home.begin(RestoreOptions { deleted_since_s: Some(1), path, ..Default::default() }).await;
    home.until_stage(None).await;
    assert_eq!(home.read("marie/1").as_deref(), Some("newer"));
    assert!(home.last_event().contains("Damaged in the backup"), "{}", home.last_event());

    home.put("marie/1", "since");
    home.begin(Default::default()).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert_eq!(home.read("marie/1").as_deref(), Some("newer"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_restore_names_a_friend_that_was_away() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;
    carol.task.abort();

    home.put("a", "a letter");
    home.back_up(&alice).await;
    let subject = Subject::Service(mail());
    let friend = carol.name.clone();
    let record = Box::new(BackupRecord { made: Some(1), ..BackupRecord::default() });
    home.apply(Command::RecordBackup { subject, friend, was: Box::default(), record }).await;

    home.begin(Default::default()).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert!(home.last_event().contains("The backups at carol were not available"), "{}", home.last_event());
}
