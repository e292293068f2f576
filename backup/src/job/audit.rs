//! Between backups, asks a vault for proofs that it still has random packs. Each challenge is removed from the stock
//! before it is sent, so none is used twice. A pack with a wrong or missing answer is doubtful until it was read
//! completely.

use crate::job::{JobError, VaultJob, complete_record};
use crate::vault::challenge_store::ChallengeStore;
use crate::vault::{BlobKind, BlobName, Finding, Folder, Head, Outcome, VaultClient};
use thermidor_model::backup::{BackupRecord, DOUBTFUL_PACKS_MAX};
use thermidor_model::name::UnixMs;

impl VaultJob<'_> {
    /// Sends some retention challenges. `previous` is the record so far, and `now` is the clock.
    pub async fn audit(&self, previous: &BackupRecord, now: impl Fn() -> UnixMs) -> BackupRecord {
        let mut record = previous.clone();
        let result = self.send_challenges(&mut record, now()).await;
        complete_record(record, previous, result, now())
    }

    async fn send_challenges(&self, record: &mut BackupRecord, now: UnixMs) -> Result<(), JobError> {
        let Some(mark) = &record.head else { return Ok(()) };
        let folder = self.folder()?;
        let store_error = |e| JobError::ChallengeStore(self.challenges.clone(), e);
        let mut store = ChallengeStore::read(&self.challenges).map_err(store_error)?;
        let mut client = self.vault_client().await?;

        let has_doubtful_packs =
            record.challenges.as_ref().is_some_and(|challenges| !challenges.doubtful.is_empty());
        if store.head() != mark.number || has_doubtful_packs {
            // Another radiator has signed a head since, and may have had packs deleted.
            let known = self.last_head(&mut client, &folder, record).await?;
            if let (Some(head), Some(mark)) = (known, &record.head) {
                store.reconcile(mark.number, &head);
                self.verify_doubtful_packs(&mut client, &folder, record, &head).await?;
            }
        }

        // The challenges leave the store before they are sent, so that none is used twice.
        let mut taken = store.take(&mut rand::rng()).into_iter();
        store.write(&self.challenges).map_err(store_error)?;

        let mut kept = 0;
        let mut wrong = Vec::new();
        let mut connection_error = None;
        for challenge in taken.by_ref() {
            match client.challenge(&folder, &challenge).await {
                Ok(Outcome::Kept) => kept += 1,
                Ok(Outcome::Wrong(name)) => wrong.push((name, Finding::Changed(name))),
                Ok(Outcome::Unanswered(name, reason)) => wrong.push((name, Finding::Withheld(name, reason))),
                Err(e) => {
                    connection_error = Some(e);
                    break;
                }
            }
        }
        self.ignore_deleted(&folder, record, &mut wrong).await;

        let challenges = record.challenges.get_or_insert_default();
        challenges.ranges += kept + wrong.len() as u64;
        challenges.kept += kept;
        for (name, _) in &wrong {
            if challenges.doubtful.len() < DOUBTFUL_PACKS_MAX {
                challenges.doubtful.insert(name.to_string());
            }
        }

        let findings = wrong.into_iter().map(|(_, finding)| finding).collect();
        if let Some(e) = connection_error {
            // The vault has not seen the rest, so they can still be used.
            store.put_back(taken);
            store.write(&self.challenges).map_err(store_error)?;
            self.ensure_none_missing(findings)?;
            return Err(e.into());
        }

        challenges.at = now;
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

        let fetch_head = async {
            let mut client = self.vault_client().await?;
            self.last_head(&mut client, folder, record).await
        };
        match fetch_head.await {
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
        let Some(challenges) = &mut record.challenges else { return Ok(()) };
        let packs = head.names(BlobKind::Data);
        challenges.doubtful.retain(|text| BlobName::parse(text).is_some_and(|name| packs.contains(&name)));

        while let Some(name) = challenges.doubtful.first().and_then(|text| BlobName::parse(text)) {
            let finding = match client.is_blob_intact(folder, BlobKind::Data, name).await {
                Ok(true) => {
                    tracing::info!(vault = %self.vault, %name, "a doubtful pack is intact");
                    challenges.doubtful.remove(&name.to_string());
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

    /// Returns the stored challenges. An unreadable file is logged, and counts as empty.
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
