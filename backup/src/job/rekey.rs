//! Moves a repository from one recovery kit of the home to the next. The new kit's password is added while the old one
//! still opens the repository; the head is signed again; and when the friend has confirmed the new kit, all other keys
//! are deleted.

use super::{JobError, VaultJob, complete_record};
use crate::recovery_kit::Kit;
use crate::restic::{Repository, ResticError};
use crate::vault::{BlobKind, BlobName, VaultClientError};
use thermidor_model::backup::BackupRecord;
use thermidor_model::name::UnixMs;

impl VaultJob<'_> {
    /// Adds this kit's password to the repository that `old_kit` opens. Returns whether there is a repository.
    pub async fn add_password(&self, old_kit: &Kit) -> Result<bool, JobError> {
        let repository = self.repository(None)?;
        match self.restic.keys(&repository).await {
            Ok(_) => return Ok(true),
            Err(ResticError::Missing) => return Ok(false),
            Err(ResticError::WrongPassword) => {}
            Err(e) => return Err(e.into()),
        }

        let opened = self.repository_opened_by(old_kit)?;
        self.unlocking(&opened, || self.restic.add_key(&opened, &repository.key)).await?;
        // Listing the keys makes sure that the new one works.
        self.restic.keys(&repository).await?;
        Ok(true)
    }

    /// Like [`Self::add_password`], for a friend that has confirmed this kit. The confirmation has cut off all jobs of
    /// `old_kit`, which can't remove their locks, and may go on retrying for minutes.
    pub async fn add_password_despite_locks(&self, old_kit: &Kit) -> Result<bool, JobError> {
        match self.add_password(old_kit).await {
            Err(JobError::Restic(ResticError::Locked(_))) => {}
            result => return result,
        }

        match self.restic.unlock_all(&self.repository(None)?).await {
            Err(ResticError::WrongPassword) => {
                self.restic.unlock_all(&self.repository_opened_by(old_kit)?).await?
            }
            result => result?,
        }
        self.add_password(old_kit).await
    }

    /// Signs the last head of `old_kit` again with this kit, then deletes all keys but this kit's. Missing files are
    /// reported as in any job. If the vault refuses the deletion for now, the keys' names stay in the record, and the
    /// next backup sends the list again.
    pub async fn replace_kit(
        &self,
        old_kit: &Kit,
        previous: &BackupRecord,
        now: impl Fn() -> UnixMs,
    ) -> BackupRecord {
        let mut record = previous.clone();
        let replace = async {
            self.resign_head(old_kit, &mut record, &now).await?;
            record.old_keys = self.other_keys(now()).await?.iter().map(ToString::to_string).collect();
            Ok(())
        };

        match replace.await {
            // Until the home's next export only the old kit can recover from a place, so it must open everything.
            Ok(()) if self.is_place => record,
            // An earlier failure stays until the next backup has succeeded.
            Ok(()) => self.delete_old_keys(&record, now).await,
            Err(error) => complete_record(record, previous, Err(error), now()),
        }
    }

    /// Announces the deletion of the keys that are still in the record. Those that the vault no longer shows are gone.
    pub async fn delete_old_keys(&self, previous: &BackupRecord, now: impl Fn() -> UnixMs) -> BackupRecord {
        if previous.old_keys.is_empty() {
            return previous.clone();
        }

        let mut record = previous.clone();
        if let Err(error) = self.announce_keys(&mut record, &now).await {
            tracing::warn!(subject = %self.subject, friend = %self.vault, "old keys stay until the next backup: {error}");
        }
        record
    }

    fn repository_opened_by(&self, kit: &Kit) -> Result<Repository, JobError> {
        let key = kit.password(&self.vault, &self.folder()?).map_err(|_| JobError::Kit)?;
        Ok(Repository { key, ..self.repository(None)? })
    }

    /// Checks that the vault shows the last recorded head, signed with either kit, and signs it with this one.
    async fn resign_head(
        &self,
        old_kit: &Kit,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        if record.head.is_none() {
            return Ok(());
        }

        let folder = self.folder()?;
        let mut client = self.vault_client().await?;
        let known = match self.last_head(&mut client, &folder, record).await {
            Ok(_) => return Ok(()),
            Err(JobError::VaultRequest(VaultClientError::Forged(_))) => {
                self.last_head_signed_by(&mut client, &folder, record, &old_kit.signer()?.public()).await?
            }
            Err(e) => return Err(e),
        };

        let known = known.unwrap_or_default();
        record.head = Some(self.sign_head(&folder, record, &known, &[], None, now).await?);
        Ok(())
    }

    /// Returns all keys in the vault except that of this kit.
    async fn other_keys(&self, now: UnixMs) -> Result<Vec<BlobName>, JobError> {
        let keys = self.restic.keys(&self.repository(None)?).await?;
        let ours = keys.into_iter().find(|key| key.current).ok_or(JobError::Kit)?;
        let listed = self.vault_client().await?.list(&self.folder()?, now).await?;
        Ok(listed.names(BlobKind::Keys).iter().filter(|name| !ours.has_name(name)).copied().collect())
    }

    async fn announce_keys(
        &self,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        self.ensure_deletable().await?;
        let mut client = self.vault_client().await?;
        let listed = client.list(&self.folder()?, now()).await?;

        let blobs =
            listed.names(BlobKind::Keys).iter().filter(|name| record.old_keys.contains(&name.to_string()));
        let blobs: Vec<_> = blobs.map(|name| (BlobKind::Keys, *name)).collect();
        if !blobs.is_empty() {
            self.delete_blobs(&mut client, blobs, None, record, now).await?;
        }
        record.old_keys.clear();
        Ok(())
    }
}
