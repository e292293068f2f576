//! TLS for the page's server, which does not have the private key: the daemon signs each handshake for it.

use crate::daemon::Daemon;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use std::fmt;
use std::sync::Arc;
use thermidor_api::page::{Sign, SiteFacts};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP256_SHA256;

#[derive(Clone)]
struct DaemonsKey {
    daemon: Daemon,
    site: watch::Receiver<Arc<SiteFacts>>,
}

pub fn acceptor(daemon: Daemon, site: watch::Receiver<Arc<SiteFacts>>) -> Result<TlsAcceptor, Error> {
    Ok(Arc::new(thermidor_tls::server(None, Arc::new(DaemonsKey { daemon, site }))?).into())
}

impl fmt::Debug for DaemonsKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the daemon's key")
    }
}

impl ResolvesServerCert for DaemonsKey {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let leaf = self.site.borrow().tls.as_ref()?.leaf.to_vec();
        Some(Arc::new(CertifiedKey::new(vec![leaf.into()], Arc::new(self.clone()))))
    }
}

impl SigningKey for DaemonsKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for DaemonsKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed = self.daemon.request_blocking(Sign { message: message.to_vec().into() });
        signed.map(|signature| signature.to_vec()).map_err(|error| Error::General(error.text))
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}
