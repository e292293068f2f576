//! restic's encryption: AES-256 in counter mode, authenticated by Poly1305-AES.

use aes::cipher::{BlockCipherEncrypt, KeyInit, KeyIvInit, StreamCipher};
use aes::{Aes128, Aes256};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use poly1305::Poly1305;
use poly1305::universal_hash::UniversalHash;
use serde::Deserialize;
use zeroize::Zeroizing;

/// Length of the nonce before an encrypted text, and of the authentication tag after it.
const BLOCK: usize = 16;
/// How many bytes the encryption adds to a text.
pub(super) const OVERHEAD: u32 = 2 * BLOCK as u32;

/// The keys of one repository, or those of a key file.
pub(in crate::restic) struct MasterKey {
    encrypt: Zeroizing<[u8; 32]>,
    mac_k: Zeroizing<[u8; BLOCK]>,
    mac_r: Zeroizing<[u8; BLOCK]>,
}

impl MasterKey {
    /// Parses the output of `restic cat masterkey`.
    pub fn parse(text: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct MasterKeyJson<'a> {
            #[serde(borrow)]
            mac: Mac<'a>,
            encrypt: &'a str,
        }
        #[derive(Deserialize)]
        struct Mac<'a> {
            k: &'a str,
            r: &'a str,
        }

        let json = text.get(text.find('{')?..=text.rfind('}')?)?;
        let MasterKeyJson { mac, encrypt } = serde_json::from_str(json).ok()?;
        Some(Self { encrypt: decode(encrypt)?, mac_k: decode(mac.k)?, mac_r: decode(mac.r)? })
    }

    /// Makes the keys from the 64 bytes that scrypt derives from a password.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (encrypt, mac) = bytes.split_first_chunk()?;
        let (mac_k, mac_r) = mac.split_first_chunk()?;
        Some(Self {
            encrypt: Zeroizing::new(*encrypt),
            mac_k: Zeroizing::new(*mac_k),
            mac_r: Zeroizing::new(mac_r.try_into().ok()?),
        })
    }

    /// Decrypts in place, and returns the plain text; `None` if the data were changed, or encrypted with another key.
    pub fn decrypt<'a>(&self, stored: &'a mut [u8]) -> Option<&'a [u8]> {
        let (nonce, rest) = stored.split_first_chunk_mut::<BLOCK>()?;
        let (encrypted, tag) = rest.split_last_chunk_mut::<BLOCK>()?;

        let expected = self.tag(nonce, encrypted);
        // The comparison takes the same time wherever the tags differ.
        if expected.iter().zip(&*tag).fold(0, |differ, (one, other)| differ | (one ^ other)) != 0 {
            return None;
        }

        self.apply_keystream(nonce, encrypted);
        Some(encrypted)
    }

    pub fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        self.encrypt_with(rand::random(), plain)
    }

    /// Encrypts with the given nonce, which must never be used for two texts under one key.
    pub fn encrypt_with(&self, nonce: [u8; BLOCK], plain: &[u8]) -> Vec<u8> {
        let mut encrypted = plain.to_vec();
        self.apply_keystream(&nonce, &mut encrypted);
        [&nonce, encrypted.as_slice(), &self.tag(&nonce, &encrypted)].concat()
    }

    fn apply_keystream(&self, nonce: &[u8; BLOCK], text: &mut [u8]) {
        ctr::Ctr128BE::<Aes256>::new((&*self.encrypt).into(), nonce.into()).apply_keystream(text);
    }

    fn tag(&self, nonce: &[u8; BLOCK], encrypted: &[u8]) -> [u8; BLOCK] {
        let mut mask = (*nonce).into();
        Aes128::new((&*self.mac_k).into()).encrypt_block(&mut mask);
        let mut mac_key = Zeroizing::new([0; 2 * BLOCK]);
        mac_key[..BLOCK].copy_from_slice(&*self.mac_r);
        mac_key[BLOCK..].copy_from_slice(&mask);

        // Only `update` takes several blocks at once.
        let (blocks, rest) = poly1305::Block::slice_as_chunks(encrypted);
        let mut mac = Poly1305::new((&*mac_key).into());
        mac.update(blocks);
        mac.compute_unpadded(rest).into()
    }
}

fn decode<const N: usize>(text: &str) -> Option<Zeroizing<[u8; N]>> {
    let bytes = Zeroizing::new(BASE64_STANDARD.decode(text).ok()?);
    bytes.as_slice().try_into().ok().map(Zeroizing::new)
}
