//! Trusts the mail servers whose certificate one authority has signed.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject};
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("authority: {0}")]
    NotPem(pem::Error),
    #[error("authority: {0}")]
    Unusable(rustls::Error),
}

/// A TLS configuration that trusts only one authority.
pub fn client_config(authority_pem: &str) -> Result<Arc<rustls::ClientConfig>, AuthorityError> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authority_pem.as_bytes()) {
        roots.add(certificate.map_err(AuthorityError::NotPem)?).map_err(AuthorityError::Unusable)?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(AuthorityError::Unusable)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}
