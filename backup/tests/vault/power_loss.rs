//! Power failures: only the image of a loop device at the moment of an answer remains. Data that was only in a page
//! cache is not in it.

use crate::fixture::{HttpReply, VaultFixture, home, random_bytes, statement, terms};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use thermidor_backup::vault::{BlobKind, BlobName, Signer, StatementBody};

fn run(command: &mut Command) -> String {
    let run = command.output().unwrap();
    assert!(run.status.success(), "{command:?}: {}", String::from_utf8_lossy(&run.stderr));
    String::from_utf8(run.stdout).unwrap()
}

/// A mounted image, which is removed after the test.
struct Mounted {
    image: PathBuf,
    at: PathBuf,
}

impl Mounted {
    /// Mounts an image. The kernel writes nothing back on its own within the time of a test.
    fn new(image: PathBuf, at: PathBuf) -> Self {
        std::fs::create_dir_all(&at).unwrap();
        run(Command::new("mount").args(["-o", "loop,commit=600"]).args([&image, &at]));
        Self { image, at }
    }

    fn fresh(dir: &Path) -> Self {
        let image = dir.join("disk.img");
        run(Command::new("truncate").args(["-s", "64M"]).arg(&image));
        run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image));
        Self::new(image, dir.join("before"))
    }

    /// The disk as it would be after a power failure now.
    fn cut(&self, dir: &Path, name: &str) -> Self {
        let image = dir.join(format!("{name}.img"));
        run(Command::new("cp").arg("--sparse=always").args([&self.image, &image]));
        Self::new(image, dir.join(name))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
    }
}

/// Opens a vault on this disk.
async fn vault_on(disk: &Mounted) -> VaultFixture {
    let mut terms = terms();
    terms.key = Some(signer().public());
    VaultFixture::over(&disk.at.join("vault"), terms, |_| {}).await
}

fn signer() -> Signer {
    Signer::from_seed(&[42; 32]).unwrap()
}

async fn send_statement(fixture: &VaultFixture, number: u64, says: StatementBody) -> HttpReply {
    let signed = signer().sign(&statement("", number, says)).unwrap();
    fixture.request("POST", "/bob/-/deletions", &serde_json::to_vec(&signed).unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_uploads_survive_a_power_cut() {
    let dir: TempDir = tempfile::tempdir().unwrap();
    let disk = Mounted::fresh(dir.path());
    let fixture = vault_on(&disk).await;
    fixture.create().await;
    let created = disk.cut(dir.path(), "created");

    fixture.advance_clock(Duration::from_secs(5000));
    let content = random_bytes(1, 1_000_000);
    let path = fixture.save("data", &content).await;
    let saved = disk.cut(dir.path(), "saved");

    let other = fixture.save("data", &random_bytes(2, 2_000_000)).await;
    let name = BlobName::parse(path.rsplit('/').next().unwrap()).unwrap();
    assert_eq!(
        send_statement(&fixture, 1, StatementBody::Delete(vec![(BlobKind::Data, name)])).await.status,
        200
    );
    let announced = disk.cut(dir.path(), "announced");
    assert_eq!(send_statement(&fixture, 2, StatementBody::Cancel(1)).await.status, 200);
    let cancelled = disk.cut(dir.path(), "cancelled");

    let fixture = vault_on(&created).await;
    assert_eq!(fixture.get("/bob/data/").await.text(), "[]");
    fixture.save("keys", b"a key").await;

    let fixture = vault_on(&saved).await;
    assert!(fixture.get(&path).await.body == content);
    let as_of = |seconds: u64| format!("/bob/-/as-of/{}/data/{name}", 1_764_000_000 + seconds);
    assert_eq!(fixture.get(&as_of(4999)).await.status, 404, "the time of arrival is lost");
    assert_eq!(fixture.get(&as_of(5000)).await.status, 200);
    fixture.assert_no_temporary_files().await;

    let fixture = vault_on(&announced).await;
    assert_eq!(fixture.get(&path).await.status, 404);
    assert_eq!(fixture.get(&other).await.status, 200);
    assert_eq!(fixture.vault.deletions(&home("bob")).len(), 1);

    let fixture = vault_on(&cancelled).await;
    assert!(fixture.get(&path).await.body == content);
    assert_eq!(fixture.vault.deletions(&home("bob")), []);
    assert_eq!(
        send_statement(&fixture, 1, StatementBody::Delete(vec![(BlobKind::Data, name)])).await.status,
        409
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_upload_is_acknowledged_only_once_durable() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Mounted::fresh(dir.path());
    let fixture = vault_on(&disk).await;
    fixture.create().await;

    // A vault was killed between the rename and the fsync of the folder: the file exists, but only in memory.
    let content = random_bytes(1, 100_000);
    let name = BlobName::of(&content).to_string();
    std::fs::write(fixture.folder("repo/data").join(&name[..2]).join(&name), &content).unwrap();

    let before = disk.cut(dir.path(), "before-the-retry");
    let path = fixture.save("data", &content).await;
    let behind = disk.cut(dir.path(), "after-the-retry");

    let fixture = vault_on(&before).await;
    assert_ne!(
        fixture.get(&path).await.body,
        content,
        "the file was on disk anyway: this test shows nothing"
    );
    let fixture = vault_on(&behind).await;
    assert!(fixture.get(&path).await.body == content);
}
