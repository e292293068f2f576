//! What rest-server does not have: views of the past, delayed deletion, heads and challenges; and a hostile home and a
//! hostile friend who try to get around them.

use crate::fixture;
use crate::fixture::{HttpReply, START_MS, V2, VaultFixture, home, random_bytes, terms};
use crate::restic::{assert_same_files, mail, restic, restored, run, run_successfully};
use std::time::Duration;
use thermidor_backup::vault::{
    BlobKind, BlobName, Challenge, ChallengeResponse, DeletionList, Finding, Head, Outcome, SignedStatement,
    Signer, Statement, StatementBody, Terms,
};

const DAY: Duration = Duration::from_secs(24 * 3600);

fn signer() -> Signer {
    Signer::from_seed(&[42; 32]).unwrap()
}

fn agreed_terms() -> Terms {
    let mut terms = terms();
    terms.key = Some(signer().public());
    terms.keep = 14 * DAY;
    terms
}

fn statement(number: u64, says: StatementBody) -> Statement {
    fixture::statement("", number, says)
}

fn signed(number: u64, says: StatementBody) -> Vec<u8> {
    serde_json::to_vec(&signer().sign(&statement(number, says)).unwrap()).unwrap()
}

async fn send_statement(fixture: &VaultFixture, number: u64, says: StatementBody) -> HttpReply {
    fixture.request("POST", "/bob/-/deletions", &signed(number, says)).await
}

fn blob_at(path: &str) -> (BlobKind, BlobName) {
    let mut parts = path.rsplit('/');
    let name = BlobName::parse(parts.next().unwrap()).unwrap();
    (BlobKind::of(parts.next().unwrap()).unwrap(), name)
}

fn as_of(path: &str, time: u64) -> String {
    path.replacen("/bob/", &format!("/bob/-/as-of/{}/", time / 1000), 1)
}

/// Runs the deletions that are due, and returns their lists.
fn run_due_deletions(fixture: &VaultFixture) -> Vec<DeletionList> {
    fixture.vault.run_due_deletions().into_iter().flat_map(|(_, done)| done.unwrap()).collect()
}

async fn pending_deletions(fixture: &VaultFixture) -> Vec<DeletionList> {
    serde_json::from_slice(&fixture.get("/bob/-/deletions").await.body).unwrap()
}

async fn list_head(fixture: &VaultFixture) -> Head {
    let mut all = Vec::new();
    for kind in BlobKind::ALL {
        let headers = [("Accept", V2)];
        let reply = fixture.request_with("GET", &format!("/bob/{}/", kind.as_str()), &headers, b"").await;
        let entries: Vec<serde_json::Value> = serde_json::from_slice(&reply.body).unwrap();
        all.extend(entries.iter().map(|e| (kind, BlobName::parse(e["name"].as_str().unwrap()).unwrap())));
    }
    Head::of(START_MS, all)
}

#[tokio::test(flavor = "multi_thread")]
async fn views_of_the_past_are_read_only() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    assert_eq!(fixture.request("POST", "/bob/config", b"config").await.status, 200);
    let old = fixture.save("index", b"old").await;
    let before = fixture.advance_clock(DAY) - 1000;
    let new = fixture.save("index", b"new").await;
    let lock = fixture.save("locks", b"a hacked home's lock").await;

    // The times are on disk, so a vault that was killed still knows them.
    let fixture = fixture.reopened(terms()).await;
    assert_eq!(fixture.get(&as_of(&old, before)).await.text(), "old");
    assert_eq!(fixture.get(&as_of("/bob/config", before)).await.text(), "config");
    for hidden in [&new, &lock] {
        assert_eq!(fixture.get(&as_of(hidden, before)).await.status, 404);
        assert_eq!(fixture.request("HEAD", &as_of(hidden, before), b"").await.status, 404);
        assert_eq!(fixture.get(hidden).await.status, 200);
    }
    let list = fixture.get(&as_of("/bob/index/", before)).await;
    assert_eq!(list.text(), format!("[\"{}\"]", BlobName::of(b"old")));
    assert_eq!(fixture.get(&as_of("/bob/index/", before + 2000)).await.body.len(), 135);
    assert_eq!(fixture.get(&as_of("/bob/config", START_MS - 1000)).await.status, 404);
    assert_eq!(fixture.get(&as_of("/bob/index/", START_MS - 1000)).await.text(), "[]");

    // Nothing can be added or deleted; a lock is accepted, checked and forgotten.
    let blob = format!("/bob/data/{}", BlobName::of(b"x"));
    assert_eq!(fixture.request("POST", &as_of(&blob, before), b"x").await.status, 403);
    assert_eq!(fixture.request("DELETE", &as_of(&old, before), b"").await.status, 403);
    assert_eq!(fixture.request("POST", &as_of("/bob/config", before), b"x").await.status, 403);
    assert_eq!(fixture.request("POST", &as_of("/bob/?create=true", before), b"").await.status, 403);
    let own = as_of(&format!("/bob/locks/{}", BlobName::of(b"lock")), before);
    assert_eq!(fixture.request("POST", &own, b"other").await.status, 400);
    assert_eq!(fixture.request("POST", &own, b"lock").await.status, 200);
    assert_eq!(fixture.get(&as_of("/bob/locks/", before)).await.text(), "[]");
    assert_eq!(fixture.request("DELETE", &own, b"").await.status, 200);
    assert_eq!(fixture.get(&lock).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_blobs_do_not_appear_in_the_past_if_the_clock_is_set_back() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let good = fixture.save("index", b"good").await;

    fixture.clock.store(START_MS - 10 * DAY.as_millis() as u64, std::sync::atomic::Ordering::SeqCst);
    let fixture = fixture.reopened(terms()).await;
    let poison = fixture.save("index", b"poison").await;

    assert_eq!(fixture.get(&as_of(&poison, START_MS - 1000)).await.status, 404);
    assert_eq!(fixture.get(&as_of(&good, START_MS)).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_repository_can_be_restored_from_an_earlier_view() {
    let fixture = VaultFixture::with(agreed_terms(), |_| {}).await;
    let dir = tempfile::tempdir().unwrap();
    let mail = mail(dir.path(), 6);
    let to = |below: &str, args: &[&str]| restic(dir.path(), fixture.at, below, args);

    run_successfully(to("", &["init"])).await;
    run_successfully(to("", &["backup", mail.to_str().unwrap()])).await;
    let before = fixture.advance_clock(DAY) - 1000;

    // A compromised home: garbage under valid names, an exclusive lock, and all but one snapshot announced for
    // deletion.
    for kind in ["index", "snapshots", "keys", "locks"] {
        fixture.save(kind, b"garbage").await;
    }

    let head = list_head(&fixture).await;
    let snapshot = head.blobs[&BlobKind::Snapshots].iter().find(|n| **n != BlobName::of(b"garbage")).unwrap();
    assert_eq!(
        send_statement(&fixture, 1, StatementBody::Delete(vec![(BlobKind::Snapshots, *snapshot)]))
            .await
            .status,
        200
    );

    let out = dir.path().join("out");
    let live = run(to("", &["restore", "latest", "--no-lock", "--target", out.to_str().unwrap()])).await;
    assert!(!live.status.success(), "the garbage has no effect: this test shows nothing");

    let garbage = format!("/bob/keys/{}", BlobName::of(b"garbage"));
    assert_eq!(fixture.get(&as_of(&garbage, before)).await.status, 404, "whichever key restic tries first");

    // An unmodified restic, with locks and an empty cache.
    std::fs::remove_dir_all(dir.path().join("cache")).unwrap();
    let below = format!("-/as-of/{}/", before / 1000);
    run_successfully(to(&below, &["restore", "latest", "--target", out.to_str().unwrap()])).await;
    assert_same_files(&mail, &restored(&out, &mail));
    run_successfully(to(&below, &["check", "--read-data"])).await;
}

/// The new kit must be able to read the past, and a key that somebody adds later must not prevent that.
#[tokio::test(flavor = "multi_thread")]
async fn only_later_keys_signed_by_a_new_kit_are_in_past_views() {
    let fixture = VaultFixture::with(agreed_terms(), |_| {}).await;
    fixture.create().await;
    fixture.save("keys", b"old").await;
    let before = fixture.advance_clock(DAY) - 1000;
    let stray = fixture.save("keys", b"stray").await;
    let new = fixture.save("keys", b"new").await;

    let status = async |fixture: &VaultFixture, key: &str| fixture.get(&as_of(key, before)).await.status;
    let send_statement =
        async |fixture: &VaultFixture, by: &Signer, number: u64, path: &str, says: StatementBody| {
            let body = serde_json::to_vec(&by.sign(&statement(number, says)).unwrap()).unwrap();
            fixture.request("POST", path, &body).await.status
        };

    // The same kit signs once more: nothing that came later is in the past.
    for number in [1, 2] {
        let head = StatementBody::Head(list_head(&fixture).await);
        assert_eq!(send_statement(&fixture, &signer(), number, "/bob/-/head", head).await, 200);
    }
    assert_eq!((status(&fixture, &stray).await, status(&fixture, &new).await), (404, 404));

    let other = Signer::from_seed(&[43; 32]).unwrap();
    let confirmed_terms = || Terms { key: Some(other.public()), ..agreed_terms() };
    fixture.vault.lend(&home("bob"), confirmed_terms()).unwrap();
    let head = StatementBody::Head(list_head(&fixture).await);
    assert_eq!(send_statement(&fixture, &other, 3, "/bob/-/head", head).await, 200);
    assert_eq!(
        send_statement(&fixture, &other, 4, "/bob/-/deletions", StatementBody::Delete(vec![blob_at(&stray)]))
            .await,
        200
    );

    let late = fixture.save("keys", b"late").await;
    let head = StatementBody::Head(list_head(&fixture).await);
    assert_eq!(send_statement(&fixture, &other, 5, "/bob/-/head", head).await, 200);

    let seen = async |fixture: &VaultFixture| {
        [status(fixture, &new).await, status(fixture, &stray).await, status(fixture, &late).await]
    };
    assert_eq!(seen(&fixture).await, [200, 404, 404]);
    let fixture = fixture.reopened(confirmed_terms()).await;
    assert_eq!(seen(&fixture).await, [200, 404, 404], "the keys are recorded");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_announced_deletion_can_be_read_and_is_carried_out_after_its_delay() {
    let fixture = VaultFixture::with(agreed_terms(), |_| {}).await;
    fixture.create().await;
    let gone = fixture.save("data", &random_bytes(1, 400)).await;
    fixture.save("data", &random_bytes(2, 600)).await;
    fixture.advance_clock(DAY);

    let list = StatementBody::Delete(vec![blob_at(&gone)]);
    assert_eq!(send_statement(&fixture, 1, list.clone()).await.status, 200);
    // The answer was lost, so the same statement is sent again.
    assert_eq!(send_statement(&fixture, 1, list).await.status, 200);
    let announced = pending_deletions(&fixture).await;
    assert_eq!(announced.len(), 1);
    assert_eq!((announced[0].number, announced[0].bytes()), (1, 400));
    assert_eq!(announced, fixture.vault.deletions(&home("bob")));

    let hidden = async |fixture: &VaultFixture| {
        assert_eq!(fixture.get(&gone).await.status, 404);
        assert_eq!(fixture.get("/bob/data/").await.body.len(), 68);
        let usage = fixture.vault.usage(&home("bob")).unwrap();
        assert_eq!((usage.used, usage.waiting), (600, 400));
        assert_eq!(fixture.get(&as_of(&gone, START_MS + 1000)).await.body, random_bytes(1, 400));
    };
    hidden(&fixture).await;

    fixture.advance_clock(14 * DAY - Duration::from_secs(1));
    assert_eq!(run_due_deletions(&fixture), []);
    let fixture = fixture.reopened(agreed_terms()).await;
    hidden(&fixture).await;

    fixture.advance_clock(Duration::from_secs(1));
    let done = run_due_deletions(&fixture);
    assert_eq!(done.iter().map(|list| list.number).collect::<Vec<_>>(), [1]);
    assert_eq!(fixture.get(&as_of(&gone, START_MS + 1000)).await.status, 404);
    assert_eq!(pending_deletions(&fixture).await, []);
    let usage = fixture.vault.usage(&home("bob")).unwrap();
    assert_eq!((usage.used, usage.waiting), (600, 0));
    assert_eq!(run_due_deletions(&fixture), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_set_forward_does_not_hasten_deletions() {
    let fixture = VaultFixture::with(agreed_terms(), |_| {}).await;
    fixture.create().await;
    let gone = fixture.save("data", &random_bytes(1, 400)).await;
    fixture.save("data", &random_bytes(2, 600)).await;
    assert_eq!(send_statement(&fixture, 1, StatementBody::Delete(vec![blob_at(&gone)])).await.status, 200);

    fixture.clock.store(START_MS * 2, std::sync::atomic::Ordering::SeqCst);
    assert_eq!(run_due_deletions(&fixture), []);

    // Time in which the vault was off does not count either, give or take an hour.
    let hour = Duration::from_secs(3600);
    fixture.advance_clock(7 * DAY);
    assert_eq!(run_due_deletions(&fixture), []);
    let fixture = fixture.reopened(agreed_terms()).await;
    assert_eq!(fixture.vault.deletions(&home("bob"))[0].waited, 7 * DAY.as_millis() as u64);

    fixture.advance_clock(7 * DAY - hour);
    assert_eq!(run_due_deletions(&fixture), []);

    fixture.advance_clock(hour);
    assert_eq!(run_due_deletions(&fixture).len(), 1);
    assert_eq!(fixture.get(&as_of(&gone, START_MS + 1000)).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_interrupted_by_a_crash_is_finished() {
    let fixture = VaultFixture::with(agreed_terms(), |_| {}).await;
    fixture.create().await;
    let one = fixture.save("data", &random_bytes(1, 100)).await;
    let two = fixture.save("data", &random_bytes(2, 100)).await;
    fixture.save("data", &random_bytes(3, 600)).await;

    assert_eq!(
        send_statement(&fixture, 1, StatementBody::Delete(vec![blob_at(&one), blob_at(&two)])).await.status,
        200
    );

    // One file is deleted when the machine stops.
    let name = blob_at(&one).1.to_string();
    std::fs::remove_file(fixture.folder("repo/data").join(&name[..2]).join(&name)).unwrap();
    let fixture = fixture.reopened(agreed_terms()).await;
    let usage = fixture.vault.usage(&home("bob")).unwrap();
    assert_eq!((usage.used, usage.waiting), (600, 100));

    fixture.advance_clock(15 * DAY);
    assert_eq!(run_due_deletions(&fixture).len(), 1);
    let usage = fixture.vault.usage(&home("bob")).unwrap();
    assert_eq!((usage.used, usage.waiting), (600, 0));

    let fixture = fixture.reopened(agreed_terms()).await;
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap(), usage);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_can_be_cancelled_until_it_is_carried_out() {
    let fixture = VaultFixture::with(agreed_terms(), |_| {}).await;
    fixture.create().await;
    let one = fixture.save("data", &random_bytes(1, 100)).await;
    let two = fixture.save("data", &random_bytes(2, 100)).await;
    fixture.save("data", &random_bytes(3, 600)).await;

    let list = StatementBody::Delete(vec![blob_at(&one), blob_at(&two)]);
    assert_eq!(send_statement(&fixture, 5, list.clone()).await.status, 200);
    fixture.advance_clock(13 * DAY);
    assert_eq!(send_statement(&fixture, 6, StatementBody::Cancel(5)).await.status, 200);
    assert_eq!(send_statement(&fixture, 6, StatementBody::Cancel(5)).await.status, 200);
    assert_eq!(fixture.get(&one).await.status, 200);

    // An old statement that a thief has kept is refused, also after a crash.
    assert_eq!(send_statement(&fixture, 5, list).await.status, 409);
    let fixture = fixture.reopened(agreed_terms()).await;
    assert_eq!(send_statement(&fixture, 5, StatementBody::Delete(vec![blob_at(&two)])).await.status, 409);
    fixture.advance_clock(30 * DAY);
    assert_eq!(run_due_deletions(&fixture), []);
    assert_eq!(fixture.get(&two).await.status, 200);

    // Sending a blob again keeps it as well.
    assert_eq!(
        send_statement(&fixture, 7, StatementBody::Delete(vec![blob_at(&one), blob_at(&two)])).await.status,
        200
    );
    assert_eq!(fixture.get(&one).await.status, 404);
    assert_eq!(fixture.request("POST", &one, &random_bytes(9, 100)).await.status, 403);
    assert_eq!(fixture.request("POST", &one, &random_bytes(1, 100)).await.status, 200);
    assert_eq!(fixture.get(&one).await.status, 200);

    let fixture = fixture.reopened(agreed_terms()).await;
    assert_eq!(fixture.get(&one).await.status, 200);
    fixture.advance_clock(30 * DAY);
    assert_eq!(run_due_deletions(&fixture).len(), 1);
    assert_eq!(fixture.get(&one).await.body, random_bytes(1, 100));
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap().used, 700);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_credentials_alone_do_not_allow_deletions() {
    let fixture = VaultFixture::with(agreed_terms(), |_| {}).await;
    fixture.create().await;
    let path = fixture.save("data", &random_bytes(1, 100)).await;
    fixture.save("data", &random_bytes(2, 900)).await;
    let delete = || StatementBody::Delete(vec![blob_at(&path)]);
    let post = async |statement: &Statement, signer: &Signer| {
        let signed: SignedStatement = signer.sign(statement).unwrap();
        fixture.request("POST", "/bob/-/deletions", &serde_json::to_vec(&signed).unwrap()).await.status
    };

    let thief = Signer::from_seed(&[44; 32]).unwrap();
    assert_eq!(post(&statement(1, delete()), &thief).await, 403);
    let elsewhere = Statement { vault: home("carol"), ..statement(1, delete()) };
    assert_eq!(post(&elsewhere, &signer()).await, 403);
    let other = Statement { home: home("carol"), ..statement(1, delete()) };
    assert_eq!(post(&other, &signer()).await, 403);
    for generation in [1, 7] {
        assert_eq!(post(&Statement { generation, ..statement(1, delete()) }, &signer()).await, 403);
    }

    let misplaced = Statement { folder: "../carol".into(), ..statement(1, delete()) };
    assert_eq!(post(&misplaced, &signer()).await, 400);
    assert_eq!(fixture.request("POST", "/bob/-/deletions", b"{}").await.status, 400);
    assert_eq!(fixture.request("POST", "/bob/-/deletions", b"").await.status, 400);

    // Without an agreed key nobody can.
    fixture.vault.lend(&home("bob"), terms()).unwrap();
    assert_eq!(post(&statement(1, delete()), &signer()).await, 403);
    fixture.vault.lend(&home("bob"), agreed_terms()).unwrap();
    assert_eq!(pending_deletions(&fixture).await, []);
    assert_eq!(fixture.get(&path).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_with_the_key_are_limited_to_the_agreed_amount() {
    let mut terms = agreed_terms();
    terms.reserve = 450;
    let fixture = VaultFixture::with(terms.clone(), |_| {}).await;
    fixture.create().await;
    assert_eq!(fixture.request("POST", "/bob/config", b"c").await.status, 200);

    let mut packs = Vec::new();
    for n in 0..9 {
        packs.push(blob_at(&fixture.save("data", &random_bytes(n, 100)).await));
    }
    let snapshots: Vec<_> = [fixture.save("snapshots", b"1").await, fixture.save("snapshots", b"2").await]
        .iter()
        .map(|path| blob_at(path))
        .collect();

    let refused = async |number, blobs: &[(BlobKind, BlobName)], reason: &str| {
        let reply = send_statement(&fixture, number, StatementBody::Delete(blobs.to_vec())).await;
        assert!(reply.text().contains(reason), "{}", reply.text());
        assert!([400, 404, 422].contains(&reply.status), "{}", reply.status);
    };

    refused(1, &packs[..5], "at most 50 percent may wait at once").await;
    refused(1, &snapshots, "one must remain").await;
    refused(1, &[(BlobKind::Data, BlobName::of(b"absent"))], "nothing that the list names").await;
    refused(1, &[(BlobKind::Locks, BlobName::of(b"absent"))], "locks").await;

    // Not in small lists either, nor one snapshot at a time; a repeated name counts once.
    let four = [&packs[..4], &packs[..4]].concat();
    assert_eq!(send_statement(&fixture, 1, StatementBody::Delete(four)).await.status, 200);
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap().waiting, 400);
    refused(2, &packs[4..5], "50 percent may wait at once").await;
    assert_eq!(send_statement(&fixture, 2, StatementBody::Delete(snapshots[..1].to_vec())).await.status, 200);
    refused(3, &snapshots, "one must remain").await;

    // The reserve is the limit where the share is not.
    for n in 20..40 {
        fixture.save("data", &random_bytes(n, 100)).await;
    }
    refused(3, &packs[4..5], "the reserve holds 450").await;

    let fixture = fixture.reopened(terms).await;
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap().waiting, 401);
    assert_eq!(pending_deletions(&fixture).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_vault_is_detected() {
    let fixture = VaultFixture::with(agreed_terms(), |_| {}).await;
    fixture.create().await;
    fixture.save("snapshots", b"first").await;
    fixture.save("data", b"pack").await;
    assert_eq!(fixture.get("/bob/-/head").await.status, 404);

    let first = list_head(&fixture).await;
    assert_eq!(
        fixture.request("POST", "/bob/-/head", &signed(1, StatementBody::Head(first.clone()))).await.status,
        200
    );

    let snapshot = fixture.save("snapshots", b"second").await;
    let second = list_head(&fixture).await;

    // An earlier state of the disk, restored later.
    let old = tempfile::tempdir().unwrap();
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        let done = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
        assert!(done.success());
    };
    copy(&fixture.folder("records"), old.path());

    assert_eq!(
        fixture.request("POST", "/bob/-/head", &signed(2, StatementBody::Head(second.clone()))).await.status,
        200
    );
    assert_eq!(
        fixture.request("POST", "/bob/-/head", &signed(1, StatementBody::Head(first.clone()))).await.status,
        409
    );

    let shown = async |fixture: &VaultFixture| {
        let signed: SignedStatement = serde_json::from_slice(&fixture.get("/bob/-/head").await.body).unwrap();
        let statement = signer().public().verify(&signed).unwrap();
        let StatementBody::Head(head) = statement.says else { panic!("no head") };
        (statement.number, head)
    };
    assert_eq!(shown(&fixture).await, (2, second.clone()));
    assert_eq!(second.compare(&list_head(&fixture).await), []);

    // A snapshot that restic itself would not miss is gone.
    let name = blob_at(&snapshot).1;
    std::fs::remove_file(fixture.folder("repo/snapshots").join(name.to_string())).unwrap();
    let missing = Finding::Missing { kind: BlobKind::Snapshots, names: [name].into() };
    assert_eq!(second.compare(&list_head(&fixture).await), [missing]);

    std::fs::remove_dir_all(fixture.folder("records")).unwrap();
    copy(&old.path().join("records"), &fixture.folder(""));
    let fixture = fixture.reopened(agreed_terms()).await;
    assert_eq!(shown(&fixture).await, (1, first.clone()));
    // No head for a missing folder, nor other statements.
    assert_eq!(
        fixture.request("POST", "/bob/-/head/mail", &signed(9, StatementBody::Head(first))).await.status,
        400
    );
    assert_eq!(
        fixture.request("POST", "/bob/-/head", &signed(9, StatementBody::Cancel(1))).await.status,
        400
    );
}

async fn send_challenge(fixture: &VaultFixture, challenge: &Challenge) -> Outcome {
    let question = serde_json::to_vec(&challenge.question).unwrap();
    let reply = fixture.request("POST", "/bob/-/challenge", &question).await;
    let response = match reply.status {
        200 => serde_json::from_slice::<ChallengeResponse>(&reply.body).map_err(|e| e.to_string()),
        _ => Err(reply.text().to_owned()),
    };
    challenge.check_response(response)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vault_that_lost_or_changed_a_pack_cannot_answer() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let content = random_bytes(1, 3_000_000);
    let path = fixture.save("data", &content).await;
    let (kind, name) = blob_at(&path);

    let challenge = Challenge::generate(kind, &content, &mut rand::rng());
    assert_eq!(send_challenge(&fixture, &challenge).await, Outcome::Kept);

    // Every byte of the range was flipped.
    let text = name.to_string();
    let file = fixture.folder("repo/data").join(&text[..2]).join(&text);
    let flipped: Vec<u8> = content.iter().map(|byte| byte ^ 1).collect();
    std::fs::write(&file, flipped).unwrap();
    assert_eq!(send_challenge(&fixture, &challenge).await, Outcome::Wrong(name));

    // The pack was cut short, then thrown away.
    std::fs::write(&file, b"").unwrap();
    assert!(matches!(send_challenge(&fixture, &challenge).await, Outcome::Unanswered(n, _) if n == name));
    std::fs::remove_file(&file).unwrap();
    assert!(matches!(send_challenge(&fixture, &challenge).await, Outcome::Unanswered(n, _) if n == name));

    // A challenge has a size limit, and can't reach other files.
    let mut question = serde_json::to_value(&challenge.question).unwrap();
    question["length"] = (1_u64 << 40).into();
    let reply = fixture.request("POST", "/bob/-/challenge", &serde_json::to_vec(&question).unwrap()).await;
    assert_eq!(reply.status, 413);
    question["name"] = "../../records/last".into();
    let reply = fixture.request("POST", "/bob/-/challenge", &serde_json::to_vec(&question).unwrap()).await;
    assert_eq!(reply.status, 400);
}
