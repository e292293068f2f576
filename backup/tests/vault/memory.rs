//! Memory that a vault uses while many clients send.

use crate::fixture::{random_bytes, send_request};
use crate::restic::{ServerSettings, start};
use std::time::Duration;
use thermidor_backup::vault::BlobName;

#[tokio::test(flavor = "multi_thread")]
async fn sixty_four_uploads_at_once_take_64_mib_at_most() {
    let dir = tempfile::tempdir().unwrap();
    let at = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let vault = start(&ServerSettings { root: dir.path().to_owned(), at, up: 1 << 30 }).await;
    assert_eq!(send_request(at, "POST", "/bob/?create=true", &[], b"").await.status, 200);

    let mut all = tokio::task::JoinSet::new();
    for n in 0..64 {
        all.spawn(async move {
            let content = random_bytes(n, 4 << 20);
            let path = format!("/bob/data/{}", BlobName::of(&content));
            let length = content.len().to_string();
            let headers = [("Content-Length", length.as_str())];
            send_request(at, "POST", &path, &headers, &content).await.status
        });
    }
    while let Some(done) = all.join_next().await {
        assert_eq!(done.unwrap(), 200);
    }

    tokio::time::sleep(Duration::from_millis(10)).await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", vault.id().unwrap())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let peak: u64 = peak.trim().trim_end_matches(" kB").parse().unwrap();
    println!("64 uploads at once: {peak} KiB at most");
    assert!(peak <= 64 << 10, "{peak} KiB");
}
