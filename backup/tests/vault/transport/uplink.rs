//! The limit on what forwarders send.

use super::fixture::{Alice, TIMEOUT, key, own};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use thermidor_transport::{Forwarder, Pin, Throttle, Uplink};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Sends so many bytes through a forwarder of their own, and waits until they have come back.
async fn upload(alice: &Alice, throttle: Throttle, bytes: usize) {
    let pin = Pin::Key(key(1).public());
    let forwarder =
        Forwarder::open_throttled(alice.addresses(), own(2, 1), pin, TIMEOUT, throttle).await.unwrap();
    let (mut from, mut to) = TcpStream::connect(forwarder.at()).await.unwrap().into_split();

    let sent: Vec<u8> = (0..bytes).map(|n| (n % 251) as u8).collect();
    let mut received = vec![0; bytes];
    tokio::try_join!(to.write_all(&sent), from.read_exact(&mut received)).unwrap();
    assert!(sent == received);
}

#[tokio::test]
async fn uploads_to_several_friends_share_one_limit() {
    let alice = Alice::start(TIMEOUT).await;
    let uplink = Uplink::default();
    let half = || upload(&alice, uplink.throttle(|| Some(256 << 10)), 192 << 10);
    let begun = Instant::now();
    tokio::join!(half(), half());
    // The bucket may hold a quarter of a second at the start.
    assert!(begun.elapsed() >= Duration::from_millis(1200), "{:?}", begun.elapsed());
}

#[tokio::test]
async fn a_limit_ends_during_an_upload() {
    let alice = Alice::start(TIMEOUT).await;
    let is_day = Arc::new(AtomicBool::new(true));
    let asked = is_day.clone();
    let throttle = Uplink::default().throttle(move || asked.load(Ordering::Relaxed).then_some(64 << 10));

    // It would take a minute by day.
    let mut uploading = std::pin::pin!(upload(&alice, throttle, 4 << 20));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut uploading).await.is_err());

    is_day.store(false, Ordering::Relaxed);
    tokio::time::timeout(Duration::from_secs(30), uploading).await.unwrap();
}
