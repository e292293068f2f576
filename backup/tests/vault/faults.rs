//! Broken and slow clients, many at the same time, a used-up quota, a full disk, and what a crash leaves.

use crate::fixture::{TIMEOUT, VaultFixture, home, random_bytes, read_reply, terms};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use thermidor_backup::vault::{BlobName, LOCKS_MAX, OpenError, Vault, VaultSettings};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn post_head(path: &str, more: &str) -> String {
    format!("POST {path} HTTP/1.1\r\nHost: v\r\nConnection: close\r\n{more}\r\n\r\n")
}

fn used(fixture: &VaultFixture) -> u64 {
    fixture.vault.usage(&home("bob")).unwrap().used
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_request() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let content = random_bytes(1, 1 << 20);
    let path = format!("/bob/data/{}", BlobName::of(&content));
    let head = post_head(&path, &format!("Content-Length: {}", content.len()));

    for sent in [0, 1, 1000, content.len() - 1] {
        let stream = fixture.raw(&[head.as_bytes(), &content[..sent]].concat()).await;
        drop(stream);
    }

    // The end of this chunked body never comes.
    let head = post_head(&path, "Transfer-Encoding: chunked");
    drop(fixture.raw(format!("{head}5\r\nhello\r\n").as_bytes()).await);

    tokio::time::sleep(Duration::from_millis(100)).await;
    fixture.assert_no_temporary_files().await;
    assert_eq!(fixture.get("/bob/data/").await.text(), "[]");

    // Its reserved bytes are free again, and the client can continue.
    let begun = Instant::now();
    while fixture.request("POST", &path, &content).await.status != 200 {
        assert!(begun.elapsed() < TIMEOUT);
    }
    assert_eq!(used(&fixture), content.len() as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stops_sending_is_disconnected() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let path = format!("/bob/data/{}", BlobName::of(b"0123456789"));

    let begun = Instant::now();
    let reply =
        read_reply(fixture.raw(format!("{}01234", post_head(&path, "Content-Length: 10")).as_bytes()).await)
            .await;
    assert_eq!(reply.status, 408);
    assert!(begun.elapsed() >= Duration::from_secs(2), "{:?}", begun.elapsed());

    fixture.assert_no_temporary_files().await;
    assert_eq!(fixture.get(&path).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stops_reading_is_disconnected() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let content = random_bytes(1, 16 << 20);
    let path = fixture.save("data", &content).await;

    let head = format!("GET {path} HTTP/1.1\r\nHost: v\r\n\r\n");
    let mut stream = fixture.raw(head.as_bytes()).await;
    tokio::time::sleep(Duration::from_secs(4)).await;

    let mut all = Vec::new();
    let end = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut all)).await.expect("still waiting");
    assert!(end.is_err() || all.len() < content.len(), "it waited for a client that accepted nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_clients_do_not_delay_other_friends() {
    let fixture = VaultFixture::with(terms(), |settings| settings.io_timeout = TIMEOUT).await;
    fixture.vault.lend(&home("carol"), terms()).unwrap();
    fixture.create().await;

    let path = format!("/bob/data/{}", BlobName::of(b"0123456789"));
    let mut slow = Vec::new();
    for _ in 0..40 {
        slow.push(fixture.raw(format!("{}01234", post_head(&path, "Content-Length: 10")).as_bytes()).await);
    }

    let (at, accepting) =
        crate::fixture::listen(fixture.vault.clone(), thermidor_backup::vault::Caller::Proved(home("carol")))
            .await;
    assert_eq!(crate::fixture::send_request(at, "POST", "/carol/?create=true", &[], b"").await.status, 200);
    let path = format!("/carol/data/{}", BlobName::of(b"x"));
    assert_eq!(crate::fixture::send_request(at, "POST", &path, &[], b"x").await.status, 200);

    // The vault has not waited for the first slow client to time out: that one can still finish.
    slow[0].write_all(b"56789").await.unwrap();
    let mut status_line = [0; 12];
    slow[0].read_exact(&mut status_line).await.unwrap();
    assert_eq!(&status_line, b"HTTP/1.1 200");
    accepting.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_after_the_body_are_the_next_request() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;

    let path = format!("/bob/data/{}", BlobName::of(b"12345"));
    let reply = read_reply(
        fixture.raw(format!("{}12345678", post_head(&path, "Content-Length: 5")).as_bytes()).await,
    )
    .await;
    assert_eq!(reply.status, 200);
    assert_eq!(fixture.get(&path).await.body, b"12345");

    // Data that is not HTTP gets an answer too, and costs nothing.
    for nonsense in [&b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03\r\n\r\n"[..], b"GET\r\n\r\n"] {
        let mut stream = fixture.raw(nonsense).await;
        let mut all = Vec::new();
        let _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut all)).await.expect("no end");
        assert!(all.is_empty() || all.starts_with(b"HTTP/1.1 400"), "{}", String::from_utf8_lossy(&all));
    }

    let head = format!("GET /bob/config HTTP/1.1\r\nX: {}\r\n\r\n", "x".repeat(1 << 20));
    let mut stream = tokio::net::TcpStream::connect(fixture.at).await.unwrap();
    let _ = stream.write_all(head.as_bytes()).await;
    let mut all = Vec::new();
    let _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut all)).await.expect("no end");
    assert!(all.is_empty() || all.starts_with(b"HTTP/1.1 431"), "{}", String::from_utf8_lossy(&all));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_uploads_of_one_name_are_one_blob() {
    let fixture = std::sync::Arc::new(VaultFixture::new().await);
    fixture.create().await;
    let content = std::sync::Arc::new(random_bytes(3, 300_000));
    let path = format!("/bob/data/{}", BlobName::of(&content));

    let mut all = tokio::task::JoinSet::new();
    for n in 0..200 {
        let fixture = fixture.clone();
        let content = content.clone();
        let path = path.clone();
        all.spawn(async move {
            let mut sent = (*content).clone();
            if n % 4 == 0 {
                sent[n] ^= 1;
            }
            (n % 4 == 0, fixture.request("POST", &path, &sent).await.status)
        });
    }

    while let Some(done) = all.join_next().await {
        let (is_wrong, status) = done.unwrap();
        let expected: &[u16] = if is_wrong { &[400, 403] } else { &[200] };
        assert!(expected.contains(&status), "{is_wrong}: {status}");
    }

    assert!(fixture.get(&path).await.body == *content);
    assert_eq!(used(&fixture), content.len() as u64);
    fixture.assert_no_temporary_files().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_applies_during_uploads() {
    let mut terms = terms();
    terms.quota = 1_000_000;
    let fixture = VaultFixture::with(terms.clone(), |_| {}).await;
    fixture.create().await;
    fixture.save("data", &random_bytes(1, 600_000)).await;
    let content = random_bytes(2, 500_000);
    let path = format!("/bob/data/{}", BlobName::of(&content));

    // An upload of known length is refused before a byte is sent.
    let reply = read_reply(
        fixture.raw(post_head(&path, "Expect: 100-continue\r\nContent-Length: 500000").as_bytes()).await,
    )
    .await;
    assert_eq!(reply.status, 507);
    let reply = fixture.request("POST", &path, &content).await;
    assert_eq!(reply.status, 507);
    assert!(reply.text().contains("quota of 1000000 bytes is used up"), "{}", reply.text());

    // An upload of unknown length is refused when it exceeds the quota.
    let mut chunked = format!("{:x}\r\n", content.len()).into_bytes();
    chunked.extend_from_slice(&content);
    chunked.extend_from_slice(b"\r\n0\r\n\r\n");
    let headers = [("Transfer-Encoding", "chunked")];
    assert_eq!(fixture.request_with("POST", &path, &headers, &chunked).await.status, 507);
    fixture.assert_no_temporary_files().await;
    assert_eq!(fixture.get(&path).await.status, 404);

    // Exactly full is allowed; a lock still fits, and everything can be read.
    let exact = random_bytes(3, 400_000);
    fixture.save("data", &exact).await;
    assert_eq!(used(&fixture), 1_000_000);
    let lock = fixture.save("locks", b"a lock").await;
    assert_eq!(fixture.request("DELETE", &lock, b"").await.status, 200);
    let locks = random_bytes(4, LOCKS_MAX as usize + 1);
    assert_eq!(
        fixture.request("POST", &format!("/bob/locks/{}", BlobName::of(&locks)), &locks).await.status,
        507
    );

    // The count is right after a restart.
    let fixture = fixture.reopened(terms).await;
    assert_eq!(used(&fixture), 1_000_000);
    let one = format!("/bob/data/{}", BlobName::of(b"1"));
    assert_eq!(fixture.request("POST", &one, b"1").await.status, 507);
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_uploads_cannot_exceed_the_quota() {
    let mut terms = terms();
    terms.quota = 1_000_000;
    let fixture = std::sync::Arc::new(VaultFixture::with(terms, |_| {}).await);
    fixture.create().await;

    let mut all = tokio::task::JoinSet::new();
    for n in 0..40 {
        let fixture = fixture.clone();
        all.spawn(async move {
            let content = random_bytes(n, 100_000);
            let path = format!("/bob/data/{}", BlobName::of(&content));
            fixture.request("POST", &path, &content).await.status
        });
    }

    let mut kept = 0;
    while let Some(done) = all.join_next().await {
        match done.unwrap() {
            200 => kept += 1,
            507 => {}
            other => panic!("{other}"),
        }
    }

    assert!((1..=10).contains(&kept), "{kept} were kept");
    assert_eq!(used(&fixture), kept * 100_000);
    fixture.assert_no_temporary_files().await;
}

/// A small file system that exists as long as the test.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    pub fn new(at: &Path) -> Self {
        assert!(rustix::process::geteuid().is_root(), "mounting a small file system takes root");
        let done =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=4m", "none"]).arg(at).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        Self(at.to_owned())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_reported_and_leaves_no_partial_files() {
    let dir = tempfile::tempdir().unwrap();
    let _small = SmallDisk::new(dir.path());
    let fixture = VaultFixture::over(dir.path(), terms(), |_| {}).await;
    fixture.create().await;
    let kept = fixture.save("data", &random_bytes(1, 1_000_000)).await;

    let content = random_bytes(2, 8_000_000);
    let path = format!("/bob/data/{}", BlobName::of(&content));
    let reply = fixture.request("POST", &path, &content).await;
    assert_eq!(reply.status, 507, "{}", reply.text());
    assert!(reply.text().contains("disk is full"), "{}", reply.text());
    fixture.assert_no_temporary_files().await;
    assert_eq!(fixture.get(&path).await.status, 404);
    assert_eq!(used(&fixture), 1_000_000);
    assert_eq!(fixture.get(&kept).await.body, random_bytes(1, 1_000_000));

    // Full to the last byte: everything can still be read, and free space helps at once.
    let filler = dir.path().join("filler");
    let _ = std::fs::write(&filler, random_bytes(3, 4 << 20));
    let small = random_bytes(4, 10_000);
    let path = format!("/bob/data/{}", BlobName::of(&small));
    assert_eq!(fixture.request("POST", &path, &small).await.status, 507);
    assert_eq!(fixture.get(&kept).await.status, 200);
    assert!(fixture.get("/bob/data/").await.body.len() > 64);
    std::fs::remove_file(&filler).unwrap();
    assert_eq!(fixture.request("POST", &path, &small).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn leftovers_of_a_crash_are_deleted_at_the_start() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let path = fixture.save("data", b"whole").await;
    std::fs::write(fixture.folder("tmp/17"), b"hal").unwrap();

    let fixture = fixture.reopened(terms()).await;
    assert_eq!(fixture.temporary(), Vec::<String>::new());
    assert_eq!(fixture.get(&path).await.body, b"whole");
    assert_eq!(used(&fixture), 5);

    // The next attempt completes a repository that was created in part.
    std::fs::remove_dir(fixture.folder("repo/data/ab")).unwrap();
    std::fs::remove_dir(fixture.folder("repo/keys")).unwrap();
    fixture.create().await;
    assert!(fixture.folder("repo/data/ab").is_dir() && fixture.folder("repo/keys").is_dir());
}

#[tokio::test(flavor = "multi_thread")]
async fn two_processes_never_serve_one_folder() {
    let fixture = VaultFixture::new().await;
    match Vault::open(&fixture.root, VaultSettings::new(home("alice"))) {
        Err(OpenError::Taken(root)) => assert_eq!(root, fixture.root),
        other => panic!("{:?}", other.err()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_of_a_friend_removed_meanwhile_is_discarded() {
    let fixture = VaultFixture::with(terms(), |settings| settings.io_timeout = TIMEOUT).await;
    fixture.create().await;

    let path = format!("/bob/data/{}", BlobName::of(b"0123456789"));
    let mut stream = fixture.raw(format!("{}01234", post_head(&path, "Content-Length: 10")).as_bytes()).await;
    let begun = Instant::now();
    while fixture.temporary().is_empty() {
        assert!(begun.elapsed() < TIMEOUT);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    // Removed and lent again at once: an upload from before does not count for the new space.
    fixture.vault.close(&home("bob"));
    fixture.vault.lend(&home("bob"), terms()).unwrap();

    stream.write_all(b"56789").await.unwrap();
    assert_eq!(read_reply(stream).await.status, 401);
    assert_eq!(fixture.get(&path).await.status, 404);
    fixture.assert_no_temporary_files().await;
    fixture.save("data", b"0123456789").await;
}
