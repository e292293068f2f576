//! The page's names, addresses and certificate. The certificate's key is only in this daemon's memory.

use super::logins::Logins;
use parking_lot::Mutex;
use rcgen::{KeyPair, SigningKey};
use std::sync::OnceLock;
use thermidor_api::CommandError;
use thermidor_api::page::{SiteCertificates, SiteFacts};
use thermidor_host::clock::unix_ms;
use thermidor_model::State;
use thermidor_model::spec::{PAGE_PORT, is_lan_name};
use thermidor_model::state::{Role, Sealed};
use thermidor_radiator::ingress::web_config::authority;
use thermidor_raft::Node;
use thermidor_services::recipe::web_authority::AUTHORITY_SECRET;
use tracing::warn;

/// Renewals are rare, because a browser that was told to accept a certificate asks again for each new one.
const RENEWAL_INTERVAL_MS: u64 = 30 * 86_400_000;

/// What a server signs in a handshake begins with 64 spaces and this (RFC 8446, 4.4.3).
const HANDSHAKE_CONTEXT: &[u8] = b"TLS 1.3, server CertificateVerify\0";

/// What a certificate was made for.
#[derive(PartialEq)]
struct CertifiedFor {
    authority: Option<Sealed>,
    names: Vec<String>,
    /// The number of the renewal interval.
    period: u64,
}

#[derive(Default)]
pub(super) struct Site {
    key: OnceLock<Result<KeyPair, rcgen::Error>>,
    certified: Mutex<Option<(CertifiedFor, Option<SiteCertificates>)>>,
}

impl Site {
    fn key(&self) -> anyhow::Result<&KeyPair> {
        self.key
            .get_or_init(|| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256))
            .as_ref()
            .map_err(|error| anyhow::anyhow!("can't make a key: {error}"))
    }

    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, CommandError> {
        let signed = || {
            let context = message.strip_prefix(&[b' '; 64]).unwrap_or_default();
            anyhow::ensure!(context.starts_with(HANDSHAKE_CONTEXT), "that is no handshake of TLS 1.3");
            Ok(self.key()?.sign(message)?)
        };
        signed().map_err(|error| CommandError::new(format!("{error:#}")))
    }

    pub fn facts(&self, node: &Node, logins: &Logins) -> Result<SiteFacts, CommandError> {
        let state = node.state().borrow();
        let radiators = state.members.values().filter(|member| member.role == Role::Radiator);
        let signed = state.page_names().filter(|name| is_lan_name(name)).collect();
        let names = state.page_names().chain(state.machine_names()).collect();
        let floating = state.spec().and_then(|spec| spec.address).map(|address| address.ip);
        let prefixes = thermidor_network::lan_prefixes()
            .map_err(|error| CommandError::new(format!("can't read this machine's addresses: {error}")))?;

        Ok(SiteFacts {
            home: state.home.as_ref().map(ToString::to_string).unwrap_or_default(),
            port: logins.port(&state).unwrap_or(PAGE_PORT),
            names,
            addresses: floating.into_iter().chain(radiators.map(|member| member.address.ip())).collect(),
            lan_prefixes: prefixes.into_iter().collect(),
            tls: self.certificates(node, &state, signed),
        })
    }

    fn certificates(&self, node: &Node, state: &State, names: Vec<String>) -> Option<SiteCertificates> {
        let wanted = CertifiedFor {
            authority: state.secrets.get(AUTHORITY_SECRET).cloned(),
            names,
            period: unix_ms() / RENEWAL_INTERVAL_MS,
        };

        let mut certified = self.certified.lock();
        if certified.as_ref().is_none_or(|(made_for, _)| *made_for != wanted) {
            let made = self.certify(node, state, wanted.names.clone());
            let certificates =
                made.inspect_err(|error| warn!("the page has no certificate: {error:#}")).ok()?;
            *certified = Some((wanted, certificates));
        }
        certified.as_ref()?.1.clone()
    }

    fn certify(
        &self,
        node: &Node,
        state: &State,
        names: Vec<String>,
    ) -> anyhow::Result<Option<SiteCertificates>> {
        let Some(authority) = authority(node, state)? else { return Ok(None) };
        let leaf = authority.certify(names, self.key()?, unix_ms())?.into();
        let root = authority.root;
        Ok(Some(SiteCertificates {
            leaf,
            root_pem: root.pem,
            root_name: root.name,
            root_fingerprint: root.fingerprint,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_servers_handshake_is_signed() {
        let site = Site::default();
        assert!(site.sign(&[&[b' '; 64], HANDSHAKE_CONTEXT, &[7; 32]].concat()).is_ok());
        assert!(site.sign(HANDSHAKE_CONTEXT).is_err() && site.sign(&[b' '; 130]).is_err());
    }
}
