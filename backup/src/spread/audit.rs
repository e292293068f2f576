//! Asks each friend whether it still has its shares: by retention challenges, or by having its vault check a file.

use super::holder::Holder;
use super::survey::is_in;
use super::{Blob, Spread};
use crate::vault::challenge_store::ChallengeStore;
use crate::vault::{BlobKind, Outcome};
use futures::future::join_all;
use std::io;

/// The share of the pack that an unchanged backup adds has fewer bytes than this.
const TINY_SHARE_BYTES: u64 = 4 << 10;

impl Spread {
    /// Sends each friend some challenges. Returns how many were sent, and how many of them were answered rightly.
    pub(super) async fn challenge(&self) -> (u64, u64) {
        let answering = self.members().filter(|holder| !holder.findings().is_silent);
        let outcomes: Vec<bool> = join_all(answering.map(|holder| self.challenge_one(holder))).await.concat();
        let kept = outcomes.iter().filter(|is_kept| **is_kept).count();
        (outcomes.len() as u64, kept as u64)
    }

    /// Sends one friend some challenges. Returns for each response whether it was right.
    async fn challenge_one(&self, holder: &Holder) -> Vec<bool> {
        let taken = self.change_challenges(holder, |store| store.take(&mut rand::rng())).unwrap_or_default();
        let mut outcomes = Vec::new();
        let has_challenges = !taken.is_empty();

        let recorded = &mut outcomes;
        let sent = holder.with_client(|mut client| async move {
            for challenge in &taken {
                let outcome = client.challenge(&holder.folder, challenge).await?;
                if let Outcome::Wrong(name) | Outcome::Unanswered(name, _) = outcome {
                    holder.blame_for((BlobKind::Data, name));
                }
                recorded.push(outcome == Outcome::Kept);
            }
            Ok(())
        });

        if let Err(error) = sent.await {
            holder.record_error(&error);
            holder.findings().evades_challenges |= has_challenges;
            // A single failure may be a broken line. The friend is blamed once for each period of failures.
            let is_blamed = |since| holder.record.fault.as_ref().is_some_and(|(at, _)| *at >= since);
            if has_challenges && holder.record.unanswered_since.is_some_and(|since| !is_blamed(since)) {
                holder.blame("answers other requests, but no spot checks about its shares".into());
            }
        } else if outcomes.contains(&true) {
            holder.findings().evades_challenges = false;
        }
        outcomes
    }

    /// Adds the challenges that this task has drawn to a friend's store, drops those about deleted packs, and applies
    /// `change`. Returns only once the store is durable, so that no challenge is sent twice. Returns `None` if the
    /// store can't be used.
    pub(super) fn change_challenges<T>(
        &self,
        holder: &Holder,
        change: impl FnOnce(&mut ChallengeStore) -> T,
    ) -> Option<T> {
        let path = &holder.access.challenges;
        let head = self.head()?;
        let update = || -> io::Result<T> {
            let mut store = ChallengeStore::read(path)?;
            store.reconcile(self.head_number().unwrap_or_default(), &head);

            let mut drawn = std::mem::take(&mut holder.findings().challenges);
            // The challenges of unchanged backups would crowd out those about the files' data.
            if !store.is_empty()
                && drawn.iter().all(|drawn_challenge| {
                    drawn_challenge.question.offset + drawn_challenge.question.length < TINY_SHARE_BYTES
                })
            {
                drawn.clear();
            }
            for challenge in drawn {
                if is_in(Some(&head), (BlobKind::Data, challenge.question.name)) {
                    store.add(challenge, &mut rand::rng());
                }
            }

            let result = change(&mut store);
            store.write(path)?;
            Ok(result)
        };

        let failed = |error: &io::Error| {
            tracing::warn!(path = %path.display(), %error, "can't store the retention challenges");
        };
        update().inspect_err(failed).ok()
    }

    /// Whether enough friends have a file intact, according to their vaults. A friend that is away counts as having it.
    pub(super) async fn verify(&self, blob @ (kind, name): Blob) -> bool {
        let check = |holder| async move {
            let verified = Holder::with_client(holder, |mut client| async move {
                client.verify_blob(&holder.folder, kind, name).await
            });
            let is_damaged = matches!(verified.await, Ok(false));
            if is_damaged && holder.takes_new_files() {
                holder.blame_for(blob);
            }
            !is_damaged && !holder.has_damaged(blob)
        };

        let verdicts = join_all(self.members().map(check)).await;
        let intact = verdicts.into_iter().filter(|is_intact| *is_intact).count();
        let needed = if kind == BlobKind::Data { self.needed() } else { 1 };
        intact + self.unreached.len() >= needed
    }
}
