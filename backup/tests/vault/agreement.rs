//! The limits of an agreement other than bytes: the number of files, the memory for statements, and deletion lists that
//! were computed from earlier contents.

use crate::fixture::{VaultFixture, home, random_bytes, read_reply, statement, terms};
use std::time::Duration;
use thermidor_backup::vault::{
    BlobKind, BlobName, Capacity, DeletionScope, Head, Listing, ReachedLimit, Signer, Statement,
    StatementBody, Terms,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn signer() -> Signer {
    Signer::from_seed(&[7; 32]).unwrap()
}

fn signing_terms(quota: u64) -> Terms {
    Terms { quota, key: Some(signer().public()), ..terms() }
}

fn signed(statement: &Statement) -> Vec<u8> {
    serde_json::to_vec(&signer().sign(statement).unwrap()).unwrap()
}

async fn upload(fixture: &VaultFixture, kind: &str, content: &[u8]) -> u16 {
    fixture.request("POST", &format!("/bob/{kind}/{}", BlobName::of(content)), content).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn tiny_blobs_are_refused_long_before_the_bytes_are_used_up() {
    let agreed = signing_terms(1 << 20);
    let fixture = VaultFixture::with(agreed.clone(), |_| {}).await;
    fixture.create().await;
    for n in 2..agreed.files_max() {
        let content = n.to_string();
        std::fs::write(fixture.folder(&format!("repo/index/{}", BlobName::of(content.as_bytes()))), content)
            .unwrap();
    }
    let fixture = fixture.reopened(agreed).await;

    let wrong = fixture.request("POST", &format!("/bob/data/{}", BlobName::of(b"right")), b"wrong").await;
    assert_eq!(wrong.status, 400, "an upload that fails takes no file");

    let mut statuses = Vec::new();
    for content in ["a", "b", "c", ""] {
        statuses.push(upload(&fixture, "data", content.as_bytes()).await);
    }
    assert_eq!(statuses, [200, 200, 507, 507]);

    let room: Capacity = serde_json::from_slice(&fixture.get("/bob/-/room").await.body).unwrap();
    assert!(room.used < 4000 && room.reached_limit() == Some(ReachedLimit::FileQuota), "{room:?}");
    assert_eq!(upload(&fixture, "locks", b"a lock").await, 200);

    // A deletion makes room for another file.
    let list = statement("", 1, StatementBody::Delete(vec![(BlobKind::Data, BlobName::of(b"a"))]));
    assert_eq!(fixture.request("POST", "/bob/-/deletions", &signed(&list)).await.status, 200);
    assert_eq!(upload(&fixture, "data", b"c").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quota_has_a_little_room_for_the_indexes_that_a_deletion_needs() {
    let fixture = VaultFixture::with(signing_terms(3200), |_| {}).await;
    fixture.create().await;

    assert_eq!(upload(&fixture, "data", &random_bytes(0, 3200)).await, 200);
    assert_eq!(upload(&fixture, "data", b"x").await, 507);
    assert_eq!(upload(&fixture, "index", &random_bytes(1, 100)).await, 200);
    assert_eq!(upload(&fixture, "index", b"x").await, 507);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_head_may_not_be_far_longer_than_what_it_describes() {
    let fixture = VaultFixture::with(signing_terms(1 << 20), |_| {}).await;
    fixture.create().await;

    let invented = (0..1000_u32).map(|n| (BlobKind::Data, BlobName::of(&n.to_le_bytes())));
    let head = statement("", 1, StatementBody::Head(Head::of(0, invented)));
    let refused = fixture.request("POST", "/bob/-/head", &signed(&head)).await;
    assert!(refused.status == 400 && refused.text().contains("far more files"), "{}", refused.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_friend_sends_one_statement_at_a_time() {
    let fixture =
        VaultFixture::with(signing_terms(1 << 20), |settings| settings.io_timeout = Duration::from_secs(60))
            .await;
    fixture.create().await;

    let body = |number| signed(&statement("", number, StatementBody::Head(Head::default())));
    let begin = async |number| {
        let head = format!(
            "POST /bob/-/head HTTP/1.1\r\nHost: vault\r\nConnection: close\r\n\
             Expect: 100-continue\r\nContent-Length: {}\r\n\r\n",
            body(number).len()
        );
        fixture.raw(head.as_bytes()).await
    };

    let mut interim = [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()];
    let mut first = begin(1).await;
    first.read_exact(&mut interim).await.unwrap();

    let mut second = begin(2).await;
    let early = tokio::time::timeout(Duration::from_millis(200), second.read_exact(&mut interim)).await;
    assert!(early.is_err(), "the vault asks for a second body");
    assert_eq!(upload(&fixture, "data", b"goes on").await, 200);

    first.write_all(&body(1)).await.unwrap();
    assert_eq!(read_reply(first).await.status, 200);
    second.read_exact(&mut interim).await.unwrap();
    second.write_all(&body(2)).await.unwrap();
    assert_eq!(read_reply(second).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_list_is_refused_if_anything_has_come_since_it_was_computed() {
    let fixture = VaultFixture::with(signing_terms(1 << 20), |_| {}).await;
    fixture.create().await;

    let mut listing = Listing::default();
    let mut add = async |kind: BlobKind, content: &[u8]| {
        fixture.save(kind.as_str(), content).await;
        listing.sizes.insert((kind, BlobName::of(content)), content.len() as u64);
        listing.fingerprint()
    };
    let delete = async |listing: &str| {
        let list = statement("", 1, StatementBody::Delete(vec![(BlobKind::Data, BlobName::of(b"old"))]));
        let scope = Some(DeletionScope { listing: listing.into(), abandons: false });
        fixture.request("POST", "/bob/-/deletions", &signed(&Statement { scope, ..list })).await.status
    };

    add(BlobKind::Data, b"old").await;
    let mut computed = add(BlobKind::Data, b"in use").await;
    for kind in [BlobKind::Data, BlobKind::Index, BlobKind::Snapshots] {
        let now = add(kind, b"new").await;
        assert_eq!(delete(&computed).await, 412, "{kind:?}");
        computed = now;
    }

    // The lock belongs to a backup that has sent nothing yet.
    let lock = fixture.save("locks", b"lock").await;
    assert_eq!(delete(&computed).await, 412);
    assert_eq!(fixture.vault.deletions(&home("bob")), []);

    assert_eq!(fixture.request("DELETE", &lock, b"").await.status, 200);
    assert_eq!(delete(&computed).await, 200);
    assert_eq!(delete(&computed).await, 200, "its answer may have been lost");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_nobody_replaces_is_removed_whatever_the_clocks_show() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let after_minutes = |minutes: u64| {
        fixture.uptime.fetch_add(minutes * 60_000, std::sync::atomic::Ordering::SeqCst);
        fixture.vault.run_due_deletions();
    };

    let dead = fixture.save("locks", b"dead").await;
    after_minutes(0);
    let young = fixture.save("locks", b"young").await;

    fixture.clock.fetch_add(365 * 24 * 3_600_000, std::sync::atomic::Ordering::SeqCst);
    after_minutes(30);
    assert_eq!(fixture.get(&dead).await.status, 200);

    after_minutes(6);
    assert_eq!([fixture.get(&dead).await.status, fixture.get(&young).await.status], [404, 200]);
}
