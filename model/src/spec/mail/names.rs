//! Domains, and the part of an address before the `@`.

use crate::spec::diagnostics::{Findings, Place};
use crate::spec::fields::non_empty_text;
use crate::spec::yaml_tree::Node;

/// The mailbox to which the mail probe sends its test messages; no account may have this name.
pub const PROBE_ACCOUNT: &str = "thermidor-probe";

pub(super) fn host_name(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?;
    let domain = mail_domain(given);
    if domain.is_none() {
        let given = given.trim().trim_end_matches('.').to_ascii_lowercase();
        findings
            .error(node.place, format!("`{path}` is `{given}`, which is not a domain"))
            .help("write it as in `example.org`");
    }
    domain
}

/// A domain as it is used; `None` if the text is not a valid domain.
pub fn mail_domain(given: &str) -> Option<String> {
    let given = given.trim().trim_end_matches('.').to_ascii_lowercase();
    let label_good = |l: &str| {
        (1..=63).contains(&l.len())
            && !l.starts_with('-')
            && !l.ends_with('-')
            && l.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let sound = given.len() <= 253 && given.contains('.') && given.split('.').all(label_good);
    sound.then_some(given)
}

/// Whether a mail account can have this name, the part of its address before the `@`.
pub fn is_account_name(given: &str) -> bool {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '-' | '_');
    (1..=64).contains(&given.len())
        && given.chars().all(good)
        && given.starts_with(|c: char| c.is_ascii_alphanumeric())
        && !given.ends_with('.')
        && !given.contains("..")
}

pub(super) fn local_part(given: &str, place: Place, findings: &mut Findings) -> bool {
    let sound = is_account_name(given);
    if !sound {
        let help = match given.split_once('@') {
            Some((local, _)) => format!("write only the part before the @: `{local}`"),
            None => "use a-z, 0-9, `.`, `-` and `_`".to_string(),
        };
        findings.error(place, format!("`{given}` is not a valid account name")).help(help);
    }
    if given == PROBE_ACCOUNT {
        findings
            .error(place, format!("`{given}` is reserved for the home's own probe"))
            .help("choose another name");
        return false;
    }
    sound
}
