//! The TLS identity that the daemon gives to the volume processes and the ingress. With it they authenticate to their
//! peers without access to Raft.

use futures::future::BoxFuture;
use rustls::pki_types::{CertificateDer, ServerName};
use std::sync::Arc;
use thermidor_model::NodeId;

/// Reads a member's number from a certificate that the handshake has verified.
pub type PeerOf = Arc<dyn Fn(&CertificateDer<'_>) -> Option<NodeId> + Send + Sync>;

/// Waits until a certificate that was accepted would be refused, because its member left or the home's keys were
/// replaced.
pub type UntilRefused = Arc<dyn Fn(CertificateDer<'static>) -> BoxFuture<'static, ()> + Send + Sync>;

/// What both ends of a mutually authenticated connection inside the home need.
#[derive(Clone)]
pub struct PeerTls {
    pub node: NodeId,
    /// The configuration for accepting, which requires a certificate of the home.
    pub server: Arc<rustls::ServerConfig>,
    /// The configuration for connecting, which presents this member's certificate and trusts only the home's
    /// authority.
    pub client: Arc<rustls::ClientConfig>,
    /// The name that every member's certificate contains beside its own.
    pub server_name: ServerName<'static>,
    /// Returns the member that a certificate belongs to.
    pub peer_of: PeerOf,
    /// Waits until a member's certificate is no longer accepted, so that its connections can be ended.
    pub until_refused: UntilRefused,
}

impl PeerTls {
    /// Waits until the peer of an accepted connection would be refused.
    pub async fn wait_until_refused(&self, certificates: Option<&[CertificateDer<'_>]>) {
        if let Some(certificate) = certificates.and_then(<[_]>::first) {
            (self.until_refused)(certificate.clone().into_owned()).await;
        }
    }
}
