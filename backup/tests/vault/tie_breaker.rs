//! What every kind of place must do as a tie-breaker, and how a vault keeps the files of rounds.

use crate::fixture::{VaultFixture, home};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::Ordering;
use thermidor_backup::tie_breaker::{Ballot, Claim, RoundState, TieError};
use thermidor_backup::vault::BlobName;
use thermidor_model::spec::BackupPlaceSpec;
use thermidor_model::tie_breaker::{Round, TiePlace};

pub const KEY: [u8; 32] = [7; 32];

pub fn round(number: u64) -> Round {
    Round { number, nonce: 99, preferred: 1, other: 2, place: TiePlace::Friend(home("alice")) }
}

/// Plays rounds at a server on this machine, and forgets them all.
pub async fn play_rounds(preferred: &Ballot, other: &Ballot) {
    preferred.probe().await.unwrap();
    assert!(preferred.addresses().contains(&IpAddr::V4(Ipv4Addr::LOCALHOST)));

    let unarmed = round(0);
    assert_eq!(other.inspect(&unarmed).await.unwrap(), RoundState::Missing);
    assert_eq!(other.claim(&unarmed, 2).await.unwrap(), Claim::Lost);
    assert!(matches!(other.claim(&unarmed, 3).await, Err(TieError::NotInRound)));

    let first = round(1);
    preferred.prepare(&first).await.unwrap();
    assert_eq!(other.inspect(&first).await.unwrap(), RoundState::Ready);
    assert_eq!(other.inspect(&Round { nonce: 100, ..round(1) }).await.unwrap(), RoundState::Missing);
    assert_eq!(other.claim(&first, 2).await.unwrap(), Claim::Won);
    assert_eq!(preferred.inspect(&first).await.unwrap(), RoundState::Claimed);
    // A winner that is asked again does not withdraw.
    for _ in 0..2 {
        assert_eq!(preferred.claim(&first, 1).await.unwrap(), Claim::Undecided);
        assert_eq!(other.claim(&first, 2).await.unwrap(), Claim::Won);
    }
    other.renew(&first, 2).await.unwrap();

    for raced in (2..8).map(round) {
        preferred.prepare(&raced).await.unwrap();
        let (_, second) = tokio::try_join!(preferred.claim(&raced, 1), other.claim(&raced, 2)).unwrap();
        let expected = if second == Claim::Won { Claim::Undecided } else { Claim::Won };
        assert_eq!(preferred.claim(&raced, 1).await.unwrap(), expected);
    }

    for played in (0..8).map(round) {
        other.forget(&played, 2).await.unwrap();
        preferred.forget(&played, 1).await.unwrap();
        assert_eq!(other.inspect(&played).await.unwrap(), RoundState::Missing);
    }
}

#[tokio::test]
async fn sftp_is_refused_as_a_tie_breaker() {
    let place = BackupPlaceSpec::at("sftp:bob@127.0.0.1:/backups".parse().unwrap());
    assert!(matches!(Ballot::at_place(&place, None, KEY).await, Err(TieError::Sftp)));
}

#[tokio::test]
async fn the_files_of_rounds_never_expire_and_leave_room_for_the_locks_of_backups() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;

    assert_eq!(fixture.request("POST", "/bob/home.rounds/?create=true", b"").await.status, 200);
    let path = |number: u32| format!("/bob/home.rounds/locks/{}", BlobName::of(&number.to_be_bytes()));
    for number in 0..=384_u32 {
        let status = fixture.request("POST", &path(number), &number.to_be_bytes()).await.status;
        assert_eq!(status, if number < 384 { 200 } else { 403 }, "{number}");
    }
    let lock = fixture.save("locks", b"restic's").await;

    fixture.vault.run_due_deletions();
    fixture.uptime.fetch_add(3_600_000, Ordering::SeqCst);
    fixture.vault.run_due_deletions();
    assert_eq!(fixture.request("GET", &lock, b"").await.status, 404);
    assert_eq!(fixture.request("GET", &path(0), b"").await.status, 200);
    assert_eq!(fixture.vault.usage(&home("bob")).unwrap().used, 0);
}
