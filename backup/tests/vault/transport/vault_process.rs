//! The vault's process: friends are added and removed by its file, generations are checked, pairings are passed on, and
//! it ends in order.

use super::fixture::{TIMEOUT, home, key, own};
use crate::tie_breaker::{KEY, play_rounds, round};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use thermidor_backup::generation_claim;
use thermidor_backup::generation_claim::{ClaimError, LaterGeneration};
use thermidor_backup::pairing::{self, Code, Introduction, Invitation, PairingError, no_objection};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::tie_breaker::{Ballot, Claim, TieError};
use thermidor_backup::vault::HomeAndVault;
use thermidor_backup::vault::{Announcement, NewKeys};
use thermidor_backup::vault::{BlobName, HomeKey, Signer, VaultClient, VaultClientError};
use thermidor_backup::vault_process::{FriendConfig, PAIRING_SOCKET, ProcessPaths, Status, VaultConfig, run};
use thermidor_transport::{DialError, Forwarder, OwnCertificate, Pin, VaultStream, dial_pairing, dial_vault};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Alice's vault as a task, with bob (key 2, generation 3) as a friend.
struct Vault {
    dir: TempDir,
    at: SocketAddr,
    end: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

fn friend(n: u8, generation: u64) -> FriendConfig {
    FriendConfig {
        transport: key(n).public(),
        key: HomeKey([n; 32]),
        generation,
        quota: 1 << 20,
        keep_s: 3600,
        up: None,
        up_by_hours: Vec::new(),
        down: None,
        windows: vec![],
        calls_us: None,
    }
}

fn write_config(dir: &Path, friends: &[(&str, FriendConfig)]) {
    let friends: BTreeMap<_, _> = friends.iter().map(|(name, it)| (home(name), it.clone())).collect();
    VaultConfig::new(home("alice"), 7, &key(1), friends).write(&dir.join("config")).unwrap();
}

impl Vault {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        for folder in ["config", "data", "run"] {
            std::fs::create_dir(dir.path().join(folder)).unwrap();
        }
        write_config(dir.path(), &[("bob", friend(2, 3))]);
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = free.local_addr().unwrap();
        drop(free);
        Self::over(dir, at)
    }

    fn over(dir: TempDir, at: SocketAddr) -> Self {
        let places = ProcessPaths {
            config: dir.path().join("config"),
            data: dir.path().join("data"),
            run: dir.path().join("run"),
            listen: at,
            passed: None,
        };
        let (end, ending) = oneshot::channel();
        let task = tokio::spawn(async move {
            run(places, async { drop(ending.await) }).await.unwrap();
        });
        Self { dir, at, end, task }
    }

    async fn dial(&self, n: u8, generation: u64) -> Result<VaultStream, DialError> {
        let pin = Pin::Key(key(1).public());
        dial_vault(&[self.at.to_string()], &own(n, generation), pin, TIMEOUT).await
    }

    /// Connects until the result is as wanted: the file is checked once a second, and the start takes a moment.
    async fn until(
        &self,
        n: u8,
        generation: u64,
        wanted: impl Fn(&Result<VaultStream, DialError>) -> bool,
    ) -> Result<VaultStream, DialError> {
        let mut last = String::new();
        for _ in 0..200 {
            let outcome = self.dial(n, generation).await;
            if wanted(&outcome) {
                return outcome;
            }
            last = format!("{outcome:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("{last}");
    }

    async fn status(&self) -> Status {
        Status::fetch(&self.dir.path().join("run"), TIMEOUT).await.unwrap()
    }
}

/// Sends one request, and returns the status and the body of the response.
async fn send_request(to: &mut VaultStream, method: &str, path: &str, body: &[u8]) -> (u16, String) {
    let head = format!("{method} {path} HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n", body.len());
    to.stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
    to.stream.flush().await.unwrap();

    let mut received = Vec::new();
    loop {
        received.push(to.stream.read_u8().await.unwrap());
        if received.ends_with(b"\r\n\r\n") {
            break;
        }
    }

    let head = String::from_utf8(received).unwrap();
    let length = head.to_lowercase().lines().find_map(|l| l.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    to.stream.read_exact(&mut body).await.unwrap();
    (head[9..12].parse().unwrap(), String::from_utf8_lossy(&body).into_owned())
}

fn blob(content: &[u8]) -> String {
    format!("/bob/data/{}", BlobName::of(content))
}

#[tokio::test]
async fn the_config_file_adds_and_removes_friends_and_their_connections() {
    let vault = Vault::start().await;
    let mut bob = vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "POST", "/bob/?create=true", b"").await.0, 200);
    assert_eq!(send_request(&mut bob, "POST", &blob(b"one"), b"one").await.0, 200);

    // A friend can't see another's data.
    assert_eq!(send_request(&mut bob, "GET", "/carol/data/", b"").await.0, 401);
    assert!(vault.dial(4, 1).await.is_err());

    write_config(vault.dir.path(), &[("bob", friend(2, 3)), ("carol", friend(4, 1))]);
    vault.until(4, 1, Result::is_ok).await.unwrap();
    // Bob's connection survives that carol is added, and ends when bob is removed.
    assert_eq!(send_request(&mut bob, "GET", &blob(b"one"), b"").await, (200, "one".into()));
    let status = vault.status().await.friends.remove(&home("bob")).unwrap();
    assert_eq!((status.used, status.quota, status.connections), (3, 1 << 20, 1));
    assert_eq!(status.highest_generation, 3);

    write_config(vault.dir.path(), &[("carol", friend(4, 1))]);
    let closed = tokio::time::timeout(TIMEOUT, bob.stream.read_u8()).await.unwrap();
    assert!(closed.is_err());
    let error = vault.until(2, 3, Result::is_err).await.unwrap_err().to_string();
    assert!(error.contains("does not know this home"), "{error}");
    assert!(!vault.status().await.friends.contains_key(&home("bob")));

    vault.end.send(()).unwrap();
    vault.task.await.unwrap();
}

impl Vault {
    /// Waits until the vault reports this about the data of removed friends.
    async fn wait_for_leftovers(&self, wanted: &[(&str, u64)]) {
        let wanted: BTreeMap<_, _> = wanted.iter().map(|(name, bytes)| (home(name), *bytes)).collect();
        let mut last = None;
        for _ in 0..100 {
            // The socket does not exist before the process has started.
            last = Status::fetch(&self.dir.path().join("run"), TIMEOUT)
                .await
                .ok()
                .and_then(|status| status.left);
            if last.as_ref() == Some(&wanted) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("{last:?}");
    }

    /// Waits until everything that was moved out of the way is deleted.
    async fn wait_until_swept(&self) {
        let gone = self.dir.path().join("data/gone");
        let is_empty = || std::fs::read_dir(&gone).is_ok_and(|mut entries| entries.next().is_none());
        for _ in 0..100 {
            if is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("{} is not empty", gone.display());
    }

    async fn stop(self) -> TempDir {
        self.end.send(()).unwrap();
        self.task.await.unwrap();
        self.dir
    }
}

fn write_config_with_removed(dir: &Path, friends: &[(&str, FriendConfig)], gone: &[&str]) {
    let friends: BTreeMap<_, _> = friends.iter().map(|(name, it)| (home(name), it.clone())).collect();
    let gone = gone.iter().map(|name| home(name)).collect();
    VaultConfig::new(home("alice"), 7, &key(1), friends)
        .with_removed_homes(gone)
        .write(&dir.join("config"))
        .unwrap();
}

#[tokio::test]
async fn a_home_that_is_paired_again_finds_its_data_unless_deleted() {
    let vault = Vault::start().await;
    let mut bob = vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "POST", "/bob/?create=true", b"").await.0, 200);
    assert_eq!(send_request(&mut bob, "POST", &blob(b"one"), b"one").await.0, 200);
    vault.wait_for_leftovers(&[]).await;

    write_config(vault.dir.path(), &[]);
    vault.wait_for_leftovers(&[("bob", 3)]).await;

    // It is a friend again, and nothing was deleted: its repository is unchanged.
    write_config(vault.dir.path(), &[("bob", friend(2, 3))]);
    let mut bob = vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "GET", &blob(b"one"), b"").await, (200, "one".into()));
    assert_eq!(vault.status().await.left, Some(BTreeMap::new()));

    // Bob is removed with his data, in the middle of a connection and of an upload.
    let path = blob(b"two, of which half has come");
    bob.stream
        .write_all(format!("POST {path} HTTP/1.1\r\nhost: x\r\ncontent-length: 27\r\n\r\ntwo, o").as_bytes())
        .await
        .unwrap();
    bob.stream.flush().await.unwrap();
    write_config_with_removed(vault.dir.path(), &[], &["bob"]);
    let closed = tokio::time::timeout(TIMEOUT, bob.stream.read_u8()).await.unwrap();
    assert!(closed.is_err());
    vault.wait_until_swept().await;
    vault.wait_for_leftovers(&[]).await;
    assert!(!vault.dir.path().join("data/friends/bob").exists());

    // The order stays, and does not affect a home of that name that becomes a friend later: it starts with an empty
    // space.
    write_config_with_removed(vault.dir.path(), &[("bob", friend(2, 3))], &["bob"]);
    let mut bob = vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "GET", &blob(b"one"), b"").await.0, 404);
    assert_eq!(send_request(&mut bob, "POST", "/bob/?create=true", b"").await.0, 200);
    assert_eq!(send_request(&mut bob, "POST", &blob(b"new"), b"new").await.0, 200);

    write_config_with_removed(vault.dir.path(), &[("bob", friend(2, 3)), ("carol", friend(4, 1))], &["bob"]);
    vault.until(4, 1, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "GET", &blob(b"new"), b"").await, (200, "new".into()));
    vault.stop().await;
}

#[tokio::test]
async fn a_deletion_interrupted_by_a_stop_is_finished_at_the_next_start() {
    let vault = Vault::start().await;
    let mut bob = vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "POST", "/bob/?create=true", b"").await.0, 200);
    assert_eq!(send_request(&mut bob, "POST", &blob(b"one"), b"one").await.0, 200);

    drop(bob);
    let at = vault.at;
    let dir = vault.stop().await;
    let data = dir.path().join("data");

    // The process ended after the rename and half of the files of an earlier bob, and before the rename of this one.
    std::fs::create_dir_all(data.join("gone/bob.0/repo/data/00")).unwrap();
    std::fs::write(data.join("gone/bob.0/repo/data/00/left"), "left").unwrap();
    write_config_with_removed(dir.path(), &[("carol", friend(4, 1))], &["bob", "never-was-here"]);

    let vault = Vault::over(dir, at);
    vault.until(4, 1, Result::is_ok).await.unwrap();
    vault.wait_until_swept().await;
    vault.wait_for_leftovers(&[]).await;
    assert!(!data.join("friends/bob").exists() && data.join("friends/carol").exists());
    vault.stop().await;
}

#[tokio::test]
async fn a_recovered_home_has_read_access_until_confirmed_and_then_the_earlier_one_is_refused() {
    let vault = Vault::start().await;
    let mut bob = vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "POST", "/bob/?create=true", b"").await.0, 200);
    assert_eq!(send_request(&mut bob, "POST", &blob(b"one"), b"one").await.0, 200);
    let lock = format!("/bob/locks/{}", BlobName::of(b"lock"));
    assert_eq!(send_request(&mut bob, "POST", &lock, b"lock").await.0, 200);

    let mut back = vault.dial(2, 4).await.unwrap();
    assert!(back.welcome.read_only && back.welcome.generation == 3);
    assert_eq!(send_request(&mut back, "GET", &blob(b"one"), b"").await, (200, "one".into()));
    let (status, reason) = send_request(&mut back, "POST", &blob(b"two"), b"two").await;
    assert!(status == 403 && reason.contains("is not confirmed yet"), "{status} {reason}");
    for (method, path) in
        [("DELETE", blob(b"one")), ("POST", "/bob/-/deletions".into()), ("POST", "/bob/-/head".into())]
    {
        assert_eq!(send_request(&mut back, method, &path, b"").await.0, 403, "{method} {path}");
    }

    // restic takes a lock to restore. The lock is accepted and not stored, so it does not block the old home.
    let own = format!("/bob/locks/{}", BlobName::of(b"mine"));
    assert_eq!(send_request(&mut back, "POST", &own, b"mine").await.0, 200);
    assert_eq!(send_request(&mut back, "DELETE", &lock, b"").await.0, 200);
    assert_eq!(send_request(&mut back, "GET", &lock, b"").await.0, 404);
    assert_eq!(send_request(&mut bob, "GET", &lock, b"").await.0, 200);
    assert_eq!(send_request(&mut bob, "GET", &own, b"").await.0, 404);
    assert_eq!(vault.status().await.friends[&home("bob")].highest_generation, 4);

    // Confirmed: the recovered home may write, and the earlier one is refused with the reason.
    write_config(vault.dir.path(), &[("bob", friend(2, 4))]);
    let closed = tokio::time::timeout(TIMEOUT, bob.stream.read_u8()).await.unwrap();
    assert!(closed.is_err());
    let mut back =
        vault.until(2, 4, |outcome| outcome.as_ref().is_ok_and(|to| !to.welcome.read_only)).await.unwrap();
    assert_eq!(send_request(&mut back, "POST", &blob(b"two"), b"two").await.0, 200);
    let error = vault.dial(2, 3).await.unwrap_err();
    let message = error.refusal().unwrap().to_string();
    assert!(message.contains("recovered or rescued elsewhere"), "{message}");
}

#[tokio::test]
async fn only_an_earlier_generation_gets_the_claim_of_a_later_one() {
    let vault = Vault::start().await;
    let kit = Signer::from_seed(&[42; 32]).unwrap();
    let agreed = |generation| FriendConfig { key: kit.public(), ..friend(2, generation) };
    write_config(vault.dir.path(), &[("bob", agreed(3))]);
    let between = HomeAndVault { home: home("bob"), vault: home("alice") };
    let later = LaterGeneration { generation: 4, since: 77 };
    let signed_claim =
        |later| serde_json::to_vec(&generation_claim::sign(&kit, &between, later).unwrap()).unwrap();
    let path = "/bob/-/generation";

    // Before alice's person has confirmed it, no claim of the new generation is stored, from any sender.
    let mut back = vault.until(2, 4, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut back, "POST", path, &signed_claim(later)).await.0, 403);
    let mut bob = vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "POST", path, &signed_claim(later)).await.0, 403);
    assert_eq!(send_request(&mut bob, "GET", path, b"").await.0, 404);

    write_config(vault.dir.path(), &[("bob", agreed(4))]);
    let mut back =
        vault.until(2, 4, |outcome| outcome.as_ref().is_ok_and(|to| !to.welcome.read_only)).await.unwrap();
    // Confirmed, but without a claim yet: the refusal is text alone, which stops no home.
    let refused = vault.dial(2, 3).await.unwrap_err().refusal().unwrap().clone();
    assert!(refused.reason.contains("recovered or rescued elsewhere") && refused.claim.is_none());

    let thief = Signer::from_seed(&[9; 32]).unwrap();
    let forged = serde_json::to_vec(&generation_claim::sign(&thief, &between, later).unwrap()).unwrap();
    assert_eq!(send_request(&mut back, "POST", path, &forged).await.0, 403);
    let not_this = signed_claim(LaterGeneration { generation: 5, since: 0 });
    assert_eq!(send_request(&mut back, "POST", path, &not_this).await.0, 403);
    assert_eq!(send_request(&mut back, "POST", "/bob/-/generation/mail", &signed_claim(later)).await.0, 404);

    for _ in 0..2 {
        assert_eq!(send_request(&mut back, "POST", path, &signed_claim(later)).await.0, 200);
    }
    assert_eq!(send_request(&mut back, "GET", path, b"").await.1.as_bytes(), signed_claim(later));

    let refused = vault.dial(2, 3).await.unwrap_err().refusal().unwrap().clone();
    let received = generation_claim::verify(&refused.claim.unwrap(), &kit.public(), &between, 3);
    assert_eq!(received, Ok(later));

    // Also after a restart of the vault, and after another recovery, until the next generation leaves its own claim.
    let Vault { dir, at, end, task } = vault;
    end.send(()).unwrap();
    tokio::time::timeout(TIMEOUT, task).await.unwrap().unwrap();
    write_config(dir.path(), &[("bob", agreed(5))]);
    let vault = Vault::over(dir, at);
    vault.until(2, 5, Result::is_ok).await.unwrap();
    for (own, expected) in [(3, Ok(later)), (4, Err(ClaimError::NotLater(4)))] {
        let refused = vault.dial(2, own).await.unwrap_err().refusal().unwrap().clone();
        assert_eq!(generation_claim::verify(&refused.claim.unwrap(), &kit.public(), &between, own), expected);
    }
}

#[tokio::test]
async fn a_vault_stops_cleanly_and_the_next_one_has_all_acknowledged_data() {
    let vault = Vault::start().await;
    let mut bob = vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "POST", "/bob/?create=true", b"").await.0, 200);
    assert_eq!(send_request(&mut bob, "POST", &blob(b"one"), b"one").await.0, 200);

    // An upload is under way.
    let head = format!("POST {} HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\nt", blob(b"two"));
    bob.stream.write_all(head.as_bytes()).await.unwrap();

    let Vault { dir, at, end, task } = vault;
    end.send(()).unwrap();
    tokio::time::timeout(TIMEOUT, task).await.unwrap().unwrap();

    let vault = Vault::over(dir, at);
    let mut bob = vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(send_request(&mut bob, "GET", &blob(b"one"), b"").await, (200, "one".into()));
    assert_eq!(send_request(&mut bob, "GET", &blob(b"two"), b"").await.0, 404);
    assert_eq!(send_request(&mut bob, "POST", &blob(b"two"), b"two").await.0, 200);
}

fn introduction(name: &str, n: u8) -> Introduction {
    Introduction {
        version: Introduction::VERSION,
        home: home(name),
        generation: 1,
        key: HomeKey([n; 32]),
        transport: key(n).public(),
        addresses: vec![format!("{name}.example")],
        calls_you: None,
    }
}

#[tokio::test]
async fn a_pairing_guest_is_forwarded_to_the_daemon() {
    let vault = Vault::start().await;
    vault.until(2, 3, Result::is_ok).await.unwrap();
    let addresses = [vault.at.to_string()];
    let invitation = Invitation::generate(0, 1000);
    let code: Code = invitation.code.clone();

    // Nobody listens behind the vault: the code stays valid.
    let stream = dial_pairing(&addresses, TIMEOUT).await.unwrap();
    let cut = pairing::guest(stream, &code, introduction("dave", 5), no_objection(), TIMEOUT).await;
    assert!(matches!(cut, Err(PairingError::Cut { spent: false })), "{cut:?}");

    let daemon = UnixListener::bind(vault.dir.path().join("run").join(PAIRING_SOCKET)).unwrap();
    let host = tokio::spawn(async move {
        let (stream, _) = daemon.accept().await.unwrap();
        let own = introduction("alice", 1);
        pairing::host(stream, invitation, own, no_objection(), async || Ok(true), || 1, TIMEOUT)
            .await
            .unwrap()
    });

    let stream = dial_pairing(&addresses, TIMEOUT).await.unwrap();
    let guest =
        pairing::guest(stream, &code, introduction("dave", 5), no_objection(), TIMEOUT).await.unwrap();
    let host = host.await.unwrap();
    assert_eq!((guest.friend.home, host.friend.home), (home("alice"), home("dave")));
    assert_eq!(guest.words, host.words);
}

/// Bob with a kit, as alice knows him.
fn bob_with_kit(kit: &Kit) -> FriendConfig {
    let NewKeys { key, transport } = NewKeys::of(kit).unwrap();
    FriendConfig { transport, key, ..friend(2, 3) }
}

async fn dial_with_kit(vault: &Vault, kit: &Kit) -> Result<VaultStream, DialError> {
    let own = OwnCertificate::new(&kit.transport().unwrap(), 3).unwrap();
    dial_vault(&[vault.at.to_string()], &own, Pin::Key(key(1).public()), TIMEOUT).await
}

async fn dial_until_accepted(vault: &Vault, kit: &Kit) -> VaultStream {
    for _ in 0..200 {
        match dial_with_kit(vault, kit).await {
            Ok(to) => return to,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
    panic!("{:?}", dial_with_kit(vault, kit).await.unwrap_err());
}

async fn announce(vault: &Vault, known: &Kit, announcement: &Announcement) -> Result<(), VaultClientError> {
    let to = dial_until_accepted(vault, known).await;
    let mut client = VaultClient::handshake(to.stream, home("bob"), home("alice"), TIMEOUT).await.unwrap();
    client.announce_kit(announcement).await
}

#[tokio::test]
async fn a_vault_goes_by_the_name_that_the_friend_has_for_it() {
    let old = Kit::generate().unwrap();
    let new = Kit::generate().unwrap();
    let vault = Vault::start().await;
    write_config(
        vault.dir.path(),
        &[("bob", FriendConfig { calls_us: Some(home("annas")), ..bob_with_kit(&old) })],
    );
    assert_eq!(dial_until_accepted(&vault, &old).await.welcome.vault, home("annas"));

    for (name, is_accepted) in [("alice", false), ("annas", true)] {
        let between = HomeAndVault { home: home("bob"), vault: home(name) };
        let announcement = Announcement::sign(&old, &new, &between, 3).unwrap();
        assert_eq!(announce(&vault, &old, &announcement).await.is_ok(), is_accepted, "{name}");
    }
}

async fn announced_kit(vault: &Vault) -> Option<NewKeys> {
    vault.status().await.friends[&home("bob")].announced_kit
}

#[tokio::test]
async fn an_announced_kit_replaces_the_old_one_only_after_confirmation() {
    let old = Kit::generate().unwrap();
    let new = Kit::generate().unwrap();
    let thief = Kit::generate().unwrap();
    let stranger = Kit::generate().unwrap();
    let vault = Vault::start().await;
    write_config(vault.dir.path(), &[("bob", bob_with_kit(&old))]);
    let mut open = dial_until_accepted(&vault, &old).await;
    assert_eq!(announced_kit(&vault).await, None);

    let between = HomeAndVault { home: home("bob"), vault: home("alice") };
    let sign = |old, new| Announcement::sign(old, new, &between, 3).unwrap();
    // Signed with another kit; without the new key's own signature; from another generation; for another vault.
    let bare = Announcement { new: sign(&old, &new).old, ..sign(&old, &new) };
    let later = Announcement::sign(&old, &new, &between, 4).unwrap();
    let elsewhere = HomeAndVault { vault: home("carol"), ..between.clone() };
    let elsewhere = Announcement::sign(&old, &new, &elsewhere, 3).unwrap();
    for forged in [sign(&stranger, &new), bare, later, elsewhere] {
        let refused = announce(&vault, &old, &forged).await.unwrap_err();
        assert!(matches!(refused, VaultClientError::Refused { status, .. } if status == 403), "{refused}");
        assert_eq!(announced_kit(&vault).await, None);
    }

    // A thief with the old paper can announce a kit as well: a person has to decide which one is right.
    announce(&vault, &old, &sign(&old, &thief)).await.unwrap();
    assert_eq!(announced_kit(&vault).await, Some(NewKeys::of(&thief).unwrap()));
    announce(&vault, &old, &sign(&old, &new)).await.unwrap();
    assert_eq!(announced_kit(&vault).await, Some(NewKeys::of(&new).unwrap()));

    // Nothing follows from the announcement alone.
    assert!(dial_with_kit(&vault, &new).await.is_err() && dial_with_kit(&vault, &thief).await.is_err());
    assert_eq!(send_request(&mut open, "POST", "/bob/?create=true", b"").await.0, 200);

    write_config(vault.dir.path(), &[("bob", bob_with_kit(&new))]);
    dial_until_accepted(&vault, &new).await;
    assert!(dial_with_kit(&vault, &old).await.is_err() && dial_with_kit(&vault, &thief).await.is_err());
    let ended = tokio::time::timeout(TIMEOUT, open.stream.read_u8()).await.unwrap();
    assert!(ended.is_err(), "an open connection ends");
    assert_eq!(announced_kit(&vault).await, None, "the old kit's announcement is no longer valid");
}

#[tokio::test]
async fn during_a_kit_rotation_each_friend_sees_the_key_that_it_expects() {
    let vault = Vault::start().await;
    let dial_expecting = async |n: Option<u8>| {
        let pin = match n {
            Some(n) => Pin::Key(key(n).public()),
            None => Pin::Anybody,
        };
        dial_vault(&[vault.at.to_string()], &own(2, 3), pin, TIMEOUT).await.map(|to| to.key)
    };

    vault.until(2, 3, Result::is_ok).await.unwrap();
    assert!(dial_expecting(Some(9)).await.is_err());

    let friends: BTreeMap<_, _> = [(home("bob"), friend(2, 3))].into();
    let config = VaultConfig::new(home("alice"), 7, &key(9), friends);
    config.clone().with_previous_key(&key(1)).write(&vault.dir.path().join("config")).unwrap();
    let until = std::time::Instant::now() + TIMEOUT;
    while dial_expecting(Some(9)).await.is_err() {
        assert!(std::time::Instant::now() < until, "the new key is not shown");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(dial_expecting(Some(1)).await.unwrap(), key(1).public());
    // A caller that names no key gets the certificate that it knows.
    assert_eq!(dial_expecting(None).await.unwrap(), key(1).public());
    assert!(dial_expecting(Some(8)).await.is_err());

    config.write(&vault.dir.path().join("config")).unwrap();
    while dial_expecting(Some(1)).await.is_ok() {
        assert!(std::time::Instant::now() < until, "the old key is still shown");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(dial_expecting(None).await.unwrap(), key(9).public());
}

#[tokio::test]
async fn a_forwarder_reports_a_later_refusal() {
    let vault = Vault::start().await;
    vault.until(2, 3, Result::is_ok).await.unwrap();
    let pin = Pin::Key(key(1).public());
    let forwarder = Forwarder::open(vec![vault.at.to_string()], own(2, 3), pin, TIMEOUT).await.unwrap();
    let accepted = TcpStream::connect(forwarder.at()).await.unwrap();
    let soon = Duration::from_millis(300);
    assert!(tokio::time::timeout(soon, forwarder.wait_for_refusal()).await.is_err(), "nobody was refused");

    write_config(vault.dir.path(), &[("bob", friend(2, 4))]);
    let refused = vault.until(2, 3, Result::is_err).await.unwrap_err();
    assert!(refused.refusal().is_some(), "{refused}");

    drop(accepted);
    let _again = TcpStream::connect(forwarder.at()).await.unwrap();
    let message = tokio::time::timeout(TIMEOUT, forwarder.wait_for_refusal()).await.unwrap();
    assert!(message.contains("recovered or rescued elsewhere"), "{message}");
}

#[tokio::test]
async fn the_own_home_is_recognized_but_has_no_access() {
    let vault = Vault::start().await;
    vault.until(2, 3, Result::is_ok).await.unwrap();
    let error = vault.dial(1, 7).await.unwrap_err();
    let message = error.refusal().unwrap().to_string();
    assert_eq!(message, "this is alice's own vault: it works, and only friends may use it");
}

#[tokio::test]
async fn silent_connections_make_room_for_a_friend() {
    let vault = Vault::start().await;
    vault.until(2, 3, Result::is_ok).await.unwrap();

    let mut silent = Vec::new();
    for _ in 0..520 {
        silent.push(TcpStream::connect(vault.at).await.unwrap());
    }

    // It gives up sooner than the vault gives up on a silent caller.
    vault.dial(2, 3).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_secs(1), silent[0].read_u8()).await.unwrap().is_err());
}

#[tokio::test]
async fn the_connections_of_one_friend_leave_room_for_another() {
    let vault = Vault::start().await;
    write_config(vault.dir.path(), &[("bob", friend(2, 3)), ("carol", friend(3, 1))]);
    vault.until(3, 1, Result::is_ok).await.unwrap();

    let mut held = Vec::new();
    for _ in 0..128 {
        held.push(vault.dial(2, 3).await.unwrap());
    }

    assert!(vault.dial(2, 3).await.is_err());
    vault.dial(3, 1).await.unwrap();
}

#[tokio::test]
async fn a_vault_is_a_tie_breaker_also_after_a_restart() {
    let vault = Vault::start().await;
    vault.until(2, 3, Result::is_ok).await.unwrap();
    let addresses = [format!("localhost:{}", vault.at.port())];
    let ballot =
        |generation| Ballot::at_friend(&addresses, own(2, generation), Pin::Key(key(1).public()), KEY);
    let preferred = ballot(3);
    let other = ballot(3);

    play_rounds(&preferred, &other).await;
    let files = vault.dir.path().join("data/friends/bob/repo/home.rounds/locks");
    assert_eq!(std::fs::read_dir(&files).unwrap().count(), 0);

    // The connections that the ballots keep are dead now.
    let armed = round(100);
    preferred.prepare(&armed).await.unwrap();
    let at = vault.at;
    let vault = Vault::over(vault.stop().await, at);
    vault.until(2, 3, Result::is_ok).await.unwrap();
    assert_eq!(preferred.claim(&armed, 1).await.unwrap(), Claim::Won);

    // An emptied vault gives no second winner.
    for file in std::fs::read_dir(&files).unwrap() {
        std::fs::remove_file(file.unwrap().path()).unwrap();
    }
    assert_eq!(other.claim(&armed, 2).await.unwrap(), Claim::Lost);

    assert!(matches!(ballot(4).probe().await, Err(TieError::Unconfirmed)));
}
