//! Between backups, asks a vault for proofs that it still has random packs. Each challenge is removed from the stock
//! before it is sent, so none is used twice. A pack with a wrong or missing answer is doubtful until it was read
//! completely.

use crate::job::{JobError, VaultJob, complete_record};
use crate::vault::challenge_store::ChallengeStore;
use crate::vault::{BlobKind, BlobName, Finding, Folder, Head, Outcome, VaultClient};
use thermidor_model::backup::{BackupRecord, DOUBTS_MAX};
use thermidor_model::name::UnixMs;

impl VaultJob<'_> {
    /// Sends some retention challenges; `was` is the record so far, `now` the clock.
    pub async fn audit(&self, was: &BackupRecord, now: impl Fn() -> UnixMs) -> BackupRecord {
        let mut record = was.clone();
        let done = self.ask_challenges(&mut record, now()).await;
        complete_record(record, was, done, now())
    }

    async fn ask_challenges(&self, record: &mut BackupRecord, now: UnixMs) -> Result<(), JobError> {
        let Some(mark) = &record.head else { return Ok(()) };
        let folder = self.folder()?;
        let unusable = |e| JobError::Stock(self.challenges.clone(), e);
        let mut store = ChallengeStore::read(&self.challenges).map_err(unusable)?;
        let mut client = self.vault_client().await?;
        let in_doubt = record.asked.as_ref().is_some_and(|asked| !asked.doubtful.is_empty());
        if store.head() != mark.number || in_doubt {
            // Another radiator has signed a head since, and may have had packs deleted.
            let known = self.last_head(&mut client, &folder, record).await?;
            if let (Some(head), Some(mark)) = (known, &record.head) {
                store.reconcile(mark.number, &head);
                self.verify_doubtful_packs(&mut client, &folder, record, &head).await?;
            }
        }
        let mut taken = store.take(&mut rand::rng()).into_iter();
        store.write(&self.challenges).map_err(unusable)?;
        let mut kept = 0;
        let mut wrong = Vec::new();
        let mut broken = None;
        for challenge in taken.by_ref() {
            match client.challenge(&folder, &challenge).await {
                Ok(Outcome::Kept) => kept += 1,
                Ok(Outcome::Wrong(name)) => wrong.push((name, Finding::Changed(name))),
                Ok(Outcome::Unanswered(name, why)) => wrong.push((name, Finding::Withheld(name, why))),
                Err(e) => {
                    broken = Some(e);
                    break;
                }
            }
        }
        self.ignore_deleted(&folder, record, &mut wrong).await;
        let asked = record.asked.get_or_insert_default();
        asked.ranges += kept + wrong.len() as u64;
        asked.kept += kept;
        for (name, _) in &wrong {
            if asked.doubtful.len() < DOUBTS_MAX {
                asked.doubtful.insert(name.to_string());
            }
        }
        let findings = wrong.into_iter().map(|(_, finding)| finding).collect();
        if let Some(e) = broken {
            // The vault has not seen the rest, so they can still be used.
            store.put_back(taken);
            store.write(&self.challenges).map_err(unusable)?;
            self.ensure_none_missing(findings)?;
            return Err(e.into());
        }
        asked.at = now;
        self.ensure_none_missing(findings)
    }

    /// Drops wrong answers about packs that the home itself has deleted: a radiator may have signed a head and failed
    /// before it was recorded. The vault must show such a head as its excuse.
    async fn ignore_deleted(
        &self,
        folder: &Folder,
        record: &mut BackupRecord,
        wrong: &mut Vec<(BlobName, Finding)>,
    ) {
        if wrong.is_empty() {
            return;
        }
        let shown = async {
            let mut client = self.vault_client().await?;
            self.last_head(&mut client, folder, record).await
        };
        match shown.await {
            Ok(Some(head)) => wrong.retain(|(name, _)| head.names(BlobKind::Data).contains(name)),
            Ok(None) => {}
            Err(error) => {
                tracing::info!(vault = %self.vault, "the vault's head does not explain the missing answers: {error}")
            }
        }
    }

    /// Reads doubtful packs completely, up to the first that does not match its name. Packs that the home has had
    /// deleted are no longer doubtful.
    pub(crate) async fn verify_doubtful_packs(
        &self,
        client: &mut VaultClient,
        folder: &Folder,
        record: &mut BackupRecord,
        head: &Head,
    ) -> Result<(), JobError> {
        let Some(asked) = &mut record.asked else { return Ok(()) };
        let there = head.names(BlobKind::Data);
        asked.doubtful.retain(|text| BlobName::read(text).is_some_and(|name| there.contains(&name)));
        while let Some(name) = asked.doubtful.first().and_then(|text| BlobName::read(text)) {
            let finding = match client.is_blob_intact(folder, BlobKind::Data, name).await {
                Ok(true) => {
                    tracing::info!(vault = %self.vault, %name, "a doubtful pack is intact");
                    asked.doubtful.remove(&name.to_string());
                    continue;
                }
                Ok(false) => Finding::Changed(name),
                Err(e) if e.is_from_vault() => Finding::Withheld(name, e.to_string()),
                Err(e) => return Err(e.into()),
            };
            return Err(self.missing_error(vec![finding]));
        }
        Ok(())
    }

    /// The stored challenges. An unreadable file is logged, and counts as empty.
    pub(crate) fn challenge_store(&self) -> ChallengeStore {
        ChallengeStore::read(&self.challenges).unwrap_or_else(|error| {
            tracing::warn!(path = %self.challenges.display(), %error, "can't read the challenges");
            ChallengeStore::default()
        })
    }

    /// Changes the stored challenges. A failure is only logged, since it does not affect the backup.
    pub(crate) fn update_challenge_store(&self, change: impl FnOnce(&mut ChallengeStore)) {
        // A spread backup has challenges about each friend's shares instead.
        if self.folder().is_ok_and(|folder| folder.is_spread()) {
            return;
        }
        let mut store = self.challenge_store();
        change(&mut store);
        if let Err(error) = store.write(&self.challenges) {
            tracing::warn!(path = %self.challenges.display(), %error, "can't store the retention challenges");
        }
    }
}
