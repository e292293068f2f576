//! The authority that signs the names of a home's LAN, and mail's. Phones trust its root, so it has a key of its own,
//! and name constraints keep it from signing for anybody else.

use super::certificate::ChainAndKey;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints, SerialNumber, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;
use thermidor_model::mail::own_certificate::{VALID_AFTER, VALID_BEFORE};
use thermidor_model::spec::{LAN_DOMAINS, is_lan_name};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The sealed secret with the authority's root and key. It is on every radiator, and in the backups of the home itself.
pub const AUTHORITY_SECRET: &str = "web/authority";

const DAY: Duration = Duration::from_secs(86_400);

const KEY_PEM_HEADER: &str = "-----BEGIN PRIVATE KEY-----";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the authority for the names of the LAN is unusable: {0}")]
pub struct WebAuthorityError(String);

fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn unusable(error: impl fmt::Display) -> WebAuthorityError {
    WebAuthorityError(error.to_string())
}

/// A root certificate: the part of the authority that everybody may see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebRoot {
    pub pem: String,
    /// The name under which devices list it.
    pub name: String,
    /// The SHA-256 of the certificate, as devices show it.
    pub fingerprint: String,
    /// The names that it may sign, with what is below them, and the addresses.
    pub permitted: BTreeSet<String>,
}

impl WebRoot {
    pub fn read(pem: &str) -> Result<Self, WebAuthorityError> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(unusable)?;
        let (_, root) = X509Certificate::from_der(&der).map_err(unusable)?;
        let name = root.subject().iter_common_name().next().and_then(|name| name.as_str().ok());

        let constraints = root.name_constraints().map_err(unusable)?;
        let subtrees =
            constraints.iter().flat_map(|extension| extension.value.permitted_subtrees.iter().flatten());
        let permitted: BTreeSet<String> = subtrees
            .filter_map(|subtree| match subtree.base {
                GeneralName::DNSName(name) => Some(name.to_owned()),
                GeneralName::IPAddress(subnet) => address_of(subnet).map(|address| address.to_string()),
                _ => None,
            })
            .collect();

        let hash = ring::digest::digest(&ring::digest::SHA256, &der);
        let pairs: Vec<String> = hash.as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
        let name = name.ok_or_else(|| unusable("its certificate has no name"))?.to_owned();
        Ok(Self { pem: pem.to_owned(), name, fingerprint: pairs.join(" "), permitted })
    }

    pub fn permits(&self, names: &BTreeSet<String>) -> bool {
        names.iter().all(|name| is_lan_name(name) || self.permitted.contains(name))
    }
}

/// Returns the address of an IP constraint, which consists of an address and a mask of the same length.
fn address_of(subnet: &[u8]) -> Option<IpAddr> {
    let address = &subnet[..subnet.len() / 2];
    let ipv4 = <[u8; 4]>::try_from(address).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(address).map(IpAddr::from)).ok()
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
    /// A new authority for the domains of the LAN, and these names or addresses.
    pub fn create(home: &str, names: &BTreeSet<String>) -> Result<Self, WebAuthorityError> {
        let key = new_key().map_err(unusable)?;
        // A device can't tell two roots of one name apart.
        Self::with_new_root(
            &format!("Thermidor {home} {:04x}", rand::random::<u16>()),
            key.serialize_pem(),
            names,
        )
    }

    /// The same authority with a root that permits these names too; `None` if it does so already. Key and name stay, so
    /// the earlier root goes on working for the earlier names.
    pub fn extended(&self, names: &BTreeSet<String>) -> Result<Option<Self>, WebAuthorityError> {
        if self.root.permits(names) {
            return Ok(None);
        }
        Self::with_new_root(&self.root.name, self.key_pem.clone(), &(names | &self.root.permitted)).map(Some)
    }

    /// Identifies the key, so it stays when the root is extended.
    pub fn id(&self) -> String {
        blake3::hash(self.key_pem.as_bytes()).to_hex()[..12].to_owned()
    }

    fn with_new_root(
        name: &str,
        key_pem: String,
        names: &BTreeSet<String>,
    ) -> Result<Self, WebAuthorityError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

        // The dates are fixed, so that a wrong clock does no lasting harm.
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(2070, 1, 1);
        // The default number is made from the key, and Firefox refuses two certificates with one issuer and number.
        params.serial_number = Some(SerialNumber::from(rand::random::<u64>() | 1));
        params.name_constraints = Some(constraints(names));

        let key = KeyPair::from_pem(&key_pem).map_err(unusable)?;
        let root = params.self_signed(&key).map_err(unusable)?;
        Ok(Self { root: WebRoot::read(&root.pem())?, key_pem })
    }

    /// Signs a server's certificate for these names and that key, and returns it as DER. It is valid from two days ago
    /// until 90 days from now.
    pub fn certify(
        &self,
        names: Vec<String>,
        key: &KeyPair,
        now_ms: u64,
    ) -> Result<Vec<u8>, WebAuthorityError> {
        let now = Duration::from_millis(now_ms);
        let validity = now.saturating_sub(2 * DAY)..now + 90 * DAY;
        Ok(self.sign_server(names, key, validity)?.der().to_vec())
    }

    /// A mail server's certificate for these names and addresses. Without `key_pem` it gets a new key.
    pub fn certify_mail(
        &self,
        names: &BTreeSet<String>,
        key_pem: Option<&str>,
        now_ms: u64,
    ) -> Result<ChainAndKey, WebAuthorityError> {
        let key = key_pem.map_or_else(new_key, KeyPair::from_pem).map_err(unusable)?;
        let now = Duration::from_millis(now_ms);
        let validity = now.saturating_sub(VALID_BEFORE)..now + VALID_AFTER;
        let certificate = self.sign_server(names.iter().cloned().collect(), &key, validity)?;
        Ok(ChainAndKey { chain_pem: certificate.pem(), key_pem: key.serialize_pem() })
    }

    /// Signs a server's certificate. `validity` is in time since 1970.
    fn sign_server(
        &self,
        names: Vec<String>,
        key: &KeyPair,
        validity: Range<Duration>,
    ) -> Result<rcgen::Certificate, WebAuthorityError> {
        let authority_key = KeyPair::from_pem(&self.key_pem).map_err(unusable)?;
        let issuer = rcgen::Issuer::from_ca_cert_pem(&self.root.pem, authority_key).map_err(unusable)?;

        let mut params = CertificateParams::new(names).map_err(unusable)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Thermidor");
        params.not_before = date_time_ymd(1970, 1, 1) + validity.start;
        params.not_after = date_time_ymd(1970, 1, 1) + validity.end;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(SerialNumber::from(rand::random::<u64>() | 1));
        params.signed_by(key, &issuer).map_err(unusable)
    }

    /// Reads the value of [`AUTHORITY_SECRET`].
    pub fn read(secret: &str) -> Result<Self, WebAuthorityError> {
        let key_start = secret.find(KEY_PEM_HEADER).ok_or_else(|| unusable("it has no key"))?;
        let (root, key) = secret.split_at(key_start);
        super::certificate::check_key(root, key).map_err(unusable)?;
        Ok(Self { root: WebRoot::read(root)?, key_pem: key.to_owned() })
    }

    /// The value of [`AUTHORITY_SECRET`].
    pub fn to_secret(&self) -> String {
        format!("{}{}", self.root.pem, self.key_pem)
    }
}

fn constraints(wanted: &BTreeSet<String>) -> NameConstraints {
    let addresses: Vec<IpAddr> = wanted.iter().filter_map(|name| name.parse().ok()).collect();
    let is_further_name =
        |name: &&str| name.parse::<IpAddr>().is_err() && !LAN_DOMAINS.contains(name) && !is_lan_name(name);
    let names: Vec<&str> = wanted.iter().map(String::as_str).filter(is_further_name).collect();
    let domains: Vec<&str> = LAN_DOMAINS.into_iter().chain(names.iter().copied()).collect();

    let single_address =
        |address: &IpAddr| CidrSubnet::from_addr_prefix(*address, if address.is_ipv4() { 32 } else { 128 });
    let mut permitted: Vec<_> =
        domains.iter().map(|name| GeneralSubtree::DnsName((*name).to_owned())).collect();
    permitted.extend(addresses.iter().map(single_address).map(GeneralSubtree::IpAddress));

    // A name without a dot may be a top-level domain too, as `photos` is.
    let below = names.iter().filter(|name| !name.contains('.')).map(|name| format!(".{name}"));
    let is_unused = |below: &String| !domains.iter().any(|name| name.ends_with(below.as_str()));
    let mut excluded: Vec<_> = below.filter(is_unused).map(GeneralSubtree::DnsName).collect();
    if !addresses.iter().any(IpAddr::is_ipv4) {
        excluded.push(GeneralSubtree::IpAddress(CidrSubnet::V4([0; 4], [0; 4])));
    }
    if !addresses.iter().any(IpAddr::is_ipv6) {
        excluded.push(GeneralSubtree::IpAddress(CidrSubnet::V6([0; 16], [0; 16])));
    }
    NameConstraints { permitted_subtrees: permitted, excluded_subtrees: excluded }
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
        verifies(root, leaf.der(), name)
    }

    fn verifies(root: &WebRoot, leaf: &CertificateDer<'_>, name: &str) -> bool {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(root.pem.as_bytes()).unwrap()).unwrap();
        let client = WebPkiServerVerifier::builder_with_provider(roots.into(), thermidor_tls::provider());
        let name = ServerName::try_from(name).unwrap();
        client.build().unwrap().verify_server_cert(leaf, &[], &name, &[], UnixTime::now()).is_ok()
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
    fn the_root_of_the_sites_vouches_for_mail_by_name_and_by_address_and_for_no_other_address() {
        let wanted = names(&["mail.example.org", "192.168.1.250"]);
        let of_sites = WebAuthority::create("maison", &names(&["nas"])).unwrap();
        let authority = of_sites.extended(&wanted).unwrap().unwrap();
        assert_eq!((authority.id(), authority.extended(&wanted)), (of_sites.id(), Ok(None)));

        let now_ms = UnixTime::now().as_secs() * 1000;
        let mail = authority.certify_mail(&wanted, None, now_ms).unwrap();
        let leaf = CertificateDer::from_pem_slice(mail.chain_pem.as_bytes()).unwrap();
        let later = authority.extended(&names(&["tv"])).unwrap().unwrap();
        for name in &wanted {
            assert!(verifies(&authority.root, &leaf, name) && verifies(&later.root, &leaf, name), "{name}");
        }
        assert!(is_accepted(&later.root, &later, "nas") && is_accepted(&later.root, &later, "cloud.lan"));
        for foreign in ["192.168.1.1", "fd00::1", "example.org"] {
            assert!(!is_accepted(&later.root, &later, foreign), "{foreign}");
        }

        let life = Duration::from_millis(crate::recipe::certificate::lifetime_ms(&mail.chain_pem).unwrap());
        assert!(life <= 825 * DAY, "Apple's devices refuse it");
        let renewed = authority.certify_mail(&wanted, Some(&mail.key_pem), now_ms).unwrap();
        assert!(renewed.key_pem == mail.key_pem && renewed.chain_pem != mail.chain_pem);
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
