//! Restores of paths with real SQLite databases, and with the files of a server's.

use super::tests::MailHome;
use super::*;
use std::path::Path;
use thermidor_api::RestoreRequest;
use thermidor_backup::volume_files;
use thermidor_host::clock::unix_ms;
use thermidor_model::restore::RestoreOptions;
use thermidor_model::testing::mail;

/// Runs statements on a database. In WAL mode they stay in its log, as while a server has it open.
fn sql(file: &Path, statements: &str) -> String {
    let mut sqlite = std::process::Command::new("sqlite3");
    let ran = sqlite.arg(file).args([".dbconfig no_ckpt_on_close on", statements]).output().unwrap();
    assert!(ran.status.success(), "{statements}: {ran:?}");
    String::from_utf8(ran.stdout).unwrap().lines().last().unwrap().to_owned()
}

fn create(file: &Path) {
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    sql(file, "PRAGMA journal_mode = WAL; CREATE TABLE t (n)");
    add(file, 50);
}

fn add(file: &Path, rows: u32) {
    sql(file, &format!("INSERT INTO t SELECT value FROM generate_series(1, {rows})"));
}

fn rows(file: &Path) -> String {
    sql(file, "SELECT count(*) FROM t")
}

/// Writes the log into the database and deletes it, as the last connection does.
fn close(file: &Path) {
    assert!(std::process::Command::new("sqlite3").arg(file).arg("VACUUM").status().unwrap().success());
}

fn hours_ago(hours: u64) -> u64 {
    unix_ms() - hours * 3_600_000
}

impl MailHome {
    fn replacing(&self, part: &str) -> RestoreOptions {
        RestoreOptions { replace: true, ..self.part(part) }
    }

    fn names(&self, folder: &str) -> Vec<std::ffi::OsString> {
        volume_files::OpenFolder::open(&self.root().join(folder)).unwrap().names().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_began_again_is_noticed_although_its_rows_were_in_its_log() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let db = home.root().join("data/db");
    create(&db);
    add(&db, 200_000);
    home.back_up(&alice).await;

    std::fs::remove_dir_all(home.root().join("data")).unwrap();
    create(&db);
    home.back_up(&alice).await;

    let refused = home.refusal(home.replacing("/srv/data/db")).await;
    assert!(refused.contains("contains far less") && refused.contains("--replace --snapshot"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_leaves_a_database_alone_and_its_advice_puts_it_back() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let db = home.root().join("data/my notes");
    create(&db);
    home.put("data/attachment", "old");
    home.back_up(&alice).await;
    add(&db, 2000);

    let advice = "restore mail '/srv/data/my notes' --replace`";
    for deleted_since_s in [None, Some(unix_ms() / 1000 - 3600)] {
        close(&db);
        std::fs::remove_file(home.root().join("data/attachment")).unwrap();
        let message = home.restore(RestoreOptions { deleted_since_s, ..home.part("/srv/data") }).await;
        assert!(
            message.contains("1 file is back. The SQLite database") && message.contains(advice),
            "{message}"
        );
        assert_eq!(home.names("data"), ["attachment", "my notes"]);
        assert_eq!(rows(&db), "2050");
    }
    for options in [home.part("/srv/data/my notes"), home.replacing("/srv/data/my notes-wal")] {
        let refused = home.refusal(options).await;
        assert!(refused.contains(advice), "{refused}");
    }

    let saved = home.dir.path().join("saved");
    home.restores
        .restore_into(&mail(), &home.part("/srv/data/my notes"), &saved, &Default::default())
        .await
        .unwrap();
    assert_eq!(rows(&saved.join("box/data/my notes")), "50");
    assert!(!saved.join("box/data/attachment").exists());

    add(&db, 1);
    home.put("data/attachment", "new");
    let replace = RestoreOrder::Begin { options: home.replacing("/srv/data/my notes") };
    for (order, expected) in [(replace, "50"), (RestoreOrder::Undo, "2051")] {
        home.order(order).await;
        home.until_stage(Some(RestoreStage::Swapped)).await;
        assert_eq!((rows(&db).as_str(), home.read("data/attachment").as_deref()), (expected, Some("new")));
    }

    home.order(RestoreOrder::Keep).await;
    home.until_stage(None).await;
    assert_eq!(home.names(""), ["data"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_database_comes_back_from_one_backup_of_several_places() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;
    let databases = ["db", "gone/db"].map(|path| home.root().join(path));
    databases.iter().for_each(|db| create(db));
    home.back_up_at(&carol, hours_ago(1)).await;

    for db in &databases {
        add(db, 2000);
        close(db);
    }
    home.back_up(&alice).await;

    std::fs::remove_file(&databases[0]).unwrap();
    std::fs::remove_dir_all(home.root().join("gone")).unwrap();

    let message = home.restore(RestoreOptions { deleted_since_s: Some(1), ..home.part("/srv") }).await;
    assert!(message.ends_with("2 files are back"), "{message}");
    assert_eq!(databases.map(|db| rows(&db)), ["2050", "2050"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_replaced_from_the_last_backup_of_any_place_that_has_it() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;
    let db = home.root().join("data/db");
    home.put("data/attachment", "old");
    create(&db);
    home.back_up_at(&alice, hours_ago(3)).await;
    add(&db, 2000);
    close(&db);
    home.back_up_at(&carol, hours_ago(2)).await;

    std::fs::remove_file(&db).unwrap();
    home.back_up_at(&alice, hours_ago(1)).await;

    // The app has begun anew.
    create(&db);
    add(&db, 7);
    let refused = home.refusal(home.part("/srv/data/db")).await;
    assert!(refused.contains("`thermidor restore mail /srv/data/db --replace`"), "{refused}");

    let replace = RestoreOrder::Begin { options: home.replacing("/srv/data/db") };
    for (order, expected) in [(replace, "2050"), (RestoreOrder::Undo, "57")] {
        home.order(order).await;
        home.until_stage(Some(RestoreStage::Swapped)).await;
        assert_eq!(rows(&db), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_that_waits_for_a_choice_stays_a_replacement() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    (0..100).for_each(|number| home.put(&format!("photos/{number}"), "old"));
    home.back_up_at(&alice, hours_ago(1)).await;
    std::fs::remove_dir_all(home.root().join("photos")).unwrap();
    home.put("photos/0", "new");
    home.back_up(&alice).await;

    let refused = home.refusal(home.replacing("/srv/photos")).await;
    assert!(refused.contains("`thermidor restore mail --path box/photos --replace --snapshot "), "{refused}");

    home.order(RestoreOrder::Begin { options: home.replacing("/srv/photos") }).await;
    let merge = RestoreRequest::Begin { options: home.part("/srv/photos") };
    let refused = resolve_request(&home.state(), &mail(), merge).unwrap_err().to_string();
    assert!(refused.contains("has to end or be cancelled first"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn webmails_damaged_database_is_replaced_and_no_mailbox_changes() {
    let home = MailHome::with_mail_recipe().await;
    let alice = home.add_friend("alice").await;
    let db = home.root().join("webmail/roundcube.db");
    let uids = "boxes/marie/Maildir/dovecot-uidlist";
    create(&db);
    home.put(uids, "3 V1700000000 N1\n");
    home.back_up(&alice).await;

    add(&db, 2000);
    home.put("webmail/roundcube.db", "damaged");
    home.put(uids, "3 V1700000000 N2\n");

    home.order(RestoreOrder::Begin { options: home.replacing("/srv/mail/webmail/roundcube.db") }).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert_eq!(rows(&db), "50");
    assert_eq!(home.read(uids).as_deref(), Some("3 V1700000000 N2\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vanished_folder_comes_back_with_a_whole_database_but_not_with_half_of_one() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let segment = "pg/pg_wal/000000010000000000000001";
    for file in [
        "pg/PG_VERSION",
        "pg/base/1",
        "pg/pg_wal/archive_status/a",
        segment,
        "sql/ibdata1",
        "log/ib_logfile0",
    ] {
        home.put(file, "old");
    }
    home.back_up(&alice).await;

    ["pg", "sql"].iter().for_each(|folder| std::fs::remove_dir_all(home.root().join(folder)).unwrap());

    let message = home.restore(home.part("/srv")).await;
    assert!(
        message.contains("database /srv/sql was left alone") && !message.contains("PostgreSQL"),
        "{message}"
    );
    assert_eq!((home.read(segment).as_deref(), home.read("sql/ibdata1")), (Some("old"), None));

    let half = home.part("/srv/sql");
    let saved = home.dir.path().join("saved");
    let message = home.restores.restore_into(&mail(), &half, &saved, &Default::default()).await.unwrap();
    assert!(message.contains("keeps some of its files in another folder"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_servers_folder_is_only_replaced_as_a_whole() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    for file in ["pg/PG_VERSION", "pg/base/1/1259", "pg/pg_wal/1", "pg/postgresql.conf", "photo"] {
        home.put(file, "old");
    }
    for file in
        ["split/PG_VERSION", "split/base/1/1259", "wal/archive_status/a", "wal/000000010000000000000001"]
    {
        home.put(file, "old");
    }
    std::os::unix::fs::symlink("/srv/wal", home.root().join("split/pg_wal")).unwrap();
    for file in ["main/PG_VERSION", "main/base/1/1259", "main/pg_wal/1", "tables/PG_17_202406281/5/16385"] {
        home.put(file, "old");
    }
    std::fs::create_dir(home.root().join("main/pg_tblspc")).unwrap();
    std::os::unix::fs::symlink("/srv/tables", home.root().join("main/pg_tblspc/16384")).unwrap();
    for file in ["deep/er/ibdata1", "redo/ib_logfile0", "whole/sql/ibdata1", "whole/sql/ib_logfile0"] {
        home.put(file, "old");
    }
    for file in ["PG_VERSION", "base/1/1259", "pg_wal/archive_status/a", "pg_wal/000000010000000000000001"] {
        home.put(&format!("whole/17/{file}"), "old");
    }
    home.back_up(&alice).await;

    std::fs::rename(home.root().join("pg/pg_wal/1"), home.root().join("pg/pg_wal/2")).unwrap();
    home.put("photo", "new");

    let advice = "`thermidor restore mail /srv/pg --replace`";
    for options in [home.part("/srv/pg"), home.part("/srv/pg/pg_wal/1"), home.replacing("/srv/pg/base")] {
        let refused = home.refusal(options).await;
        assert!(refused.contains(advice), "{refused}");
    }

    for half in ["/srv/split", "/srv/wal", "/srv/main", "/srv/tables", "/srv/deep", "/srv/redo"] {
        let refused = home.refusal(home.replacing(half)).await;
        assert!(refused.contains("`thermidor restore mail` takes both back"), "{refused}");
    }
    home.restores.preview(&home.state(), &mail(), home.replacing("/srv/whole")).await.unwrap().unwrap();

    let message = home.restore(home.part("/srv")).await;
    assert!(message.contains(advice), "{message}");
    assert_eq!(home.names("pg/pg_wal"), ["2"]);

    home.order(RestoreOrder::Begin { options: home.replacing("/srv/pg") }).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert_eq!(home.names("pg/pg_wal"), ["1"]);
    assert_eq!(home.read("photo").as_deref(), Some("new"));
}
