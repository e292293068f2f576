//! What a member's certificate contains, and how certificates and keys are identified.

use super::IdentityError;
use rcgen::{CertificateSigningRequestParams, PublicKeyData};
use rustls::pki_types::CertificateDer;
use thermidor_model::NodeId;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The DNS name in every member's certificate.
pub const SERVER_NAME: &str = "thermidor.home";

/// Returns the member and the generation that a certificate names. The handshake must have verified it.
pub fn peer_of(certificate: &CertificateDer<'_>) -> Option<(NodeId, u64)> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let names = parsed.subject_alternative_name().ok()??;

    names.value.general_names.iter().find_map(|name| match name {
        GeneralName::URI(uri) => {
            let mut path = uri.strip_prefix("thermidor://")?.split('/').skip(1);
            match (path.next(), path.next(), path.next(), path.next()) {
                (Some("member"), Some(node), Some(generation), None) => {
                    Some((node.parse().ok()?, generation.parse().ok()?))
                }
                _ => None,
            }
        }
        _ => None,
    })
}

/// Returns the BLAKE3 hash of the public key in a certificate signing request, in hex.
pub(crate) fn key_of_request(request_pem: &str) -> Result<String, IdentityError> {
    let request = CertificateSigningRequestParams::from_pem(request_pem)?;
    Ok(hash_of_key(&request.public_key.subject_public_key_info()))
}

/// Returns a certificate's fingerprint, in hex.
pub(crate) fn fingerprint_of(certificate: &CertificateDer<'_>) -> String {
    blake3::hash(certificate).to_hex().to_string()
}

/// Returns the BLAKE3 hash of a public key (SubjectPublicKeyInfo, DER), in hex. The state identifies a member by it.
pub(super) fn hash_of_key(public_key: &[u8]) -> String {
    blake3::hash(public_key).to_hex().to_string()
}

/// Returns the hash of the public key in a certificate, as [`hash_of_key`] computes it.
pub(crate) fn key_of(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(hash_of_key(parsed.public_key().raw))
}
