//! The file that a friend keeps in the place of a pack, and the way from shares back to the pack. Pure.
//!
//! | bytes | content |
//! |---|---|
//! | 0 to 15 | `thermidor share` and a newline |
//! | 16, 17, 18 | the format's version, 1; how many shares are needed; this share's number |
//! | 24 to 31 | the pack's length, big-endian |
//! | 32 to 63 | SHA-256 of the rest of the file |
//! | from 64 | zfec's block of that number, for the pack padded with zeros and cut into equal parts |

use super::coding::interpolate;
use crate::vault::BlobName;
use crate::vault::spread_format::FIELDS_BYTES;
pub use crate::vault::spread_format::HEADER_BYTES;
use bytes::Bytes;
use ring::digest::{Context, SHA256};
use std::ops::Range;

const MAGIC: &[u8; 16] = b"thermidor share\n";
const VERSION: u8 = 1;

/// The longest pack in bytes: twice as long as restic's longest.
pub const PACK_MAX: u64 = 256 << 20;
/// How many sets of shares are tried. Sixteen friends make 120.
const SETS_MAX: usize = 256;

/// How a pack is cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cut {
    pub needed: u8,
    /// The pack's length in bytes.
    pub length: u64,
}

impl Cut {
    /// The cut and the share's number that a header states.
    pub fn of_header(header: &[u8]) -> Option<(Self, u8)> {
        let fields = header.get(..FIELDS_BYTES)?;
        let cut = Self { needed: fields[17], length: u64::from_be_bytes(fields[24..].try_into().ok()?) };
        let is_valid = cut.needed > 0 && (1..=PACK_MAX).contains(&cut.length);
        (is_valid && cut.fields(fields[18]) == fields).then_some((cut, fields[18]))
    }

    fn fields(self, number: u8) -> [u8; FIELDS_BYTES] {
        let mut fields = [0; FIELDS_BYTES];
        fields[..16].copy_from_slice(MAGIC);
        fields[16..19].copy_from_slice(&[VERSION, self.needed, number]);
        fields[24..].copy_from_slice(&self.length.to_be_bytes());
        fields
    }

    /// The length of a share without its header.
    pub fn block_length(self) -> u64 {
        self.length.div_ceil(self.needed.into())
    }

    pub fn share_length(self) -> u64 {
        HEADER_BYTES as u64 + self.block_length()
    }

    /// The data blocks in which a range of the pack lies, each with its part of the range.
    pub fn locate(self, range: Range<u64>) -> impl Iterator<Item = (u8, Range<u64>)> {
        let length = self.block_length();
        let part = move |number: u8| {
            let within = |at: u64| at.saturating_sub(u64::from(number) * length).min(length);
            (number, within(range.start)..within(range.end))
        };
        (0..self.needed).map(part).filter(|(_, part)| !part.is_empty())
    }

    /// The block in a share's file, if its size and its header are those of that share.
    pub fn block_of(self, number: u8, file: &Bytes) -> Option<Bytes> {
        let fits = file.len() as u64 == self.share_length() && Self::of_header(file) == Some((self, number));
        fits.then(|| file.slice(HEADER_BYTES..))
    }
}

/// A pack that matches its name, as its data blocks.
#[derive(Clone)]
pub struct Pack {
    pub cut: Cut,
    blocks: Vec<(u8, Bytes)>,
}

impl Pack {
    /// Cuts a pack into `needed` blocks. Returns `None` unless the content has that name.
    pub fn new(name: BlobName, mut content: Vec<u8>, needed: u8) -> Option<Self> {
        let cut = Cut { needed, length: content.len() as u64 };
        let length = cut.block_length() as usize;
        content.resize(length * usize::from(needed), 0);
        let mut rest = Bytes::from(content);
        let blocks = (0..needed).map(|number| (number, rest.split_to(length))).collect();
        Self { cut, blocks }.verified(name)
    }

    /// Joins a pack from the first set of these blocks that gives its name. Blocks near the front are tried first.
    pub fn join(name: BlobName, cut: Cut, blocks: &[(u8, Bytes)]) -> Option<Self> {
        let joined = |set: Vec<usize>| {
            let known: Vec<_> = set.into_iter().map(|at| blocks[at].clone()).collect();
            let blocks = (0..cut.needed).map(|number| (number, block_from(&known, number))).collect();
            Self { cut, blocks }.verified(name)
        };
        sets(blocks.len(), cut.needed.into()).take(SETS_MAX).find_map(joined)
    }

    /// Returns the pack if it matches `name`. The padding counts too: only then does a right pack prove each share that
    /// it was joined from.
    fn verified(self, name: BlobName) -> Option<Self> {
        let mut hash = Context::new(&SHA256);
        for chunk in self.chunks(0..self.cut.length) {
            hash.update(&chunk);
        }
        let is_padded = self.chunks(self.cut.length..u64::MAX).concat().iter().all(|byte| *byte == 0);
        (self.cut.length > 0 && is_padded && BlobName::from_digest(hash.finish()) == name).then_some(self)
    }

    /// A range of the pack.
    pub fn chunks(&self, range: Range<u64>) -> Vec<Bytes> {
        let chunk = |(number, part): (u8, Range<u64>)| {
            self.blocks[usize::from(number)].1.slice(part.start as usize..part.end as usize)
        };
        self.cut.locate(range).map(chunk).collect()
    }

    pub fn block(&self, number: u8) -> Bytes {
        block_from(&self.blocks, number)
    }

    /// The header and the block of a share's file.
    pub fn share(&self, number: u8) -> (Bytes, Bytes) {
        let fields = self.cut.fields(number);
        let block = self.block(number);
        let mut hash = Context::new(&SHA256);
        hash.update(&fields);
        hash.update(&block);
        ([&fields, hash.finish().as_ref()].concat().into(), block)
    }
}

/// Computes the block `wanted` from the known ones. Copies nothing if it is among them.
pub fn block_from(known: &[(u8, Bytes)], wanted: u8) -> Bytes {
    match known.iter().find(|(number, _)| *number == wanted) {
        Some((_, block)) => block.clone(),
        None => interpolate(known, wanted).into(),
    }
}

/// All sets of `size` positions below `count`; those within the first positions come first.
fn sets(count: usize, size: usize) -> impl Iterator<Item = Vec<usize>> {
    let first = (size <= count).then(|| (0..size).collect::<Vec<_>>());
    std::iter::successors(first, move |set| {
        let moved = (0..size).find(|&at| set[at] + 1 < set.get(at + 1).copied().unwrap_or(count))?;
        Some((0..moved).chain([set[moved] + 1]).chain(set[moved + 1..].iter().copied()).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pack_is_joined_around_two_wrong_shares_and_not_from_wrong_padding() {
        let content: Vec<u8> = (0..=99).collect();
        let name = BlobName::of(&content);
        let pack = Pack::new(name, content.clone(), 3).unwrap();
        let right: Vec<_> = (0..5).map(|number| (number, pack.block(number))).collect();

        for wrong in sets(5, 2) {
            let mut blocks = right.clone();
            wrong.iter().for_each(|at| blocks[*at].1 = vec![7; 34].into());
            let joined = Pack::join(name, pack.cut, &blocks).unwrap();
            assert_eq!(joined.chunks(30..70).concat(), content[30..70], "{wrong:?}");
        }

        let mut padded = right[..3].to_vec();
        padded[2].1 = [&content[68..], &[0, 1]].concat().into();
        assert!(Pack::join(name, pack.cut, &padded).is_none());
        assert!(Pack::join(name, pack.cut, &right[..2]).is_none());
        assert_eq!(sets(16, 14).count(), 120);
    }

    #[test]
    fn only_a_header_of_this_version_is_read() {
        let pack = Pack::new(BlobName::of(b"sesame"), b"sesame".to_vec(), 4).unwrap();
        let header = pack.share(5).0;
        assert_eq!(Cut::of_header(&header), Some((Cut { needed: 4, length: 6 }, 5)));
        for (at, byte) in [(0, b'T'), (16, 2), (17, 0), (20, 1), (24, 1), (31, 0)] {
            let mut changed = header.to_vec();
            changed[at] = byte;
            assert_eq!(Cut::of_header(&changed), None, "byte {at}");
        }
    }
}
