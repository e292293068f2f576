//! The certificate that a process shows at a handshake, and the members that it trusts. All connections made from one
//! identity share them, so that both can change while the process runs.
//!
//! A member that is in the state is recognised by its own key, no matter which authority signed its certificate: the
//! authority's key is on every radiator's disk, so a thief may have it, but a member's key never leaves its own disk.
//! The authority's signature counts only for members that are not in the state yet.

use super::certificate::{SERVER_NAME, fingerprint_of, key_of, peer_of};
use super::{IdentityError, tls};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use thermidor_model::{NodeId, State};
use tokio::sync::watch;

/// The members that a process trusts, from the state that it last read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TrustedKeys {
    /// The authority's certificate, as PEM.
    pub(crate) authority_pem: String,
    /// The number that the next member gets, or 0 if this process has not seen the state yet.
    pub(crate) next_node: NodeId,
    pub(crate) members: BTreeSet<NodeId>,
    /// The BLAKE3 hashes of the members' public keys, in hex.
    pub(crate) keys: BTreeMap<NodeId, String>,
}

impl TrustedKeys {
    /// Returns the members that a state trusts, or `None` if the state is still empty.
    pub(crate) fn of(state: &State) -> Option<Self> {
        if state.authority_pem.is_empty() {
            return None;
        }
        Some(Self {
            authority_pem: state.authority_pem.clone(),
            next_node: state.next_node,
            members: state.members.keys().copied().collect(),
            keys: state.keys.members.clone(),
        })
    }
}

/// The contents of a certificate: member, generation, key, and the authority that signed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerCertificate {
    pub(crate) member: NodeId,
    pub(crate) generation: u64,
    pub(crate) key: String,
    /// The fingerprint of the authority that signed it, or `None` if the home's authority at the handshake did not.
    pub(crate) under: Option<String>,
}

/// The trusted members, with the authority's verifier.
struct TrustStore {
    trusted: TrustedKeys,
    fingerprint: String,
    authority: Arc<WebPkiServerVerifier>,
}

/// The own certificate and the trusted members, which all TLS settings of one process share.
pub struct Credentials {
    own: RwLock<Arc<CertifiedKey>>,
    trust_store: RwLock<Arc<TrustStore>>,
    /// Keys of new members that a known member has vouched for, until the state contains these keys.
    vouched: Mutex<BTreeMap<NodeId, String>>,
    /// The last refused certificate whose member number is not in use in our state yet.
    newcomer: watch::Sender<Option<(NodeId, String)>>,
    changed: watch::Sender<()>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Papers").finish_non_exhaustive()
    }
}

fn certificate_refused() -> Error {
    Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
}

fn trust_store(trusted: TrustedKeys) -> Result<Arc<TrustStore>, IdentityError> {
    let authority = CertificateDer::from_pem_slice(trusted.authority_pem.as_bytes())
        .map_err(|e| IdentityError::Damaged("the authority", e.to_string()))?;
    let fingerprint = fingerprint_of(&authority);
    let authority = tls::verifier_under(authority)?;
    Ok(Arc::new(TrustStore { trusted, fingerprint, authority }))
}

impl Credentials {
    pub(crate) fn new(own: Arc<CertifiedKey>, trusted: TrustedKeys) -> Result<Arc<Self>, IdentityError> {
        Ok(Arc::new(Self {
            own: RwLock::new(own),
            trust_store: RwLock::new(trust_store(trusted)?),
            vouched: Mutex::default(),
            newcomer: watch::Sender::new(None),
            changed: watch::Sender::new(()),
        }))
    }

    pub(crate) fn own(&self) -> Arc<CertifiedKey> {
        self.own.read().clone()
    }

    /// Replaces the certificate that is shown from now on.
    pub(crate) fn set_own(&self, own: Arc<CertifiedKey>) {
        *self.own.write() = own;
    }

    fn trust_store(&self) -> Arc<TrustStore> {
        self.trust_store.read().clone()
    }

    /// Replaces the trusted members and the authority.
    pub(crate) fn set_trusted(&self, trusted: TrustedKeys) -> Result<(), IdentityError> {
        if self.trust_store().trusted == trusted {
            return Ok(());
        }

        let next = trust_store(trusted)?;
        *self.trust_store.write() = next.clone();
        // The log has a new member some entries before its key, and only that member may be able to send the rest.
        self.vouched.lock().retain(|node, _| !next.trusted.keys.contains_key(node));
        self.changed.send_replace(());
        Ok(())
    }

    /// The fingerprint of the trusted authority.
    pub(crate) fn authority(&self) -> String {
        self.trust_store().fingerprint.clone()
    }

    /// Returns the hash of the key by which a member is recognised, or `None` if the state does not have it yet.
    pub(crate) fn key_of_member(&self, node: NodeId) -> Option<String> {
        self.trust_store().trusted.keys.get(&node).cloned()
    }

    /// Trusts a new member's key, for which a known member has vouched.
    pub(crate) fn vouch(&self, node: NodeId, key: String) {
        self.vouched.lock().insert(node, key);
    }

    /// Whether a known member has vouched for that key.
    pub(crate) fn is_vouched(&self, node: NodeId, key: &str) -> bool {
        let vouched = self.vouched.lock();
        vouched.get(&node).is_some_and(|trusted| trusted == key)
    }

    /// Refused certificates of members that may have joined while this one was away.
    pub(crate) fn refused_certificates(&self) -> watch::Receiver<Option<(NodeId, String)>> {
        self.newcomer.subscribe()
    }

    /// Reads a certificate that the handshake has accepted.
    pub(crate) fn read(&self, certificate: &CertificateDer<'_>) -> Option<PeerCertificate> {
        let (member, generation) = peer_of(certificate)?;
        let trust_store = self.trust_store();
        let is_signed = verify_signer(&trust_store, certificate, UnixTime::now()).is_ok();
        let under = is_signed.then(|| trust_store.fingerprint.clone());
        Some(PeerCertificate { member, generation, key: key_of(certificate)?, under })
    }

    /// Checks whether to accept a certificate. With `accept_former_members`, members that have left are accepted too,
    /// so that they can be informed that they have left.
    pub(crate) fn check_certificate(
        &self,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
        accept_former_members: bool,
    ) -> Result<(), Error> {
        let (node, _) = peer_of(certificate).ok_or_else(certificate_refused)?;
        let key = key_of(certificate).ok_or_else(certificate_refused)?;
        let trust_store = self.trust_store();
        let trusted = &trust_store.trusted;

        // A member whose key is in the state is recognised by that key alone.
        if let Some(pinned) = trusted.keys.get(&node) {
            return if *pinned == key { Ok(()) } else { Err(certificate_refused()) };
        }

        let is_number_unassigned = node >= trusted.next_node;
        if !is_number_unassigned && !accept_former_members && !trusted.members.contains(&node) {
            return Err(certificate_refused());
        }
        if self.is_vouched(node, &key) {
            return Ok(());
        }

        let verified = verify_signer(&trust_store, certificate, now);
        if verified.is_err() && is_number_unassigned {
            self.newcomer.send_replace(Some((node, key)));
        }
        verified
    }

    /// Waits until a certificate that was accepted would no longer be.
    pub fn until_refused(self: &Arc<Self>, certificate: CertificateDer<'static>) -> BoxFuture<'static, ()> {
        let credentials = self.clone();
        let mut changed = credentials.changed.subscribe();
        async move {
            while credentials.check_certificate(&certificate, UnixTime::now(), false).is_ok() {
                if changed.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        }
        .boxed()
    }
}

/// Checks that the trusted authority signed the certificate.
fn verify_signer(
    trust_store: &TrustStore,
    certificate: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    let name = ServerName::try_from(SERVER_NAME).map_err(|_| certificate_refused())?;
    trust_store.authority.verify_server_cert(certificate, &[], &name, &[], now).map(drop)
}
