//! Retention challenges in whole backup jobs with the real restic: drawn while packs pass, used once, and answered by a
//! vault that has lost, changed or withheld something, or was rolled back.

use crate::fixture::{VaultFixture, home, listen, random_bytes};
use crate::job::{Bob, NOW, ONE_A_DAY, clock, copy, why};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use thermidor_backup::vault::challenge_store::ChallengeStore;
use thermidor_backup::vault::{BlobKind, BlobName, Caller, Challenge, RANGE_MAX};
use thermidor_model::backup::{BackupRecord, FailureEnds};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const HOUR: u64 = 3_600_000;

impl Bob {
    fn challenge_store(&self) -> ChallengeStore {
        ChallengeStore::read(&self.challenges()).unwrap()
    }

    /// The packs that would be asked about.
    fn in_stock(&self) -> BTreeSet<String> {
        let mut store = self.challenge_store();
        let mut names = BTreeSet::new();
        while !store.is_empty() {
            names.extend(store.take(&mut rand::rng()).iter().map(|c| c.question.name.to_string()));
        }
        names
    }

    /// Sends challenges until none is left or something is found.
    async fn ask_all(&self, was: &BackupRecord, now: u64) -> BackupRecord {
        let mut record = was.clone();
        while !self.challenge_store().is_empty() && record.failure.is_none() {
            record = self.round().audit(&record, || now).await;
        }
        record
    }

    async fn backed_up(&self) -> BackupRecord {
        let record = self.back_up(&BackupRecord::default(), NOW).await;
        assert_eq!(record.failure, None);
        record
    }

    /// The packs on alice's disk.
    fn packs(&self) -> Vec<PathBuf> {
        let folders = std::fs::read_dir(self.kept().join("data")).unwrap().map(|e| e.unwrap().path());
        let files = folders.filter(|p| p.is_dir()).flat_map(|p| std::fs::read_dir(p).unwrap());
        files.map(|e| e.unwrap().path()).collect()
    }
}

fn name_of(pack: &Path) -> String {
    pack.file_name().unwrap().to_string_lossy().into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_intact_vault_answers_challenges_about_every_pack() {
    let bob = Bob::new().await;
    let first = bob.backed_up().await;
    let packs: BTreeSet<String> = bob.packs().iter().map(|p| name_of(p)).collect();
    assert_eq!(bob.in_stock(), packs, "each pack has passed");
    let drawn = bob.challenge_store().len();
    assert_eq!(drawn, packs.len(), "each got its challenge when it was sent");
    let asked = bob.ask_all(&first, NOW + HOUR).await;
    assert_eq!(asked.failure, None);
    let sum = asked.challenges.clone().unwrap();
    assert_eq!((sum.at, sum.ranges, sum.kept), (NOW + HOUR, drawn as u64, drawn as u64));
    assert_eq!(sum.describe(), format!("{drawn} spot checks passed"));
    // None is left, and further attempts count nothing.
    let idle = bob.round().audit(&asked, || NOW + 2 * HOUR).await;
    assert_eq!((idle.failure, idle.challenges.unwrap().ranges), (None, drawn as u64));
    // New challenges are drawn from old packs that are read back.
    let proved = bob.round().prove(&asked, || NOW + 3 * HOUR).await;
    assert_eq!(proved.failure, None);
    assert!(!bob.challenge_store().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn challenges_detect_a_flipped_bit_until_the_pack_is_repaired() {
    let bob = Bob::new().await;
    let first = bob.backed_up().await;
    let old = bob.packs();
    bob.message(9);
    let second = bob.back_up(&first, NOW + HOUR).await;
    assert_eq!(second.failure, None);
    // One bit of each byte, since a challenge covers an unknown part of a pack.
    let whole: Vec<_> = old.iter().map(|pack| std::fs::read(pack).unwrap()).collect();
    for (pack, content) in old.iter().zip(&whole) {
        std::fs::write(pack, content.iter().map(|byte| byte ^ 1).collect::<Vec<_>>()).unwrap();
    }
    let found = bob.ask_all(&second, NOW + 2 * HOUR).await;
    let (text, passes) = why(&found);
    assert!(text.contains("the vault has lost something: pack ") && text.contains("is not what was sent"));
    assert_eq!(passes, FailureEnds::ByAPerson);
    let asked = found.challenges.clone().unwrap();
    assert!(asked.kept < asked.ranges && asked.describe().contains(" of "), "{}", asked.describe());
    let names: BTreeSet<String> = old.iter().map(|p| name_of(p)).collect();
    assert!(asked.doubtful.is_subset(&names) && !asked.doubtful.is_empty(), "{asked:?}");

    // No backup goes there as long as this lasts, whatever else succeeds.
    let made = found.made;
    let backup = bob.back_up(&found, NOW + 8 * HOUR).await;
    assert_eq!((backup.made, why(&backup).1), (made, FailureEnds::ByAPerson));
    let proved = bob.round().prove(&backup, || NOW + 9 * HOUR).await;
    assert!(why(&proved).0.contains("is not what was sent"));
    let asked_again = bob.round().audit(&proved, || NOW + 10 * HOUR).await;
    assert_eq!(asked_again.failure.unwrap().count, found.failure.as_ref().unwrap().count + 3);

    // Alice's disk was repaired.
    for (pack, content) in old.iter().zip(&whole) {
        std::fs::write(pack, content).unwrap();
    }
    let after = bob.back_up(&found, NOW + 16 * HOUR).await;
    assert_eq!((after.failure, after.challenges.unwrap().doubtful.len()), (None, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn challenges_detect_a_missing_pack() {
    let bob = Bob::new().await;
    let first = bob.backed_up().await;
    for pack in bob.packs() {
        std::fs::remove_file(pack).unwrap();
    }
    let found = bob.round().audit(&first, || NOW + HOUR).await;
    let (text, passes) = why(&found);
    assert!(text.contains("(the vault answered 404"), "{text}");
    assert_eq!(passes, FailureEnds::ByAPerson);
    assert_eq!(found.challenges.unwrap().kept, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn challenges_detect_a_rolled_back_vault() {
    let bob = Bob::new().await;
    let first = bob.backed_up().await;
    let earlier = bob.dir.path().join("earlier");
    copy(&bob.stage.root, &earlier);
    bob.message(7);
    let second = bob.back_up(&first, NOW + HOUR).await;
    assert_eq!(second.failure, None);
    let friends = bob.stage.root.join("friends");
    std::fs::remove_dir_all(&friends).unwrap();
    copy(&earlier.join("friends"), &friends);
    bob.stage.vault.close(&home("bob"));
    bob.agree(|_| ());
    let found = bob.ask_all(&second, NOW + 2 * HOUR).await;
    let (text, passes) = why(&found);
    assert!(text.contains("the vault does not return pack") && passes == FailureEnds::ByAPerson, "{text}");
}

/// Forwards connections, and shows each piece of a request beforehand.
pub async fn passed_on(
    onto: std::net::SocketAddr,
    see: impl Fn(&[u8]) + Clone + Send + 'static,
) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let (mut from, mut to) = stream.into_split();
            let (mut back, mut on) = TcpStream::connect(onto).await.unwrap().into_split();
            let see = see.clone();
            tokio::spawn(async move {
                let mut piece = vec![0; 1 << 16];
                while let Ok(count @ 1..) = from.read(&mut piece).await {
                    see(&piece[..count]);
                    on.write_all(&piece[..count]).await.unwrap();
                }
            });
            tokio::spawn(async move { tokio::io::copy(&mut back, &mut to).await });
        }
    });
    at
}

/// The same, and records all requests.
async fn recording_relay(onto: std::net::SocketAddr) -> (std::net::SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let all = recorded.clone();
    let at = passed_on(onto, move |piece| all.lock().unwrap().extend_from_slice(piece)).await;
    (at, recorded)
}

/// The nonces in recorded requests.
fn nonces(recorded: &Mutex<Vec<u8>>) -> Vec<String> {
    let text = String::from_utf8_lossy(&recorded.lock().unwrap()).into_owned();
    let all = text.split("\"nonce\":[").skip(1);
    all.map(|rest| rest.split(']').next().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_challenge_is_sent_twice_despite_broken_connections_and_restarts() {
    let mut bob = Bob::new().await;
    for n in 0..12 {
        bob.message(100 + n);
    }
    let first = bob.backed_up().await;
    let mut record = first.clone();
    for n in 0..4 {
        bob.message(200 + n);
        record = bob.back_up(&record, NOW + HOUR + n).await;
    }
    let drawn = bob.challenge_store().len();
    let there = bob.at;
    // A vault that accepts the challenge and sends nothing: the connection breaks.
    let deaf = TcpListener::bind("127.0.0.1:0").await.unwrap();
    bob.at = deaf.local_addr().unwrap();
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let all = recorded.clone();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = deaf.accept().await.unwrap();
            let mut asked = vec![0; 4096];
            let mut count = 0;
            // Headers and body, in whatever pieces they arrive.
            while count == 0 || !asked[..count].ends_with(b"}") {
                match stream.read(&mut asked[count..]).await {
                    Ok(more @ 1..) => count += more,
                    _ => break,
                }
            }
            all.lock().unwrap().extend_from_slice(&asked[..count]);
        }
    });
    let broken = bob.round().audit(&record, || NOW + 2 * HOUR).await;
    assert_eq!(why(&broken).1, FailureEnds::ByItself, "{broken:?}");
    assert_eq!(broken.challenges.as_ref().unwrap().ranges, 0, "nothing was answered");
    assert_eq!(bob.challenge_store().len(), drawn - 1, "only unfinished uploads are deleted");
    let (at, honest) = recording_relay(there).await;
    bob.at = at;
    record = bob.ask_all(&record, NOW + 3 * HOUR).await;
    assert_eq!(record.failure, None);
    let mut all = nonces(&recorded);
    assert_eq!(all.len(), 1);
    all.extend(nonces(&honest));
    assert_eq!(all.len(), drawn);
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), drawn, "a challenge was sent twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_radiator_sends_challenges_about_deleted_packs() {
    let bob = Bob::new().await;
    let record = bob.backed_up_thrice().await;
    // Another radiator's stored challenges, which miss what follows.
    let theirs = bob.dir.path().join("theirs");
    std::fs::copy(bob.challenges(), &theirs).unwrap();
    let before = bob.in_stock();
    let keep = ONE_A_DAY;
    let now = clock();
    let tidied = bob.round().delete_old_snapshots(&keep, &record, || now).await;
    assert_eq!(tidied.failure, None);
    let lists = bob.stage.vault.deletions(&home("bob"));
    let gone: BTreeSet<String> =
        lists.iter().flat_map(|l| &l.blobs).map(|(_, name, _)| name.to_string()).collect();
    assert!(before.intersection(&gone).next().is_some(), "no pack was deleted: this test shows nothing");
    // Alice may delete these.
    for pack in bob.packs().iter().filter(|pack| gone.contains(&name_of(pack))) {
        std::fs::remove_file(pack).unwrap();
    }
    assert!(bob.in_stock().is_disjoint(&gone));
    std::fs::copy(&theirs, bob.challenges()).unwrap();
    let asked = bob.ask_all(&tidied, now + HOUR).await;
    assert_eq!(asked.failure, None);
    assert!(asked.challenges.unwrap().ranges > 0);

    // The radiator that announced this may have failed before it was recorded: its signed head shows the same.
    std::fs::copy(&theirs, bob.challenges()).unwrap();
    assert_eq!(bob.challenge_store().head(), record.head.as_ref().unwrap().number);
    let asked = bob.ask_all(&record, now + HOUR).await;
    assert_eq!(asked.failure, None);
    let sum = asked.challenges.unwrap();
    assert!(sum.ranges > 0 && sum.kept == sum.ranges && sum.doubtful.is_empty(), "{sum:?}");
    // The head excuses nothing else.
    std::fs::copy(&theirs, bob.challenges()).unwrap();
    bob.packs().iter().for_each(|pack| std::fs::remove_file(pack).unwrap());
    let found = bob.ask_all(&record, now + 2 * HOUR).await;
    assert!(why(&found).0.contains("the vault does not return pack"), "{found:?}");
    assert!(found.challenges.unwrap().doubtful.is_disjoint(&gone));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_head_is_signed_for_a_vault_that_lists_less_than_it_accepted() {
    let mut bob = Bob::new().await;
    let first = bob.backed_up().await;
    let earlier = bob.packs();
    bob.message(7);
    let unnoted = bob.back_up(&first, NOW + 1000).await;
    assert_eq!(unnoted.failure, None);
    // A pack that is only in a head that was never recorded, since the radiator failed.
    let old = bob.packs().into_iter().find(|pack| !earlier.contains(pack)).unwrap();
    // Between the comparison and the signature alice loses a pack: when the new snapshot arrives.
    let pack = old.clone();
    bob.at = passed_on(bob.at, move |piece| {
        if piece.starts_with(b"POST /bob/mail/snapshots/") {
            std::fs::remove_file(&pack).unwrap();
        }
    })
    .await;
    bob.message(8);
    let second = bob.back_up(&first, NOW + HOUR).await;
    assert!(!old.exists());
    let (text, passes) = why(&second);
    assert!(text.contains("files missing in data: 1") && passes == FailureEnds::ByAPerson, "{text}");
    assert_eq!(second.head, unnoted.head, "a head without the pack would excuse the loss");
    assert!(why(&bob.back_up(&second, NOW + 2 * HOUR).await).0.contains("files missing in data: 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_challenges_are_refused() {
    let stage = VaultFixture::new().await;
    stage.create().await;
    let content = random_bytes(1, 100_000);
    stage.save("data", &content).await;
    assert_eq!(stage.ask("POST", "/bob/config", b"the config").await.status, 200);
    let challenge = Challenge::generate(BlobKind::Data, &content, &mut rand::rng());
    let good = serde_json::to_value(&challenge.question).unwrap();
    let ask = async |path: &str, change: &[(&str, serde_json::Value)]| {
        let mut question = good.clone();
        for (field, value) in change {
            question[*field] = value.clone();
        }
        stage.ask("POST", path, &serde_json::to_vec(&question).unwrap()).await.status
    };
    let at = "/bob/-/challenge";
    assert_eq!(ask(at, &[]).await, 200);
    // Too long, outside of the file, beyond the largest number.
    assert_eq!(ask(at, &[("length", (RANGE_MAX + 1).into())]).await, 413);
    assert_eq!(ask(at, &[("offset", 100_001.into()), ("length", 0.into())]).await, 416);
    assert_eq!(ask(at, &[("offset", 99_999.into()), ("length", 2.into())]).await, 416);
    assert_eq!(ask(at, &[("offset", u64::MAX.into()), ("length", 64.into())]).await, 416);
    // Invalid names, and names of nothing.
    assert_eq!(ask(at, &[("name", BlobName::of(b"absent").to_string().into())]).await, 404);
    for name in ["../../records/last", "..", "config", "", "/etc/passwd", "%2e%2e"] {
        assert_eq!(ask(at, &[("name", name.into())]).await, 400, "{name}");
    }
    for kind in ["records", "..", "tmp", ""] {
        assert_eq!(ask(at, &[("kind", kind.into())]).await, 400, "{kind}");
    }
    assert_eq!(ask(at, &[("nonce", serde_json::json!([1, 2, 3]))]).await, 400);
    // A newer home may say more.
    assert_eq!(ask(at, &[("more", 1.into())]).await, 200);
    // Another friend's folder, or a missing one.
    for path in [
        "/bob/-/challenge/..",
        "/bob/-/challenge/../carol",
        "/bob/-/challenge/%2e%2e",
        "/bob/-/challenge/data",
    ] {
        let status = ask(path, &[]).await;
        assert!(status == 404 || status == 400, "{path}: {status}");
    }
    assert!([401, 404].contains(&ask("/carol/-/challenge", &[]).await));
    // More than a challenge.
    let long = vec![b' '; 1 << 20];
    assert_eq!(stage.ask("POST", at, &long).await.status, 413);
    assert_eq!(stage.ask("GET", at, b"").await.status, 405);
    // A read-only caller may ask too: that costs no more than reading.
    let (to, _) = listen(stage.vault.clone(), Caller::ProvedToRead(home("bob"))).await;
    let body = serde_json::to_vec(&good).unwrap();
    assert_eq!(crate::fixture::ask(to, "POST", at, &[], &body).await.status, 200);
}
