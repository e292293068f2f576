//! Splits a kit among persons (Shamir's secret sharing): any `needed` shares result in the kit, fewer reveal nothing.
//! Printed shares must stay readable, so their format is fixed:
//!
//! - the number of the split, in 22 bits, and two zero bits;
//! - how many shares are needed, how many there are and which one this is, each less one and in four bits;
//! - four zero bits;
//! - the share itself, in 36 bytes;
//! - a checksum of 24 bits.

use super::gf256::{evaluate, lagrange_weights, multiply};
use super::parse::{KitError, WordFormat, read_words};
use super::{CryptoFailed, Kit};
use crate::word_list;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::BTreeMap;
use std::fmt;
use thermidor_model::name::HomeName;
use thermidor_model::{Problem, ProblemCode};
use zeroize::Zeroizing;

pub const SHARE_WORDS: usize = 32;
pub const PERSONS_MAX: usize = 16;

/// Maximum length of a person's name, in characters.
pub(super) const PERSON_MAX: usize = 40;

/// The size of an encoded share, in bytes.
const SHARE_BYTES: usize = SHARE_WORDS * 11 / 8;
/// How many of those bytes the checksum covers.
const COVERED_BYTES: usize = SHARE_BYTES - 3;
/// How many bytes are split: the kit's 32, and four to check the combined result.
const SECRET_BYTES: usize = 36;

pub(super) const SHARE_FORMAT: WordFormat = WordFormat {
    what: "a share",
    words: SHARE_WORDS,
    row: b"thermidor share row 1",
    fits: |numbers| unpack(numbers).is_some(),
};

/// Identifies a split. Displayed as the two words with which each of its shares begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SplitId(u32);

impl fmt::Display for SplitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}-{}",
            word_list::word((self.0 >> 11 & 2047) as u16),
            word_list::word((self.0 & 2047) as u16)
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SplitTerms {
    needed: u8,
    of: u8,
}

impl SplitTerms {
    /// At least two shares must be needed, and at most all.
    pub fn new(needed: usize, of: usize) -> Result<Self, SplitError> {
        if of > PERSONS_MAX || needed < 2 || needed > of {
            return Err(SplitError::Terms { needed, of });
        }
        Ok(Self { needed: needed as u8, of: of as u8 })
    }

    /// How many shares are needed to restore the kit.
    pub fn needed(self) -> usize {
        self.needed.into()
    }

    /// Total number of shares.
    pub fn of(self) -> usize {
        self.of.into()
    }
}

/// Why a kit can't be split, or shares can't be combined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SplitError {
    #[error("a kit can't be split so that {needed} of {of} shares are needed")]
    Terms { needed: usize, of: usize },
    #[error(transparent)]
    Crypto(#[from] CryptoFailed),
    /// The share was made by a newer version.
    #[error("share {0} has a format that this program does not know")]
    Form(SplitId),
    #[error("{} of the split {id} {}, any of {}", more_shares(*.missing), are_needed(*.missing), join_numbers(.others))]
    TooFew {
        id: SplitId,
        missing: usize,
        /// How many shares are needed in all.
        needed: usize,
        /// The numbers of the shares that were not given.
        others: Vec<u8>,
    },
    #[error("share {number} of the split {id} was given twice")]
    Twice { id: SplitId, number: u8 },
    #[error("`{0}` is not a valid name of a person")]
    Person(String),
    #[error("{0} is listed twice: each person gets one share")]
    PersonTwice(String),
    #[error("these shares belong to two homes, {0} and {1}")]
    Homes(HomeName, HomeName),
    #[error("these shares belong to two splits, {0} and {1}")]
    Mixed(SplitId, SplitId),
    /// Each share is valid, but they don't match each other.
    #[error(
        "these shares of the split {0} don't result in a kit: at least one does not belong to the others. Leave one \
         out, or ask another person"
    )]
    Checksum(SplitId),
}

impl SplitError {
    /// Returns the error together with what to do about it.
    pub fn problem(&self) -> Problem {
        let problem = Problem::new(ProblemCode::Refused, self.to_string());
        let hint = match self {
            Self::Terms { .. } => format!("choose 2 to {PERSONS_MAX} shares, of which at least 2 are needed"),
            Self::Form(_) => "install the newest version".into(),
            Self::Person(_) => format!("use 1 to {PERSON_MAX} characters without a comma"),
            Self::Mixed(..) => {
                "use only shares that begin with the same two words, and leave out the others".into()
            }
            _ => return problem,
        };
        problem.advise(": ", hint)
    }
}

fn more_shares(missing: usize) -> String {
    if missing == 1 { "one more share".into() } else { format!("{missing} more shares") }
}

fn are_needed(missing: usize) -> &'static str {
    if missing == 1 { "is needed" } else { "are needed" }
}

fn join_numbers(all: &[u8]) -> String {
    all.iter().map(u8::to_string).collect::<Vec<_>>().join(", ")
}

/// One person's share. It is secret, although one share alone reveals nothing.
#[derive(Clone, PartialEq, Eq)]
pub struct Share {
    pub id: SplitId,
    pub terms: SplitTerms,
    /// The share's number, counted from 1.
    pub number: u8,
    values: Zeroizing<[u8; SECRET_BYTES]>,
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Share({}, {}, ..)", self.id, self.number)
    }
}

impl Kit {
    pub fn split(&self, terms: SplitTerms) -> Result<Vec<Share>, SplitError> {
        let system = SystemRandom::new();
        let mut id = [0; 4];
        system.fill(&mut id).map_err(|_| CryptoFailed)?;
        let id = SplitId(u32::from_be_bytes(id) >> 10);
        self.split_with(id, terms, |drawn| system.fill(drawn).map_err(|_| CryptoFailed))
    }

    /// Splits with coefficients from `draw`. Each can be any byte, including 0.
    fn split_with(
        &self,
        id: SplitId,
        terms: SplitTerms,
        mut draw: impl FnMut(&mut [u8]) -> Result<(), CryptoFailed>,
    ) -> Result<Vec<Share>, SplitError> {
        let share = |number| Share { id, terms, number, values: Zeroizing::new([0; SECRET_BYTES]) };
        let mut shares: Vec<Share> = (1..=terms.of).map(share).collect();

        // Each byte of the secret is the constant coefficient of a random polynomial of its own.
        let secret = Zeroizing::new([&self.0[..], &kit_checksum(id, &self.0)].concat());
        let mut coefficients = Zeroizing::new([0; PERSONS_MAX]);
        for (at, byte) in secret.iter().enumerate() {
            let coefficients = &mut coefficients[..terms.needed()];
            coefficients[0] = *byte;
            draw(&mut coefficients[1..])?;
            for share in &mut shares {
                share.values[at] = evaluate(share.number, coefficients);
            }
        }
        Ok(shares)
    }

    /// Restores the kit from at least as many shares as are needed.
    pub fn combine(shares: &[Share]) -> Result<Self, SplitError> {
        let Some(first) = shares.first() else { return Err(SplitError::Terms { needed: 0, of: 0 }) };
        let id = first.id;
        let terms = first.terms;

        let mut by_number = BTreeMap::new();
        for share in shares {
            if share.id != id {
                return Err(SplitError::Mixed(id, share.id));
            }
            if share.terms != terms {
                return Err(SplitError::Checksum(id));
            }
            if by_number.insert(share.number, share).is_some() {
                return Err(SplitError::Twice { id, number: share.number });
            }
        }

        if by_number.len() < terms.needed() {
            let others = (1..=terms.of).filter(|number| !by_number.contains_key(number)).collect();
            let missing = terms.needed() - by_number.len();
            return Err(SplitError::TooFew { id, missing, needed: terms.needed(), others });
        }

        // Interpolate each byte's polynomial at 0.
        let weights = lagrange_weights(&by_number.keys().copied().collect::<Vec<_>>());
        let mut secret = Zeroizing::new([0; SECRET_BYTES]);
        for (share, weight) in by_number.values().zip(weights) {
            for (byte, value) in secret.iter_mut().zip(share.values.iter()) {
                *byte ^= multiply(*value, weight);
            }
        }

        let kit = Self::from_entropy(&secret[..32]).ok_or(CryptoFailed)?;
        if kit_checksum(id, &kit.0) != secret[32..] {
            return Err(SplitError::Checksum(id));
        }
        Ok(kit)
    }
}

/// Computes the checksum of a kit. It is split together with the kit, so that no share reveals anything about it.
fn kit_checksum(id: SplitId, kit: &[u8; 32]) -> [u8; SECRET_BYTES - 32] {
    let covered = Zeroizing::new([b"thermidor kit split 1".as_slice(), &id.0.to_be_bytes(), kit].concat());
    let sum = digest(&SHA256, &covered);
    std::array::from_fn(|at| sum.as_ref()[at])
}

impl Share {
    pub fn words(&self) -> [&'static str; SHARE_WORDS] {
        let head = u64::from(self.id.0) << 18
            | u64::from(self.terms.needed - 1) << 12
            | u64::from(self.terms.of - 1) << 8
            | u64::from(self.number - 1) << 4;

        let mut bytes = Zeroizing::new([0; SHARE_BYTES]);
        bytes[..5].copy_from_slice(&head.to_be_bytes()[3..]);
        bytes[5..COVERED_BYTES].copy_from_slice(&self.values[..]);
        let check = share_checksum(&bytes);
        bytes[COVERED_BYTES..].copy_from_slice(&check);
        std::array::from_fn(|at| word_at(&bytes, at))
    }

    /// Reads typed or scanned words, as [`Kit::read`] does.
    pub fn read(text: &str) -> Result<Self, KitError> {
        let numbers = read_words(text, &SHARE_FORMAT)?;
        let bytes = unpack(&numbers).ok_or_else(|| KitError::Checksum(Vec::new()))?;

        let head = bytes[..5].iter().fold(0, |head: u64, byte| head << 8 | u64::from(*byte));
        let id = SplitId((head >> 18) as u32);
        let nibble = |shift: u32| (head >> shift & 15) as usize + 1;
        if head & 0x3_000f != 0 {
            return Err(SplitError::Form(id).into());
        }
        let terms = SplitTerms::new(nibble(12), nibble(8))?;
        let number = nibble(4) as u8;
        if number > terms.of {
            return Err(SplitError::Form(id).into());
        }

        let mut values = Zeroizing::new([0; SECRET_BYTES]);
        values.copy_from_slice(&bytes[5..COVERED_BYTES]);
        Ok(Self { id, terms, number, values })
    }
}

fn word_at(bytes: &[u8; SHARE_BYTES], at: usize) -> &'static str {
    let bit = |bit: usize| u16::from(bytes[bit / 8] >> (7 - bit % 8) & 1);
    word_list::word((at * 11..(at + 1) * 11).fold(0, |number, place| number << 1 | bit(place)))
}

/// Computes the checksum of a share's words.
fn share_checksum(bytes: &[u8; SHARE_BYTES]) -> [u8; 3] {
    let covered = Zeroizing::new([b"thermidor kit share 1".as_slice(), &bytes[..COVERED_BYTES]].concat());
    let sum = digest(&SHA256, &covered);
    std::array::from_fn(|at| sum.as_ref()[at])
}

/// Returns the bytes that the words encode, if their checksum is right.
fn unpack(numbers: &[u16]) -> Option<Zeroizing<[u8; SHARE_BYTES]>> {
    let mut bytes = Zeroizing::new([0; SHARE_BYTES]);
    for bit in 0..SHARE_BYTES * 8 {
        let is_set = numbers.get(bit / 11)? >> (10 - bit % 11) & 1;
        bytes[bit / 8] |= (is_set as u8) << (7 - bit % 8);
    }
    (share_checksum(&bytes) == bytes[COVERED_BYTES..]).then_some(bytes)
}

#[cfg(test)]
#[path = "shamir_tests.rs"]
mod tests;
