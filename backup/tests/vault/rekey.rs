//! A repository moves from one recovery kit to the next, with the real restic: both kits open it in between, the new
//! one alone afterwards, and heads of the old one are not taken for a loss.

use crate::fixture::{START_MS, TIMEOUT, home, statement};
use crate::job::{Bob, NOW, copy, failure_of};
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

fn job_with<'a>(bob: &'a Bob, kit: &'a Kit) -> VaultJob<'a> {
    VaultJob { kit, ..bob.job() }
}

/// Makes alice's vault verify statements with this kit, as after her person's confirmation.
fn confirm_kit(bob: &Bob, kit: &Kit) {
    bob.agree(|terms| terms.key = Some(kit.signer().unwrap().public()));
}

async fn count_snapshots(bob: &Bob, kit: &Kit, as_of: Option<u64>) -> Result<usize, ResticError> {
    let repository = job_with(bob, kit).repository(as_of).unwrap();
    bob.restic.snapshots(&repository).await.map(|all| all.len())
}

fn is_wrong_password(opened: Result<usize, ResticError>) -> bool {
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
    assert!(!job_with(&bob, &new).add_password(&bob.kit).await.unwrap(), "there is no repository yet");
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    assert_eq!(first.failure, None);
    assert!(is_wrong_password(count_snapshots(&bob, &new, None).await));
    let before = START_MS / 1000 + 60;
    bob.fixture.advance_clock(HOUR);

    for _ in 0..2 {
        assert!(job_with(&bob, &new).add_password(&bob.kit).await.unwrap());
    }
    assert_eq!(keys(&bob).len(), 2, "none is added twice");
    for kit in [&bob.kit, &new] {
        assert_eq!(count_snapshots(&bob, kit, None).await.unwrap(), 1);
    }

    // Keys that came later are not in the past before the kit is confirmed: somebody with the old paper could add any.
    assert_eq!(count_snapshots(&bob, &bob.kit, Some(before)).await.unwrap(), 1);
    assert!(is_wrong_password(count_snapshots(&bob, &new, Some(before)).await));

    bob.message(5);
    let second = bob.back_up(&first, NOW + 1000).await;
    assert_eq!(second.failure, None, "backups continue with the kit that the friend knows");
    let early = job_with(&bob, &new).replace_kit(&bob.kit, &second, || NOW + 2000).await;
    assert!(failure_of(&early).0.contains("signature"), "it is not believed before: {early:?}");
    assert_eq!(early.head, second.head);

    confirm_kit(&bob, &new);
    bob.fixture.advance_clock(HOUR);
    let taken = job_with(&bob, &new).replace_kit(&bob.kit, &second, || NOW + 3000).await;
    assert_eq!(taken.failure, None, "no loss is reported");
    assert!(taken.head.as_ref().unwrap().number > second.head.as_ref().unwrap().number);
    assert!(taken.old_keys.is_empty());
    let again = job_with(&bob, &new).replace_kit(&bob.kit, &taken, || NOW + 4000).await;
    assert_eq!(again, taken, "there is nothing left to do");

    // The old key is announced for deletion: hidden at once, kept for the agreed time.
    assert!(is_wrong_password(count_snapshots(&bob, &bob.kit, None).await));
    assert_eq!(count_snapshots(&bob, &new, None).await.unwrap(), 2);
    for kit in [&bob.kit, &new] {
        assert_eq!(count_snapshots(&bob, kit, Some(before)).await.unwrap(), 1, "the past opens with both");
    }
    assert_eq!((keys(&bob).len(), bob.fixture.vault.deletions(&home("bob")).len()), (2, 1));

    let old = std::mem::replace(&mut bob.kit, new);
    bob.message(6);
    let third = bob.back_up(&taken, NOW + 5000).await;
    assert_eq!((third.failure.clone(), third.proven), (None, Some(NOW + 4995)));

    bob.fixture.advance_clock(15 * 24 * HOUR);
    bob.fixture.vault.run_due_deletions();
    assert_eq!(keys(&bob).len(), 1);
    assert!(
        is_wrong_password(count_snapshots(&bob, &old, Some(before)).await),
        "the old kit no longer opens anything"
    );
    assert_eq!(count_snapshots(&bob, &bob.kit, Some(before)).await.unwrap(), 1);
    assert_eq!(bob.job().prove(&third, || NOW + 6000).await.failure, None);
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
        let job = bob.job();
        let mut proving = std::pin::pin!(job.prove(&first, || NOW + 500));
        let locked = async {
            while std::fs::read_dir(bob.kept().join("locks")).unwrap().count() == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let is_running = tokio::select! { () = locked => true, _ = &mut proving => false };

        send(Signal::STOP);
        let added = job_with(&bob, &new).add_password_despite_locks(&bob.kit).await;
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
    assert!(job_with(&bob, &new).add_password(&bob.kit).await.unwrap());

    let earlier = bob.dir.path().join("earlier");
    copy(&bob.fixture.root, &earlier);
    bob.message(7);
    let second = bob.back_up(&first, NOW + 1000).await;

    let friends = bob.fixture.root.join("friends");
    std::fs::remove_dir_all(&friends).unwrap();
    copy(&earlier.join("friends"), &friends);
    bob.fixture.vault.close(&home("bob"));
    confirm_kit(&bob, &new);

    let replaced = job_with(&bob, &new).replace_kit(&bob.kit, &second, || NOW + 2000).await;
    let (text, ends) = failure_of(&replaced);
    assert!(text.contains("rolled back") && ends == FailureEnds::ByAPerson, "{text}");
    assert_eq!((replaced.head, replaced.old_keys.len()), (second.head.clone(), 0));

    // A head of neither kit is refused.
    let stranger = Kit::generate().unwrap();
    let forged = job_with(&bob, &new).replace_kit(&stranger, &second, || NOW + 3000).await;
    assert!(failure_of(&forged).0.contains("not signed by this home"), "{forged:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_keys_are_deleted_later_if_refused_and_never_the_last_one() {
    let bob = Bob::new().await;
    let new = Kit::generate().unwrap();
    let first = bob.back_up(&BackupRecord::default(), NOW).await;
    assert!(job_with(&bob, &new).add_password(&bob.kit).await.unwrap());

    let signer = || new.signer().unwrap();
    bob.agree(|terms| {
        terms.key = Some(signer().public());
        terms.share_percent = 0;
    });
    let taken = job_with(&bob, &new).replace_kit(&bob.kit, &first, || NOW + 1000).await;
    assert_eq!((taken.failure.clone(), taken.old_keys.len()), (None, 1), "the handover is done");
    assert_eq!(count_snapshots(&bob, &bob.kit, None).await.unwrap(), 1, "the key is still there");

    confirm_kit(&bob, &new);
    let list = |number, names: Vec<BlobName>| {
        let says = StatementBody::Delete(names.into_iter().map(|name| (BlobKind::Keys, name)).collect());
        signer().sign(&statement("mail", number, says)).unwrap()
    };
    let client = async || {
        let stream = TcpStream::connect(bob.at).await.unwrap();
        VaultClient::handshake(stream, home("bob"), home("alice"), TIMEOUT).await.unwrap()
    };

    let all_keys = client().await.announce(&list(NOW + 5000, keys(&bob))).await;
    let Err(VaultClientError::Refused { status, reason }) = all_keys else { panic!("{all_keys:?}") };
    assert!(status == 422 && reason.contains("one must remain"), "{status} {reason}");

    let gone = job_with(&bob, &new).delete_old_keys(&taken, || NOW + 6000).await;
    assert!(gone.old_keys.is_empty() && gone.failure.is_none());
    assert!(is_wrong_password(count_snapshots(&bob, &bob.kit, None).await));

    // The remaining key can't be deleted either, now that the other one waits for its deletion.
    let remaining: Vec<_> =
        keys(&bob).into_iter().filter(|name| !taken.old_keys.contains(&name.to_string())).collect();
    assert_eq!(remaining.len(), 1);
    let last = client().await.announce(&list(NOW + 9000, remaining)).await;
    assert!(
        matches!(&last, Err(VaultClientError::Refused { reason, .. }) if reason.contains("one must remain")),
        "{last:?}"
    );
    assert_eq!(count_snapshots(&bob, &new, None).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_both_kits_have_the_smallest_cost_and_plain_restic_opens_the_folder_with_each() {
    let bob = Bob::new().await;
    let new = Kit::generate().unwrap();
    assert_eq!(bob.back_up(&BackupRecord::default(), NOW).await.failure, None);
    assert!(job_with(&bob, &new).add_password(&bob.kit).await.unwrap());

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
            .env("RESTIC_PASSWORD", job_with(&bob, kit).repository(None).unwrap().key.expose())
            .output()
            .unwrap();
        assert!(checked.status.success(), "{checked:?}");
    }
}
