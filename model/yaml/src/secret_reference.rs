//! References to sealed secrets: `secret:NAME`.

use super::diagnostics::{Findings, Place};
use super::fields::{last, text};
use super::yaml_tree::Node;
use thermidor_model::spec::SecretName;

/// The NAME of `secret:NAME`. Its parts become a path, so only safe characters are allowed.
pub(super) fn secret_name(given: &str, place: Place, findings: &mut Findings) -> Option<SecretName> {
    let name = given.strip_prefix("secret:").unwrap_or(given).trim();
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_' | '.' | '@');
    let parts_good = name.split('/').all(|part| {
        part.starts_with(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit()) && part.chars().all(good)
    });
    if !parts_good || name.len() > 120 {
        findings
            .error(place, format!("`{name}` is not a valid secret name"))
            .help("use a-z, 0-9, -, _, . and /, as in `secret:mail/marie`");
        return None;
    }
    Some(SecretName(name.to_string()))
}

/// A password, which must be a reference to a sealed secret.
pub(super) fn password(
    node: &Node,
    path: &str,
    suggest: &str,
    findings: &mut Findings,
) -> Option<SecretName> {
    let help = format!("run `thermidor secret set {suggest}` and write `{}: secret:{suggest}`", last(path));
    secret(node, path, &help, findings)
}

/// A value that must be given as `secret:NAME`. `help` is for any other.
pub(super) fn secret(node: &Node, path: &str, help: &str, findings: &mut Findings) -> Option<SecretName> {
    let given = text(node, path, findings)?;
    if given.starts_with("secret:") {
        return secret_name(given, node.place, findings);
    }
    findings.conceal(node.place);
    findings.error(node.place, format!("`{path}` must not be in the file")).help(help);
    None
}
