//! The cases of restic's own backend tests, under their names, as far as they concern an append-only server.

use crate::fixture::{V2, VaultFixture, home, random_bytes};
use std::collections::BTreeMap;
use thermidor_backup::vault::BlobName;

async fn open() -> VaultFixture {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    fixture
}

async fn list(fixture: &VaultFixture, kind: &str) -> BTreeMap<String, u64> {
    let headers = [("Accept", V2)];
    let reply = fixture.request_with("GET", &format!("/bob/{kind}/"), &headers, b"").await;
    let listed: Vec<serde_json::Value> = serde_json::from_slice(&reply.body).unwrap();
    let pair = |entry: &serde_json::Value| {
        (entry["name"].as_str().unwrap().to_owned(), entry["size"].as_u64().unwrap())
    };
    listed.iter().map(pair).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn create_with_config() {
    let fixture = open().await;
    assert_eq!(fixture.request("POST", "/bob/config", b"test config").await.status, 200);
    // restic looks for a config before it creates one, and can't overwrite an existing one.
    assert_eq!(fixture.request("HEAD", "/bob/config", b"").await.status, 200);
    assert_eq!(fixture.request("POST", "/bob/config", b"another").await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn config() {
    let fixture = open().await;
    assert_eq!(fixture.get("/bob/config").await.status, 404);

    let long = random_bytes(1, (1 << 20) + 1);
    assert_eq!(fixture.request("POST", "/bob/config", &long).await.status, 413, "no config is that long");
    assert_eq!(fixture.get("/bob/config").await.status, 404);

    assert_eq!(fixture.request("POST", "/bob/config", b"Config").await.status, 200);
    assert_eq!(fixture.get("/bob/config").await.text(), "Config");
    assert_eq!(fixture.request("POST", "/bob/-/as-of/1/config", &long).await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn load() {
    let fixture = open().await;
    let absent = format!("/bob/data/{}", BlobName::of(b"absent"));
    assert_eq!(fixture.get(&absent).await.status, 404);
    assert_eq!(fixture.get("/bob/data/foobar").await.status, 404);

    let content = random_bytes(23, 3_000_017);
    let path = fixture.save("data", &content).await;

    for n in 0..50_u64 {
        let random = random_bytes(100 + n, 16);
        let number = |at: usize| u64::from_le_bytes(random[at..at + 8].try_into().unwrap()) as usize;
        let offset = number(0) % content.len();
        let length = 1 + number(8) % (content.len() + 2000);
        let range = format!("bytes={offset}-{}", offset + length - 1);
        let headers = [("Range", range.as_str())];
        let reply = fixture.request_with("GET", &path, &headers, b"").await;
        let end = (offset + length).min(content.len());
        assert_eq!((reply.status, reply.body.len()), (206, end - offset), "{range}");
        assert!(reply.body == content[offset..end], "{range}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn list_all() {
    let fixture = open().await;
    assert_eq!(list(&fixture, "data").await, BTreeMap::new());

    let mut saved = BTreeMap::new();
    for n in 0..40 {
        let content = random_bytes(n, 55 + n as usize);
        let path = fixture.save("data", &content).await;
        saved.insert(path.rsplit('/').next().unwrap().to_owned(), content.len() as u64);
    }
    assert_eq!(list(&fixture, "data").await, saved);
}

#[tokio::test(flavor = "multi_thread")]
async fn list_cancel() {
    let fixture = open().await;
    for n in 0..3000_u32 {
        let content = n.to_le_bytes();
        let name = BlobName::of(&content).to_string();
        std::fs::write(fixture.folder("repo/data").join(&name[..2]).join(&name), content).unwrap();
    }

    for _ in 0..20 {
        drop(fixture.raw(b"GET /bob/data/ HTTP/1.1\r\nHost: v\r\n\r\n").await);
    }
    assert_eq!(list(&fixture, "data").await.len(), 3000);
}

#[tokio::test(flavor = "multi_thread")]
async fn save() {
    let fixture = open().await;
    for n in 0..5 {
        let content = random_bytes(n, 200_000 + 1_000_003 * n as usize);
        let path = fixture.save("data", &content).await;
        assert!(fixture.get(&path).await.body == content);
        let head = fixture.request("HEAD", &path, b"").await;
        assert_eq!(head.header("content-length"), Some(content.len().to_string().as_str()));
    }

    let empty = fixture.save("keys", b"").await;
    assert_eq!(fixture.get(&empty).await.body, b"");
}

#[tokio::test(flavor = "multi_thread")]
async fn save_filenames() {
    let fixture = open().await;
    let names =
        ["f00b4r", "1dfc6bc0f06cb255889e9ea7860a5753e8eb9665c9a96627971171b444e3113e-5", "", "..", "config"];
    for name in names {
        let status = fixture.request("POST", &format!("/bob/data/{name}"), b"x").await.status;
        assert!([404, 405].contains(&status), "{name}: {status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn save_error() {
    let fixture = open().await;
    let content = random_bytes(5, 300_000);
    let path = format!("/bob/data/{}", BlobName::of(&content));
    let length = (content.len() + 42).to_string();
    let head = format!("POST {path} HTTP/1.1\r\nHost: v\r\nContent-Length: {length}\r\n\r\n");

    let mut stream = fixture.raw(&[head.as_bytes(), &content].concat()).await;
    tokio::io::AsyncWriteExt::shutdown(&mut stream).await.unwrap();
    let reply = crate::fixture::read_reply(stream).await;
    assert_eq!(reply.status, 400, "{}", reply.text());

    fixture.assert_no_temporary_files().await;
    assert_eq!(fixture.get(&path).await.status, 404);
    assert_eq!(list(&fixture, "data").await, BTreeMap::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn save_wrong_hash() {
    let fixture = open().await;
    for kind in ["data", "keys", "locks", "snapshots", "index"] {
        let path = format!("/bob/{kind}/{}", BlobName::of(b"right"));
        let reply = fixture.request("POST", &path, b"wrong").await;
        assert_eq!(reply.status, 400);
        assert!(reply.text().contains("SHA-256"), "{}", reply.text());
        assert_eq!(fixture.get(&path).await.status, 404);
        assert_eq!(list(&fixture, kind).await, BTreeMap::new());
    }

    fixture.assert_no_temporary_files().await;
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap().used, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn backend() {
    let fixture = open().await;
    for kind in ["data", "keys", "locks", "snapshots", "index"] {
        let absent = format!("/bob/{kind}/{}", BlobName::of(b"absent"));
        assert_eq!(fixture.request("HEAD", &absent, b"").await.status, 404);
        assert_eq!(fixture.get(&absent).await.status, 404);

        for text in ["foobar", "abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq", "foo/bar"] {
            let path = fixture.save(kind, text.as_bytes()).await;
            assert_eq!(fixture.get(&path).await.text(), text);
            assert_eq!(fixture.request("POST", &path, b"other").await.status, 403);
            if kind == "locks" {
                assert_eq!(fixture.request("DELETE", &path, b"").await.status, 200);
                assert_eq!(fixture.request("HEAD", &path, b"").await.status, 404);
            }
            fixture.save(kind, text.as_bytes()).await;
        }

        assert_eq!(list(&fixture, kind).await.len(), 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delete() {
    // A whole repository can't be deleted.
    let fixture = open().await;
    fixture.save("data", b"x").await;
    for path in ["/bob", "/bob/", "/bob/mail/"] {
        assert_eq!(fixture.request("DELETE", path, b"").await.status, 405);
    }
    assert_eq!(list(&fixture, "data").await.len(), 1);
}
