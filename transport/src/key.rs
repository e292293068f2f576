//! A home's transport key (Ed25519). It is derived from the recovery kit, so a recovered home has the same key.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use serde::{Deserialize, Serialize};
use std::fmt;
use x509_parser::prelude::{FromDer, X509Certificate};
use zeroize::Zeroizing;

/// The bytes before the seed in PKCS #8 (RFC 8410).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
/// The bytes before the key in a SubjectPublicKeyInfo.
const SPKI_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0];

/// The server name (SNI) of a vault, alone or after the hash of the expected key. The key decides who it is, not the
/// name.
pub(super) const NAME: &str = "friend.thermidor";

/// The public half of a transport key, which friends pin.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TransportKey(pub [u8; 32]);

impl fmt::Display for TransportKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_STANDARD.encode(self.0))
    }
}

impl fmt::Debug for TransportKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TransportKey({self})")
    }
}

impl From<TransportKey> for String {
    fn from(key: TransportKey) -> Self {
        key.to_string()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a transport key is 32 bytes in base64")]
pub struct InvalidTransportKey;

impl TryFrom<String> for TransportKey {
    type Error = InvalidTransportKey;
    fn try_from(text: String) -> Result<Self, InvalidTransportKey> {
        let bytes = BASE64_STANDARD.decode(text).map_err(|_| InvalidTransportKey)?;
        bytes.try_into().map(Self).map_err(|_| InvalidTransportKey)
    }
}

impl TransportKey {
    /// The server name (SNI) that asks for this key, since a home may have two. An eavesdropper learns from it only
    /// that the same key is expected as before.
    pub fn name(&self) -> String {
        let hash = blake3::derive_key("thermidor 2026 name of an expected transport key", &self.0);
        format!("{}.{NAME}", hex::encode(&hash[..8]))
    }

    /// The key of a certificate; `None` if it is not Ed25519.
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        parsed.public_key().raw.strip_prefix(&SPKI_PREFIX)?.try_into().ok().map(Self)
    }
}

/// Both halves of a transport key. It is serialized as its seed in base64, which only files for the vault and the
/// ingress may contain.
#[derive(Clone)]
pub struct TransportKeyPair {
    seed: Zeroizing<[u8; 32]>,
    public: TransportKey,
}

impl fmt::Debug for TransportKeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Transport({})", self.public)
    }
}

impl PartialEq for TransportKeyPair {
    fn eq(&self, other: &Self) -> bool {
        self.public == other.public
    }
}

impl Serialize for TransportKeyPair {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&Zeroizing::new(BASE64_STANDARD.encode(&self.seed[..])))
    }
}

impl<'de> Deserialize<'de> for TransportKeyPair {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = Zeroizing::new(String::deserialize(from)?);
        Self::from_base64(&text).ok_or_else(|| serde::de::Error::custom(InvalidTransportKey))
    }
}

impl TransportKeyPair {
    /// Returns `None` if the seed is invalid.
    pub fn from_seed(seed: Zeroizing<[u8; 32]>) -> Option<Self> {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed[..]).ok()?;
        let public = TransportKey(pair.public_key().as_ref().try_into().ok()?);
        Some(Self { seed, public })
    }

    /// Returns `None` if the text is not a seed in base64.
    pub fn from_base64(seed: &str) -> Option<Self> {
        let bytes = Zeroizing::new(BASE64_STANDARD.decode(seed.as_bytes()).ok()?);
        Self::from_seed(Zeroizing::new(bytes.as_slice().try_into().ok()?))
    }

    pub fn public(&self) -> TransportKey {
        self.public
    }

    /// Returns the secret seed, which only the vault's configuration may contain.
    pub fn seed(&self) -> &Zeroizing<[u8; 32]> {
        &self.seed
    }

    pub(super) fn pkcs8(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from([&PKCS8_PREFIX[..], &self.seed[..]].concat()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transport_key_survives_encoding_and_its_secret_is_not_printed() {
        let key = TransportKeyPair::from_seed(Zeroizing::new([7; 32])).unwrap();
        let text = serde_json::to_string(&key.public()).unwrap();
        assert_eq!(serde_json::from_str::<TransportKey>(&text).unwrap(), key.public());
        assert!(serde_json::from_str::<TransportKey>("\"AAAA\"").is_err());
        assert_eq!(format!("{key:?}"), format!("Transport({})", key.public()));
    }
}
