//! The rules of the protocol one by one, and the cases of rest-server's own tests under their names.

use crate::fixture::{V1, V2, VaultFixture, home, listen, send_request, terms};
use thermidor_backup::vault::{BlobName, Caller};

const KINDS: [&str; 5] = ["data", "keys", "locks", "snapshots", "index"];

/// Creates a file at a path, then tries to overwrite and to delete it.
async fn create_overwrite_delete(fixture: &VaultFixture, path: &str, data: &[u8]) {
    let status_of = async |method, body: Vec<u8>| fixture.request(method, path, &body).await.status;
    assert_eq!(status_of("GET", vec![]).await, 404, "{path}");
    assert_eq!(status_of("HEAD", vec![]).await, 404, "{path}");
    if !path.ends_with("/config") {
        assert_eq!(status_of("POST", [data, b"broken"].concat()).await, 400, "{path}");
        assert_eq!(fixture.temporary(), Vec::<String>::new());
    }

    assert_eq!(status_of("POST", data.to_vec()).await, 200, "{path}");
    assert_eq!(fixture.get(path).await.body, data);
    assert_eq!(status_of("POST", [data, b"other stuff"].concat()).await, 403, "{path}");
    assert_eq!(fixture.get(path).await.body, data);
    assert_eq!(status_of("DELETE", vec![]).await, 403, "{path}");
    assert_eq!(fixture.get(path).await.body, data);

    let head = fixture.request("HEAD", path, b"").await;
    assert_eq!((head.status, head.header("content-length")), (200, Some(data.len().to_string().as_str())));
    assert_eq!(head.body, b"");
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_append_only_handler() {
    let fixture = VaultFixture::new().await;
    let data = b"random data file, more or less";
    let name = BlobName::of(data);
    for folder in ["", "mail/", "notes/"] {
        assert_eq!(fixture.request("POST", &format!("/bob/{folder}?create=true"), b"").await.status, 200);
        create_overwrite_delete(&fixture, &format!("/bob/{folder}config"), data).await;
        for kind in KINDS.iter().filter(|kind| **kind != "locks") {
            create_overwrite_delete(&fixture, &format!("/bob/{folder}{kind}/{name}"), data).await;
        }

        // Only locks can be deleted.
        let lock = format!("/bob/{folder}locks/{name}");
        assert_eq!(fixture.get(&lock).await.status, 404);
        assert_eq!(fixture.request("POST", &lock, b"broken").await.status, 400);
        assert_eq!(fixture.request("POST", &lock, data).await.status, 200);
        assert_eq!(fixture.get(&lock).await.body, data);
        assert_eq!(fixture.request("POST", &lock, b"other data").await.status, 403);
        assert_eq!(fixture.request("DELETE", &lock, b"").await.status, 200);
        assert_eq!(fixture.get(&lock).await.status, 404);
        assert_eq!(fixture.request("DELETE", &lock, b"").await.status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_error_handler() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    assert_eq!(fixture.request("POST", "/bob/config", b"example").await.status, 200);

    // Root can read files of any mode, so the path becomes something other than a file.
    let config = fixture.folder("repo/config");
    std::fs::remove_file(&config).unwrap();
    std::os::unix::fs::symlink("/etc/hostname", &config).unwrap();
    let reply = fixture.get("/bob/config").await;
    assert_eq!(reply.status, 500, "a link is followed out of the folder");
    assert!(reply.text().contains("the vault's disk reported an error"), "{}", reply.text());

    std::fs::remove_file(&config).unwrap();
    std::fs::create_dir(&config).unwrap();
    assert_eq!(fixture.get("/bob/config").await.status, 500);

    assert_eq!(fixture.get("/bob/nowhere/config").await.status, 404);
    assert_eq!(fixture.get("/bob/nowhere/data/").await.status, 404);
    assert_eq!(fixture.request("POST", "/bob/nowhere/config", b"x").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_list() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    for kind in KINDS {
        let path = format!("/bob/{kind}/");
        let reply = fixture.get(&path).await;
        assert_eq!((reply.status, reply.text(), reply.header("content-type")), (200, "[]", Some(V1)));
        let headers = [("Accept", V2)];
        let reply = fixture.request_with("GET", &path, &headers, b"").await;
        assert_eq!((reply.status, reply.text(), reply.header("content-type")), (200, "[]", Some(V2)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn list_with_unexpected_files() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    std::fs::write(fixture.folder("repo/data/temp"), b"").unwrap();
    std::fs::write(fixture.folder("repo/data/ab/also-not"), b"").unwrap();
    std::fs::create_dir(fixture.folder("repo/data/stray")).unwrap();
    std::fs::create_dir(fixture.folder("repo/index").join(BlobName::of(b"a folder").to_string())).unwrap();
    std::os::unix::fs::symlink("/nowhere", fixture.folder("repo/index").join(BlobName::of(b"l").to_string()))
        .unwrap();

    assert_eq!(fixture.get("/bob/data/").await.text(), "[]");
    assert_eq!(fixture.get("/bob/index/").await.text(), "[]");

    // They are not counted at the vault's start either.
    let fixture = fixture.reopened(terms()).await;
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap().used, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_have_names_or_names_with_sizes() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let path = fixture.save("data", b"12345").await;
    let name = path.rsplit('/').next().unwrap();
    let v1 = format!("[\"{name}\"]");
    let v2 = format!("[{{\"name\":\"{name}\",\"size\":5}}]");

    for (accept, wanted, form) in
        [(V2, &v2, V2), (V1, &v1, V1), ("*/*", &v1, V1), ("application/json", &v1, V1)]
    {
        let headers = [("Accept", accept)];
        let reply = fixture.request_with("GET", "/bob/data/", &headers, b"").await;
        assert_eq!((reply.text(), reply.header("content-type")), (wanted.as_str(), Some(form)), "{accept}");
    }

    // With many names, the list has more than one chunk.
    for n in 0..1500_u32 {
        let content = n.to_le_bytes();
        let name = BlobName::of(&content).to_string();
        std::fs::write(fixture.folder("repo/data").join(&name[..2]).join(&name), content).unwrap();
    }

    let headers = [("Accept", V2)];
    let reply = fixture.request_with("GET", "/bob/data/", &headers, b"").await;
    let all: Vec<serde_json::Value> = serde_json::from_slice(&reply.body).unwrap();
    assert_eq!(all.len(), 1501);
    assert!(reply.body.len() > 100_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn check_auth() {
    let fixture = VaultFixture::new().await;
    fixture.vault.lend(&home("carol"), terms()).unwrap();
    fixture.create().await;

    // A stranger and another friend are refused before anything else: path, method and body are not even read.
    for caller in ["nobody", "carol"] {
        let (at, accepting) = listen(fixture.vault.clone(), Caller::Proved(home(caller))).await;
        for path in ["/bob/config", "/bob/", "/bob/../x", "/", "/bob/-/deletions", "/bob/data/short"] {
            for method in ["GET", "POST", "DELETE", "BREW"] {
                let reply = send_request(at, method, path, &[], b"").await;
                assert_eq!(reply.status, 401, "{method} {path} {caller}");
                assert_eq!(reply.header("www-authenticate"), Some("Basic realm=\"vault\""));
            }
        }
        accepting.abort();
    }

    // Another friend's repository gets the same answer as a missing one.
    for path in ["/carol/config", "/nobody/config", "/", "//bob/config", "/bob%2f/config", "/BOB/config"] {
        assert_eq!(fixture.get(path).await.status, 401, "{path}");
    }
    assert_eq!(fixture.get("/bob/config").await.status, 404);

    // A removed friend is unknown.
    fixture.vault.close(&home("bob"));
    assert_eq!(fixture.get("/bob/config").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_authenticated_by_tls_needs_no_password() {
    let fixture = VaultFixture::new().await;
    fixture.vault.lend(&home("carol"), terms()).unwrap();
    let (at, accepting) = listen(fixture.vault.clone(), Caller::Proved(home("bob"))).await;
    assert_eq!(send_request(at, "POST", "/bob/?create=true", &[], b"").await.status, 200);
    assert_eq!(send_request(at, "POST", "/carol/?create=true", &[], b"").await.status, 401);

    // A password does not open another friend's repository.
    let headers = [("Authorization", "Basic Y2Fyb2w6c2VzYW1l")];
    assert_eq!(send_request(at, "POST", "/carol/?create=true", &headers, b"").await.status, 401);
    accepting.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn validate_names_and_paths() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    assert_eq!(fixture.request("POST", "/bob/config", b"x").await.status, 200);
    let name = BlobName::of(b"x").to_string();
    let odd = [
        "/bob/../bob/config".to_owned(),
        "/bob/./config".into(),
        "/bob//config".into(),
        "/bob/%2e%2e/bob/config".into(),
        "/bob/a/b/config".into(),
        "/bob/config/".into(),
        "/bob/tmp/0".into(),
        "/bob/records/last".into(),
        "/bob/data/../config".into(),
        "/bob/data/%00".into(),
        format!("/bob/data/{}", name.to_uppercase()),
        format!("/bob/data/{}", &name[1..]),
        format!("/bob/data/{}/{name}", &name[..2]),
        format!("/bob/data/{name}/"),
        format!("/bob/packs/{name}"),
    ];

    for path in &odd {
        for method in ["GET", "HEAD", "POST", "DELETE", "PUT"] {
            assert_eq!(fixture.request(method, path, b"x").await.status, 404, "{method} {path}");
        }
    }

    assert_eq!(fixture.request("POST", "/bob/../x/?create=true", b"").await.status, 404);
    let entries: Vec<_> =
        std::fs::read_dir(fixture.folder("repo")).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(entries.len(), 6, "{entries:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_method_is_answered_with_the_allowed_ones() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let blob = format!("/bob/data/{}", BlobName::of(b"x"));
    let cases = [
        ("GET", "/bob/", "POST"),
        ("DELETE", "/bob/", "POST"),
        ("PUT", "/bob/config", "HEAD, GET, POST, DELETE"),
        ("PUT", blob.as_str(), "HEAD, GET, POST, DELETE"),
        ("POST", "/bob/data/", "GET"),
        ("DELETE", "/bob/data/", "GET"),
    ];

    for (method, path, allowed) in cases {
        let reply = fixture.request(method, path, b"").await;
        assert_eq!((reply.status, reply.header("allow")), (405, Some(allowed)), "{method} {path}");
    }

    // Creating can be repeated, and must be requested explicitly.
    assert_eq!(fixture.request("POST", "/bob/config", b"x").await.status, 200);
    assert_eq!(fixture.request("POST", "/bob/?create=true", b"").await.status, 200);
    assert_eq!(fixture.get("/bob/config").await.text(), "x");
    for path in ["/bob/", "/bob/?create=false", "/bob/?", "/bob/new/"] {
        assert_eq!(fixture.request("POST", path, b"").await.status, 400, "{path}");
    }
    assert_eq!(fixture.get("/bob/new/config").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn get_handler() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let content: Vec<u8> = (0..200_000_u32).map(|n| n as u8).collect();
    let path = fixture.save("data", &content).await;
    let part = async |range: &str| fixture.request_with("GET", &path, &[("Range", range)], b"").await;

    let whole = part("bytes=0-").await;
    assert_eq!((whole.status, whole.header("content-range")), (206, Some("bytes 0-199999/200000")));
    assert_eq!(whole.body, content);

    let some = part("bytes=70000-139999").await;
    assert_eq!((some.status, some.header("content-length")), (206, Some("70000")));
    assert_eq!(some.body, content[70_000..140_000]);
    assert_eq!(part("bytes=199999-").await.body, content[199_999..]);
    assert_eq!(part("bytes=199000-999999").await.body, content[199_000..]);

    let outside = part("bytes=200000-").await;
    assert_eq!((outside.status, outside.header("content-range")), (416, Some("bytes */200000")));

    let plain = fixture.get(&path).await;
    assert_eq!((plain.status, plain.header("content-length")), (200, Some("200000")));
    assert_eq!(plain.body, content);
}

#[tokio::test(flavor = "multi_thread")]
async fn uploading_the_same_bytes_again_succeeds() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let path = fixture.save("data", b"lost answer").await;
    assert_eq!(fixture.request("POST", &path, b"lost answer").await.status, 200);
    assert_eq!(fixture.request("POST", &path, b"lost answeR").await.status, 403);
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap().used, 11);

    // The config can't be sent again, since it exists.
    assert_eq!(fixture.request("POST", "/bob/config", b"one").await.status, 200);
    assert_eq!(fixture.request("POST", "/bob/config", b"one").await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_bodies_are_accepted_and_bodies_without_length_refused() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let path = format!("/bob/data/{}", BlobName::of(b"hello world"));
    let headers = [("Transfer-Encoding", "chunked"), ("Accept", "*/*")];
    let reply =
        fixture.request_with("POST", &path, &headers, b"6\r\nhello \r\n5\r\nworld\r\n0\r\n\r\n").await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(fixture.get(&path).await.body, b"hello world");

    let head = format!("POST {path} HTTP/1.1\r\nHost: v\r\nConnection: close\r\n");
    let none = crate::fixture::read_reply(fixture.raw(format!("{head}\r\n").as_bytes()).await).await;
    assert_eq!(none.status, 411);

    for bad in ["-1", "x", "1, 2"] {
        let stream = fixture.raw(format!("{head}Content-Length: {bad}\r\n\r\n").as_bytes()).await;
        // Data that is not HTTP is refused.
        assert_eq!(crate::fixture::read_reply(stream).await.status, 400, "{bad}");
    }
}
