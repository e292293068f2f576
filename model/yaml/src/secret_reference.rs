//! References to sealed secrets: `secret:NAME`.

use super::diagnostics::{Findings, Place};
use super::fields::{last_key, text};
use super::yaml_tree::Node;
use thermidor_model::spec::SecretName;

/// Parses the NAME of `secret:NAME`. Its parts become a path, so only safe characters are allowed.
pub(super) fn secret_name(given: &str, place: Place, findings: &mut Findings) -> Option<SecretName> {
    let name = given.strip_prefix("secret:").unwrap_or(given).trim();
    let is_safe =
        |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_' | '.' | '@');
    let are_parts_safe = name.split('/').all(|part| {
        part.starts_with(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit()) && part.chars().all(is_safe)
    });
    if !are_parts_safe || name.len() > 120 {
        findings
            .error(place, format!("`{name}` is not a valid secret name"))
            .help("use a-z, 0-9, -, _, . and /, as in `secret:mail/marie`");
        return None;
    }
    Some(SecretName(name.to_string()))
}

/// Reads a password, which must be a reference to a sealed secret.
pub(super) fn password(
    node: &Node,
    path: &str,
    suggested_name: &str,
    findings: &mut Findings,
) -> Option<SecretName> {
    let help = format!(
        "run `thermidor secret set {suggested_name}` and write `{}: secret:{suggested_name}`",
        last_key(path)
    );
    secret(node, path, &help, findings)
}

/// Reads a value that must be given as `secret:NAME`. Any other value is refused with the hint `help`.
pub(super) fn secret(node: &Node, path: &str, help: &str, findings: &mut Findings) -> Option<SecretName> {
    let given = text(node, path, findings)?;
    if given.starts_with("secret:") {
        return secret_name(given, node.place, findings);
    }
    findings.conceal(node.place);
    findings.error(node.place, format!("`{path}` must not be in the file")).help(help);
    None
}
