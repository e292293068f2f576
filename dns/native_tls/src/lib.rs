//! Stands in for the published crate `native-tls`, which dns-update makes reqwest use and which would link OpenSSL.
//! It has what reqwest, hyper-tls and tokio-native-tls name. rustls does the work and checks every certificate; a
//! setting that would check less, a client certificate and the server's side are errors.

#![forbid(unsafe_code)]

mod stream;

pub use stream::{HandshakeError, MidHandshakeTlsStream, TlsStream};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use std::fmt;
use std::io::{Read, Write};
use std::sync::Arc;

#[derive(Debug)]
pub struct Error(String);

impl Error {
    fn of(cause: impl fmt::Display) -> Self {
        Self(cause.to_string())
    }

    fn unsupported(what: &str) -> Self {
        Self(format!("{what} needs `tls_backend_rustls()`"))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

#[derive(Clone)]
pub struct Certificate(CertificateDer<'static>);

impl Certificate {
    pub fn from_der(der: &[u8]) -> Result<Self, Error> {
        Ok(Self(der.to_vec().into()))
    }

    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        CertificateDer::from_pem_slice(pem).map(Self).map_err(Error::of)
    }

    pub fn to_der(&self) -> Result<Vec<u8>, Error> {
        Ok(self.0.to_vec())
    }
}

/// None can be made.
#[derive(Clone)]
pub struct Identity(());

impl Identity {
    pub fn from_pkcs12(_der: &[u8], _password: &str) -> Result<Self, Error> {
        Err(Error::unsupported("a client certificate"))
    }

    pub fn from_pkcs8(_pem: &[u8], _key: &[u8]) -> Result<Self, Error> {
        Err(Error::unsupported("a client certificate"))
    }
}

#[derive(Debug, Clone, Copy)]
pub enum Protocol {
    Tlsv10,
    Tlsv11,
    Tlsv12,
    Tlsv13,
}

#[derive(Default)]
pub struct TlsConnectorBuilder {
    protocols: Vec<Vec<u8>>,
    roots: Vec<Certificate>,
    without_system_roots: bool,
    unsupported: Option<&'static str>,
}

impl TlsConnectorBuilder {
    fn refuse(&mut self, is_asked: bool, what: &'static str) -> &mut Self {
        self.unsupported = self.unsupported.or(is_asked.then_some(what));
        self
    }

    pub fn request_alpns(&mut self, protocols: &[&str]) -> &mut Self {
        self.protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        self
    }

    pub fn add_root_certificate(&mut self, root: Certificate) -> &mut Self {
        self.roots.push(root);
        self
    }

    pub fn disable_built_in_roots(&mut self, disable: bool) -> &mut Self {
        self.without_system_roots = disable;
        self
    }

    pub fn danger_accept_invalid_hostnames(&mut self, accept: bool) -> &mut Self {
        self.refuse(accept, "accepting any name")
    }

    pub fn danger_accept_invalid_certs(&mut self, accept: bool) -> &mut Self {
        self.refuse(accept, "accepting any certificate")
    }

    pub fn use_sni(&mut self, used: bool) -> &mut Self {
        self.refuse(!used, "leaving out the server's name")
    }

    pub fn identity(&mut self, _identity: Identity) -> &mut Self {
        self.refuse(true, "a client certificate")
    }

    pub fn min_protocol_version(&mut self, version: Option<Protocol>) -> &mut Self {
        self.refuse(version.is_some(), "choosing the version of TLS")
    }

    pub fn max_protocol_version(&mut self, version: Option<Protocol>) -> &mut Self {
        self.min_protocol_version(version)
    }

    pub fn build(&self) -> Result<TlsConnector, Error> {
        if let Some(what) = self.unsupported {
            return Err(Error::unsupported(what));
        }
        let mut roots = RootCertStore::empty();
        if !self.without_system_roots {
            // Without any, plain HTTP still works, and each handshake fails with "unknown issuer".
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        for root in &self.roots {
            roots.add(root.0.clone()).map_err(Error::of)?;
        }
        let mut config = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(Error::of)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols.clone_from(&self.protocols);
        Ok(TlsConnector(Arc::new(config)))
    }
}

#[derive(Debug, Clone)]
pub struct TlsConnector(Arc<ClientConfig>);

impl TlsConnector {
    pub fn new() -> Result<Self, Error> {
        Self::builder().build()
    }

    pub fn builder() -> TlsConnectorBuilder {
        TlsConnectorBuilder::default()
    }

    pub fn connect<S: Read + Write>(&self, name: &str, socket: S) -> Result<TlsStream<S>, HandshakeError<S>> {
        let name =
            ServerName::try_from(name.to_owned()).map_err(|e| HandshakeError::Failure(Error::of(e)))?;
        let tls =
            ClientConnection::new(self.0.clone(), name).map_err(|e| HandshakeError::Failure(Error::of(e)))?;
        MidHandshakeTlsStream::new(tls, socket).handshake()
    }
}

/// None can be made.
#[derive(Clone)]
pub struct TlsAcceptor(());

impl TlsAcceptor {
    pub fn accept<S>(&self, _socket: S) -> Result<TlsStream<S>, HandshakeError<S>> {
        Err(HandshakeError::Failure(Error::of("only the client's side of TLS is here")))
    }
}
