//! Replaces a recovery kit on a real member of a home with one radiator, with real restic and a friend's vault.

use super::*;
use std::ops::Deref;
use std::path::Path;
use std::time::Instant;
use thermidor_backup::job::FrozenFiles;
use thermidor_backup::restic::{Progress, ResticError};
use thermidor_backup::vault::NewKeys;
use thermidor_friends::friends::vault_connection::connect_to_vault;
use thermidor_friends::recovery_kit::{home_export, kit_for, replace_kit};
use thermidor_model::backup::BackupRecord;
use thermidor_model::friends::{KIT_SECRET, OLD_KIT_SECRET};
use thermidor_model::testing::mail;
use thermidor_testing::Friend as Lender;
use thermidor_testing::small_home::SmallHome;
use tokio::sync::watch;

struct KitHome {
    home: SmallHome,
    queue: BackupQueue,
}

impl Deref for KitHome {
    type Target = SmallHome;

    fn deref(&self) -> &SmallHome {
        &self.home
    }
}

impl KitHome {
    fn record(&self, lender: &Lender) -> BackupRecord {
        let state = self.state();
        let records = state.backups.get(&Subject::Service(mail()));
        records.and_then(|records| records.get(&lender.name)).cloned().unwrap_or_default()
    }

    /// Backs mail up with the kit that the friend knows.
    async fn back_up(&self, lender: &Lender, source: &Path) -> BackupRecord {
        let connection = connect_to_vault(&self.node, &lender.name).await.unwrap();
        let restic = self.queue.restic(&self.paths).await.unwrap();
        let subject = Subject::Service(mail());
        let vault_job = VaultJob {
            restic,
            address: connection.local_address(),
            kit: &connection.kit,
            home: HomeName::new("maison").unwrap(),
            generation: 1,
            vault: lender.name.clone(),
            is_place: false,
            subject: subject.clone(),
            folder_name: subject.to_string(),
            challenges: challenge_file(&self.paths.data, subject.as_str(), &lender.name),
        };

        let was = self.record(lender);
        let progress = watch::Sender::new(Progress::default());
        let files = FrozenFiles {
            dir: source,
            taken: unix_ms(),
            order: None,
            by: 1,
            is_scheduled: false,
            progress: &progress,
            positions: &[],
            images: &[],
            exclude: &[],
        };

        let record = vault_job.back_up_files(&files, &was, unix_ms).await;
        let friend = lender.name.clone();
        let was = Box::new(was);
        let recorded = Box::new(record.clone());
        self.apply(Command::RecordBackup { subject, friend, was, record: recorded }).await;
        record
    }

    /// Whether `kit` opens mail's repository, on a connection authenticated with the kit `shown`.
    async fn opens(&self, lender: &Lender, shown: &Kit, kit: &Kit) -> bool {
        let state = self.state();
        let connection = connect_with_kit(&state, &lender.name, shown).await.unwrap();
        let repository = thermidor_backup::restic::Repository {
            at: connection.local_address(),
            home: connection.home.clone(),
            folder: thermidor_backup::vault::Folder::new("mail").unwrap(),
            password: None,
            key: kit.repository(&lender.name).unwrap(),
            as_of: None,
        };
        match self.queue.restic(&self.paths).await.unwrap().snapshots(&repository).await {
            Ok(_) => true,
            Err(ResticError::WrongPassword) => false,
            Err(e) => panic!("{e}"),
        }
    }

    async fn bring_kit(&self, admitted: &mut Admitted) {
        bring_kit_to_friends(&self.node, &self.paths, &self.queue, &self.state(), admitted).await.unwrap();
        assert_eq!(self.state().check(), Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_friend_takes_the_new_kit_while_a_spread_backup_stays_with_the_old_one() {
    use thermidor_model::spread::SpreadRecord;
    let home = KitHome { home: SmallHome::new().await, queue: BackupQueue::default() };
    let old = thermidor_friends::recovery_kit::ensure_kit(&home.node).await.unwrap();
    let alpes = home.pair("alpes", &old).await;

    let subject = Subject::Service(mail());
    // The other friends of the spread backup are gone.
    let holders = ["alpes", "lac", "port", "colline"].map(|name| HomeName::new(name).unwrap());
    let spread = SpreadRecord { head: Some(1), ..SpreadRecord::for_friends(None, &holders) };
    let record = Box::new(BackupRecord { spread: Some(Box::new(spread)), ..BackupRecord::default() });
    let friend = HomeName::spread();
    home.apply(Command::RecordBackup { subject: subject.clone(), friend, was: Box::default(), record }).await;

    replace_kit(&home.node).await.unwrap();
    let new = kit(&home.node).unwrap().unwrap();
    let begun = Instant::now();
    home.bring_kit(&mut Admitted::new()).await;
    alpes.confirm(&new, 1);
    while home.state().accepts_only_old_kit(&alpes.name) {
        assert!(begun.elapsed() < VAULT_TIMEOUT, "the friend's confirmation is not recorded");
        tokio::time::sleep(Duration::from_millis(50)).await;
        home.bring_kit(&mut Admitted::new()).await;
    }

    let connection = connect_to_spread(&home.node, &home.paths.data, &home.state(), &subject, None).await;
    assert_eq!(connection.unwrap().kit, old);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_kit_comes_to_a_friend_who_holds_to_the_old_one_until_its_person_has_confirmed() {
    let home = KitHome { home: SmallHome::new().await, queue: BackupQueue::default() };
    let none = replace_kit(&home.node).await.unwrap_err().to_string();
    assert!(none.contains("`thermidor kit print` creates one"), "{none}");

    let alpes =
        home.pair("alpes", &thermidor_friends::recovery_kit::ensure_kit(&home.node).await.unwrap()).await;
    let source = home.dir.path().join("source");
    std::fs::create_dir(&source).unwrap();
    std::fs::write(source.join("letter"), "dear all").unwrap();
    assert_eq!(home.back_up(&alpes, &source).await.failure, None);
    let old = kit(&home.node).unwrap().unwrap();

    let replacement = replace_kit(&home.node).await.unwrap();
    assert_eq!(replacement.waits[0].friend, "alpes");
    let again = replace_kit(&home.node).await.unwrap_err().to_string();
    assert!(again.contains("alpes must confirm that first"), "{again}");
    let state = home.state();
    let new = kit(&home.node).unwrap().unwrap();
    assert_ne!(new, old);
    assert_eq!(kit_for(&home.node, &state, &alpes.name).unwrap(), Some(old.clone()));

    // The export for this friend opens with the old kit, and contains no other one.
    let (exported, sealed_by) = home_export(&home.node, &state, true).unwrap();
    assert_eq!(sealed_by, old);
    let entropy = home.node.identity().open(KIT_SECRET, &exported.secrets[KIT_SECRET]).unwrap();
    assert_eq!(Kit::from_entropy(&entropy), Some(old.clone()));
    assert!(!exported.secrets.contains_key(OLD_KIT_SECRET));
    assert!(!exported.secrets.values().any(|sealed| *sealed == state.secrets[KIT_SECRET]));
    assert_eq!(home_export(&home.node, &state, false).unwrap().1, new);

    let mut admitted = Admitted::new();
    assert!(!home.opens(&alpes, &old, &new).await);
    for _ in 0..2 {
        home.bring_kit(&mut admitted).await;
    }
    let state = home.state();
    assert!(state.kit_change.as_ref().unwrap().waiting[&alpes.name].announced_ms.is_some());
    assert_eq!(alpes.status().await.announced_kit, Some(NewKeys::of(&new).unwrap()));
    assert!(home.opens(&alpes, &old, &new).await && home.opens(&alpes, &old, &old).await);

    std::fs::write(source.join("another"), "dear friends").unwrap();
    assert_eq!(home.back_up(&alpes, &source).await.failure, None, "backups go on");

    alpes.confirm(&new, 1);
    let begun = Instant::now();
    while connect_with_kit(&home.state(), &alpes.name, &new).await.is_err() {
        assert!(begun.elapsed() < VAULT_TIMEOUT, "the new kit is not let in");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(connect_to_vault(&home.node, &alpes.name).await.is_err(), "the old one is refused");

    home.bring_kit(&mut admitted).await;
    let state = home.state();
    assert!(state.kit_change.is_none() && !state.secrets.contains_key(OLD_KIT_SECRET));
    assert!(home.record(&alpes).old_keys.is_empty() && home.record(&alpes).failure.is_none());
    assert!(home.opens(&alpes, &new, &new).await && !home.opens(&alpes, &new, &old).await);

    std::fs::write(source.join("third"), "dear").unwrap();
    assert_eq!(home.back_up(&alpes, &source).await.failure, None, "no loss is told");
    assert!(connect_with_kit(&state, &alpes.name, &old).await.is_err());
}
