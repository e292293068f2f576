//! Restores that have to look at more than the newest backup, and restores that wait.

use super::tests::MailHome;
use super::*;
use thermidor_api::RestoreRequest;
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::event::{Fact, RestoreEvent};
use thermidor_model::restore::RestoreOptions;
use thermidor_model::testing::{declare, home_spec, mail};
use thermidor_testing::Friend;

const HOUR_MS: u64 = 3_600_000;

fn path(path: &str) -> RestoreOptions {
    RestoreOptions { path: Some(format!("box/{path}")), ..RestoreOptions::default() }
}

fn deleted_since(hours: u64) -> RestoreOptions {
    RestoreOptions { deleted_since_s: Some((unix_ms() - hours * HOUR_MS) / 1000), ..path("notes") }
}

impl MailHome {
    /// Makes a backup of some hours ago that has only these notes, and a file that stays.
    async fn back_up_notes(&self, friend: &Friend, hours_ago: u64, notes: &[(&str, &str)]) {
        self.put("notes/kept", "kept");
        notes.iter().for_each(|(name, text)| self.put(&format!("notes/{name}"), text));
        self.back_up_at(friend, unix_ms() - hours_ago * HOUR_MS).await;
        notes
            .iter()
            .for_each(|(name, _)| std::fs::remove_file(self.root().join("notes").join(name)).unwrap());
    }

    /// Records that the friend has backups, and makes it unreachable.
    async fn lose(&self, friend: &Friend) {
        let was = Box::new(BackupRecord::default());
        let record = Box::new(BackupRecord { made: Some(1), ..BackupRecord::default() });
        let subject = Subject::Service(mail());
        self.apply(Command::RecordBackup { subject, friend: friend.name.clone(), was, record }).await;
        friend.task.abort();
    }

    fn request(&self, options: RestoreOptions) -> Result<RestoreOrder, String> {
        resolve_request(&self.state(), &mail(), RestoreRequest::Begin { options })
            .map_err(|error| error.to_string())
    }

    /// Runs a restore, and returns its last message, as an error if it has failed.
    async fn outcome(&self, options: RestoreOptions) -> Result<String, String> {
        self.order(self.request(options).unwrap()).await;
        self.until_stage(None).await;
        let state = self.state();
        let text = thermidor_api::events::Wording::of(state.last_restore_event(&mail()).unwrap()).to_string();
        if state.impossible_restore(&mail()).is_some() { Err(text) } else { Ok(text) }
    }

    fn note(&self, name: &str) -> Option<String> {
        self.read(&format!("notes/{name}"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_files_come_from_all_places_and_nothing_is_missing_only_if_all_were_asked() {
    let home = MailHome::new().await;
    let disk = home.add_friend("disk").await;
    let bucket = home.add_friend("bucket").await;
    home.back_up_notes(&disk, 90, &[("long-gone", "unwanted")]).await;
    home.back_up_notes(&bucket, 30, &[("list", "first")]).await;
    home.back_up_notes(&disk, 20, &[("list", "second"), ("on-disk", "only there")]).await;
    home.back_up_notes(&bucket, 10, &[("list", "last"), ("in-bucket", "only here")]).await;
    home.back_up_notes(&disk, 1, &[]).await;

    let message = home.outcome(deleted_since(24)).await.unwrap();
    assert!(message.contains("3 files are back"), "{message}");
    let notes = ["list", "on-disk", "in-bucket", "long-gone"].map(|name| home.note(name).unwrap_or_default());
    assert_eq!(notes, ["last", "only there", "only here", ""]);

    let message = home.outcome(deleted_since(24)).await.unwrap();
    assert!(
        message.contains("nothing was missing") && message.contains("bucket's and disk's backups"),
        "{message}"
    );

    // The disk alone can't tell when its oldest note was deleted.
    home.lose(&bucket).await;
    let message = home.outcome(deleted_since(24)).await.unwrap();
    assert!(
        message.contains("1 file is back") && message.contains("at bucket were not available"),
        "{message}"
    );

    std::fs::remove_file(home.root().join("notes/in-bucket")).unwrap();
    let message = home.outcome(deleted_since(24)).await.unwrap_err();
    assert!(message.contains("at bucket were not available") && !message.contains("missing"), "{message}");

    let folder = tempfile::tempdir().unwrap();
    let all = RestoreOptions::default();
    let message =
        home.restores.restore_into(&mail(), &all, folder.path(), &Default::default()).await.unwrap();
    assert!(message.contains("at bucket were not available"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_that_the_newest_backup_lacks_comes_from_the_last_one_of_any_place_that_has_it() {
    let home = MailHome::new().await;
    let disk = home.add_friend("disk").await;
    let bucket = home.add_friend("bucket").await;
    home.back_up_notes(&disk, 30, &[("list", "first")]).await;
    home.back_up_notes(&bucket, 20, &[("list", "last"), ("in-bucket", "only here")]).await;
    home.back_up_notes(&bucket, 10, &[]).await;
    home.back_up_notes(&disk, 1, &[]).await;

    let message = home.outcome(path("notes/list")).await.unwrap();
    assert!(message.contains("from bucket's backup"), "{message}");
    assert_eq!(home.note("list").as_deref(), Some("last"));

    let message = home.outcome(path("notes/never")).await.unwrap_err();
    assert!(message.contains("None of bucket's and disk's backups has it"), "{message}");

    home.lose(&bucket).await;
    let message = home.outcome(path("notes/in-bucket")).await.unwrap_err();
    assert!(
        message.contains("None of disk's backups has it. The backups at bucket were not available"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_restore_says_for_what_and_gives_way_only_to_another_backup_of_the_same_files() {
    let home = MailHome::new().await;
    let disk = home.add_friend("disk").await;
    home.lose(&disk).await;
    let waiting = deleted_since(24);
    home.order(home.request(waiting.clone()).unwrap()).await;
    let away = Some(Obstacle::Places(vec![disk.name.clone()]));
    home.until("its obstacle", |state| state.restores[&mail()].obstacle == away).await;

    for other in [path("photos"), path("notes"), RestoreOptions::default()] {
        let refused = home.request(other).unwrap_err();
        assert!(refused.contains("of /srv/notes,") && refused.contains("--cancel`"), "{refused}");
    }
    assert_eq!(home.request(deleted_since(1)), Ok(RestoreOrder::Begin { options: waiting }));
    home.request(RestoreOptions { from: Some(disk.name.clone()), ..path("notes") }).unwrap();

    let mut without_mail = home_spec(1);
    without_mail.services.clear();
    home.apply(declare(&home.state(), without_mail)).await;
    let is_reported = |state: &State| {
        state.events.iter().any(|event| matches!(event.fact, Fact::Restore(RestoreEvent::Dropped { .. })))
    };
    home.until("a word about its end", is_reported).await;
}
