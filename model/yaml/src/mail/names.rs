//! Domains, and the part of an address before the `@`.

use crate::diagnostics::{Findings, Place};
use crate::fields::non_empty_text;
use crate::yaml_tree::Node;
use thermidor_model::spec::{PROBE_ACCOUNT, is_account_name, mail_domain};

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
