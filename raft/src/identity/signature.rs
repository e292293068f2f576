//! Signatures of a member outside of TLS. The state has only the hash of each member's key, so a signature comes with
//! the key.

use super::certificate::hash_of_key;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::SignatureScheme;
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};

pub(crate) struct Signature {
    /// The signer's public key (SubjectPublicKeyInfo, DER).
    pub(crate) key: Vec<u8>,
    pub(crate) bytes: Vec<u8>,
}

impl Signature {
    /// `None` if the key is not of the kind that members create. The same key signs handshakes, so the message must
    /// begin with words that name its purpose.
    pub(crate) fn new(own: &CertifiedKey, message: &[u8]) -> Option<Self> {
        let signer = own.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256])?;
        let (key, bytes) = (own.key.public_key()?.to_vec(), signer.sign(message).ok()?);
        Some(Self { key, bytes })
    }

    /// Whether the key with this hash has signed the message.
    pub(crate) fn is_by(&self, key_hash: &str, message: &[u8]) -> bool {
        if hash_of_key(&self.key) != key_hash {
            return false;
        }
        let Ok((_, key)) = SubjectPublicKeyInfo::from_der(&self.key) else { return false };
        let point: &[u8] = &key.subject_public_key.data;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, point).verify(message, &self.bytes).is_ok()
    }
}
