//! Passes a job's deletion list on, if all friends answer: the snapshots at all of them, then the indexes at all, then
//! the packs. So at no moment does any friend have a file that refers to one which another has deleted.

use super::holder::Holder;
use super::line::CallError;
use super::share::HEADER_BYTES;
use super::survey::{Survey, is_in};
use super::{Blob, Spread, SpreadError};
use crate::vault::{BlobKind, Capacity, DeletionScope, Listing, StatementBody, StatementError};
use futures::future::join_all;
use hyper::StatusCode;
use std::collections::BTreeSet;

const DELETION_ORDER: [BlobKind; 4] = [BlobKind::Keys, BlobKind::Snapshots, BlobKind::Index, BlobKind::Data];

impl Holder {
    async fn capacity(&self) -> Result<Capacity, CallError> {
        self.with_client(|mut client| async move { client.capacity().await }).await
    }
}

impl Spread {
    /// The space of the spread backup in bytes of packs, which is set by the friends that have least.
    pub(super) async fn capacity(&self) -> Result<Capacity, SpreadError> {
        let survey = self.survey().await?;
        let answering: Vec<&Holder> = self.members().filter(|holder| holder.is_writable()).collect();
        let responses = join_all(answering.iter().map(|holder| holder.capacity())).await;
        let mut capacities: Vec<Capacity> = Vec::new();
        for (holder, response) in answering.iter().zip(responses) {
            match response {
                Ok(capacity) => capacities.push(capacity),
                Err(error) => holder.record_error(&error),
            }
        }

        // A list takes a share of each pack from a friend, but headers and all other files in full.
        let is_everyone = self.all_writable() && capacities.len() == answering.len();
        let uncut_size = |(blob, size): (&Blob, &u64)| {
            if blob.0 == BlobKind::Data { HEADER_BYTES as u64 + 1 } else { *size }
        };
        let uncut: u64 = survey.whole.sizes.iter().map(uncut_size).sum();
        let factor = self.needed() as u64;
        let deletable = match capacities.iter().map(|capacity| capacity.deletable).min() {
            Some(least) if is_everyone => least.max(least.saturating_sub(uncut).saturating_mul(factor)),
            _ => 0,
        };

        // A backup needs room at a quorum of friends, so the last of the roomiest quorum sets the limit.
        capacities.sort_by_key(|capacity| std::cmp::Reverse(capacity.room()));
        let limiting =
            capacities.get(self.quorum() - 1).ok_or_else(|| self.too_few("a backup", self.quorum()))?;
        Ok(Capacity {
            quota: limiting.quota.saturating_mul(factor),
            used: limiting.used.saturating_mul(factor),
            free: limiting.free.saturating_mul(factor),
            deletable,
            ..*limiting
        })
    }

    pub(super) async fn delete(
        &self,
        named: Vec<Blob>,
        scope: Option<DeletionScope>,
    ) -> Result<(), SpreadError> {
        let mut survey = self.survey().await?;
        if !self.all_writable() || self.members().any(|holder| !survey.listed.contains_key(&holder.name)) {
            return Err(self.too_few("deleting", self.record.present_holders().count()));
        }
        if scope.is_some_and(|scope| scope.listing != survey.whole.fingerprint()) {
            return Err(SpreadError::Refused(
                StatusCode::PRECONDITION_FAILED,
                StatementError::Changed.to_string(),
            ));
        }

        let named: BTreeSet<Blob> = named.into_iter().collect();
        for kind in DELETION_ORDER {
            let lists: Vec<_> = self
                .members()
                .map(|holder| (holder, self.blobs_to_delete(&survey, holder, &named, kind)))
                .collect();
            let announcements = lists
                .iter()
                .map(|(holder, blobs)| self.announce(holder, &survey.listed[&holder.name], blobs, &named));
            let responses = join_all(announcements).await;

            // The next list is bound to what each friend has left.
            for ((holder, _), response) in lists.into_iter().zip(responses) {
                let deleted = response.map_err(|error| refusal(holder, &error))?;
                if let Some(listing) = survey.listed.get_mut(&holder.name) {
                    for blob in &deleted {
                        listing.sizes.remove(blob);
                    }
                }
            }
        }
        Ok(())
    }

    /// A friend's files of one kind that are named, and then those that an interrupted task has left at too few friends
    /// to exist. Such leftovers go only with a prune, whose list is bound to a repository without locks.
    fn blobs_to_delete(
        &self,
        survey: &Survey,
        holder: &Holder,
        named: &BTreeSet<Blob>,
        kind: BlobKind,
    ) -> Vec<Blob> {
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

    /// Sends a friend a deletion list, and returns what was in it. Leftover packs wait for a later list if the vault
    /// accepts no more.
    async fn announce(
        &self,
        holder: &Holder,
        listing: &Listing,
        blobs: &[Blob],
        named: &BTreeSet<Blob>,
    ) -> Result<Vec<Blob>, CallError> {
        let mut blobs = blobs.to_vec();
        if blobs.iter().any(|blob| blob.0 == BlobKind::Data && !named.contains(blob)) {
            let accepted = listing.first_part(&blobs, holder.capacity().await?.deletable);
            let accepted: BTreeSet<Blob> = accepted.into_iter().collect();
            blobs.retain(|blob| named.contains(blob) || accepted.contains(blob));
        }

        if blobs.is_empty() {
            return Ok(blobs);
        }

        // A friend that is not filled yet may have none but expired snapshots.
        let abandons =
            blobs[0].0 == BlobKind::Snapshots && blobs.len() == listing.names(BlobKind::Snapshots).count();
        let scope = DeletionScope { listing: listing.fingerprint(), abandons };
        holder.send_statement(self.generation, StatementBody::Delete(blobs.clone()), Some(scope)).await?;
        Ok(blobs)
    }
}

/// The error for a job when a friend has not accepted a deletion list.
fn refusal(holder: &Holder, error: &CallError) -> SpreadError {
    let status = match error {
        CallError::Refused(StatusCode::PRECONDITION_FAILED, _) => StatusCode::PRECONDITION_FAILED,
        _ => StatusCode::BAD_GATEWAY,
    };
    SpreadError::Refused(status, format!("{} {error}", holder.name))
}
