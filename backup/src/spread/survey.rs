//! Lists the friends' files and decides which of them exist. A file exists if as many friends list it as a pack needs,
//! or if the signed head has it and it can be read. So one friend can neither plant a file nor hide one.

use super::holder::Holder;
use super::share::Cut;
use super::{Blob, Spread, SpreadError, most_common};
use crate::vault::{BlobKind, BlobName, Head, Listing};
use futures::future::join_all;
use futures::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::name::HomeName;

/// The order in which the kinds are listed. The locks come first, so a backup that ends meanwhile shows by its lock or
/// by its snapshot. A file is listed before the files that it refers to.
const KINDS: [BlobKind; 5] =
    [BlobKind::Locks, BlobKind::Snapshots, BlobKind::Index, BlobKind::Data, BlobKind::Keys];

/// How many packs' headers are read at the same time.
const HEADERS_AT_ONCE: usize = 8;
/// The longest list that is read, in names.
const NAMES_MAX: u64 = 1 << 19;

/// How many names of a kind a friend may list, so that it can't use up the home's memory: twice the signed names,
/// plus what a backup of terabytes adds.
fn names_max(head: Option<&Head>, kind: BlobKind) -> u64 {
    let signed = head.map_or(0, |head| head.names(kind).len() as u64);
    let further = match kind {
        BlobKind::Data if signed == 0 => NAMES_MAX,
        BlobKind::Data => 200_000,
        BlobKind::Index => 30_000,
        BlobKind::Keys => 500,
        _ => 10_000,
    };
    (2 * signed + further).min(NAMES_MAX)
}

#[derive(Default)]
pub(super) struct Survey {
    /// What each friend that answered has listed.
    pub listed: BTreeMap<HomeName, Listing>,
    /// The files that exist, with the sizes that restic sees.
    pub whole: Listing,
}

impl Survey {
    pub fn has(&self, holder: &Holder, blob: Blob) -> bool {
        let is_listed =
            self.listed.get(&holder.name).is_some_and(|listing| listing.sizes.contains_key(&blob));
        is_listed && !holder.has_damaged(blob)
    }

    pub fn has_all(&self, holder: &Holder, head: &Head) -> bool {
        self.listed.contains_key(&holder.name) && blobs_of(head).all(|blob| self.has(holder, blob))
    }

    /// The existing files that a friend lacks.
    pub fn lacking(&self, holder: &Holder) -> impl Iterator<Item = Blob> {
        self.whole
            .sizes
            .keys()
            .copied()
            .filter(move |blob| blob.0 != BlobKind::Locks && !self.has(holder, *blob))
    }
}

pub(super) fn blobs_of(head: &Head) -> impl Iterator<Item = Blob> {
    head.blobs.iter().flat_map(|(kind, names)| names.iter().map(|name| (*kind, *name)))
}

pub(super) fn is_in(head: Option<&Head>, (kind, name): Blob) -> bool {
    head.is_some_and(|head| head.names(kind).contains(&name))
}

impl Spread {
    /// Surveys all files as they are now.
    pub(super) async fn survey(&self) -> Result<Survey, SpreadError> {
        self.survey_of(None, &KINDS).await
    }

    pub(super) async fn survey_of(
        &self,
        as_of: Option<u64>,
        kinds: &[BlobKind],
    ) -> Result<Survey, SpreadError> {
        let mut survey = Survey { listed: self.listings(as_of, kinds).await?, ..Survey::default() };
        let head = self.head();

        let all: BTreeSet<Blob> =
            survey.listed.values().flat_map(|listing| listing.sizes.keys().copied()).collect();
        let existing = all.into_iter().filter(|blob| self.exists(&survey, head.as_deref(), *blob));
        let existing: Vec<_> = existing.collect();
        let reads = stream::iter(existing).map(|blob| self.with_size(&survey, as_of, blob));
        let sizes: Vec<_> = reads.buffer_unordered(HEADERS_AT_ONCE).collect().await;

        for sized in sizes {
            match sized {
                Ok((blob, size)) if self.exists(&survey, head.as_deref(), blob) => {
                    survey.whole.sizes.insert(blob, size);
                }
                Ok(_) | Err(SpreadError::Lost(_)) => {}
                Err(error) => return Err(error),
            }
        }

        // The repository's first key comes with the first head, so it exists even if no friend lists it.
        if let Some(key) = &self.known.lock().first_key
            && head.is_some()
            && kinds.contains(&BlobKind::Keys)
        {
            survey.whole.sizes.insert((BlobKind::Keys, BlobName::of(key)), key.len() as u64);
        }
        Ok(survey)
    }

    /// Returns the listing of each friend that responds. A silent friend is waited for again only if it is needed.
    async fn listings(
        &self,
        as_of: Option<u64>,
        kinds: &[BlobKind],
    ) -> Result<BTreeMap<HomeName, Listing>, SpreadError> {
        let list = |holder| async move {
            let mut listing = Listing::default();
            for &kind in kinds {
                let limit = names_max(self.head().as_deref(), kind);
                // The holder has recorded the reason of a failure.
                let listed = Holder::list(holder, as_of, kind, limit).await.ok()?;
                listing.sizes.extend(listed.into_iter().map(|(name, size)| ((kind, name), size)));
            }
            Some((holder.name.clone(), listing))
        };

        let (silent, others): (Vec<_>, Vec<_>) =
            self.holders.iter().partition(|holder| holder.findings().is_silent);

        let mut listed = BTreeMap::new();
        for group in [others, silent] {
            listed.extend(join_all(group.into_iter().map(list)).await.into_iter().flatten());
            if listed.len() >= self.needed() {
                return Ok(listed);
            }
        }
        Err(self.too_few("reading", self.needed()))
    }

    /// Former holders have missed deletions, so they count only for what is signed.
    fn exists(&self, survey: &Survey, head: Option<&Head>, blob: Blob) -> bool {
        let is_signed = is_in(head, blob);
        let counts = |holder: &&Holder| (is_signed || !holder.record.is_former) && survey.has(holder, blob);
        let required = if is_signed && blob.0 != BlobKind::Data { 1 } else { self.needed() };
        self.holders.iter().filter(counts).count() >= required
    }

    /// Returns a file with the size that restic sees. A share or copy of another size counts as damaged.
    async fn with_size(
        &self,
        survey: &Survey,
        as_of: Option<u64>,
        blob: Blob,
    ) -> Result<(Blob, u64), SpreadError> {
        let size_at = |holder: &Holder| survey.listed.get(&holder.name)?.sizes.get(&blob).copied();
        if blob.0 == BlobKind::Data {
            let cut: Cut = self.cut_of(as_of, blob.1).await?;
            let wrong = self
                .holders
                .iter()
                .filter(|holder| size_at(holder).is_some_and(|size| size != cut.share_length()));
            wrong.for_each(|holder| holder.blame_for(blob));
            return Ok((blob, cut.length));
        }

        let sizes: Vec<u64> = self.holders.iter().filter_map(size_at).collect();
        let common = most_common(sizes.iter().copied());
        if let Some((size, count)) = common
            && count >= self.needed()
            && 2 * count > sizes.len()
        {
            self.known.lock().file_sizes.insert(blob, size);
        }

        let size = match common {
            Some((size, count)) if count == sizes.len() => size,
            _ => self.read_file(as_of, blob).await?.len() as u64,
        };

        let wrong = self.holders.iter().filter(|holder| size_at(holder).is_some_and(|there| there != size));
        wrong.for_each(|holder| holder.blame_for(blob));
        Ok((blob, size))
    }
}
