//! Which backup a restore takes when clocks were wrong, or when backups go on meanwhile.

use super::tests::MailHome;
use super::*;
use thermidor_backup::volume_files::STAGING;
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::{BackupRecord, BackupSize, Subject};
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::restore::{RestoreOptions, RestoreSource};
use thermidor_model::testing::mail;
use thermidor_testing::Friend;

const YEAR_MS: u64 = 365 * 86_400_000;

impl MailHome {
    /// Makes and records a backup as the daemon does, by a clock that shows `time_ms`. Returns its short id.
    async fn back_up_next(&self, friend: &Friend, time_ms: u64) -> String {
        let state = self.state();
        let subject = Subject::Service(mail());
        let order = Some(state.next_backup_order(&subject));
        let id = self.back_up_in_order(friend, time_ms, order).await;

        let was = state.backups.get(&subject).and_then(|records| records.get(&friend.name));
        let was = Box::new(was.cloned().unwrap_or_default());
        let record = Box::new(BackupRecord { made: Some(time_ms), order, ..BackupRecord::default() });
        self.apply(Command::RecordBackup { subject, friend: friend.name.clone(), was, record }).await;
        id[..8].to_owned()
    }

    async fn newest(&self) -> String {
        let found = self.restores.preview(&self.state(), &mail(), RestoreOptions::default()).await;
        found.unwrap().unwrap().source.snapshot
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_backup_of_all_friends_is_the_newest_whatever_the_clocks_showed() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;
    home.put("a", "first");
    home.back_up_next(&alice, unix_ms()).await;
    home.put("a", "ahead");
    let ahead = home.back_up_next(&alice, unix_ms() + YEAR_MS).await;
    assert_eq!(home.newest().await, ahead);

    // It is the newest after a recovery too, although it is dated after the loss.
    let mut recovered = (*home.state()).clone();
    recovered.generation += 1;
    recovered.backups.clear();
    let held = Restore::new(1, RestoreOptions::default(), true, unix_ms());
    home.restores.do_stage(&recovered, &mail(), &held).await.unwrap();
    assert_eq!(home.read(&format!("{STAGING}/volumes/box/a")).as_deref(), Some("ahead"));

    let behind = home.back_up_next(&carol, unix_ms() - YEAR_MS).await;
    assert_eq!(home.newest().await, behind);
    let listed = home.restores.history(&home.state(), &Subject::Service(mail())).await.unwrap();
    assert!(listed.items[2].snapshot.starts_with(&behind), "{listed:?}");

    carol.task.abort();
    let restore = Restore::new(1, RestoreOptions::default(), false, unix_ms());
    let question = home.restores.do_stage(&home.state(), &mail(), &restore).await.unwrap_err().to_string();
    assert!(question.contains("carol has a newer backup"), "{question}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_take_a_backup_that_was_made_while_it_waited() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;
    home.put("a", "intact");
    home.back_up_next(&alice, unix_ms()).await;
    home.put("a", "spoilt");

    carol.task.abort();
    let from = |friend: &Friend| RestoreOrder::Begin {
        options: RestoreOptions { from: Some(friend.name.clone()), ..RestoreOptions::default() },
    };
    home.order(from(&carol)).await;
    home.back_up_next(&alice, unix_ms() + 2000).await;
    home.order(from(&alice)).await;

    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert_eq!(home.read("a").as_deref(), Some("intact"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_the_recovered_home_does_not_pass_for_the_lost_data_if_the_loss_is_dated_too_late() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("a", "old");
    let old = home.back_up_next(&alice, unix_ms() - 60_000).await;

    let mut state = (*home.state()).clone();
    state.generation += 1;
    state.unrestored.insert(mail(), unix_ms() + 12 * 3_600_000);
    home.put("a", "new");
    let order = BackupOrder { generation: state.generation, number: 1, restore: 0 };
    let new = home.back_up_in_order(&alice, unix_ms(), Some(order)).await;

    let restore = Restore::new(1, RestoreOptions::default(), false, unix_ms());
    let question = home.restores.do_stage(&state, &mail(), &restore).await.unwrap_err().to_string();
    assert!(question.contains(&format!("--snapshot {old}` puts what it had before")), "{question}");
    assert!(question.contains(&format!("--snapshot {}`", &new[..8])), "{question}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_to_the_backup_that_it_has_named_although_an_earlier_upload_ends_meanwhile() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;
    home.put("a", "intact");
    let snapshot = home.back_up_next(&alice, unix_ms()).await;
    home.put("a", "spoilt");
    for friend in [&alice, &carol] {
        home.back_up_next(friend, unix_ms() + 2000).await;
    }

    let source = RestoreSource { friend: alice.name.clone(), snapshot, made_ms: 0, remarks: Vec::new() };
    let restore =
        Restore { source: Some(source), ..Restore::new(1, RestoreOptions::default(), false, unix_ms()) };
    let mut state = (*home.state()).clone();
    state.restores.insert(mail(), restore.clone());

    home.restores.do_stage(&state, &mail(), &restore).await.unwrap();
    assert_eq!(home.read(&format!("{STAGING}/volumes/box/a")).as_deref(), Some("intact"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_service_goes_on_with_its_backup_when_another_friend_goes_away() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;
    home.put("a", "older");
    home.back_up_next(&carol, unix_ms() - 60_000).await;
    home.put("a", "newest");
    let snapshot = home.back_up_next(&alice, unix_ms() - 30_000).await;

    carol.task.abort();
    let mut state = (*home.state()).clone();
    let mut restore = Restore::new(1, RestoreOptions::default(), true, unix_ms());
    let question = home.restores.do_stage(&state, &mail(), &restore).await.unwrap_err().to_string();
    assert!(question.contains("carol may have a newer backup"), "{question}");

    restore.source =
        Some(RestoreSource { friend: alice.name.clone(), snapshot, made_ms: 0, remarks: Vec::new() });
    state.restores.insert(mail(), restore.clone());
    home.restores.do_stage(&state, &mail(), &restore).await.unwrap();
    assert_eq!(home.read(&format!("{STAGING}/volumes/box/a")).as_deref(), Some("newest"));
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_with_recorded_sizes_are_listed_without_fetching_an_index_or_a_folder() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let subject = Subject::Service(mail());
    for count in 1..=3 {
        home.put(&count.to_string(), "x");
        let id = home.back_up(&alice).await;
        let was = Box::new(home.state().backup_record(&subject, &alice.name));
        let mut record = was.clone();
        record.sizes.insert(id[..8].to_owned(), BackupSize { files: count, bytes: count });
        let friend = alice.name.clone();
        home.apply(Command::RecordBackup { subject: subject.clone(), friend, was, record }).await;
    }

    let listed = home.restores.history(&home.state(), &subject).await.unwrap();
    assert_eq!(Vec::from_iter(listed.items.iter().map(|line| line.files)), [1, 2, 3].map(Some));
    let caches = std::fs::read_dir(home.paths.data.join("restore")).unwrap();
    assert_eq!(Vec::from_iter(caches.map(|entry| entry.unwrap().file_name())), ["answer-mail-alice"]);
}
