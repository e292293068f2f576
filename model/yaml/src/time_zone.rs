//! `time_zone:`. Only the machine knows whether there is a zone of that name, so `apply` checks that.

use super::diagnostics::Findings;
use super::fields::non_empty_text;
use super::yaml_tree::Node;

pub(super) fn read(node: &Node, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, "time_zone", findings)?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/_-+".contains(c);
    if !given.starts_with(|c: char| c.is_ascii_alphabetic()) || !given.chars().all(is_plain) {
        findings
            .error(node.place, format!("`time_zone` must be the name of a zone, not `{given}`"))
            .help("write it as in `time_zone: Europe/Paris`; `timedatectl list-timezones` lists the names");
        return None;
    }
    Some(given.to_owned())
}
