//! Retention challenges in whole backup jobs with the real restic: drawn while packs pass, used once, and answered by a
//! vault that has lost, changed or withheld something, or was rolled back.

use crate::fixture::{VaultFixture, home, listen, random_bytes};
use crate::job::{Bob, NOW, ONE_A_DAY, clock, copy, failure_of};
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

    /// The packs that the stored challenges are about.
    fn challenged_packs(&self) -> BTreeSet<String> {
        let mut store = self.challenge_store();
        let mut names = BTreeSet::new();
        while !store.is_empty() {
            names.extend(store.take(&mut rand::rng()).iter().map(|c| c.question.name.to_string()));
        }
        names
    }

    /// Sends challenges until none is left or one fails.
    async fn send_all_challenges(&self, previous: &BackupRecord, now: u64) -> BackupRecord {
        let mut record = previous.clone();
        while !self.challenge_store().is_empty() && record.failure.is_none() {
            record = self.job().audit(&record, || now).await;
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
    assert_eq!(bob.challenged_packs(), packs, "each pack has passed");
    let drawn = bob.challenge_store().len();
    assert_eq!(drawn, packs.len(), "each got its challenge when it was sent");

    let asked = bob.send_all_challenges(&first, NOW + HOUR).await;
    assert_eq!(asked.failure, None);
    let sum = asked.challenges.clone().unwrap();
    assert_eq!((sum.at, sum.ranges, sum.kept), (NOW + HOUR, drawn as u64, drawn as u64));
    assert_eq!(sum.describe(), format!("{drawn} spot checks passed"));

    // None is left, and further attempts count nothing.
    let idle = bob.job().audit(&asked, || NOW + 2 * HOUR).await;
    assert_eq!((idle.failure, idle.challenges.unwrap().ranges), (None, drawn as u64));

    // New challenges are drawn from old packs that are read back.
    let proved = bob.job().prove(&asked, || NOW + 3 * HOUR).await;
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

    let audited = bob.send_all_challenges(&second, NOW + 2 * HOUR).await;
    let (text, ends) = failure_of(&audited);
    assert!(text.contains("the vault has lost something: pack ") && text.contains("is not what was sent"));
    assert_eq!(ends, FailureEnds::ByAPerson);
    let asked = audited.challenges.clone().unwrap();
    assert!(asked.kept < asked.ranges && asked.describe().contains(" of "), "{}", asked.describe());
    let names: BTreeSet<String> = old.iter().map(|p| name_of(p)).collect();
    assert!(asked.doubtful.is_subset(&names) && !asked.doubtful.is_empty(), "{asked:?}");

    // No backup goes there as long as this lasts, whatever else succeeds.
    let made = audited.made;
    let backup = bob.back_up(&audited, NOW + 8 * HOUR).await;
    assert_eq!((backup.made, failure_of(&backup).1), (made, FailureEnds::ByAPerson));
    let proved = bob.job().prove(&backup, || NOW + 9 * HOUR).await;
    assert!(failure_of(&proved).0.contains("is not what was sent"));
    let asked_again = bob.job().audit(&proved, || NOW + 10 * HOUR).await;
    assert_eq!(asked_again.failure.unwrap().count, audited.failure.as_ref().unwrap().count + 3);

    // Alice's disk was repaired.
    for (pack, content) in old.iter().zip(&whole) {
        std::fs::write(pack, content).unwrap();
    }
    let after = bob.back_up(&audited, NOW + 16 * HOUR).await;
    assert_eq!((after.failure, after.challenges.unwrap().doubtful.len()), (None, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn challenges_detect_a_missing_pack() {
    let bob = Bob::new().await;
    let first = bob.backed_up().await;
    for pack in bob.packs() {
        std::fs::remove_file(pack).unwrap();
    }

    let audited = bob.job().audit(&first, || NOW + HOUR).await;
    let (text, ends) = failure_of(&audited);
    assert!(text.contains("(the vault answered 404"), "{text}");
    assert_eq!(ends, FailureEnds::ByAPerson);
    assert_eq!(audited.challenges.unwrap().kept, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn challenges_detect_a_rolled_back_vault() {
    let bob = Bob::new().await;
    let first = bob.backed_up().await;
    let earlier = bob.dir.path().join("earlier");
    copy(&bob.fixture.root, &earlier);

    bob.message(7);
    let second = bob.back_up(&first, NOW + HOUR).await;
    assert_eq!(second.failure, None);

    let friends = bob.fixture.root.join("friends");
    std::fs::remove_dir_all(&friends).unwrap();
    copy(&earlier.join("friends"), &friends);
    bob.fixture.vault.close(&home("bob"));
    bob.agree(|_| ());

    let audited = bob.send_all_challenges(&second, NOW + 2 * HOUR).await;
    let (text, ends) = failure_of(&audited);
    assert!(text.contains("the vault does not return pack") && ends == FailureEnds::ByAPerson, "{text}");
}

/// Forwards connections to `onto`, and calls `inspect` with each chunk of a request first.
pub async fn spawn_relay(
    onto: std::net::SocketAddr,
    inspect: impl Fn(&[u8]) + Clone + Send + 'static,
) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();

    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let (mut from, mut to) = stream.into_split();
            let (mut back, mut on) = TcpStream::connect(onto).await.unwrap().into_split();
            let inspect = inspect.clone();
            tokio::spawn(async move {
                let mut chunk = vec![0; 1 << 16];
                while let Ok(count @ 1..) = from.read(&mut chunk).await {
                    inspect(&chunk[..count]);
                    on.write_all(&chunk[..count]).await.unwrap();
                }
            });
            tokio::spawn(async move { tokio::io::copy(&mut back, &mut to).await });
        }
    });
    at
}

/// Forwards connections to `onto`, and records all requests.
async fn recording_relay(onto: std::net::SocketAddr) -> (std::net::SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let all = recorded.clone();
    let at = spawn_relay(onto, move |chunk| all.lock().unwrap().extend_from_slice(chunk)).await;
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

    // This vault accepts the challenge and sends nothing, so the connection breaks.
    let deaf = TcpListener::bind("127.0.0.1:0").await.unwrap();
    bob.at = deaf.local_addr().unwrap();
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let all = recorded.clone();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = deaf.accept().await.unwrap();
            let mut request = vec![0; 4096];
            let mut count = 0;
            // The headers and the body may arrive in any number of chunks.
            while count == 0 || !request[..count].ends_with(b"}") {
                match stream.read(&mut request[count..]).await {
                    Ok(more @ 1..) => count += more,
                    _ => break,
                }
            }
            all.lock().unwrap().extend_from_slice(&request[..count]);
        }
    });

    let broken = bob.job().audit(&record, || NOW + 2 * HOUR).await;
    assert_eq!(failure_of(&broken).1, FailureEnds::ByItself, "{broken:?}");
    assert_eq!(broken.challenges.as_ref().unwrap().ranges, 0, "nothing was answered");
    assert_eq!(bob.challenge_store().len(), drawn - 1, "only unfinished uploads are deleted");

    // The remaining challenges go to the real vault.
    let (at, honest) = recording_relay(there).await;
    bob.at = at;
    record = bob.send_all_challenges(&record, NOW + 3 * HOUR).await;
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

    // Another radiator keeps its own copy of the challenges, which misses what follows.
    let theirs = bob.dir.path().join("theirs");
    std::fs::copy(bob.challenges(), &theirs).unwrap();
    let before = bob.challenged_packs();

    let keep = ONE_A_DAY;
    let now = clock();
    let tidied = bob.job().delete_old_snapshots(&keep, &record, || now).await;
    assert_eq!(tidied.failure, None);
    let lists = bob.fixture.vault.deletions(&home("bob"));
    let gone: BTreeSet<String> =
        lists.iter().flat_map(|l| &l.blobs).map(|(_, name, _)| name.to_string()).collect();
    assert!(before.intersection(&gone).next().is_some(), "no pack was deleted: this test shows nothing");

    // Alice may delete these.
    for pack in bob.packs().iter().filter(|pack| gone.contains(&name_of(pack))) {
        std::fs::remove_file(pack).unwrap();
    }
    assert!(bob.challenged_packs().is_disjoint(&gone));

    std::fs::copy(&theirs, bob.challenges()).unwrap();
    let asked = bob.send_all_challenges(&tidied, now + HOUR).await;
    assert_eq!(asked.failure, None);
    assert!(asked.challenges.unwrap().ranges > 0);

    // The radiator that announced this may have failed before it was recorded: its signed head shows the same.
    std::fs::copy(&theirs, bob.challenges()).unwrap();
    assert_eq!(bob.challenge_store().head(), record.head.as_ref().unwrap().number);
    let asked = bob.send_all_challenges(&record, now + HOUR).await;
    assert_eq!(asked.failure, None);
    let sum = asked.challenges.unwrap();
    assert!(sum.ranges > 0 && sum.kept == sum.ranges && sum.doubtful.is_empty(), "{sum:?}");

    // The head excuses nothing else.
    std::fs::copy(&theirs, bob.challenges()).unwrap();
    bob.packs().iter().for_each(|pack| std::fs::remove_file(pack).unwrap());
    let audited = bob.send_all_challenges(&record, now + 2 * HOUR).await;
    assert!(failure_of(&audited).0.contains("the vault does not return pack"), "{audited:?}");
    assert!(audited.challenges.unwrap().doubtful.is_disjoint(&gone));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_head_is_signed_for_a_vault_that_lists_less_than_it_accepted() {
    let mut bob = Bob::new().await;
    let first = bob.backed_up().await;
    let earlier = bob.packs();

    bob.message(7);
    let unrecorded = bob.back_up(&first, NOW + 1000).await;
    assert_eq!(unrecorded.failure, None);

    // A pack that is only in a head that was never recorded, since the radiator failed.
    let old = bob.packs().into_iter().find(|pack| !earlier.contains(pack)).unwrap();
    // Between the comparison and the signature alice loses a pack: when the new snapshot arrives.
    let pack = old.clone();
    bob.at = spawn_relay(bob.at, move |chunk| {
        if chunk.starts_with(b"POST /bob/mail/snapshots/") {
            std::fs::remove_file(&pack).unwrap();
        }
    })
    .await;

    bob.message(8);
    let second = bob.back_up(&first, NOW + HOUR).await;
    assert!(!old.exists());
    let (text, ends) = failure_of(&second);
    assert!(text.contains("files missing in data: 1") && ends == FailureEnds::ByAPerson, "{text}");
    assert_eq!(second.head, unrecorded.head, "a head without the pack would excuse the loss");
    assert!(failure_of(&bob.back_up(&second, NOW + 2 * HOUR).await).0.contains("files missing in data: 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_challenges_are_refused() {
    let fixture = VaultFixture::new().await;
    fixture.create().await;
    let content = random_bytes(1, 100_000);
    fixture.save("data", &content).await;
    assert_eq!(fixture.request("POST", "/bob/config", b"the config").await.status, 200);

    let challenge = Challenge::generate(BlobKind::Data, &content, &mut rand::rng());
    let good = serde_json::to_value(&challenge.question).unwrap();
    let send_request = async |path: &str, change: &[(&str, serde_json::Value)]| {
        let mut question = good.clone();
        for (field, value) in change {
            question[*field] = value.clone();
        }
        fixture.request("POST", path, &serde_json::to_vec(&question).unwrap()).await.status
    };

    let at = "/bob/-/challenge";
    assert_eq!(send_request(at, &[]).await, 200);

    // The range is too long, lies outside of the file, or overflows.
    assert_eq!(send_request(at, &[("length", (RANGE_MAX + 1).into())]).await, 413);
    assert_eq!(send_request(at, &[("offset", 100_001.into()), ("length", 0.into())]).await, 416);
    assert_eq!(send_request(at, &[("offset", 99_999.into()), ("length", 2.into())]).await, 416);
    assert_eq!(send_request(at, &[("offset", u64::MAX.into()), ("length", 64.into())]).await, 416);

    // The name is unknown or invalid.
    assert_eq!(send_request(at, &[("name", BlobName::of(b"absent").to_string().into())]).await, 404);
    for name in ["../../records/last", "..", "config", "", "/etc/passwd", "%2e%2e"] {
        assert_eq!(send_request(at, &[("name", name.into())]).await, 400, "{name}");
    }
    for kind in ["records", "..", "tmp", ""] {
        assert_eq!(send_request(at, &[("kind", kind.into())]).await, 400, "{kind}");
    }
    assert_eq!(send_request(at, &[("nonce", serde_json::json!([1, 2, 3]))]).await, 400);

    // A newer home may say more.
    assert_eq!(send_request(at, &[("more", 1.into())]).await, 200);

    // The path leads to another friend's folder, or to a missing one.
    for path in [
        "/bob/-/challenge/..",
        "/bob/-/challenge/../carol",
        "/bob/-/challenge/%2e%2e",
        "/bob/-/challenge/data",
    ] {
        let status = send_request(path, &[]).await;
        assert!(status == 404 || status == 400, "{path}: {status}");
    }
    assert!([401, 404].contains(&send_request("/carol/-/challenge", &[]).await));

    // The body is far longer than a challenge.
    let long = vec![b' '; 1 << 20];
    assert_eq!(fixture.request("POST", at, &long).await.status, 413);
    assert_eq!(fixture.request("GET", at, b"").await.status, 405);

    // A read-only caller may ask too: that costs no more than reading.
    let (to, _) = listen(fixture.vault.clone(), Caller::ProvedToRead(home("bob"))).await;
    let body = serde_json::to_vec(&good).unwrap();
    assert_eq!(crate::fixture::send_request(to, "POST", at, &[], &body).await.status, 200);
}
