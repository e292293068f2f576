//! Filling, the only repair of a spread backup: each friend gets the files that it lacks or has damaged, computed from
//! those of the others. No progress is recorded, since the friends' listings show what is left to do.

use super::heads::CONFIG_MAX;
use super::holder::Holder;
use super::line::{Call, CallError};
use super::survey::{Survey, blobs_of};
use super::write::Content;
use super::{Blob, Spread, SpreadError};
use crate::vault::spread_format::PACKS_AT_ONCE;
use crate::vault::{BlobKind, Head};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use thermidor_model::backup::FailureEnds;
use thermidor_model::name::HomeName;

/// How long friends are filled before a backup gets its turn.
pub const FILL_SLICE: Duration = Duration::from_secs(600);
/// The order in which files are sent. A file comes after those that it refers to, so that each friend's folder is
/// consistent at any moment.
pub(super) const ORDER: [BlobKind; 4] =
    [BlobKind::Keys, BlobKind::Data, BlobKind::Index, BlobKind::Snapshots];

impl Spread {
    /// Fills the friends that answer, and finds those that can take a backup. Once sending has taken `slice`, no
    /// further file is begun, except for keys. Returns whether that limit has left something to do.
    pub(super) async fn fill(&self, slice: Duration) -> Result<bool, SpreadError> {
        let writable: Vec<&Holder> = self.members().filter(|holder| holder.is_writable()).collect();
        let prepared = join_all(writable.iter().map(|holder| self.prepare(holder))).await;
        let mut ready: Vec<&Holder> = writable
            .into_iter()
            .zip(prepared)
            .filter_map(|(holder, is_prepared)| is_prepared.then_some(holder))
            .collect();

        let mut survey = self.survey().await?;
        if self.read_doubted(&survey, Instant::now() + slice).await {
            survey = self.survey().await?;
        }
        self.blame_losses(&survey);

        let mut is_cut_short = false;
        if ready.iter().any(|holder| survey.lacking(holder).next().is_some()) {
            join_all(ready.iter().map(|holder| holder.check_for_more_damage(&survey))).await;
            is_cut_short = self.send_lacking(&ready, &survey, Instant::now() + slice).await;
            survey = self.survey().await?;
            ready.retain(|holder| holder.keeps_what_it_got(&survey));
            is_cut_short &= ready.iter().any(|holder| survey.lacking(holder).next().is_some());
        }

        let head = self.head();
        for holder in self.members() {
            holder.findings().is_in_step = false;
        }
        join_all(ready.into_iter().map(|holder| self.settle(holder, &survey, head.as_deref()))).await;
        Ok(is_cut_short)
    }

    /// Records whether a friend is in step: it has all existing files that the newest head, the signed list of files,
    /// names. Gives the friend that head if it lacks the head but has all of its files.
    async fn settle(&self, holder: &Holder, survey: &Survey, head: Option<&Head>) {
        let mut signed =
            head.into_iter().flat_map(blobs_of).filter(|blob| survey.whole.sizes.contains_key(blob));
        let is_in_step =
            signed.all(|blob| survey.has(holder, blob)) && survey.listed.contains_key(&holder.name);
        holder.findings().is_in_step = is_in_step;

        let is_behind = holder.findings().head != self.head_number();
        if let Some(head) = head
            && is_behind
            && survey.has_all(holder, head)
            && let Err(error) = holder.give_head(self.generation, head).await
        {
            holder.record_error(&error);
        }
    }

    /// Creates a friend's repository with the config, unless it has them. Returns whether it can take files.
    async fn prepare(&self, holder: &Holder) -> bool {
        let config = self.known.lock().config.clone();
        let post = |below: &str, content: Bytes| {
            holder.request(Call::post(holder.path(None, below), (content, Bytes::new())))
        };
        let require_person =
            |reason: &str| holder.findings().problem = Some((FailureEnds::ByAPerson, reason.into()));

        let created = match holder.request(Call::get(holder.path(None, "config"), CONFIG_MAX)).await {
            Ok(stored_config) if Some(&stored_config) == config.as_ref() => return true,
            Ok(_) | Err(CallError::TooLong) => {
                require_person(&format!(
                    "has a config in its folder {} that is not this backup's: ask its admin to delete that file",
                    self.folder
                ));
                return false;
            }
            Err(error) if error.is_not_found() => post("?create=true", Bytes::new()).await,
            Err(error) => Err(error),
        };

        let stored = match (created, config) {
            (Ok(_), Some(config)) => post("config", config).await,
            (created, _) => created,
        };
        stored.inspect_err(|error| holder.record_error(error)).is_ok()
    }

    /// Reads the signed files that count as lost only because of earlier errors, which may have passed. Returns whether
    /// any of them is intact after all.
    async fn read_doubted(&self, survey: &Survey, deadline: Instant) -> bool {
        let head = self.head();
        let mut has_intact = false;
        let is_doubted = |blob: &Blob| {
            let listing = survey.listed.values().filter(|listing| listing.sizes.contains_key(blob));
            let needed = if blob.0 == BlobKind::Data { self.needed() } else { 1 };
            !survey.whole.sizes.contains_key(blob) && listing.count() >= needed
        };
        let doubted: Vec<Blob> = head.as_deref().into_iter().flat_map(blobs_of).filter(is_doubted).collect();

        for blob in doubted {
            has_intact |= Instant::now() < deadline && self.read_content(blob).await.is_ok();
        }
        has_intact
    }

    async fn read_content(&self, blob: Blob) -> Result<Content, SpreadError> {
        match blob.0 {
            BlobKind::Data => self.read_pack(None, blob.1).await.map(Content::Pack),
            _ => self.read_file(None, blob).await.map(Content::Whole),
        }
    }

    /// Blames each friend that has the newest head but lacks one of its files. A friend gets a head only when it has
    /// all of them.
    fn blame_losses(&self, survey: &Survey) {
        let Some(head) = self.head() else { return };
        if self.known.lock().first_key.is_some() {
            return;
        }

        for holder in self.members().filter(|holder| survey.listed.contains_key(&holder.name)) {
            let listed = &survey.listed[&holder.name].sizes;
            let is_newest = holder.findings().head == self.head_number();
            if let Some(blob) = blobs_of(&head).find(|blob| is_newest && !listed.contains_key(blob)) {
                holder.blame_for(blob);
            }
        }
    }

    /// Sends the friends the files that they lack, kind by kind. Returns whether the deadline has left files unsent.
    async fn send_lacking(&self, to: &[&Holder], survey: &Survey, deadline: Instant) -> bool {
        // A friend that has missed a file gets none that may refer to it.
        let stopped = Mutex::new(BTreeSet::new());
        let is_missing = |blob: Blob| !survey.whole.sizes.contains_key(&blob);
        let waits_for_packs =
            !self.all_writable() && self.head().is_some_and(|head| blobs_of(&head).any(is_missing));

        for kind in ORDER {
            // Some packs can't be computed before a friend returns.
            if kind == BlobKind::Index && waits_for_packs {
                break;
            }

            let of_kind = to.iter().flat_map(|holder| survey.lacking(holder)).filter(|blob| blob.0 == kind);
            let blobs: BTreeSet<Blob> = of_kind.collect();
            let left_behind = Mutex::new(BTreeSet::new());
            let send = |blob| {
                let stopped = &stopped;
                let left_behind = &left_behind;
                async move {
                    if kind == BlobKind::Keys || Instant::now() < deadline {
                        self.send_one(to, survey, blob, stopped, left_behind).await;
                        return false;
                    }
                    true
                }
            };
            let skipped: Vec<bool> =
                stream::iter(blobs).map(send).buffer_unordered(PACKS_AT_ONCE).collect().await;
            if skipped.contains(&true) {
                return true;
            }
            stopped.lock().append(&mut left_behind.lock());
        }
        false
    }

    /// Sends one file to the friends that lack it. Those in `stopped` get no more files. Those in `left_behind` get the
    /// other files of this kind, but none of the next.
    async fn send_one(
        &self,
        to: &[&Holder],
        survey: &Survey,
        blob: Blob,
        stopped: &Mutex<BTreeSet<HomeName>>,
        left_behind: &Mutex<BTreeSet<HomeName>>,
    ) {
        let lacks = |holder: &&Holder| !survey.has(holder, blob) && !stopped.lock().contains(&holder.name);
        let lacking: Vec<&Holder> = to.iter().copied().filter(lacks).collect();
        if lacking.is_empty() {
            return;
        }

        let content = match self.read_content(blob).await {
            Ok(content) => content,
            Err(error) => {
                tracing::warn!(folder = %self.folder, "can't fill a friend: {error}");
                if !matches!(error, SpreadError::Lost(_)) {
                    left_behind.lock().extend(lacking.iter().map(|holder| holder.name.clone()));
                }
                return;
            }
        };

        let sent = join_all(lacking.iter().map(|holder| content.send(holder, blob))).await;
        for (holder, sent) in lacking.iter().zip(sent) {
            match sent {
                Ok(()) => holder.findings().filled.push(blob),
                Err(error) => {
                    holder.record_error(&error);
                    stopped.lock().insert(holder.name.clone());
                }
            }
        }
    }
}

impl Holder {
    /// Whether the friend lists the files that it has acknowledged. Otherwise filling it would never end.
    fn keeps_what_it_got(&self, survey: &Survey) -> bool {
        let filled = std::mem::take(&mut self.findings().filled);
        let Some(listed) = survey.listed.get(&self.name) else { return true };
        let is_dropped =
            |blob: &Blob| survey.whole.sizes.contains_key(blob) && !listed.sizes.contains_key(blob);
        if !filled.iter().any(is_dropped) {
            return true;
        }

        let what = "acknowledges files and does not keep them";
        self.blame(what.into());
        let reason = format!("{what}. Put another friend in its place in `spread:`");
        self.findings().problem = Some((FailureEnds::ByAPerson, reason));
        false
    }

    /// A disk that has damaged one file may have damaged more, so the vault is asked to check them all.
    async fn check_for_more_damage(&self, survey: &Survey) {
        let is_checked = self.findings().is_checked;
        if is_checked || self.findings().damaged.is_empty() {
            return;
        }

        let checked = self.with_client(|mut client| async move {
            for &(kind, name) in survey.whole.sizes.keys() {
                if kind != BlobKind::Locks
                    && survey.has(self, (kind, name))
                    && !client.verify_blob(&self.folder, kind, name).await?
                {
                    self.blame_for((kind, name));
                }
            }
            Ok(())
        });
        match checked.await {
            Ok(()) => self.findings().is_checked = true,
            Err(error) => self.record_error(&error),
        }
    }
}
