//! The authority that signs the names of a home's LAN. Phones trust its root, so it has a key of its own, and name
//! constraints keep it from signing for anybody else.

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints, SerialNumber, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use thermidor_model::spec::LAN_DOMAINS;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The sealed secret that has its root and key. So it is on every radiator, and in the backups of the home itself.
pub const AUTHORITY_SECRET: &str = "web/authority";

const DAY: Duration = Duration::from_secs(86_400);

const KEY_BEGINS: &str = "-----BEGIN PRIVATE KEY-----";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the authority for the names of the LAN is unusable: {0}")]
pub struct WebAuthorityError(String);

fn unusable(error: impl fmt::Display) -> WebAuthorityError {
    WebAuthorityError(error.to_string())
}

/// A root certificate: the part of the authority that everybody may see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebRoot {
    pub pem: String,
    /// The name under which devices list it.
    pub name: String,
    /// SHA-256, as devices show it.
    pub fingerprint: String,
    /// The names that it may sign, with what is below them.
    pub permitted: BTreeSet<String>,
}

impl WebRoot {
    pub fn read(pem: &str) -> Result<Self, WebAuthorityError> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(unusable)?;
        let (_, root) = X509Certificate::from_der(&der).map_err(unusable)?;
        let name = root.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let constraints = root.name_constraints().map_err(unusable)?;
        let subtrees = constraints.iter().flat_map(|found| found.value.permitted_subtrees.iter().flatten());
        let permitted: BTreeSet<String> = subtrees
            .filter_map(|subtree| match subtree.base {
                GeneralName::DNSName(name) => Some(name.to_owned()),
                _ => None,
            })
            .collect();
        let hash = ring::digest::digest(&ring::digest::SHA256, &der);
        let pairs: Vec<String> = hash.as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
        let name = name.ok_or_else(|| unusable("its certificate has no name"))?.to_owned();
        Ok(Self { pem: pem.to_owned(), name, fingerprint: pairs.join(" "), permitted })
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct WebAuthority {
    pub root: WebRoot,
    pub(super) key_pem: String,
}

/// Omits the key.
impl fmt::Debug for WebAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebAuthority").field("root", &self.root.name).finish_non_exhaustive()
    }
}

impl WebAuthority {
    /// A new authority for the domains of the LAN and these names.
    pub fn create(home: &str, names: &BTreeSet<String>) -> Result<Self, WebAuthorityError> {
        let key = KeyPair::generate().map_err(unusable)?;
        // A device can't tell two roots of one name apart.
        Self::signed(&format!("Thermidor {home} {:04x}", rand::random::<u16>()), key.serialize_pem(), names)
    }

    /// The same authority with a root that permits these names; `None` if it does so already. Key and name stay, so
    /// the earlier root goes on working for the earlier names.
    pub fn extended(&self, names: &BTreeSet<String>) -> Result<Option<Self>, WebAuthorityError> {
        if names.is_subset(&self.root.permitted) {
            return Ok(None);
        }
        Self::signed(&self.root.name, self.key_pem.clone(), names).map(Some)
    }

    fn signed(name: &str, key_pem: String, names: &BTreeSet<String>) -> Result<Self, WebAuthorityError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Fixed, so that a wrong clock does no lasting harm.
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(2070, 1, 1);
        // The default is made from the key, and Firefox refuses two certificates with one issuer and number.
        params.serial_number = Some(SerialNumber::from(rand::random::<u64>() | 1));
        params.name_constraints = Some(constraints(names));
        let root = params.self_signed(&KeyPair::from_pem(&key_pem).map_err(unusable)?).map_err(unusable)?;
        Ok(Self { root: WebRoot::read(&root.pem())?, key_pem })
    }

    /// A server's certificate for these names and that key, DER. It is valid for 90 days, and for two days before.
    pub fn certify(
        &self,
        names: Vec<String>,
        key: &KeyPair,
        now_ms: u64,
    ) -> Result<Vec<u8>, WebAuthorityError> {
        let own = KeyPair::from_pem(&self.key_pem).map_err(unusable)?;
        let issuer = rcgen::Issuer::from_ca_cert_pem(&self.root.pem, own).map_err(unusable)?;
        let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(now_ms);
        let mut params = CertificateParams::new(names).map_err(unusable)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Thermidor");
        (params.not_before, params.not_after) = (now - 2 * DAY, now + 90 * DAY);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(SerialNumber::from(rand::random::<u64>() | 1));
        Ok(params.signed_by(key, &issuer).map_err(unusable)?.der().to_vec())
    }

    /// Reads the value of [`AUTHORITY_SECRET`].
    pub fn read(secret: &str) -> Result<Self, WebAuthorityError> {
        let (root, key) = secret.split_at(secret.find(KEY_BEGINS).ok_or_else(|| unusable("it has no key"))?);
        super::certificate::fits(root, key).map_err(unusable)?;
        Ok(Self { root: WebRoot::read(root)?, key_pem: key.to_owned() })
    }

    /// The value of [`AUTHORITY_SECRET`].
    pub fn to_secret(&self) -> String {
        format!("{}{}", self.root.pem, self.key_pem)
    }
}

fn constraints(names: &BTreeSet<String>) -> NameConstraints {
    let permitted = LAN_DOMAINS.map(String::from).into_iter().chain(names.iter().cloned());
    // A name without a dot may be a top-level domain too, as `photos` is.
    let below = names.iter().filter(|name| !name.contains('.')).map(|name| format!(".{name}"));
    let is_unused = |below: &String| !permitted.clone().any(|name| name.ends_with(below.as_str()));
    let addresses = [CidrSubnet::V4([0; 4], [0; 4]), CidrSubnet::V6([0; 16], [0; 16])];
    let excluded = below.filter(is_unused).map(GeneralSubtree::DnsName);
    let excluded_subtrees = excluded.chain(addresses.map(GeneralSubtree::IpAddress)).collect();
    NameConstraints {
        permitted_subtrees: permitted.map(GeneralSubtree::DnsName).collect(),
        excluded_subtrees,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::{ServerName, UnixTime};

    fn names(all: &[&str]) -> BTreeSet<String> {
        all.iter().map(ToString::to_string).collect()
    }

    /// Whether a client that trusts `root` accepts what the authority signs for this name.
    fn is_accepted(root: &WebRoot, authority: &WebAuthority, name: &str) -> bool {
        let key = KeyPair::from_pem(&authority.key_pem).unwrap();
        let issuer = rcgen::Issuer::from_ca_cert_pem(&authority.root.pem, key).unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        let leaf = params.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(root.pem.as_bytes()).unwrap()).unwrap();
        let client = WebPkiServerVerifier::builder_with_provider(roots.into(), thermidor_tls::provider());
        let name = ServerName::try_from(name).unwrap();
        client.build().unwrap().verify_server_cert(leaf.der(), &[], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn the_root_vouches_only_for_the_names_of_the_home() {
        let authority = WebAuthority::create("maison", &names(&["photos", "nas.example.org"])).unwrap();
        for own in ["cloud.lan", "a.b.home.arpa", "tv.local", "x.internal", "photos", "nas.example.org"] {
            assert!(is_accepted(&authority.root, &authority, own), "{own}");
        }
        for foreign in ["bank.example", "example.org", "bank.photos", "milan", "192.168.1.1", "fd00::1"] {
            assert!(!is_accepted(&authority.root, &authority, foreign), "{foreign}");
        }
    }

    #[test]
    fn a_root_that_is_installed_goes_on_working_when_a_name_is_added() {
        let first = WebAuthority::create("maison", &names(&["nas"])).unwrap();
        assert_eq!(first.extended(&names(&[])), Ok(None));
        let second = first.extended(&names(&["nas", "tv"])).unwrap().unwrap();
        assert!(is_accepted(&first.root, &second, "nas") && is_accepted(&first.root, &second, "cloud.lan"));
        assert!(!is_accepted(&first.root, &second, "tv") && is_accepted(&second.root, &second, "tv"));
    }

    #[test]
    fn the_secret_gives_the_same_authority_and_another_text_none() {
        let authority = WebAuthority::create("maison", &names(&[])).unwrap();
        assert_eq!(WebAuthority::read(&authority.to_secret()), Ok(authority.clone()));
        let other = WebAuthority::create("maison", &names(&[])).unwrap();
        assert!(WebAuthority::read(&format!("{}{}", authority.root.pem, other.key_pem)).is_err());
        assert!(WebAuthority::read("sesame").is_err());
    }
}
