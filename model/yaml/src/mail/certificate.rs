//! `certificate:`, when a person brings their own certificate.

use crate::certificate_file::certificate_file;
use crate::diagnostics::Findings;
use crate::fields::{Fields, non_empty_text};
use crate::secret_reference::secret_name;
use crate::service::SpecInputs;
use crate::yaml_tree::{Key, Node, Value};
use thermidor_model::spec::{CertificateSpec, SecretName};

/// Prefix of the names of secrets that `apply` creates for certificate keys.
pub const CERTIFICATE_KEY_PREFIX: &str = "certificate/key-of-";

/// Reads `certificate:`, a chain in a file beside home.yaml, and its key as a sealed secret or in a file too.
/// `apply` checks whether the two belong together, and the dates.
pub(super) fn read(
    key: &Key,
    node: &Node,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Option<CertificateSpec> {
    const PATH: &str = "certificate";
    if matches!(node.value, Value::Text(_)) {
        findings.error(node.place, format!("`{PATH}` must be a mapping, `acme` or `home`")).help(
            "for a certificate of your own write `certificate: { chain: fullchain.pem, key: privkey.pem }`",
        );
        return None;
    }

    let mut fields = Fields::of(node, key.place, PATH, findings)?;
    let chain = fields.require("chain", "fullchain.pem", findings);
    let example = "such as certbot's fullchain.pem";
    let chain_pem = chain.and_then(|n| certificate_file(n, "certificate.chain", example, inputs, findings));
    let given = fields.require("key", "secret:mail/certificate-key", findings);
    let given = given.and_then(|n| Some((n, non_empty_text(n, "certificate.key", findings)?)));
    fields.finish(&["chain", "key"], findings);

    let chain_pem = chain_pem?;
    let (key_node, given) = given?;
    if given.starts_with("secret:") {
        let name = secret_name(given, key_node.place, findings)?;
        return Some(CertificateSpec { chain_pem, key: name, key_file: None });
    }

    if given.contains("-----BEGIN") {
        findings.conceal(key_node.place);
        findings
            .error(key_node.place, "the private key must not be in the file")
            .help("name the file that contains it, or seal it and write `secret:NAME`");
        return None;
    }

    // Another chain gets another secret, so that chain and key change together.
    let hash = blake3::hash(chain_pem.as_bytes()).to_hex();
    let name = SecretName(format!("{CERTIFICATE_KEY_PREFIX}{}", &hash[..16]));
    Some(CertificateSpec { chain_pem, key: name, key_file: Some(given.to_string()) })
}
