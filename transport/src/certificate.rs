//! The certificate that a home shows: self-signed, over its transport key, with the generation in its name. Nothing
//! else in it counts.

use super::key::{TransportKey, TransportKeyPair};
use rcgen::{CertificateParams, DnType, KeyPair, KeyUsagePurpose, date_time_ymd};
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use std::sync::Arc;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The text before and after the generation in a certificate's name.
const GENERATION_AFFIXES: (&str, &str) = ("generation-", ".thermidor");

/// Why there is no certificate to show.
#[derive(Debug, thiserror::Error)]
pub enum OwnCertificateError {
    #[error("the transport key is invalid")]
    Key(#[source] rustls::Error),
    #[error("can't make a certificate for the transport key")]
    Certificate(#[from] rcgen::Error),
}

/// This home's certificate: its key and its generation.
#[derive(Clone)]
pub struct OwnCertificate {
    public: TransportKey,
    generation: u64,
    certified: Arc<CertifiedKey>,
}

impl std::fmt::Debug for OwnCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Own({}, generation {})", self.public, self.generation)
    }
}

impl OwnCertificate {
    pub fn new(key: &TransportKeyPair, generation: u64) -> Result<Self, OwnCertificateError> {
        let pair = KeyPair::try_from(&key.pkcs8())?;
        let name = format!("{}{generation}{}", GENERATION_AFFIXES.0, GENERATION_AFFIXES.1);
        let mut params = CertificateParams::new(vec![name])?;
        params.distinguished_name.push(DnType::CommonName, "thermidor");
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // A radiator without a working clock starts in 1970; the key decides, not the date.
        params.not_before = date_time_ymd(1970, 1, 1);
        params.not_after = date_time_ymd(2170, 1, 1);

        let certificate = params.self_signed(&pair)?.der().clone();
        let certified =
            thermidor_tls::certified_key(vec![certificate], key.pkcs8()).map_err(OwnCertificateError::Key)?;
        Ok(Self { public: key.public(), generation, certified })
    }

    pub fn public(&self) -> TransportKey {
        self.public
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn certified(&self) -> Arc<CertifiedKey> {
        self.certified.clone()
    }
}

/// The generation in a certificate. It may be used only after the handshake has proved the key.
pub(super) fn generation_of(certificate: &CertificateDer<'_>) -> Option<u64> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let names = parsed.subject_alternative_name().ok()??;
    names.value.general_names.iter().find_map(|name| match name {
        GeneralName::DNSName(name) => {
            name.strip_circumfix(GENERATION_AFFIXES.0, GENERATION_AFFIXES.1)?.parse().ok()
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeroize::Zeroizing;

    #[test]
    fn a_certificate_contains_key_and_generation() {
        let key = TransportKeyPair::from_seed(Zeroizing::new([7; 32])).unwrap();
        let own = OwnCertificate::new(&key, 12).unwrap();
        let certified = own.certified();
        let shown = certified.end_entity_cert().unwrap().clone();
        assert_eq!(TransportKey::of(&shown), Some(key.public()));
        assert_eq!(generation_of(&shown), Some(12));

        // A key of another kind is not accepted.
        let other = KeyPair::generate().unwrap();
        let other = CertificateParams::new(vec![]).unwrap().self_signed(&other).unwrap();
        assert_eq!((TransportKey::of(other.der()), generation_of(other.der())), (None, None));
    }
}
