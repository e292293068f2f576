//! Passes a job's deletion list on, if all friends answer: the snapshots at all of them, then the indexes at all, then the
//! packs. So at no moment does any friend have a file that refers to one which another has deleted.

use super::holder::Holder;
use super::line::CallError;
use super::share::HEADER;
use super::survey::{Survey, is_in};
use super::{Blob, Spread, SpreadError};
use crate::vault::{BlobKind, Capacity, DeletionScope, Listing, StatementBody, StatementError};
use futures::future::join_all;
use hyper::StatusCode;
use std::collections::BTreeSet;

const ORDER: [BlobKind; 4] = [BlobKind::Keys, BlobKind::Snapshots, BlobKind::Index, BlobKind::Data];

impl Holder {
    async fn capacity(&self) -> Result<Capacity, CallError> {
        self.visit(|mut client| async move { client.capacity().await }).await
    }
}

impl Spread {
    /// The space of the whole in bytes of packs, which is set by the friends that have least.
    pub(super) async fn capacity(&self) -> Result<Capacity, SpreadError> {
        let survey = self.survey().await?;
        let answering: Vec<&Holder> = self.members().filter(|holder| holder.is_writable()).collect();
        let mut all: Vec<Capacity> = Vec::new();
        for (holder, capacity) in
            answering.iter().zip(join_all(answering.iter().map(|holder| holder.capacity())).await)
        {
            all.extend(capacity.inspect_err(|error| holder.note(error)));
        }
        let is_everyone = self.all_answer() && all.len() == answering.len();
        let least = all.iter().map(|there| there.deletable).min().filter(|_| is_everyone);
        // A list takes a share of each pack from a friend, but headers and all other files in full.
        let uncut =
            |(blob, size): (&Blob, &u64)| if blob.0 == BlobKind::Data { HEADER as u64 + 1 } else { *size };
        let uncut: u64 = survey.whole.sizes.iter().map(uncut).sum();
        let times = self.needed() as u64;
        let deletable = least.map_or(0, |least| least.max(least.saturating_sub(uncut).saturating_mul(times)));
        all.sort_by_key(|there| std::cmp::Reverse(there.room()));
        let there = all.get(self.quorum() - 1).ok_or_else(|| self.too_few("a backup", self.quorum()))?;
        let [quota, used, free] =
            [there.quota, there.used, there.free].map(|bytes| bytes.saturating_mul(times));
        Ok(Capacity { quota, used, free, deletable, ..*there })
    }

    pub(super) async fn delete(
        &self,
        named: Vec<Blob>,
        scope: Option<DeletionScope>,
    ) -> Result<(), SpreadError> {
        let mut survey = self.survey().await?;
        if !self.all_answer() || self.members().any(|holder| !survey.listed.contains_key(&holder.name)) {
            return Err(self.too_few("deleting", self.record.present_holders().count()));
        }
        if scope.is_some_and(|scope| scope.listing != survey.whole.fingerprint()) {
            return Err(SpreadError::Refused(
                StatusCode::PRECONDITION_FAILED,
                StatementError::Changed.to_string(),
            ));
        }
        let named: BTreeSet<Blob> = named.into_iter().collect();
        for kind in ORDER {
            let lists: Vec<_> =
                self.members().map(|holder| (holder, self.going(&survey, holder, &named, kind))).collect();
            let sent =
                join_all(lists.iter().map(|(holder, going)| {
                    self.announce(holder, &survey.listed[&holder.name], going, &named)
                }))
                .await;
            for ((holder, _), sent) in lists.into_iter().zip(sent) {
                let refused = |error: CallError| {
                    let status = match error {
                        CallError::Refused(StatusCode::PRECONDITION_FAILED, _) => {
                            StatusCode::PRECONDITION_FAILED
                        }
                        _ => StatusCode::BAD_GATEWAY,
                    };
                    SpreadError::Refused(status, format!("{} {error}", holder.name))
                };
                let gone = sent.map_err(refused)?;
                if let Some(listing) = survey.listed.get_mut(&holder.name) {
                    gone.iter().for_each(|blob| _ = listing.sizes.remove(blob));
                }
            }
        }
        Ok(())
    }

    /// A friend's files of one kind that are named, and then those that an interrupted task has left at too few friends
    /// to exist. Such leftovers go only with a prune, whose list is bound to a repository without locks.
    fn going(&self, survey: &Survey, holder: &Holder, named: &BTreeSet<Blob>, kind: BlobKind) -> Vec<Blob> {
        let head = self.head();
        let is_prune = head.is_some() && named.iter().any(|blob| blob.0 != BlobKind::Keys);
        let is_left_over = |blob: &Blob| {
            is_prune && !survey.whole.sizes.contains_key(blob) && !is_in(head.as_deref(), *blob)
        };
        let listed = || survey.listed[&holder.name].names(kind).map(move |name| (kind, name));
        listed()
            .filter(|blob| named.contains(blob))
            .chain(listed().filter(|blob| !named.contains(blob) && is_left_over(blob)))
            .collect()
    }

    /// Returns what was announced: leftover packs wait for a later list if the vault accepts no more.
    async fn announce(
        &self,
        holder: &Holder,
        listing: &Listing,
        going: &[Blob],
        named: &BTreeSet<Blob>,
    ) -> Result<Vec<Blob>, CallError> {
        let mut going = going.to_vec();
        if going.iter().any(|blob| blob.0 == BlobKind::Data && !named.contains(blob)) {
            let accepted = listing.first_part(&going, holder.capacity().await?.deletable);
            let accepted: BTreeSet<Blob> = accepted.into_iter().collect();
            going.retain(|blob| named.contains(blob) || accepted.contains(blob));
        }
        if going.is_empty() {
            return Ok(going);
        }
        // A friend that is not filled yet may have none but expired snapshots.
        let abandons =
            going[0].0 == BlobKind::Snapshots && going.len() == listing.names(BlobKind::Snapshots).count();
        let scope = DeletionScope { listing: listing.fingerprint(), abandons };
        holder.state(self.generation, StatementBody::Delete(going.clone()), Some(scope)).await?;
        Ok(going)
    }
}
