//! A kill at each step of a backup, a filling and a prune. The vaults' disks are recorded after each request that changes
//! one, which is all that a killed home leaves. Each such state is opened with new vaults, and read by every three friends.

use crate::fixture::send_request;
use crate::spread::circle::{Circle, Door, FIVE, FOLDER, Files, files_below, listed, triples, write_files};
use std::collections::BTreeSet;
use std::path::PathBuf;
use thermidor_backup::spread::join;
use thermidor_model::backup::BackupRecord;

/// The states that a task goes through, and the record that the home has all the while.
async fn steps_of(bob: &mut Circle, task: impl AsyncFnOnce(&mut Circle)) -> (Vec<Files>, BackupRecord) {
    let before = bob.record.clone();
    *bob.steps.lock().await = Some(vec![files_below(&bob.vaults())]);
    task(bob).await;
    let mut steps = bob.steps.lock().await.take().unwrap();
    steps.dedup();
    (steps.split_off(1), before)
}

/// The repository as restic gets it through the friends that answer.
async fn served(bob: &Circle) -> Files {
    let server = bob.open().await;
    let mut paths = vec![("config".to_owned(), PathBuf::from("config"))];
    for kind in ["keys", "data", "index", "snapshots"] {
        for name in listed(server.at(), &format!("{FOLDER}/{kind}")).await.into_keys() {
            let prefix = if kind == "data" { &name[..2] } else { "" };
            paths.push((format!("{kind}/{name}"), [kind, prefix, &name].iter().collect()));
        }
    }

    let mut files = Files::new();
    for (url, path) in paths {
        let reply = send_request(server.at(), "GET", &format!("/bob/{FOLDER}/{url}"), &[], b"").await;
        assert_eq!(reply.status, 200, "{url}: {}", reply.text());
        files.insert(path, reply.body);
    }
    files
}

/// Each three friends that are complete must give a repository in which the stock restic finds no fault, and which has the
/// last recorded backup: through the home's server, and by joining their folders.
async fn assert_readable(
    bob: &Circle,
    steps: &[Files],
    record: &BackupRecord,
    is_complete: impl Fn(&Files, &str) -> bool,
) {
    let mut checked = BTreeSet::new();
    for (step, disks) in steps.iter().enumerate() {
        let killed = Circle::over(bob.kit.clone(), disks, record.clone()).await;
        for friends in
            triples().into_iter().filter(|friends| friends.iter().all(|name| is_complete(disks, name)))
        {
            killed.only(&friends);
            let joined = killed.dir.path().join(friends.concat());
            let folders: Vec<_> = friends.iter().map(|name| killed.folder(name)).collect();
            assert_eq!(join(&joined, &folders).unwrap().lost, [""; 0]);

            for repository in [served(&killed).await, files_below(&joined)] {
                let last = format!("snapshots/{}", record.snapshot.as_ref().unwrap());
                let has_last = repository.keys().any(|path| path.to_str().unwrap().starts_with(&last));
                assert!(has_last, "step {step}: {friends:?} lack the last backup");
                if checked.insert(repository.keys().cloned().collect::<Vec<_>>()) {
                    println!("step {step}: {friends:?} show {} files", repository.len());
                    let plain = tempfile::tempdir().unwrap();
                    write_files(plain.path(), &repository);
                    killed.stock_restic(plain.path(), &["check", "--read-data"]);
                }
            }
        }
    }
}

/// The home goes on after some of the kills, blames nobody, and ends with five complete friends.
async fn assert_heals(bob: &Circle, steps: impl Iterator<Item = &Files>, record: &BackupRecord) {
    for disks in steps {
        let mut next = Circle::over(bob.kit.clone(), disks, record.clone()).await;
        write_files(&next.photos(), &files_below(&bob.photos()));
        next.back_up().await;
        assert_eq!(next.prune().await, None);

        assert_eq!(
            (next.spread().tolerable_losses, next.spread().needs_filling(), next.named().len()),
            (Some(2), false, 0)
        );
        assert_eq!(next.stored("alpes", "keys").len(), 1);

        let plain = next.dir.path().join("plain");
        write_files(&plain, &served(&next).await);
        next.stock_restic(&plain, &["check", "--read-data"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_at_each_step_of_a_backup_leaves_every_three_friends_readable() {
    let mut bob = Circle::new().await;
    bob.back_up().await;
    bob.photo("second", 2, 50_000);

    let (steps, record) = steps_of(&mut bob, async |bob| bob.back_up().await).await;
    assert!(
        steps.len() >= 25,
        "two packs, index, snapshot and head at five friends are {} steps",
        steps.len()
    );

    assert_readable(&bob, &steps, &record, |_, _| true).await;
    assert_heals(&bob, steps.iter().skip(1).step_by(7), &record).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_while_the_repository_is_created_does_not_disturb_the_next_backup() {
    let mut bob = Circle::new().await;
    let (steps, record) = steps_of(&mut bob, async |bob| bob.back_up().await).await;

    let has_pack = |disks: &&Files| disks.keys().any(|path| path.to_str().unwrap().contains("/data/"));
    let early: Vec<_> = steps.iter().filter(|disks| !has_pack(disks)).collect();
    assert!(early.len() >= 15, "head, config and key at five friends are {} steps", early.len());
    assert_heals(&bob, early.into_iter().skip(1).step_by(3), &record).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_at_each_step_of_filling_leaves_every_three_complete_friends_readable_and_it_resumes() {
    let mut bob = Circle::new().await;
    bob.set(&["alpes"], Door::Closed);
    bob.back_up().await;
    bob.photo("second", 2, 50_000);
    bob.back_up().await;
    bob.only(&FIVE);

    let (steps, record) = steps_of(&mut bob, async |bob| bob.fill().await).await;
    assert!(
        steps.len() >= 11,
        "config, key, four packs, two indexes, two snapshots and head are {} steps",
        steps.len()
    );

    let head = format!("head-{FOLDER}");
    let has_head = |disks: &Files, name: &str| {
        disks.keys().any(|path| path.starts_with(name) && path.to_str().unwrap().contains(&head))
    };
    assert_eq!(steps.iter().filter(|disks| has_head(disks, "alpes")).count(), 1, "the head comes last");
    assert_readable(&bob, &steps, &record, has_head).await;

    let filled = files_below(&bob.folder("alpes"));
    for (step, disks) in steps.iter().enumerate() {
        let mut next = Circle::over(bob.kit.clone(), disks, record.clone()).await;
        let (rest, _) = steps_of(&mut next, async |next| next.fill().await).await;
        assert_eq!(rest.len(), steps.len() - step - 1, "step {step}: nothing is sent twice");
        assert!(
            files_below(&next.folder("alpes")) == filled && !next.spread().needs_filling(),
            "step {step}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_at_each_step_of_a_prune_leaves_every_three_friends_readable() {
    let mut bob = Circle::new().await;
    // A third of the first pack will be unused, so it is packed again.
    bob.photo("second", 2, 200_000);
    bob.back_up().await;
    bob.photo("second", 3, 900_000);
    bob.back_up().await;

    let (steps, record) = steps_of(&mut bob, async |bob| assert_eq!(bob.prune().await, None)).await;
    assert!(steps.len() >= 30, "pack, index, head and three lists at five friends are {} steps", steps.len());

    assert_readable(&bob, &steps, &record, |_, _| true).await;
    assert_heals(&bob, steps.iter().skip(2).step_by(6), &record).await;
}
