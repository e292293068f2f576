//! The home's certificate authority: created by `init`. Every radiator has its key; a witness never does.

use super::IdentityError;
use super::certificate::{SERVER_NAME, hash_of_key, key_of};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use thermidor_model::NodeId;
use thermidor_model::name::HomeName;

/// The authority with its key.
pub struct Authority {
    pem: String,
    key_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A member's key pair.
pub(crate) struct MemberKey(KeyPair);

impl MemberKey {
    pub(crate) fn generate() -> Result<Self, IdentityError> {
        Ok(Self(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?))
    }

    pub(crate) fn from_pem(pem: &str) -> Result<Self, IdentityError> {
        Ok(Self(KeyPair::from_pem(pem)?))
    }

    pub(crate) fn pem(&self) -> String {
        self.0.serialize_pem()
    }

    /// Returns the BLAKE3 hash of the public key, in hex. The state identifies the member by it.
    pub(crate) fn hash(&self) -> String {
        hash_of_key(&self.0.subject_public_key_info())
    }

    /// Returns a certificate signing request, which proves that we have the key. The names in it are ignored.
    pub(crate) fn request(&self) -> Result<String, IdentityError> {
        Ok(CertificateParams::new(vec![SERVER_NAME.to_string()])?.serialize_request(&self.0)?.pem()?)
    }
}

/// Makes a certificate valid from 1970 to 2170. A radiator without a battery-backed clock boots in 1970, and the home's
/// state decides which members are accepted, not dates.
fn set_validity(params: &mut CertificateParams) {
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(2170, 1, 1);
}

impl Authority {
    pub fn generate(home: &HomeName) -> Result<Self, IdentityError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;

        let mut params = CertificateParams::new(Vec::<String>::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, format!("Thermidor home {home}"));
        set_validity(&mut params);

        let pem = params.self_signed(&key)?.pem();
        let key_pem = key.serialize_pem();
        Ok(Self { pem, key_pem, issuer: Issuer::new(params, key) })
    }

    /// Reads an authority's certificate and key. Fails if they do not belong together.
    pub fn load(pem: &str, key_pem: &str) -> Result<Self, IdentityError> {
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes())
            .map_err(|e| IdentityError::Damaged("authority.pem", e.to_string()))?;
        if key_of(&certificate).as_ref() != Some(&MemberKey::from_pem(key_pem)?.hash()) {
            return Err(IdentityError::Damaged("authority.key", "it belongs to another authority".into()));
        }

        let issuer = Issuer::from_ca_cert_pem(pem, KeyPair::from_pem(key_pem)?)?;
        Ok(Self { pem: pem.to_string(), key_pem: key_pem.to_string(), issuer })
    }

    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Returns the authority's private key as PEM, which must be kept secret.
    pub(crate) fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// Issues a member's certificate for a key pair that we have.
    pub(crate) fn issue(
        &self,
        key: &MemberKey,
        home: &HomeName,
        node: NodeId,
        generation: u64,
    ) -> Result<String, IdentityError> {
        self.sign(&key.0, home, node, generation)
    }

    /// Issues a member's certificate for a signing request. Only the public key is taken from the request.
    pub fn issue_for(
        &self,
        request_pem: &str,
        home: &HomeName,
        node: NodeId,
        generation: u64,
    ) -> Result<String, IdentityError> {
        let request = CertificateSigningRequestParams::from_pem(request_pem)?;
        self.sign(&request.public_key, home, node, generation)
    }

    fn sign(
        &self,
        key: &impl PublicKeyData,
        home: &HomeName,
        node: NodeId,
        generation: u64,
    ) -> Result<String, IdentityError> {
        let mut params = CertificateParams::new(vec![SERVER_NAME.to_string()])?;
        let own_name = format!("thermidor://{home}/member/{node}/{generation}");
        params.subject_alt_names.push(SanType::URI(own_name.try_into()?));
        params.distinguished_name.push(DnType::CommonName, format!("{home} member {node}"));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        set_validity(&mut params);

        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}
