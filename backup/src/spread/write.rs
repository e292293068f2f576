//! Stores restic's files. A file is acknowledged when each friend has it or is left out for the rest of the task. So
//! no friend gets an index before its packs, or a snapshot before its index.

use super::holder::Holder;
use super::line::{Call, CallError};
use super::share::Pack;
use super::{Blob, Spread, SpreadError, run_blocking};
use crate::vault::{BlobKind, BlobName};
use bytes::Bytes;
use futures::future::join_all;
use hyper::StatusCode;

/// A file as the home has it, checked against its name.
pub(super) enum Content {
    Whole(Bytes),
    Pack(Pack),
}

impl Content {
    /// Sends a friend the file, or its share of it.
    pub async fn send(&self, to: &Holder, blob: Blob) -> Result<(), CallError> {
        let parts = match self {
            Self::Whole(content) => (content.clone(), Bytes::new()),
            Self::Pack(pack) => {
                let pack = pack.clone();
                let number = to.record.number;
                run_blocking(move || pack.share(number))
                    .await
                    .map_err(|e| CallError::Silent(e.to_string()))?
            }
        };
        to.store(blob, parts).await
    }
}

impl Spread {
    fn writers(&self) -> Vec<&Holder> {
        self.members().filter(|holder| holder.takes_new_files()).collect()
    }

    pub(super) fn ensure_quorum(&self) -> Result<(), SpreadError> {
        self.ensure_writers("a backup", self.quorum())
    }

    pub(super) fn ensure_writers(&self, what: &str, count: usize) -> Result<(), SpreadError> {
        if self.writers().len() < count { Err(self.too_few(what, count)) } else { Ok(()) }
    }

    pub(super) async fn store(&self, blob @ (kind, name): Blob, content: Vec<u8>) -> Result<(), SpreadError> {
        let needed = self.record.needed;
        let checked = run_blocking(move || match kind {
            BlobKind::Data => Pack::new(name, content, needed).map(Content::Pack),
            _ => (BlobName::of(&content) == name).then(|| Content::Whole(content.into())),
        });
        let content =
            checked.await?.ok_or_else(|| SpreadError::bad_request("the content does not match its name"))?;

        {
            let mut known = self.known.lock();
            match &content {
                Content::Pack(pack) => {
                    known.pack_lengths.insert(name, pack.cut.length);
                }
                Content::Whole(key) if kind == BlobKind::Keys && known.config.is_none() => {
                    known.first_key = Some(key.clone());
                    return Ok(());
                }
                Content::Whole(_) => {}
            }
        }

        // A lock only has to be seen, and a backup that can still be read must be able to take a new kit's key.
        let count =
            if matches!(kind, BlobKind::Locks | BlobKind::Keys) { self.needed() } else { self.quorum() };
        self.at_enough(self.writers(), count, |holder| content.send(holder, blob)).await
    }

    /// Removes a lock at the friends. A lock that remains at a few of them is not seen, and their vaults remove it.
    pub(super) async fn unlock(&self, lock: BlobName) {
        let remove = |holder| async move {
            match Holder::request(holder, Call::delete(holder.blob_path(None, (BlobKind::Locks, lock)))).await
            {
                Err(error) if !error.is_not_found() => holder.record_error(&error),
                _ => {}
            }
        };
        join_all(self.members().filter(|holder| holder.is_writable()).map(remove)).await;
    }

    /// Runs `work` at several friends, of which `count` must succeed. If they do, those that failed are left out of
    /// the task. Otherwise nobody is, since nothing was acknowledged, and the same friends may still have to delete
    /// what fills their quotas.
    pub(super) async fn at_enough<'a, Work: Future<Output = Result<(), CallError>>>(
        &'a self,
        holders: Vec<&'a Holder>,
        count: usize,
        work: impl Fn(&'a Holder) -> Work,
    ) -> Result<(), SpreadError> {
        let targets = if holders.len() < count { Vec::new() } else { holders };
        let results = join_all(targets.iter().copied().map(work)).await;

        let failed: Vec<_> = targets
            .iter()
            .zip(results)
            .filter_map(|(holder, result)| Some((holder, result.err()?)))
            .collect();
        for (holder, error) in &failed {
            holder.record_error(error);
        }
        if targets.len() - failed.len() >= count {
            for (holder, _) in &failed {
                holder.findings().is_left_out = true;
            }
            return Ok(());
        }

        let error = self.too_few("a backup", count);
        // restic stops by itself at these statuses, and a job makes room after the first of them.
        let final_statuses = [StatusCode::INSUFFICIENT_STORAGE, StatusCode::SERVICE_UNAVAILABLE];
        let was_returned = |status: &StatusCode| {
            failed.iter().any(|(_, error)| matches!(error, CallError::Refused(theirs, _) if theirs == status))
        };
        if let Some(status) = final_statuses.into_iter().find(was_returned) {
            return Err(SpreadError::Refused(status, error.to_string()));
        }
        self.shortage.send_replace(Some(error.to_string()));
        Err(error)
    }
}
