//! The signed head of a repository: checks the one that the vault shows, and signs the next one.

use super::{JobError, VaultJob};
use crate::vault::{
    BlobKind, BlobName, DeletionScope, Finding, Folder, Head, HomeKey, Listing, SignatureError,
    SignedStatement, Statement, StatementBody, VERSION, VaultClient, VaultClientError,
};
use thermidor_model::backup::{BackupRecord, HeadMark};
use thermidor_model::name::UnixMs;

/// How often a statement is signed again if another radiator has sent one meanwhile.
const RETRIES_MAX: u32 = 2;

impl VaultJob<'_> {
    /// Checks that everything from the last backup still exists, and reads doubtful packs. Returns the last signed
    /// head.
    pub(super) async fn compare(
        &self,
        folder: &Folder,
        record: &mut BackupRecord,
        now: UnixMs,
    ) -> Result<Option<Head>, JobError> {
        if record.head.is_none() {
            return Ok(None);
        }
        let mut client = self.vault_client().await?;
        Ok(self.compare_with_listing(&mut client, folder, record, now).await?.map(|(head, _)| head))
    }

    /// Like [`Self::compare`], but also returns the files that the vault has listed.
    pub(super) async fn compare_with_listing(
        &self,
        client: &mut VaultClient,
        folder: &Folder,
        record: &mut BackupRecord,
        now: UnixMs,
    ) -> Result<Option<(Head, Listing)>, JobError> {
        let Some(known) = self.last_head(client, folder, record).await? else { return Ok(None) };

        let kinds = Vec::from_iter(BlobKind::ALL.into_iter().filter(|kind| *kind != BlobKind::Locks));
        let listed = match client.listing_of(folder, &kinds).await {
            Err(e) if e.is_not_found() && self.is_place => Listing::default(),
            listed => listed?,
        };

        self.ensure_none_missing(known.compare(&listed.head(now)))?;
        self.verify_doubtful_packs(client, folder, record, &known).await?;
        Ok(Some((known, listed)))
    }

    /// Returns the last signed head, as the vault shows it and this home's record confirms it. If it is a later head of
    /// this home, the record is updated at once: the next backup may fail before it signs another.
    pub(crate) async fn last_head(
        &self,
        client: &mut VaultClient,
        folder: &Folder,
        record: &mut BackupRecord,
    ) -> Result<Option<Head>, JobError> {
        self.last_head_signed_by(client, folder, record, &self.kit.signer()?.public()).await
    }

    /// Like [`Self::last_head`], for a head that was signed with `key`.
    pub(super) async fn last_head_signed_by(
        &self,
        client: &mut VaultClient,
        folder: &Folder,
        record: &mut BackupRecord,
        key: &HomeKey,
    ) -> Result<Option<Head>, JobError> {
        let Some(recorded) = &record.head else { return Ok(None) };
        let finding = match client.head(folder, key).await? {
            None => Finding::HeadMissing,
            Some((shown, _)) if shown < recorded.number => {
                Finding::HeadOlder { shown, known: recorded.number }
            }
            Some((number, head)) if is_ours(recorded, number, &head, record)? => {
                record.head = Some(HeadMark { number, hash: hash(&head)? });
                return Ok(Some(head));
            }
            Some((number, _)) => Finding::HeadOther(number),
        };
        Err(self.missing_error(vec![finding]))
    }

    /// Signs the vault's listing, without the blobs in `deleted` and without snapshots that may be incomplete, such as
    /// `partial`. The number is higher than that of the head in `record`. Everything in `expected` must exist, so that
    /// a signed head never hides a loss.
    pub(super) async fn sign_head(
        &self,
        folder: &Folder,
        record: &BackupRecord,
        expected: &Head,
        deleted: &[(BlobKind, BlobName)],
        partial: Option<&str>,
        now: &impl Fn() -> UnixMs,
    ) -> Result<HeadMark, JobError> {
        Ok(self.list_and_sign_head(folder, record, expected, deleted, partial, now).await?.0)
    }

    /// Like [`Self::sign_head`], but also returns the listing.
    pub(super) async fn list_and_sign_head(
        &self,
        folder: &Folder,
        record: &BackupRecord,
        expected: &Head,
        deleted: &[(BlobKind, BlobName)],
        partial: Option<&str>,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(HeadMark, Listing), JobError> {
        // All radiators send statements to this vault, and their numbers must rise. The clock gives such a number,
        // unless a clock was ahead once; then the vault's refusal contains the last number.
        let mut number = next_number(record.head.as_ref().map(|mark| mark.number), now());
        let mut retries = 0;
        loop {
            let mut client = self.vault_client().await?;
            // In this order the listing has all that its files refer to, even if another radiator is adding some.
            let kinds = [BlobKind::Snapshots, BlobKind::Index, BlobKind::Data, BlobKind::Keys];
            let listing = client.listing_of(folder, &kinds).await?;
            let mut head = listing.head(now()).without(deleted);
            self.ensure_none_missing(expected.compare(&head))?;

            self.drop_incomplete(&mut client, folder, &mut head, (expected, record, partial)).await?;
            let hash = hash(&head)?;
            let signed = self.sign_statement(folder, number, StatementBody::Head(head), None)?;

            match client.send_head(folder, &signed).await {
                Ok(()) => return Ok((HeadMark { number, hash }, listing)),
                // Another radiator was faster and may have added something, so the listing is read again.
                Err(e @ VaultClientError::Refused { .. }) if retries < RETRIES_MAX => {
                    retries += 1;
                    number = next_number(e.last_accepted_number().or(Some(number)), now());
                }
                Err(e) => return Err(e.into()),
            }
        }
    }

    /// Removes snapshots that are not known to be complete from a new head. Somebody who has only the recovery kit and
    /// this head must not take an incomplete one for the newest.
    async fn drop_incomplete(
        &self,
        client: &mut VaultClient,
        folder: &Folder,
        head: &mut Head,
        (expected, record, partial): (&Head, &BackupRecord, Option<&str>),
    ) -> Result<(), JobError> {
        let has_id =
            |name: &BlobName, id: Option<&str>| id.is_some_and(|id| name.to_string().starts_with(id));
        let is_known =
            |name: &BlobName| expected.snapshots().contains(name) || has_id(name, record.snapshot.as_deref());
        if head.snapshots().iter().all(is_known) {
            return Ok(());
        }

        // Another radiator may have signed its own snapshots meanwhile, and so may this home before it was recovered.
        let signed = match client.head(folder, &self.kit.signer()?.public()).await {
            Ok(signed) => signed.map(|(_, head)| head),
            Err(VaultClientError::Forged(_)) => None,
            Err(e) => return Err(e.into()),
        };

        // Without an earlier head, or with one of a previous kit, there is nothing to compare with: all snapshots
        // count.
        let is_head_known = signed.is_some() || !expected.snapshots().is_empty();
        let signed = signed.unwrap_or_default();
        if let Some(names) = head.blobs.get_mut(&BlobKind::Snapshots) {
            names.retain(|name| {
                !has_id(name, partial)
                    && (!is_head_known || is_known(name) || signed.snapshots().contains(name))
            });
        }
        Ok(())
    }

    /// Sends the signed list of what may be deleted, with a number above that of the head.
    pub(super) async fn announce(
        &self,
        folder: &Folder,
        head: u64,
        blobs: Vec<(BlobKind, BlobName)>,
        scope: Option<DeletionScope>,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        let mut number = next_number(Some(head), now());
        let mut retries = 0;
        loop {
            let list =
                self.sign_statement(folder, number, StatementBody::Delete(blobs.clone()), scope.clone())?;
            match self.vault_client().await?.announce(&list).await {
                Ok(()) => return Ok(()),
                Err(e) if e.is_outdated_list() => return Err(JobError::InUse),
                Err(e) => match e.last_accepted_number() {
                    // Another statement was sent for another service meanwhile.
                    Some(last) if retries < RETRIES_MAX => {
                        retries += 1;
                        number = next_number(Some(last), now());
                    }
                    _ => return Err(e.into()),
                },
            }
        }
    }

    pub(super) fn sign_statement(
        &self,
        folder: &Folder,
        number: u64,
        says: StatementBody,
        scope: Option<DeletionScope>,
    ) -> Result<SignedStatement, JobError> {
        Ok(self.kit.signer()?.sign(&Statement {
            version: VERSION,
            home: self.home.clone(),
            vault: self.vault.clone(),
            generation: self.generation,
            number,
            folder: folder.as_str().to_owned(),
            says,
            scope,
        })?)
    }

    pub(crate) fn missing_error(&self, findings: Vec<Finding>) -> JobError {
        let vault = self.vault.clone();
        let subject = self.subject.clone();
        if self.is_place {
            for finding in &findings {
                tracing::warn!(%subject, place = %vault, "{finding}");
            }
            return JobError::LostAtPlace { vault, subject };
        }
        JobError::Lost { vault, subject, findings }
    }

    pub(crate) fn ensure_none_missing(&self, findings: Vec<Finding>) -> Result<(), JobError> {
        if findings.is_empty() { Ok(()) } else { Err(self.missing_error(findings)) }
    }
}

/// Returns the number of the next statement: the time, unless that is not above the last number.
pub(super) fn next_number(last: Option<u64>, now: UnixMs) -> u64 {
    last.map_or(0, |last| last.saturating_add(1)).max(now)
}

/// Whether this home may have sent that head: the last recorded one, or a later one that has this home's signature and
/// contains the last recorded snapshot. A later one exists if a radiator lost power, or another was faster, between
/// signing and recording.
fn is_ours(
    known: &HeadMark,
    number: u64,
    head: &Head,
    record: &BackupRecord,
) -> Result<bool, SignatureError> {
    if number == known.number {
        return Ok(hash(head)? == known.hash);
    }
    let holds =
        |last: &String| head.snapshots().iter().any(|name| name.to_string().starts_with(last.as_str()));
    Ok(record.snapshot.as_ref().is_none_or(holds))
}

fn hash(head: &Head) -> Result<String, SignatureError> {
    // Maps and sets are sorted, so equal heads have equal JSON.
    let text = serde_json::to_vec(head).map_err(|e| SignatureError::Unreadable(e.to_string()))?;
    Ok(blake3::hash(&text).to_hex().to_string())
}
