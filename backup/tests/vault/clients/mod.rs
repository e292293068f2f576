//! What a REST server for restic must do, point by point, with each real client. Requests that no client sends are in
//! `protocol`, `backend` and `faults`; what survives a power cut is in `power_loss`.

mod recorder;
mod session;

use crate::fixture::{START_MS, TIMEOUT, V2, home, terms};
use crate::restic::{run, run_successfully};
use crate::restic_process::until;
use recorder::UploadFault;
use session::{CONFIG, MAIL, Session, create};
use std::fs;
use std::time::Duration;
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::vault::BlobName;
use thermidor_backup::vault_process::{self, FriendConfig, ProcessPaths, VaultConfig};
use thermidor_transport::{Forwarder, OwnCertificate, Pin};

/// A module with all points as tests of one client.
macro_rules! client {
    ($module:ident, $program:literal $(, $attribute:meta)?) => {
        mod $module {
            points!([$($attribute)?] $program,
                credentials_come_first
                a_folder_too_deep_is_not_found
                a_repository_is_created_on_request
                a_config_is_never_replaced
                lists_have_sizes_and_no_stray_files
                what_exists_has_its_length_and_what_is_missing_is_noticed
                a_part_of_a_pack_is_read_alone
                an_upload_that_was_changed_is_not_kept
                an_upload_whose_answer_was_lost_can_be_repeated
                the_quota_holds_with_and_without_a_length
                snapshots_cannot_be_deleted
                locks_come_and_go_and_a_read_only_view_needs_no_flag
                it_works_over_mutual_tls
                forged_snapshots_push_none_out_of_a_time_span
            );
        }
    };
}

macro_rules! points {
    (@one [$($attribute:meta)?] $program:literal $point:ident) => {
        #[tokio::test(flavor = "multi_thread")]
        $(#[$attribute])?
        async fn $point() {
            super::$point($program).await;
        }
    };
    ($attributes:tt $program:literal, $($point:ident)*) => { $(points!(@one $attributes $program $point);)* };
}

client!(restic_0_14, "restic-0.14");
client!(restic_0_18, "restic-0.18");
client!(restic_newest, "restic-newest", ignore = "no stable Debian has it: make test TIER=newest-restic");
client!(rustic, "rustic", ignore = "it is built from source: make test TIER=rustic");

/// Asserts that there was a response, and that each response had this status.
#[track_caller]
fn assert_all(statuses: &[u16], wanted: u16) {
    assert!(!statuses.is_empty() && statuses.iter().all(|status| *status == wanted), "{statuses:?}");
}

async fn credentials_come_first(client: &str) {
    let session = Session::new(client).await;
    session.vault.vault.lend(&home("carol"), terms()).unwrap();
    for url in [session.url("nobody/mail"), session.url("carol/mail")] {
        session.fails(&url, &["backup", "."]).await;
        assert_all(&session.recorder.statuses("HEAD", "/config"), 401);
    }
    assert!(session.stored("data").is_empty());
}

async fn a_folder_too_deep_is_not_found(client: &str) {
    let session = Session::new(client).await;
    session.fails(&session.url("bob/one/two"), &["init"]).await;
    assert_all(&session.recorder.statuses("POST", "/two/"), 404);
    assert!(!session.vault.folder("repo/one").exists());
}

async fn a_repository_is_created_on_request(client: &str) {
    let session = Session::new(client).await;
    // As after an `init` that was interrupted.
    assert_eq!(session.vault.request("POST", "/bob/notes/?create=true", b"").await.status, 200);
    let url = session.url("bob/notes");
    run_successfully(session.command(&url, &["init"])).await;
    assert_all(&session.recorder.statuses("POST", "?create=true"), 200);
    assert_all(&session.recorder.statuses("POST", "/config"), 200);
    run_successfully(session.command(&url, &["snapshots"])).await;
}

async fn a_config_is_never_replaced(client: &str) {
    let session = Session::new(client).await;
    session.fails(&session.url(MAIL), &["init"]).await;
    assert_all(&session.recorder.statuses("HEAD", "/config"), 200);
    assert_eq!(session.vault.get("/bob/mail/config").await.body, CONFIG);
}

async fn lists_have_sizes_and_no_stray_files(client: &str) {
    let session = Session::new(client).await;
    assert_eq!(session.succeeds(&["list", "packs"]).await.trim(), "");
    session.succeeds(&["backup", "."]).await;
    let packs = session.stored("data");
    for stray in ["data/ab/stray", "index/stray", "keys/stray", "snapshots/stray"] {
        fs::write(session.vault.folder("repo/mail").join(stray), "no blob").unwrap();
    }

    let listed = session.succeeds(&["list", "packs"]).await;
    assert_eq!(listed.lines().count(), packs.len(), "{listed}");
    assert!(
        packs.iter().all(|pack| listed.contains(pack.file_name().unwrap().to_str().unwrap())),
        "{listed}"
    );
    assert_eq!(session.recorder.seen("GET", "/data/")[0].response_type.as_deref(), Some(V2));

    // It compares the listed sizes with the index.
    session.succeeds(&["check"]).await;
}

async fn what_exists_has_its_length_and_what_is_missing_is_noticed(client: &str) {
    let session = Session::backed_up(client).await;
    assert_eq!(session.recorder.seen("HEAD", "/config")[0].response_length, Some(CONFIG.len() as u64));

    session.fails(&session.url("bob/notes"), &["snapshots"]).await;
    assert_all(&session.recorder.statuses("HEAD", "/config"), 404);

    let largest = session.stored("data").into_iter().max_by_key(|pack| pack.metadata().unwrap().len());
    fs::remove_file(largest.unwrap()).unwrap();
    session.fails(&session.url(MAIL), &["check"]).await;
}

async fn a_part_of_a_pack_is_read_alone(client: &str) {
    let session = Session::backed_up(client).await;
    let args: &[&str] =
        if session.is_rustic { &["dump", "latest:cur/1"] } else { &["dump", "latest", "cur/1"] };
    let dumped = run(session.command(&session.url(MAIL), args)).await;
    let wanted = fs::read(session.mail.join("cur/1")).unwrap();
    assert!(dumped.stdout == wanted, "{}", String::from_utf8_lossy(&dumped.stderr));

    assert_all(&session.recorder.statuses("GET", "/data/"), 206);
    let read: u64 =
        session.recorder.seen("GET", "/data/").iter().map(|part| part.response_length.unwrap()).sum();
    assert!(read < 2 * wanted.len() as u64, "{read} bytes");
}

async fn an_upload_that_was_changed_is_not_kept(client: &str) {
    let session = Session::new(client).await;
    session.recorder.spoil(UploadFault::ChangedByte);

    // restic sends the pack again; rustic gives up after any status from 400 to 499.
    let done = run(session.command(&session.url(MAIL), &["backup", "."])).await;
    assert!(session.recorder.statuses("POST", "/data/").contains(&400));
    assert!(done.status.success() || session.is_rustic, "{}", String::from_utf8_lossy(&done.stderr));

    session.vault.assert_no_temporary_files().await;
    for pack in session.stored("data") {
        assert!(pack.ends_with(BlobName::of(&fs::read(&pack).unwrap()).to_string()), "{pack:?}");
    }

    session.succeeds(&["backup", "."]).await;
    session.succeeds(&["check", "--read-data"]).await;
}

async fn an_upload_whose_answer_was_lost_can_be_repeated(client: &str) {
    let session = Session::new(client).await;
    session.recorder.spoil(UploadFault::LostAnswer);
    session.succeeds(&["backup", "."]).await;
    let statuses = session.recorder.statuses("POST", "/data/");
    assert_all(&statuses, 200);
    assert_eq!(statuses.len(), session.stored("data").len() + 1);
    session.restores(&session.url(MAIL)).await;
}

async fn the_quota_holds_with_and_without_a_length(client: &str) {
    let session = Session::new(client).await;
    let mut small = terms();
    small.quota = 2 << 20;
    session.vault.vault.lend(&home("bob"), small).unwrap();

    session.is_refused(&["backup", "."], "POST", "/data/", 507).await;
    assert!(
        session.recorder.seen("POST", "/data/").iter().all(|upload| upload.is_chunked == session.is_rustic)
    );
    session.vault.assert_no_temporary_files().await;
    let stored: u64 = session.stored("data").iter().map(|pack| pack.metadata().unwrap().len()).sum();
    assert!(stored <= 2 << 20, "{stored} bytes");

    session.vault.vault.lend(&home("bob"), terms()).unwrap();
    session.succeeds(&["backup", "."]).await;
    session.restores(&session.url(MAIL)).await;
}

async fn snapshots_cannot_be_deleted(client: &str) {
    let session = Session::backed_up(client).await;
    let snapshots = session.stored("snapshots");
    let id = snapshots[0].file_name().unwrap().to_str().unwrap();
    session.is_refused(&["forget", id], "DELETE", "/snapshots/", 403).await;
    assert_eq!(session.stored("snapshots"), snapshots);
}

async fn locks_come_and_go_and_a_read_only_view_needs_no_flag(client: &str) {
    let session = Session::backed_up(client).await;
    // rustic takes no locks.
    if !session.is_rustic {
        assert_all(&session.recorder.statuses("POST", "/locks/"), 200);
        assert_all(&session.recorder.statuses("DELETE", "/locks/"), 200);
    }
    assert!(session.stored("locks").is_empty());

    session.vault.advance_clock(Duration::from_secs(3600));
    session.vault.save("mail/index", b"garbage of a hacked home").await;
    session.restores(&session.url(&format!("bob/-/as-of/{}/mail", START_MS / 1000 + 60))).await;
}

/// The clients speak plain HTTP/1.1 to a forwarder, which has the home's certificate.
async fn it_works_over_mutual_tls(client: &str) {
    let session = Session::new(client).await;
    let alice = Kit::generate().unwrap().transport().unwrap();
    let bob = Kit::generate().unwrap();
    let config = session.dir.path().join("config");
    let data = session.dir.path().join("data");
    let sockets = session.dir.path().join("run");
    for folder in [&config, &data, &sockets] {
        fs::create_dir(folder).unwrap();
    }

    // Alice's vault process lends space to bob.
    let friend = FriendConfig {
        transport: bob.transport().unwrap().public(),
        key: bob.signer().unwrap().public(),
        generation: 1,
        quota: 1 << 30,
        keep_s: 3600,
        up: None,
        up_by_hours: Vec::new(),
        down: None,
        windows: Vec::new(),
        calls_us: None,
    };
    VaultConfig::new(home("alice"), 1, &alice, [(home("bob"), friend)].into()).write(&config).unwrap();
    let listen = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    tokio::spawn(async move {
        let places = ProcessPaths { config, data, run: sockets, listen, passed: None };
        vault_process::run(places, std::future::pending()).await.unwrap();
    });
    until("the vault listens", || std::net::TcpStream::connect(listen).is_ok()).await;

    // Bob's client reaches the vault through a forwarder.
    let own = OwnCertificate::new(&bob.transport().unwrap(), 1).unwrap();
    let forwarder =
        Forwarder::open(vec![listen.to_string()], own, Pin::Key(alice.public()), TIMEOUT).await.unwrap();
    create(forwarder.at()).await;
    let url = format!("rest:http://{}/{MAIL}/", forwarder.at());
    run_successfully(session.command(&url, &["backup", "."])).await;
    session.restores(&url).await;
}

async fn forged_snapshots_push_none_out_of_a_time_span(client: &str) {
    let session = Session::backed_up(client).await;
    let real = session.stored("snapshots").remove(0);

    fs::write(session.mail.join("cur/0"), "forged").unwrap();
    session.succeeds(&["backup", "."]).await;
    session.succeeds(&["forget", "--keep-within", "2d"]).await;
    assert!(session.recorder.seen("DELETE", "/snapshots/").is_empty());

    let name = real.file_name().unwrap().to_str().unwrap();
    session.is_refused(&["forget", "--keep-last", "1"], "DELETE", name, 403).await;
    assert!(real.exists());
}
