//! A repository moves from one recovery kit to the next, with the real restic: both kits open it in between, the new
//! one alone afterwards, and heads of the old one are not taken for a loss.

use crate::fixture::{PATIENCE, START_MS, home, statement};
use crate::job::{Bob, NOW, copy, why};
use crate::restic_process::processes;
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;
use thermidor_backup::job::VaultJob;
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::restic::ResticError;
use thermidor_backup::vault::{BlobKind, BlobName, StatementBody, VaultClient, VaultClientError};
use thermidor_model::backup::{BackupRecord, FailureEnds};
use tokio::net::TcpStream;

const HOUR: Duration = Duration::from_secs(3600);

fn by<'a>(bob: &'a Bob, kit: &'a Kit) -> VaultJob<'a> {
    VaultJob { kit, ..bob.round() }
}

/// Alice's person has confirmed: statements are verified with that kit.
fn alice_believes(bob: &Bob, kit: &Kit) {
    bob.agree(|terms| terms.key = Some(kit.signer().unwrap().public()));
}

async fn opens(bob: &Bob, kit: &Kit, as_of: Option<u64>) -> Result<usize, ResticError> {
    let repository = by(bob, kit).repository(as_of).unwrap();
    bob.restic.snapshots(&repository).await.map(|all| all.len())
}

fn is_wrong(opened: Result<usize, ResticError>) -> bool {
    matches!(opened, Err(ResticError::WrongPassword))
}

fn keys(bob: &Bob) -> Vec<BlobName> {
    let all = std::fs::read_dir(bob.kept().join("keys")).unwrap();
    all.map(|e| BlobName::parse(e.unwrap().file_name().to_str().unwrap()).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn both_kits_open_a_repository_until_the_friend_accepts_the_new_one() {
    let mut bob = Bob::new().await;
    let new = Kit::generate().unwrap();
    assert!(!by(&bob, &new).add_password(&bob.kit).await.unwrap(), "there is no repository yet");
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    assert_eq!(first.failure, None);
    assert!(is_wrong(opens(&bob, &new, None).await));
    let before = START_MS / 1000 + 60;
    bob.stage.advance_clock(HOUR);

    for _ in 0..2 {
        assert!(by(&bob, &new).add_password(&bob.kit).await.unwrap());
    }
    assert_eq!(keys(&bob).len(), 2, "none is added twice");
    for kit in [&bob.kit, &new] {
        assert_eq!(opens(&bob, kit, None).await.unwrap(), 1);
    }
    // Keys that came later are not in the past before the kit is confirmed: somebody with the old paper could add any.
    assert_eq!(opens(&bob, &bob.kit, Some(before)).await.unwrap(), 1);
    assert!(is_wrong(opens(&bob, &new, Some(before)).await));
    bob.message(5);
    let second = bob.back_up(&first, NOW + 1000).await;
    assert_eq!(second.failure, None, "backups continue with the kit that the friend knows");
    let early = by(&bob, &new).replace_kit(&bob.kit, &second, || NOW + 2000).await;
    assert!(why(&early).0.contains("signature"), "it is not believed before: {early:?}");
    assert_eq!(early.head, second.head);

    alice_believes(&bob, &new);
    bob.stage.advance_clock(HOUR);
    let taken = by(&bob, &new).replace_kit(&bob.kit, &second, || NOW + 3000).await;
    assert_eq!(taken.failure, None, "no loss is reported");
    assert!(taken.head.as_ref().unwrap().number > second.head.as_ref().unwrap().number);
    assert!(taken.old_keys.is_empty());
    let again = by(&bob, &new).replace_kit(&bob.kit, &taken, || NOW + 4000).await;
    assert_eq!(again, taken, "there is nothing left to do");
    // The old key is announced for deletion: hidden at once, kept for the agreed time.
    assert!(is_wrong(opens(&bob, &bob.kit, None).await));
    assert_eq!(opens(&bob, &new, None).await.unwrap(), 2);
    for kit in [&bob.kit, &new] {
        assert_eq!(opens(&bob, kit, Some(before)).await.unwrap(), 1, "the past opens with both");
    }
    assert_eq!((keys(&bob).len(), bob.stage.vault.deletions(&home("bob")).len()), (2, 1));

    let old = std::mem::replace(&mut bob.kit, new);
    bob.message(6);
    let third = bob.back_up(&taken, NOW + 5000).await;
    assert_eq!((third.failure.clone(), third.proven), (None, Some(NOW + 4995)));
    bob.stage.advance_clock(15 * 24 * HOUR);
    bob.stage.vault.run_due_deletions();
    assert_eq!(keys(&bob).len(), 1);
    assert!(is_wrong(opens(&bob, &old, Some(before)).await), "the old kit no longer opens anything");
    assert_eq!(opens(&bob, &bob.kit, Some(before)).await.unwrap(), 1);
    assert_eq!(bob.round().prove(&third, || NOW + 6000).await.failure, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lock_of_a_job_that_the_confirmation_has_cut_off_does_not_hold_the_new_kit_up() {
    let bob = Bob::new().await;
    let new = Kit::generate().unwrap();
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    let send = |signal| {
        for pid in processes(bob.dir.path()) {
            // It may have ended already.
            let _ = kill_process(Pid::from_raw(pid as i32).unwrap(), signal);
        }
    };
    // The new password is missing the first time, and there the second time.
    for _ in 0..2 {
        let round = bob.round();
        let mut proving = std::pin::pin!(round.prove(&first, || NOW + 500));
        let locked = async {
            while std::fs::read_dir(bob.kept().join("locks")).unwrap().count() == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let is_running = tokio::select! { () = locked => true, _ = &mut proving => false };
        send(Signal::STOP);
        let added = by(&bob, &new).add_password_despite_locks(&bob.kit).await;
        send(Signal::KILL);
        if is_running {
            proving.await;
        }
        assert!(added.unwrap());
    }
    assert_eq!(keys(&bob).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_vault_is_detected_during_a_kit_rotation() {
    let bob = Bob::new().await;
    let new = Kit::generate().unwrap();
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    assert!(by(&bob, &new).add_password(&bob.kit).await.unwrap());
    let earlier = bob.dir.path().join("earlier");
    copy(&bob.stage.root, &earlier);
    bob.message(7);
    let second = bob.back_up(&first, NOW + 1000).await;
    let friends = bob.stage.root.join("friends");
    std::fs::remove_dir_all(&friends).unwrap();
    copy(&earlier.join("friends"), &friends);
    bob.stage.vault.close(&home("bob"));
    alice_believes(&bob, &new);
    let replaced = by(&bob, &new).replace_kit(&bob.kit, &second, || NOW + 2000).await;
    let (text, passes) = why(&replaced);
    assert!(text.contains("rolled back") && passes == FailureEnds::ByAPerson, "{text}");
    assert_eq!((replaced.head, replaced.old_keys.len()), (second.head.clone(), 0));
    // A head of neither kit is refused.
    let stranger = Kit::generate().unwrap();
    let forged = by(&bob, &new).replace_kit(&stranger, &second, || NOW + 3000).await;
    assert!(why(&forged).0.contains("not signed by this home"), "{forged:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_keys_are_deleted_later_if_refused_and_never_the_last_one() {
    let bob = Bob::new().await;
    let new = Kit::generate().unwrap();
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    assert!(by(&bob, &new).add_password(&bob.kit).await.unwrap());
    let signer = || new.signer().unwrap();
    bob.agree(|terms| (terms.key, terms.share_percent) = (Some(signer().public()), 0));
    let taken = by(&bob, &new).replace_kit(&bob.kit, &first, || NOW + 1000).await;
    assert_eq!((taken.failure.clone(), taken.old_keys.len()), (None, 1), "the handover is done");
    assert_eq!(opens(&bob, &bob.kit, None).await.unwrap(), 1, "the key is still there");

    alice_believes(&bob, &new);
    let list = |number, names: Vec<BlobName>| {
        let says = StatementBody::Delete(names.into_iter().map(|name| (BlobKind::Keys, name)).collect());
        signer().sign(&statement("mail", number, says)).unwrap()
    };
    let client = async || {
        let stream = TcpStream::connect(bob.at).await.unwrap();
        VaultClient::handshake(stream, home("bob"), home("alice"), PATIENCE).await.unwrap()
    };
    let every = client().await.announce(&list(NOW + 5000, keys(&bob))).await;
    let Err(VaultClientError::Refused { status, reason }) = every else { panic!("{every:?}") };
    assert!(status == 422 && reason.contains("one must remain"), "{status} {reason}");

    let gone = by(&bob, &new).delete_old_keys(&taken, || NOW + 6000).await;
    assert!(gone.old_keys.is_empty() && gone.failure.is_none());
    assert!(is_wrong(opens(&bob, &bob.kit, None).await));
    // The one that remains, now that the other waits for its deletion.
    let left: Vec<_> =
        keys(&bob).into_iter().filter(|name| !taken.old_keys.contains(&name.to_string())).collect();
    assert_eq!(left.len(), 1);
    let last = client().await.announce(&list(NOW + 9000, left)).await;
    assert!(
        matches!(&last, Err(VaultClientError::Refused { reason, .. }) if reason.contains("one must remain")),
        "{last:?}"
    );
    assert_eq!(opens(&bob, &new, None).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_both_kits_have_the_smallest_cost_and_plain_restic_opens_the_folder_with_each() {
    let bob = Bob::new().await;
    let new = Kit::generate().unwrap();
    assert_eq!(bob.back_up(&BackupRecord::default(), NOW).await.failure, None);
    assert!(by(&bob, &new).add_password(&bob.kit).await.unwrap());

    let cost = |name: BlobName| {
        let file = std::fs::read(bob.kept().join(format!("keys/{name}"))).unwrap();
        let key: serde_json::Value = serde_json::from_slice(&file).unwrap();
        ["N", "r", "p"].map(|parameter| key[parameter].as_u64().unwrap())
    };
    assert_eq!(Vec::from_iter(keys(&bob).into_iter().map(cost)), [[2, 1, 1]; 2]);

    for kit in [&bob.kit, &new] {
        let checked = std::process::Command::new("restic")
            .args(["check", "--read-data", "--no-lock", "--no-cache"])
            .env("RESTIC_REPOSITORY", bob.kept())
            .env("RESTIC_PASSWORD", by(&bob, kit).repository(None).unwrap().key.expose())
            .output()
            .unwrap();
        assert!(checked.status.success(), "{checked:?}");
    }
}
