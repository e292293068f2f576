//! Checks a certificate that a person provides before it is used, so that errors appear then and not in a mail program.

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use thermidor_model::name::UnixMs;
use x509_parser::prelude::{FromDer, X509Certificate};

/// What is wrong with a certificate or its key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("the file contains no certificate: {0}")]
    NoCertificate(String),
    #[error("the certificate is not valid today (valid from {from} to {to})")]
    Expired { from: String, to: String },
    #[error("the certificate is for {names}, not for {host}")]
    OtherName {
        names: String,
        /// The name that it must contain.
        host: String,
    },
    /// Clients could not verify it up to an authority.
    #[error(
        "the file contains only the server's certificate, not the one that signed it: use the full chain (fullchain.pem)"
    )]
    NoIssuer,
    #[error("the file contains no usable private key: {0}")]
    NoKey(String),
    #[error("the key does not belong to the certificate: use the two files that were issued together")]
    OtherKey,
}

impl CertificateError {
    /// Whether the error is in the key, not in the certificate.
    pub fn is_of_key(&self) -> bool {
        matches!(self, Self::NoKey(_) | Self::OtherKey)
    }
}

/// A certificate as one secret, so that its two parts change together.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainAndKey {
    pub chain_pem: String,
    pub key_pem: String,
}

impl ChainAndKey {
    pub fn to_secret(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Returns `None` if the secret holds anything but a chain and its key.
    pub fn from_secret(text: &str) -> Option<Self> {
        serde_json::from_str::<Self>(text)
            .ok()
            .filter(|read| check_key(&read.chain_pem, &read.key_pem).is_ok())
    }
}

fn chain_of(pem: &str) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let bad = |e: String| CertificateError::NoCertificate(e);
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|e| bad(e.to_string()))?;
    if chain.is_empty() {
        return Err(bad("the line `-----BEGIN CERTIFICATE-----` is missing".into()));
    }
    Ok(chain)
}

fn parse_der<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    let parsed = X509Certificate::from_der(der);
    parsed.map(|(_, c)| c).map_err(|e| CertificateError::NoCertificate(e.to_string()))
}

/// Checks whether a server named `host` can use this chain and key now.
pub fn check(chain_pem: &str, key_pem: &str, host: &str, now_ms: UnixMs) -> Result<(), CertificateError> {
    check_chain(chain_pem, host, now_ms)?;
    check_key(chain_pem, key_pem)
}

/// Checks the chain alone.
pub fn check_chain(chain_pem: &str, host: &str, now_ms: UnixMs) -> Result<(), CertificateError> {
    let chain = chain_of(chain_pem)?;
    let leaf = parse_der(&chain[0])?;

    let validity = leaf.validity();
    let now_s = i64::try_from(now_ms / 1000).unwrap_or(i64::MAX);
    if now_s < validity.not_before.timestamp() || now_s > validity.not_after.timestamp() {
        return Err(CertificateError::Expired {
            from: validity.not_before.to_string(),
            to: validity.not_after.to_string(),
        });
    }

    check_name(&chain[0], &leaf, host)?;

    // Unless it is self-signed, the chain must have its issuer.
    let signer = leaf.issuer().as_raw();
    let mut others = chain.iter().skip(1).filter_map(|c| parse_der(c).ok());
    if leaf.subject().as_raw() != signer && !others.any(|c| c.subject().as_raw() == signer) {
        return Err(CertificateError::NoIssuer);
    }
    Ok(())
}

/// Checks whether the key belongs to the chain, regardless of its dates.
pub fn check_key(chain_pem: &str, key_pem: &str) -> Result<(), CertificateError> {
    let chain = chain_of(chain_pem)?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes());
    let key = key.map_err(|e| CertificateError::NoKey(e.to_string()))?;
    match CertifiedKey::from_der(chain, key, &default_provider()) {
        Ok(_) => Ok(()),
        Err(rustls::Error::InconsistentKeys(_)) => Err(CertificateError::OtherKey),
        Err(e) => Err(CertificateError::NoKey(e.to_string())),
    }
}

fn check_name(
    der: &CertificateDer<'_>,
    leaf: &X509Certificate<'_>,
    host: &str,
) -> Result<(), CertificateError> {
    let bad = |e: String| CertificateError::NoCertificate(e);
    let end_entity = ParsedCertificate::try_from(der).map_err(|e| bad(e.to_string()))?;
    let name = ServerName::try_from(host).map_err(|e| bad(e.to_string()))?;
    if rustls::client::verify_server_name(&end_entity, &name).is_ok() {
        return Ok(());
    }

    let names = leaf.subject_alternative_name().ok().flatten();
    let names: Vec<String> = names
        .into_iter()
        .flat_map(|n| &n.value.general_names)
        .map(|n| n.to_string().trim_start_matches("DNSName(").trim_end_matches(')').to_owned())
        .collect();
    let names = if names.is_empty() { "no host name".into() } else { names.join(", ") };
    Err(CertificateError::OtherName { names, host: host.into() })
}

/// When the first certificate of a chain expires.
pub fn ends_ms(chain_pem: &str) -> Result<UnixMs, CertificateError> {
    let chain = chain_of(chain_pem)?;
    let ends_s = parse_der(&chain[0])?.validity().not_after.timestamp();
    Ok(u64::try_from(ends_s).unwrap_or(0) * 1000)
}

/// For how long the first certificate of a chain is valid.
pub fn lifetime_ms(chain_pem: &str) -> Result<u64, CertificateError> {
    let chain = chain_of(chain_pem)?;
    let begins_s = parse_der(&chain[0])?.validity().not_before.timestamp();
    Ok(ends_ms(chain_pem)?.saturating_sub(u64::try_from(begins_s).unwrap_or(0) * 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "mail.example.org";
    const NOW_MS: UnixMs = 1_780_000_000_000;

    struct TestCertificate {
        chain: String,
        key: String,
    }

    fn signed(names: &[&str], from: i32, to: i32, full: bool) -> TestCertificate {
        let mut authority = rcgen::CertificateParams::new(vec![]).unwrap();
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        authority.distinguished_name.push(rcgen::DnType::CommonName, "An authority");
        let authority_key = rcgen::KeyPair::generate().unwrap();
        let authority_pem = authority.self_signed(&authority_key).unwrap().pem();
        let issuer = rcgen::Issuer::new(authority, authority_key);

        let key = rcgen::KeyPair::generate().unwrap();
        let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
        let mut leaf = rcgen::CertificateParams::new(names).unwrap();
        leaf.not_before = rcgen::date_time_ymd(from, 1, 1);
        leaf.not_after = rcgen::date_time_ymd(to, 1, 1);
        leaf.distinguished_name.push(rcgen::DnType::CommonName, "The server");
        let mut chain = leaf.signed_by(&key, &issuer).unwrap().pem();
        if full {
            chain.push_str(&authority_pem);
        }
        TestCertificate { chain, key: key.serialize_pem() }
    }

    fn check_given(given: &TestCertificate) -> Result<(), CertificateError> {
        check(&given.chain, &given.key, HOST, NOW_MS)
    }

    #[test]
    fn a_complete_chain_with_its_key_is_accepted() {
        assert_eq!(check_given(&signed(&[HOST, "example.org"], 2026, 2027, true)), Ok(()));
        assert_eq!(check_given(&signed(&["*.example.org"], 2026, 2027, true)), Ok(()));
        let ends = ends_ms(&signed(&[HOST], 2026, 2027, true).chain).unwrap();
        assert_eq!(ends, 1_798_761_600_000);
    }

    #[test]
    fn each_certificate_error_has_its_own_text() {
        let good = signed(&[HOST], 2026, 2027, true);
        let expired = check_given(&signed(&[HOST], 2020, 2021, true)).unwrap_err();
        assert!(expired.to_string().contains("2021"), "{expired}");
        assert!(matches!(
            check_given(&signed(&[HOST], 2030, 2031, true)),
            Err(CertificateError::Expired { .. })
        ));

        let other = check_given(&signed(&["www.example.org"], 2026, 2027, true)).unwrap_err();
        assert_eq!(other.to_string(), "the certificate is for www.example.org, not for mail.example.org");
        assert_eq!(check_given(&signed(&[HOST], 2026, 2027, false)), Err(CertificateError::NoIssuer));

        let stranger =
            TestCertificate { key: signed(&[HOST], 2026, 2027, true).key, chain: good.chain.clone() };
        assert_eq!(check_given(&stranger), Err(CertificateError::OtherKey));
        assert!(check_given(&stranger).unwrap_err().is_of_key());

        let swapped = TestCertificate { chain: good.key.clone(), key: good.chain.clone() };
        assert!(check_given(&swapped).unwrap_err().to_string().contains("no certificate"));
        let keyless = TestCertificate { key: String::new(), chain: good.chain };
        assert!(matches!(check_given(&keyless), Err(CertificateError::NoKey(_))));
    }
}
