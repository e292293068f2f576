//! Bandwidth limits and the agreed hours.

use crate::fixture::{START_MS, VaultFixture, home, random_bytes, terms};
use std::time::{Duration, Instant};
use thermidor_backup::vault::{BlobName, TransferLimits, Window};
use thermidor_model::backup::UploadLimit;

async fn timed(work: impl Future) -> Duration {
    let begun = Instant::now();
    work.await;
    begun.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_and_downloads_keep_their_rate_limits() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let content = random_bytes(1, 2_000_000);
    let path = fixture.save("data", &content).await;
    let set_limits = |up, down| {
        let mut terms = terms();
        terms.hours = TransferLimits { up, down, ..TransferLimits::default() };
        fixture.vault.lend(&home("bob"), terms).unwrap();
    };

    set_limits(Some(1_000_000), None);
    let one = random_bytes(2, 1_000_000);
    let two = random_bytes(3, 1_000_000);
    // Two connections share one limit.
    let both = timed(async { tokio::join!(fixture.save("data", &one), fixture.save("data", &two)) }).await;
    assert!(both > Duration::from_millis(1500), "{both:?}");
    // The other direction is not limited: it is done before the limited one has transferred much.
    let free = timed(fixture.get(&path)).await;
    assert!(free < both, "{free:?}");

    set_limits(None, Some(1_000_000));
    let fetched = timed(async { assert!(fixture.get(&path).await.body == content) }).await;
    assert!(fetched > Duration::from_millis(1500), "{fetched:?}");

    set_limits(None, None);
    let free = timed(fixture.get(&path)).await;
    assert!(free < fetched, "{free:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn outside_of_the_allowed_hours_a_vault_is_read_only() {
    // The fixture's clock starts at 16:00.
    assert_eq!(START_MS / 60_000 % (24 * 60), 16 * 60);
    let mut night = terms();
    night.hours.windows = vec![Window { from: 22 * 60, to: 6 * 60 }];
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let kept = fixture.save("data", b"kept").await;
    fixture.vault.lend(&home("bob"), night).unwrap();

    let path = format!("/bob/data/{}", BlobName::of(b"new"));
    let reply = fixture.request("POST", &path, b"new").await;
    assert_eq!((reply.status, reply.header("retry-after")), (503, Some("21600")));
    assert_eq!(fixture.get(&path).await.status, 404);
    assert_eq!(fixture.get(&kept).await.status, 200);
    let lock = fixture.save("locks", b"for a restore").await;
    assert_eq!(fixture.request("DELETE", &lock, b"").await.status, 200);

    fixture.advance_clock(Duration::from_secs(6 * 3600));
    assert_eq!(fixture.request("POST", &path, b"new").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_friends_limit_follows_the_hour_during_an_upload() {
    // The fixture's clock starts at 16:00.
    let mut by_day = terms();
    let hours = Some(Window { from: 7 * 60, to: 17 * 60 });
    by_day.hours.up_by_hours = vec![UploadLimit { hours, bytes_s: 256 << 10 }];
    let fixture = VaultFixture::with(by_day, |_| {}).await;
    fixture.create().await;

    // It would take over a minute by day.
    let content = random_bytes(1, 16 << 20);
    let mut uploading = std::pin::pin!(fixture.save("data", &content));
    assert!(tokio::time::timeout(Duration::from_secs(2), &mut uploading).await.is_err());

    fixture.advance_clock(Duration::from_secs(3600));
    tokio::time::timeout(Duration::from_secs(30), uploading).await.unwrap();
}
