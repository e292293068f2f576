//! The recovery kit: 24 words (BIP 39) on paper, from which a lost home can be restored. They are the seed of the
//! home's signing key and transport key, of the passwords of its repositories, and of the keys that encrypt its other
//! secrets.

mod gf256;
mod parse;
mod printout;
pub mod rotation;
mod shamir;
mod share_printout;

pub use parse::KitError;
pub use printout::{EnteredKit, Friend};
pub use shamir::{PERSONS_MAX, Share, SplitError, SplitId, SplitTerms};
pub use share_printout::{EnteredShares, check_names};

use crate::restic::Secret;
use crate::vault::{Folder, SignatureError, Signer};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bip39::{Language, Mnemonic};
use ring::hkdf::{HKDF_SHA256, KeyType, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use std::fmt;
use thermidor_model::name::HomeName;
use thermidor_transport::TransportKeyPair;
use zeroize::Zeroizing;

pub const WORDS: usize = 24;

/// A recovery kit. Anyone who has it can act as the home.
#[derive(Clone, PartialEq, Eq)]
pub struct Kit(Zeroizing<[u8; 32]>);

impl fmt::Debug for Kit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Kit(..)")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the system's cryptography failed")]
pub struct CryptoFailed;

struct Key;

impl KeyType for Key {
    fn len(&self) -> usize {
        32
    }
}

impl Kit {
    pub fn generate() -> Result<Self, CryptoFailed> {
        let mut entropy = Zeroizing::new([0; 32]);
        SystemRandom::new().fill(&mut entropy[..]).map_err(|_| CryptoFailed)?;
        Ok(Self(entropy))
    }

    /// Returns the 32 bytes from which everything is derived. They are secret, and must only be stored encrypted.
    pub fn entropy(&self) -> &Zeroizing<[u8; 32]> {
        &self.0
    }

    /// Returns the kit with this entropy, or `None` if it is not 32 bytes long.
    pub fn from_entropy(bytes: &[u8]) -> Option<Self> {
        Some(Self(Zeroizing::new(bytes.try_into().ok()?)))
    }

    pub fn words(&self) -> Result<[&'static str; WORDS], CryptoFailed> {
        let mnemonic = Mnemonic::from_entropy_in(Language::English, &self.0[..]).map_err(|_| CryptoFailed)?;
        let mut words = [""; WORDS];
        for (slot, word) in words.iter_mut().zip(mnemonic.words()) {
            *slot = word;
        }
        Ok(words)
    }

    /// Derives the key that signs the home's statements to vaults.
    pub fn signer(&self) -> Result<Signer, SignatureError> {
        let seed = self.derive(&["signing"]).map_err(|_| SignatureError::Seed)?;
        Signer::from_seed(&seed)
    }

    /// Derives the key that identifies the home in TLS.
    pub fn transport(&self) -> Result<TransportKeyPair, CryptoFailed> {
        TransportKeyPair::from_seed(self.derive(&["transport"])?).ok_or(CryptoFailed)
    }

    /// Derives the password of the repository at a friend. It is different for each friend.
    pub fn repository(&self, friend: &HomeName) -> Result<Secret, CryptoFailed> {
        let key = self.derive(&["repository", friend.as_str()])?;
        Ok(Secret::new(BASE64_URL_SAFE_NO_PAD.encode(&key[..])))
    }

    /// Derives the password of the repository in a folder at a place. A spread backup's password depends on no friend.
    pub fn password(&self, place: &HomeName, folder: &Folder) -> Result<Secret, CryptoFailed> {
        if !folder.is_spread() {
            return self.repository(place);
        }
        let key = self.derive(&["spread repository", folder.as_str()])?;
        Ok(Secret::new(BASE64_URL_SAFE_NO_PAD.encode(&key[..])))
    }

    /// Derives the key that encrypts the key of the home's authority in the home's export.
    pub fn authority_seal(&self) -> Result<Zeroizing<[u8; 32]>, CryptoFailed> {
        self.derive(&["authority seal"])
    }

    /// Derives the key that encrypts the home keys in the home's export.
    pub fn home_seal(&self) -> Result<Zeroizing<[u8; 32]>, CryptoFailed> {
        self.derive(&["home seal"])
    }

    /// Derives a key with HKDF-SHA256. The kit has 256 random bits, so a slow derivation would add nothing.
    fn derive(&self, purpose: &[&str]) -> Result<Zeroizing<[u8; 32]>, CryptoFailed> {
        let seed = Salt::new(HKDF_SHA256, b"thermidor recovery kit 1").extract(&self.0[..]);
        // A zero byte ends each part, so that no two purposes result in the same text.
        let parts: Vec<&[u8]> = purpose.iter().flat_map(|part| [part.as_bytes(), &[0]]).collect();

        let mut key = Zeroizing::new([0; 32]);
        let expanded = seed.expand(&parts, Key).map_err(|_| CryptoFailed)?;
        expanded.fill(&mut key[..]).map_err(|_| CryptoFailed)?;
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn home(name: &str) -> HomeName {
        HomeName::new(name).unwrap()
    }

    #[test]
    fn a_kit_gives_the_same_keys_in_every_version() {
        let kit = Kit(Zeroizing::new([0; 32]));
        let words = kit.words().unwrap();
        assert!(words[..23].iter().all(|word| *word == "abandon") && words[23] == "art", "{words:?}");
        assert_eq!(
            hex::encode(kit.signer().unwrap().public().0),
            "f3fabd9a6afc1e03315a34ec3080bc7545aa1c91f4a9b45c085ade842b617329"
        );
        assert_eq!(
            hex::encode(kit.transport().unwrap().public().0),
            "da563336e1ebbe82abbd84cb93fded7ca8132c4682509180e547ba43efe359df"
        );
        assert_eq!(
            kit.repository(&home("alice")).unwrap().expose(),
            "_yrxgk4S1uYX4TC2QsKebGcWGZolSGpKBrYFHMM1Rvs"
        );
        assert_eq!(
            hex::encode(&kit.authority_seal().unwrap()[..]),
            "27056143e57de6477d05bc4f87ea34d25645bf08aaa628570eb8b07b33cf052e"
        );
        assert_eq!(
            hex::encode(&kit.home_seal().unwrap()[..]),
            "fb6e7299d42cd469ffe6358a33495ecfc21f299c66ebb2c46f5976ebb12a68e1"
        );
    }

    #[test]
    fn all_keys_of_all_kits_are_different() {
        let mut all = BTreeSet::new();
        for kit in [Kit::generate().unwrap(), Kit::generate().unwrap()] {
            all.insert(hex::encode(kit.signer().unwrap().public().0));
            all.insert(hex::encode(kit.transport().unwrap().public().0));
            all.insert(hex::encode(&kit.authority_seal().unwrap()[..]));
            all.insert(hex::encode(&kit.home_seal().unwrap()[..]));
            for friend in ["alice", "carol"] {
                all.insert(kit.repository(&home(friend)).unwrap().expose().to_owned());
            }
        }
        assert_eq!(all.len(), 12);
        assert_eq!(format!("{:?}", Kit::generate().unwrap()), "Kit(..)");
    }
}
