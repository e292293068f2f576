//! The signed heads of a spread backup. Each friend that has all of a head's files gets it, signed for its own vault,
//! and the newest one that any friend shows is the head of the whole.

use super::holder::{Holder, HolderAccess};
use super::line::{Call, CallError};
use super::{Spread, SpreadError, most_common};
use crate::recovery_kit::Kit;
use crate::vault::{
    BlobKind, BlobName, Folder, Head, SignedStatement, SpreadHead, Statement, StatementBody, StatementError,
    VERSION, VaultClientError,
};
use futures::future::join_all;
use hyper::StatusCode;
use std::sync::Arc;
use thermidor_model::name::HomeName;

/// The longest config that is read, in bytes. A config has a few hundred.
pub(super) const CONFIG_MAX: u64 = 4096;

fn number_of(head: &Head) -> Option<u64> {
    head.spread.as_ref().map(|spread| spread.number)
}

impl Holder {
    /// Reads the friend's head. Returns `None` unless it is signed with `kit`.
    async fn read_head(&self, kit: &Kit) -> Result<Option<Head>, CallError> {
        self.with_client(|mut client| async move {
            let key = kit.signer().map_err(VaultClientError::Forged)?.public();
            match client.head(&self.folder, &key).await {
                Err(VaultClientError::Forged(_) | VaultClientError::Misplaced) => Ok(None),
                head => Ok(head?.map(|(_, head)| head)),
            }
        })
        .await
    }

    pub async fn give_head(&self, generation: u64, head: &Head) -> Result<(), CallError> {
        self.send_statement(generation, StatementBody::Head(head.clone()), None).await?;
        self.findings().head = number_of(head);
        Ok(())
    }
}

/// If a friend's head is signed with the kit `before`, signs it again with the kit that the friend has confirmed since.
pub async fn sign_again(
    friend: &HomeName,
    access: HolderAccess,
    folder: Folder,
    before: &Kit,
    generation: u64,
) -> anyhow::Result<()> {
    let holder = Holder::new(friend.clone(), Default::default(), access, folder);
    let signed = async {
        let Some(head) = holder.read_head(before).await? else { return Ok(()) };
        holder.give_head(generation, &head).await
    };
    signed.await.map_err(|error: CallError| anyhow::anyhow!("{friend} {error}"))
}

impl Spread {
    pub(super) fn head(&self) -> Option<Arc<Head>> {
        self.known.lock().head.clone()
    }

    pub(super) fn head_number(&self) -> Option<u64> {
        number_of(&*self.head()?)
    }

    /// Finds the newest head, and the friends that show an older one than they were given.
    pub(super) async fn read_heads(&self) {
        let read = |holder| async move {
            let head = match Holder::read_head(holder, &holder.access.kit).await {
                // A friend may have kept the head of a backup that was deleted.
                Ok(head) => head.filter(|head| number_of(head) > self.record.void_head),
                Err(error) => return holder.record_error(&error),
            };

            let number = head.as_ref().and_then(number_of);
            holder.findings().head = number;
            if number < holder.record.head {
                holder.blame("shows an older state than it was given".into());
            }
            if let Some(head) = head
                && number > self.head_number()
            {
                self.adopt(head);
            }
        };
        join_all(self.holders.iter().map(read)).await;

        if self.head().is_none() {
            // A repository of another kit, or one whose backups were all deleted, must not be created again.
            let configs = self
                .members()
                .map(|holder| holder.request(Call::get(holder.path(None, "config"), CONFIG_MAX)));
            let common = most_common(join_all(configs).await.into_iter().flatten());
            self.known.lock().config =
                common.filter(|(_, count)| *count >= self.needed()).map(|(config, _)| config);
        }
    }

    fn adopt(&self, head: Head) {
        let mut known = self.known.lock();
        if let Some(spread) = &head.spread {
            let packs = head.names(BlobKind::Data).iter().copied();
            known.pack_lengths.extend(packs.zip(spread.pack_lengths.iter().copied()));
            known.config = Some(spread.config.clone().into());
            known.first_key = spread.first_key.clone().map(Into::into);
        }
        known.head = Some(Arc::new(head));
    }

    /// The newest head, as a job has signed it.
    pub(super) fn signed_head(&self) -> Result<SignedStatement, SpreadError> {
        let head = self.head().ok_or_else(SpreadError::not_found)?;
        let statement = Statement {
            version: VERSION,
            home: self.home.clone(),
            vault: HomeName::spread(),
            generation: self.generation,
            number: number_of(&head).unwrap_or_default(),
            folder: self.folder.to_string(),
            says: StatementBody::Head(Head { spread: None, ..Head::clone(&head) }),
            scope: None,
        };
        self.kit.signer().and_then(|key| key.sign(&statement)).map_err(SpreadError::bad_request)
    }

    /// Passes a job's head on to the friends that have all of its files.
    pub(super) async fn accept_head(&self, number: u64, mut head: Head) -> Result<(), SpreadError> {
        if let Some(last) = self.head_number().max(self.record.void_head).filter(|last| *last >= number) {
            let stale = StatementError::Stale { given: number, last };
            return Err(SpreadError::Refused(StatusCode::CONFLICT, stale.to_string()));
        }

        let survey = self.survey().await?;
        let mut pack_lengths = Vec::new();
        for pack in head.names(BlobKind::Data) {
            pack_lengths.push(self.cut_of(None, *pack).await?.length);
        }
        let config = self.known.lock().config.clone().ok_or_else(SpreadError::not_found)?.to_vec();
        head.spread = Some(SpreadHead { number, pack_lengths, config, first_key: None });

        let complete =
            self.members().filter(|holder| holder.takes_new_files() && survey.has_all(holder, &head));
        self.give_head(complete.collect(), head).await
    }

    /// Creates the repository by signing its first head, which has config and key. The files follow by filling. So a
    /// creation that is interrupted leaves no key or config that would disturb the next.
    pub(super) async fn create_repository(&self, config: Vec<u8>) -> Result<(), SpreadError> {
        let key = self
            .known
            .lock()
            .first_key
            .clone()
            .ok_or_else(|| SpreadError::bad_request("the key must come first"))?;

        let number = thermidor_host::clock::unix_ms().max(self.record.void_head.map_or(0, |void| void + 1));
        let mut head = Head::of(number, [(BlobKind::Keys, BlobName::of(&key))]);
        head.spread =
            Some(SpreadHead { number, pack_lengths: Vec::new(), config, first_key: Some(key.to_vec()) });

        self.give_head(self.members().filter(|holder| holder.takes_new_files()).collect(), head).await?;
        self.fill(super::FILL_SLICE).await.map(drop)
    }

    async fn give_head(&self, to: Vec<&Holder>, head: Head) -> Result<(), SpreadError> {
        let given =
            self.at_enough(to, self.quorum(), |holder| holder.give_head(self.generation, &head)).await;
        // The head is adopted also after a failure, because a friend that has got it will show it.
        if self.members().any(|holder| holder.findings().head == number_of(&head)) {
            self.adopt(head);
        }
        given
    }
}
