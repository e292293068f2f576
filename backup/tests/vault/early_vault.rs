//! Repairs and deletions at a friend whose vault can't verify its files, and does not report what may be deleted.

use crate::fixture::home;
use crate::job::{Bob, clock, why};
use crate::repair::{flip_a_bit, packs, repair};
use std::net::SocketAddr;
use thermidor_backup::job::{Forget, is_unfinished};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// Passes bytes on, and misspells a word in them.
async fn garble(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, word: &[u8]) {
    let mut piece = vec![0; 64 << 10];
    while let Ok(length @ 1..) = from.read(&mut piece).await {
        // Both words are in short messages, or at the start of one.
        if let Some(at) = piece[..length.min(1024)].windows(word.len()).position(|found| found == word) {
            piece[at] = b'x';
        }
        if to.write_all(&piece[..length]).await.is_err() {
            return;
        }
    }
}

/// A relay behind which the vault knows neither the request nor the field.
async fn as_early_version(vault: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (from_home, to_home) = listener.accept().await.unwrap().0.into_split();
            let (from_vault, to_vault) = TcpStream::connect(vault).await.unwrap().into_split();
            tokio::spawn(garble(from_home, to_vault, b"verify/"));
            tokio::spawn(garble(from_vault, to_home, b"deletable"));
        }
    });
    at
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_vault_is_repaired_and_keeps_the_last_backup() {
    let mut bob = Bob::new().await;
    bob.at = as_early_version(bob.at).await;
    let record = bob.with_films(3).await;
    flip_a_bit(&packs(&bob)[0]);
    let (record, repaired) = repair(&bob, &record).await;
    assert_eq!((&record.failure, repaired.damaged_files), (&None, 1));
    let left = bob.round().forget(Forget::Everything, &[], &record, clock).await;
    assert!(why(&left).0.contains("can't delete the last backup") && left.made == record.made, "{left:?}");
    assert_eq!(bob.snapshot_count().await, 1);
    let waiting = bob.stage.vault.usage(&home("bob")).unwrap().waiting;
    assert!(is_unfinished(&left) && waiting > 1 << 20, "one of two old films fits into the share: {waiting}");
}
