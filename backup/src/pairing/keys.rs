//! Everything derived from the shared secret of a pairing: a proof for each side, the keys of the encrypted messages,
//! and the words that two people compare.

use crate::word_list;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use zeroize::Zeroizing;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// The side that gave out the code.
    Host,
    Guest,
}

impl Side {
    pub fn other(self) -> Self {
        match self {
            Side::Host => Side::Guest,
            Side::Guest => Side::Host,
        }
    }

    pub fn name(self) -> &'static [u8] {
        match self {
            Side::Host => b"thermidor pairing host 1",
            Side::Guest => b"thermidor pairing guest 1",
        }
    }
}

/// The number of words that two people compare. Together the words have 44 bits, so a man in the middle who knows the
/// code would have to try about 2^44 keys while the people wait.
const WORDS: usize = 4;

/// The length of a derived key in bytes, in the form that ring's HKDF asks for.
struct Length(usize);

impl KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

/// The shared secret. Each message is encrypted with a key of its own, which is used once.
pub(super) struct PairingKeys(Prk);

impl PairingKeys {
    /// Derives the keys from the result of the key exchange, which depends on every message in it.
    pub fn new(shared: &[u8]) -> Self {
        Self(Salt::new(HKDF_SHA256, b"thermidor pairing 1").extract(shared))
    }

    fn expand<const N: usize>(&self, label: &[u8], side: &[u8]) -> Result<Zeroizing<[u8; N]>, Unspecified> {
        let mut key = Zeroizing::new([0; N]);
        self.0.expand(&[label, side], Length(N))?.fill(&mut key[..])?;
        Ok(key)
    }

    /// The proof that a side knows the secret.
    pub fn proof(&self, side: Side) -> Result<[u8; 32], Unspecified> {
        self.expand::<32>(b"proof ", side.name()).map(|proof| *proof)
    }

    fn message_key(&self, side: Side, label: &[u8]) -> Result<LessSafeKey, Unspecified> {
        let key = self.expand::<32>(label, side.name())?;
        UnboundKey::new(&CHACHA20_POLY1305, &key[..]).map(LessSafeKey::new)
    }

    /// Encrypts a message of a side. It must be called only once for each `label`, since the nonce is constant.
    pub fn seal(&self, side: Side, label: &[u8], text: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let mut sealed = text.to_vec();
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        self.message_key(side, label)?.seal_in_place_append_tag(nonce, Aad::empty(), &mut sealed)?;
        Ok(sealed)
    }

    pub fn open(&self, side: Side, label: &[u8], sealed: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let mut text = sealed.to_vec();
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let length = self.message_key(side, label)?.open_in_place(nonce, Aad::empty(), &mut text)?.len();
        text.truncate(length);
        Ok(text)
    }

    pub fn words(&self) -> Result<[&'static str; WORDS], Unspecified> {
        let bytes = self.expand::<{ WORDS * 2 }>(b"words", b"")?;
        Ok(word_list::words_of(&bytes[..]))
    }
}
