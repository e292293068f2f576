//! PEM files that home.yaml names.

use super::diagnostics::Findings;
use super::fields::non_empty_text;
use super::service::SpecInputs;
use super::yaml_tree::Node;

/// Returns the certificates in the PEM file that a value names.
pub(super) fn certificate_file(
    node: &Node,
    path: &str,
    example: &str,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Option<String> {
    let file = non_empty_text(node, path, findings)?;
    let text = match (inputs.files)(file) {
        Ok(text) => text,
        Err(e) => {
            findings.error(node.place, e.to_string());
            return None;
        }
    };

    if !text.contains("-----BEGIN CERTIFICATE-----") {
        findings
            .error(node.place, format!("`{file}` contains no certificate"))
            .help(format!("name a PEM file, {example}"));
        return None;
    }

    // The file may contain more than certificates, perhaps the private key: that must not get into the home's state.
    Some(certificates_of(&text))
}

/// Returns the certificates of a PEM file, without anything else that it contains.
fn certificates_of(text: &str) -> String {
    let mut kept = String::new();
    let mut inside = false;
    for line in text.lines().map(str::trim_end) {
        inside |= line == "-----BEGIN CERTIFICATE-----";
        if inside {
            kept.push_str(line);
            kept.push('\n');
        }
        inside &= line != "-----END CERTIFICATE-----";
    }
    kept
}
