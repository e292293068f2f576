//! The pairing code: three words that one person reads to the other. It is valid for one guess and a short time. A
//! checksum catches a misheard word before the guess is made.

use crate::word_list;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::fmt;
use zeroize::Zeroizing;

const WORDS: usize = 3;
/// The number of random bits; the other eight are their checksum. A guess is right with a chance of one in 33 million.
const RANDOM_BITS: u32 = 25;

/// A pairing code: the random bits, and their checksum.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Code(u32, u8);

impl fmt::Debug for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Code(..)")
    }
}

/// Why a text is not a pairing code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCode {
    #[error("a code has {WORDS} words, but {0} were given")]
    Count(usize),
    #[error(transparent)]
    Unknown(#[from] word_list::UnknownWord),
    /// The words are known, but don't match the checksum.
    #[error("the code is wrong: a word was misheard, or the words are in another order")]
    Checksum,
}

impl Code {
    pub fn generate() -> Self {
        Self::of(rand::random::<u32>() >> (32 - RANDOM_BITS))
    }

    fn of(random: u32) -> Self {
        let checksum = digest(&SHA256, &[b"thermidor code 1".as_slice(), &random.to_be_bytes()].concat());
        Self(random, checksum.as_ref()[0])
    }

    /// Reads a typed code: words in upper or lower case, at least their first four letters, with any separators.
    pub fn read(text: &str) -> Result<Self, InvalidCode> {
        let given: Vec<&str> = text.split(|c: char| !c.is_alphabetic()).filter(|w| !w.is_empty()).collect();
        if given.len() != WORDS {
            return Err(InvalidCode::Count(given.len()));
        }

        let mut bits: u64 = 0;
        for (position, word) in (1..).zip(given) {
            let number =
                word_list::number(word).ok_or_else(|| word_list::UnknownWord::new(position, word))?;
            bits = bits << 11 | u64::from(number);
        }

        let random = (bits >> 8) as u32;
        let checksum = bits as u8;
        let code = Self::of(random);
        if code.1 == checksum { Ok(code) } else { Err(InvalidCode::Checksum) }
    }

    /// The password of the key exchange.
    pub(super) fn password(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.to_string().into_bytes())
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = u64::from(self.0) << 8 | u64::from(self.1);
        let word = |shift: u32| word_list::word((bits >> shift & 2047) as u16);
        write!(f, "{}-{}-{}", word(22), word(11), word(0))
    }
}

impl From<Code> for String {
    fn from(code: Code) -> String {
        code.to_string()
    }
}

impl TryFrom<String> for Code {
    type Error = InvalidCode;
    fn try_from(text: String) -> Result<Self, InvalidCode> {
        Self::read(&text)
    }
}

/// A code that was given out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The version of this record's format.
    pub version: u8,
    pub code: Code,
    /// When the code expires, in milliseconds since the Unix epoch.
    pub until: u64,
}

impl Invitation {
    pub const VERSION: u8 = 1;

    /// Generates a code that is valid for `ttl_ms`.
    pub fn generate(now: u64, ttl_ms: u64) -> Self {
        Self { version: Self::VERSION, code: Code::generate(), until: now.saturating_add(ttl_ms) }
    }

    pub fn has_expired(&self, now: u64) -> bool {
        now >= self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pairing_code_is_read_in_different_notations() {
        for _ in 0..200 {
            let code = Code::generate();
            let text = code.to_string();
            assert_eq!(Code::read(&text), Ok(code.clone()));
            assert_eq!(Code::read(&text.to_uppercase().replace('-', " , ")), Ok(code.clone()));
            let short: Vec<String> = text.split('-').map(|w| w.chars().take(4).collect()).collect();
            assert_eq!(Code::read(&short.join(" ")), Ok(code.clone()));
            assert!(!format!("{code:?}").contains(text.split('-').next().unwrap()));
        }

        assert_eq!(Code::read("abandon ability"), Err(InvalidCode::Count(2)));
        let message = Code::read("abandon abilty able").unwrap_err().to_string();
        assert!(
            message.starts_with("word 2, `abilty`") && message.contains("perhaps `ability`"),
            "{message}"
        );
    }

    #[test]
    fn a_wrong_word_of_a_code_is_usually_detected_before_the_guess_is_used() {
        let mut noticed = 0;
        for n in 0..1000u32 {
            let text = Code::of(n * 33_000).to_string();
            let mut parts: Vec<&str> = text.split('-').collect();
            let at = n as usize % 3;
            let number = word_list::number(parts[at]).unwrap();
            parts[at] = word_list::word((number + 1 + n as u16) % 2048);
            noticed += usize::from(Code::read(&parts.join("-")).is_err());
        }
        assert!(noticed >= 985, "{noticed} of 1000");
    }

    #[test]
    fn an_invitation_ends() {
        let invitation = Invitation::generate(1000, 60_000);
        assert!(!invitation.has_expired(60_999) && invitation.has_expired(61_000));
        let text = serde_json::to_string(&invitation).unwrap();
        assert_eq!(serde_json::from_str::<Invitation>(&text).unwrap(), invitation);
    }
}
