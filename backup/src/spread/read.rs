//! Reads files from the friends. Everything that can be checked is checked: a friend that returns something wrong is
//! blamed, and others are asked.

use super::holder::Holder;
use super::line::{Call, CallError};
use super::share::{Cut, HEADER_BYTES, PACK_MAX, Pack, block_from};
use super::{Blob, Spread, SpreadError, most_common, run_blocking};
use crate::vault::{BlobKind, BlobName};
use bytes::Bytes;
use futures::future::join_all;
use rand::seq::SliceRandom;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// The longest key, lock or snapshot that is read, in bytes. They have a few hundred.
const SMALL_FILE_MAX: u64 = 4 << 20;

impl Holder {
    /// Downloads a file or a part of it. A vault that responds with any error but the file's absence has damaged it.
    async fn fetch(&self, blob: Blob, call: Call) -> Option<Bytes> {
        match self.request(call).await {
            Ok(content) => return Some(content),
            Err(CallError::Silent(_)) => {}
            Err(error) if error.is_not_found() => {}
            Err(_) => self.blame_for(blob),
        }
        None
    }
}

impl Spread {
    /// The friends to ask for a file, the least busy first and otherwise by chance, so that all lines and shares are
    /// used.
    fn sources(&self, blob: Blob) -> std::vec::IntoIter<&Holder> {
        let mut sources: Vec<&Holder> = self.holders.iter().collect();
        sources.shuffle(&mut rand::rng());
        sources.sort_by_cached_key(|holder| {
            let findings = holder.findings();
            let is_doubted = findings.fault.is_some() || findings.damaged.contains(&blob);
            (findings.is_silent, is_doubted, holder.record.is_former, holder.busy.load(Ordering::Relaxed))
        });
        sources.into_iter()
    }

    /// Asks more sources until `count` have given something, or none is left.
    async fn gather<'a, Fetch: Future<Output = Option<Bytes>>>(
        sources: &mut impl Iterator<Item = &'a Holder>,
        received: &mut Vec<(&'a Holder, Bytes)>,
        count: usize,
        fetch: impl Fn(&'a Holder) -> Fetch,
    ) {
        loop {
            let batch: Vec<&Holder> = sources.take(count.saturating_sub(received.len())).collect();
            if batch.is_empty() {
                return;
            }
            let responses = join_all(batch.iter().copied().map(&fetch)).await;
            received.extend(
                batch.into_iter().zip(responses).filter_map(|(holder, response)| Some((holder, response?))),
            );
        }
    }

    /// The error for a file that could not be read. It counts as lost only if no friend that may have it is away.
    fn unreadable(&self, blob: Blob) -> SpreadError {
        let is_away = !self.unreached.is_empty() || self.members().any(|holder| holder.findings().is_silent);
        if is_away && blob.0 != BlobKind::Locks {
            self.too_few(&format!("{}/{}", blob.0.as_str(), blob.1.short()), self.needed())
        } else {
            SpreadError::Lost(blob)
        }
    }

    /// Reads a file that each friend has whole.
    pub(super) async fn read_file(&self, as_of: Option<u64>, blob: Blob) -> Result<Bytes, SpreadError> {
        let first_key = self.known.lock().first_key.clone();
        if let Some(key) = first_key.filter(|key| blob == (BlobKind::Keys, BlobName::of(key))) {
            return Ok(key);
        }

        let listed = self.known.lock().file_sizes.get(&blob).copied();
        let size_max = listed.unwrap_or(if blob.0 == BlobKind::Index { PACK_MAX } else { SMALL_FILE_MAX });
        for holder in self.sources(blob) {
            match holder.fetch(blob, Call::get(holder.blob_path(as_of, blob), size_max)).await {
                Some(content) if BlobName::of(&content) == blob.1 => {
                    holder.record_intact(blob, &content);
                    return Ok(content);
                }
                Some(_) => holder.blame_for(blob),
                None => {}
            }
        }
        Err(self.unreadable(blob))
    }

    /// How a pack is cut. A pack that is neither signed nor sent by this task has the length that its shares agree on.
    pub(super) async fn cut_of(&self, as_of: Option<u64>, pack: BlobName) -> Result<Cut, SpreadError> {
        let needed = self.record.needed;
        let blob = (BlobKind::Data, pack);
        if let Some(&length) = self.known.lock().pack_lengths.get(&pack) {
            return Ok(Cut { needed, length });
        }

        let mut sources = self.sources(blob);
        let mut headers = Vec::new();
        for count in [self.needed(), self.holders.len()] {
            let fetch = |holder| {
                Holder::fetch(
                    holder,
                    blob,
                    Call::get_range(holder.blob_path(as_of, blob), 0..HEADER_BYTES as u64),
                )
            };
            Self::gather(&mut sources, &mut headers, count, fetch).await;

            let cuts = headers.iter().filter_map(|(_, header)| Cut::of_header(header)).map(|(cut, _)| cut);
            if let Some((cut, _)) =
                most_common(cuts).filter(|(cut, count)| cut.needed == needed && *count >= self.needed())
            {
                self.known.lock().pack_lengths.insert(pack, cut.length);
                return Ok(cut);
            }
        }
        Err(self.unreadable(blob))
    }

    /// A whole pack, which matches its name.
    pub(super) async fn read_pack(&self, as_of: Option<u64>, name: BlobName) -> Result<Pack, SpreadError> {
        self.read_pack_from(self.needed(), as_of, name).await
    }

    /// Like [`Self::read_pack`], but begins with `first_count` friends. Each friend that sends a wrong share is blamed.
    async fn read_pack_from(
        &self,
        first_count: usize,
        as_of: Option<u64>,
        name: BlobName,
    ) -> Result<Pack, SpreadError> {
        let cut = self.cut_of(as_of, name).await?;
        let blob = (BlobKind::Data, name);
        let fetch = |holder| async move {
            let call = Call::get(Holder::blob_path(holder, as_of, blob), cut.share_length());
            let block = cut.block_of(holder.record.number, &holder.fetch(blob, call).await?);
            if block.is_none() {
                holder.blame_for(blob);
            }
            block
        };

        let mut sources = self.sources(blob);
        let mut received = Vec::new();
        for count in [first_count, self.holders.len()] {
            Self::gather(&mut sources, &mut received, count, fetch).await;
            let blocks = numbered(&received);
            let joined = run_blocking(move || {
                let pack = Pack::join(name, cut, &blocks)?;
                // If just enough blocks give the right pack, each of them is right.
                let is_right = |(number, block): &(u8, Bytes)| {
                    blocks.len() == usize::from(cut.needed) || pack.block(*number) == *block
                };
                let verdicts: Vec<bool> = blocks.iter().map(is_right).collect();
                Some((pack, verdicts))
            });

            let Some((pack, verdicts)) = joined.await? else { continue };
            for ((holder, block), is_right) in received.iter().zip(verdicts) {
                if is_right {
                    holder.record_intact(blob, block);
                } else {
                    holder.blame_for(blob);
                }
            }
            return Ok(pack);
        }
        Err(self.unreadable(blob))
    }

    /// A range of a pack. A part has no hash, so it is read from one friend more than it takes, and they must agree.
    /// Where that costs more than the whole pack, or they disagree, the whole pack is read.
    pub(super) async fn read_range(
        &self,
        as_of: Option<u64>,
        name: BlobName,
        range: Range<u64>,
    ) -> Result<Vec<Bytes>, SpreadError> {
        let cut = self.cut_of(as_of, name).await?;
        if (range.end - range.start) * (self.quorum() as u64) < cut.length {
            let parts =
                cut.locate(range.clone()).map(|(number, part)| self.read_part(as_of, name, number, part));
            if let Some(chunks) = join_all(parts).await.into_iter().collect::<Result<Option<Vec<_>>, _>>()? {
                return Ok(chunks);
            }
            // Only all shares show who is wrong.
            return Ok(self.read_pack_from(self.holders.len(), as_of, name).await?.chunks(range));
        }
        Ok(self.read_pack(as_of, name).await?.chunks(range))
    }

    /// A part of one data block; `None` if the friends disagree. If just enough answer, only restic can check it.
    async fn read_part(
        &self,
        as_of: Option<u64>,
        name: BlobName,
        number: u8,
        part: Range<u64>,
    ) -> Result<Option<Bytes>, SpreadError> {
        let blob = (BlobKind::Data, name);
        let needed = self.needed();
        let in_file = &(part.start + HEADER_BYTES as u64..part.end + HEADER_BYTES as u64);
        let fetch = |holder| async move {
            let call = Call::get_range(Holder::blob_path(holder, as_of, blob), in_file.clone());
            holder.fetch(blob, call).await.filter(|chunk| chunk.len() as u64 == in_file.end - in_file.start)
        };

        let answering =
            self.sources(blob).filter(|holder| !holder.findings().is_silent && !holder.has_damaged(blob));
        let mut sources = answering.collect::<Vec<_>>().into_iter();
        let mut received = Vec::new();
        Self::gather(&mut sources, &mut received, self.quorum(), fetch).await;

        let chunks = numbered(&received);
        run_blocking(move || {
            let (known, spare) = chunks.split_at_checked(needed)?;
            let all_agree = spare.iter().all(|(other, chunk)| block_from(known, *other) == *chunk);
            all_agree.then(|| block_from(known, number))
        })
        .await
    }
}

fn numbered(received: &[(&Holder, Bytes)]) -> Vec<(u8, Bytes)> {
    received.iter().map(|(holder, block)| (holder.record.number, block.clone())).collect()
}
