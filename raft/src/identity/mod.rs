//! Identities in a home: its certificate authority, the members' certificates, the home key, and the TLS settings of
//! both ends of a connection. The files are in DATA/identity, readable by their owner only.

mod certificate;
mod certificate_authority;
mod credentials;
mod export;
mod home_key;
pub(crate) mod key_rotation;
mod reload;
mod tls;
pub(crate) mod vouching;

pub use certificate::{SERVER_NAME, peer_of};
pub(crate) use certificate::{fingerprint_of, key_of_request};
pub use certificate_authority::Authority;
pub(crate) use certificate_authority::MemberKey;
pub use credentials::Credentials;
pub(crate) use credentials::{PeerCertificate, TrustedKeys};
pub use export::ExportedKeys;
pub use home_key::HomeKey;
pub(crate) use reload::{adopt, prepared_dir};
pub(crate) use tls::pinned_client;
pub use tls::server_name;

use crate::codec;
use crate::rpc::addresses::Addresses;
use crate::version::Version;
use certificate::hash_of_key;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SignatureScheme};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file;
use thermidor_model::NodeId;
use thermidor_model::name::HomeName;
use thermidor_model::state::{Role, Sealed};
use thermidor_model::timing::Timing;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};

/// What a member knows about itself at its start, before it has reached any other.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LocalMember {
    pub node: NodeId,
    pub home: HomeName,
    pub role: Role,
    /// The IP address at which other members reach this one.
    pub advertise_ip: IpAddr,
    pub timing: Timing,
    /// The number of the home's keys that this member has. It grows with each key rotation.
    #[serde(default)]
    pub keys: u64,
}

/// A member's certificate and keys, as they are read from its data folder.
pub struct Identity {
    pub own: LocalMember,
    /// The home's generation when this member's certificate was issued.
    pub generation: u64,
    /// The version of this process, which it shows to other members.
    pub version: Version,
    /// The authority's certificate, as PEM.
    pub authority_pem: String,
    /// The home key; a witness has none.
    pub home_key: Option<HomeKey>,
    /// Every home key that this member has, by its number.
    pub(crate) home_keys: BTreeMap<u64, HomeKey>,
    /// The BLAKE3 hash of this member's public key, in hex.
    pub(crate) member_key: String,
    authority_key: Option<String>,
    certified: Arc<CertifiedKey>,
    credentials: Arc<Credentials>,
    addresses: Addresses,
}

/// The parts of an identity, as they are stored and sent to a joining machine.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct IdentityParts {
    pub(crate) own: LocalMember,
    pub(crate) certificate_pem: String,
    pub(crate) authority_pem: String,
    pub(crate) authority_key_pem: Option<String>,
    /// The home keys by their numbers. A witness has none.
    #[serde(default)]
    pub(crate) home_keys: BTreeMap<u64, HomeKey>,
}

pub(crate) fn identity_dir(data: &Path) -> PathBuf {
    data.join("identity")
}

/// The file of the current home key, or of an earlier one, under which secrets may still be sealed.
fn home_key_file(number: u64, current: u64) -> String {
    if number == current { "home.key".into() } else { format!("home-{number}.key") }
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> IdentityError {
    let text = format!("can't read or write {}", path.display());
    move |e| IdentityError::Io(text, e)
}

impl IdentityParts {
    /// Writes everything into a new folder and then renames that, so that an identity is never incomplete.
    pub(crate) fn store(&self, member_key_pem: &str, dir: &Path) -> Result<(), IdentityError> {
        let building = dir.with_extension("new");
        durable_file::remove_dir_if_there(&building).map_err(io_error(&building))?;
        durable_file::make_dir(&building).map_err(io_error(&building))?;

        let write = |name: &str, bytes: &[u8]| {
            let path = building.join(name);
            durable_file::write_atomic(&path, bytes).map_err(io_error(&path))
        };
        let own = codec::encode(&self.own).map_err(|e| IdentityError::Damaged("own", e.to_string()))?;
        write("own", &own)?;
        write("authority.pem", self.authority_pem.as_bytes())?;
        write("member.pem", self.certificate_pem.as_bytes())?;
        write("member.key", member_key_pem.as_bytes())?;
        if let Some(key) = &self.authority_key_pem {
            write("authority.key", key.as_bytes())?;
        }
        for (number, key) in &self.home_keys {
            write(&home_key_file(*number, self.own.keys), key.as_bytes())?;
        }

        std::fs::rename(&building, dir).map_err(io_error(dir))?;
        let parent = dir.parent().unwrap_or(Path::new("."));
        durable_file::sync_dir(parent).map_err(io_error(parent))
    }
}

impl Identity {
    /// Whether a data folder belongs to a member already.
    pub fn exists(data: &Path) -> bool {
        identity_dir(data).exists()
    }

    /// Reads the identity of a data folder.
    pub fn load(data: &Path) -> Result<Self, IdentityError> {
        Self::read(data, &identity_dir(data)).map_err(|e| match e {
            IdentityError::Io(_, cause) if cause.kind() == io::ErrorKind::NotFound => {
                IdentityError::Missing(data.to_path_buf())
            }
            e => e,
        })
    }

    /// Returns the identity that is prepared to replace the current one, if it is complete.
    pub(crate) fn load_prepared(data: &Path) -> Option<Self> {
        Self::read(data, &prepared_dir(data)).ok()
    }

    fn read(data: &Path, dir: &Path) -> Result<Self, IdentityError> {
        let read_file = |name: &str| std::fs::read(dir.join(name)).map_err(io_error(&dir.join(name)));
        let read_optional =
            |name: &str| durable_file::read_if_there(&dir.join(name)).map_err(io_error(&dir.join(name)));
        let text = |bytes: Vec<u8>, what| {
            String::from_utf8(bytes).map_err(|e| IdentityError::Damaged(what, e.to_string()))
        };

        let own: LocalMember =
            codec::decode(&read_file("own")?).map_err(|e| IdentityError::Damaged("own", e.to_string()))?;
        let authority_pem = text(read_file("authority.pem")?, "authority.pem")?;
        let authority_key = read_optional("authority.key")?.map(|b| text(b, "authority.key")).transpose()?;
        let mut home_keys = BTreeMap::new();
        for number in 0..=own.keys {
            if let Some(key) = read_optional(&home_key_file(number, own.keys))? {
                home_keys.insert(number, HomeKey::from_bytes(&key)?);
            }
        }

        let parse_certificate = |what: &'static str, bytes: &[u8]| {
            CertificateDer::from_pem_slice(bytes).map_err(|e| IdentityError::Damaged(what, e.to_string()))
        };
        let member = parse_certificate("member.pem", &read_file("member.pem")?)?;
        let authority = parse_certificate("authority.pem", authority_pem.as_bytes())?;
        let (_, generation) = peer_of(&member)
            .ok_or_else(|| IdentityError::Damaged("member.pem", "the certificate names no member".into()))?;
        let key_bytes = read_file("member.key")?;
        let key = PrivatePkcs8KeyDer::from_pem_slice(&key_bytes)
            .map_err(|e| IdentityError::Damaged("member.key", e.to_string()))?;
        let certified = thermidor_tls::certified_key(vec![member, authority], PrivateKeyDer::Pkcs8(key))?;

        let trusted = TrustedKeys { authority_pem: authority_pem.clone(), ..TrustedKeys::default() };
        Ok(Self {
            home_key: home_keys.get(&own.keys).cloned(),
            member_key: MemberKey::from_pem(&text(key_bytes, "member.key")?)?.hash(),
            credentials: Credentials::new(certified.clone(), trusted)?,
            addresses: Addresses::default(),
            own,
            generation,
            version: Version::of_this_program(data).map_err(io_error(data))?,
            authority_pem,
            home_keys,
            authority_key,
            certified,
        })
    }

    pub fn node(&self) -> NodeId {
        self.own.node
    }

    /// The authority with its key, which can issue certificates. A witness does not have it.
    pub fn authority(&self) -> Result<Authority, IdentityError> {
        let key = self.authority_key.as_deref().ok_or(IdentityError::Witness("authority key"))?;
        Authority::load(&self.authority_pem, key)
    }

    /// Whether this member has the authority's key.
    pub fn may_issue(&self) -> bool {
        self.authority_key.is_some()
    }

    /// TLS settings for accepting connections. If `accept_strangers` is false, clients must show a certificate of the
    /// home. Otherwise a certificate is optional, and the caller must check who sent each request (a joining machine
    /// has none).
    pub fn server_config(&self, accept_strangers: bool) -> Result<Arc<ServerConfig>, IdentityError> {
        tls::server(&self.credentials, accept_strangers)
    }

    /// TLS settings for connecting: shows our certificate and trusts only members of the home.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, IdentityError> {
        tls::client(&self.credentials)
    }

    /// The certificate that this process shows, and the members that it trusts.
    pub fn credentials(&self) -> &Arc<Credentials> {
        &self.credentials
    }

    /// The members' addresses, which all connections under this identity share.
    pub(crate) fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Returns this identity with the credentials of `previous`. Existing TLS settings share those, so they show the
    /// new certificate from now on.
    pub(crate) fn with_credentials_of(mut self, previous: &Self) -> Self {
        previous.credentials.set_own(self.certified.clone());
        self.credentials = previous.credentials.clone();
        self.addresses = previous.addresses.clone();
        self.version = previous.version;
        self
    }

    fn key_of_number(&self, number: u64) -> Result<&HomeKey, IdentityError> {
        if self.own.role == Role::Witness {
            return Err(IdentityError::Witness("home key"));
        }
        self.home_keys.get(&number).ok_or(IdentityError::NotYet(number))
    }

    /// Seals a secret under the home key of that number.
    pub fn seal(&self, number: u64, name: &str, secret: &[u8]) -> Result<Sealed, IdentityError> {
        Ok(Sealed { key: number, ..self.key_of_number(number)?.seal(name, secret)? })
    }

    /// Opens a secret that is sealed under any of the home keys.
    pub fn open(&self, name: &str, sealed: &Sealed) -> Result<zeroize::Zeroizing<Vec<u8>>, IdentityError> {
        self.key_of_number(sealed.key)?.open(name, sealed)
    }

    /// Derives secret bytes for a purpose from the home key of that number.
    pub fn derive(&self, number: u64, purpose: &str) -> Result<[u8; 32], IdentityError> {
        Ok(self.key_of_number(number)?.derive(purpose))
    }

    /// Returns the fingerprint of the authority's certificate, in hex.
    pub fn fingerprint(&self) -> String {
        self.certified.cert.last().map(fingerprint_of).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) use tests::testing;

/// Why an identity can't be created, read or used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{0} does not belong to a home yet")]
    Missing(PathBuf),
    #[error("{0}")]
    Io(String, #[source] io::Error),
    /// A file's name, and what is wrong with it.
    #[error("{0} is damaged: {1}")]
    Damaged(&'static str, String),
    #[error("can't create a certificate")]
    Certificate(#[from] rcgen::Error),
    #[error("can't set up TLS with this identity")]
    Tls(#[from] rustls::Error),
    #[error("a witness has no {0}: run this on a radiator")]
    Witness(&'static str),
    #[error("this member does not have home key number {0} yet: it is fetching it from the other radiators")]
    NotYet(u64),
    /// The secret was sealed under another key or name, or its bytes are damaged.
    #[error("can't open the secret {0} with this home's key")]
    Sealed(String),
    #[error("the system's random number generator failed")]
    Random,
}

impl IdentityError {
    /// Returns what the user can do about this error.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Missing(_) => Some("run `thermidor init` or `thermidor join`"),
            _ => None,
        }
    }
}

/// A member's signature outside of TLS. The state has only the hash of each member's key, so a signature comes with
/// the key.
pub(crate) struct Signature {
    /// The signer's public key (SubjectPublicKeyInfo, DER).
    pub(crate) key: Vec<u8>,
    pub(crate) bytes: Vec<u8>,
}

impl Signature {
    /// Signs a message. Returns `None` if the key is not of the kind that members create. The same key signs
    /// handshakes, so the message must begin with a text that names its purpose.
    pub(crate) fn new(own: &CertifiedKey, message: &[u8]) -> Option<Self> {
        let signer = own.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256])?;
        let key = own.key.public_key()?.to_vec();
        let bytes = signer.sign(message).ok()?;
        Some(Self { key, bytes })
    }

    /// Whether the key with this hash has signed the message.
    pub(crate) fn is_signed_by(&self, key_hash: &str, message: &[u8]) -> bool {
        if hash_of_key(&self.key) != key_hash {
            return false;
        }
        let Ok((_, key)) = SubjectPublicKeyInfo::from_der(&self.key) else { return false };
        let point: &[u8] = &key.subject_public_key.data;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, point).verify(message, &self.bytes).is_ok()
    }
}
