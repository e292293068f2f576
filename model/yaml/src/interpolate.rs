//! Compose's `${VAR}` in values.

use super::diagnostics::{Findings, Place};
use super::sealed_text::HIDDEN;
use super::yaml_tree::Node;
use std::collections::BTreeMap;

/// How deep defaults may be nested: `${A:-${B:-${C}}}`.
const NESTING_MAX: usize = 8;

/// The most bytes that variables may expand to: in home.yaml with its Compose files, and in one env file.
pub(super) const EXPANDED_MAX_BYTES: usize = 16 << 20;
pub(super) const TOO_LARGE: &str = "the variables expand to more than the limit of 16 MiB";

/// Like [`expand`], but all values together must stay within [`EXPANDED_MAX_BYTES`]. Once that limit is exceeded,
/// further values stay as they are.
pub(super) fn expand_counted(
    text: &str,
    env: &BTreeMap<String, String>,
    findings: &mut Findings,
) -> Result<Expanded, VariableError> {
    if findings.expanded_bytes > EXPANDED_MAX_BYTES {
        return Ok(Expanded { text: text.to_owned(), unset: Vec::new() });
    }

    let expanded = expand(text, env, 0);
    findings.expanded_bytes += match &expanded {
        Ok(expanded) => expanded.text.len(),
        Err(VariableError::TooLarge) => EXPANDED_MAX_BYTES + 1,
        Err(_) => 0,
    };
    if findings.expanded_bytes > EXPANDED_MAX_BYTES { Err(VariableError::TooLarge) } else { expanded }
}

/// Replaces the variables in every value, but not in keys.
pub(super) fn interpolate(node: &mut Node, env: &BTreeMap<String, String>, findings: &mut Findings) {
    node.for_each_text(&mut |text, place| {
        if text.strip_suffix(HIDDEN).is_some_and(|name| name.is_empty() || name.ends_with('=')) {
            findings
                .error(place, "a witness has printed this file, and has left this value out")
                .help("run `thermidor home-yaml` on a radiator");
        } else if text.contains('$') {
            match expand_counted(text, env, findings) {
                Ok(expanded) => {
                    findings.variables.record(text, env, &expanded.unset);
                    for name in expanded.unset {
                        findings.notice(place, format!("${{{name}}} is not set, so it is empty"));
                    }
                    *text = expanded.text;
                }
                Err(failure) => report(failure, place, findings),
            }
        }
    });
}

pub(super) fn report(failure: VariableError, place: Place, findings: &mut Findings) {
    match failure {
        VariableError::Required { name, message } => {
            let detail = if message.is_empty() { String::new() } else { format!(": {message}") };
            findings
                .error(place, format!("${{{name}}} must be set{detail}"))
                .help(format!("export {name}=..., or put it in the .env file beside the YAML"));
        }
        VariableError::TooLarge => {
            findings.error(place, TOO_LARGE).help("mount long texts as files instead");
        }
        VariableError::Malformed(what) => {
            findings
                .error(place, format!("{what} is not a variable"))
                .help("write ${NAME}, ${NAME:-default}, or $$ for a dollar sign");
        }
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct Expanded {
    pub text: String,
    /// Variables without a value or default.
    pub unset: Vec<String>,
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum VariableError {
    #[error("the variable {name} must be set")]
    Required { name: String, message: String },
    #[error("{0} is not a variable")]
    Malformed(String),
    #[error("{TOO_LARGE}")]
    TooLarge,
}

/// Replaces `$NAME`, `${NAME}`, `${NAME:-x}`, `${NAME-x}`, `${NAME:?e}`, `${NAME?e}`,
/// `${NAME:+x}`, `${NAME+x}` and `$$`.
pub(super) fn expand(
    text: &str,
    env: &BTreeMap<String, String>,
    depth: usize,
) -> Result<Expanded, VariableError> {
    if depth > NESTING_MAX {
        return Err(VariableError::Malformed("a default nested deeper than 8".to_string()));
    }

    let mut out = Expanded { text: String::with_capacity(text.len()), unset: Vec::new() };
    let mut rest = text;
    while let Some(dollar) = rest.find('$') {
        if out.text.len() > EXPANDED_MAX_BYTES {
            return Err(VariableError::TooLarge);
        }

        out.text.push_str(&rest[..dollar]);
        rest = &rest[dollar + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.text.push('$');
            rest = after;
        } else if let Some(after) = rest.strip_prefix('{') {
            let end = closing_brace(after).ok_or_else(|| VariableError::Malformed(format!("`${rest}`")))?;
            expand_braced(&after[..end], env, depth, &mut out)?;
            rest = &after[end + 1..];
        } else {
            let len = name_len(rest);
            if len == 0 {
                return Err(VariableError::Malformed(format!("`${rest}`")));
            }
            expand_name(&rest[..len], env, &mut out);
            rest = &rest[len..];
        }
    }

    out.text.push_str(rest);
    Ok(out)
}

fn expand_name(name: &str, env: &BTreeMap<String, String>, out: &mut Expanded) {
    match env.get(name) {
        Some(value) => out.text.push_str(value),
        None => out.unset.push(name.to_string()),
    }
}

/// Expands `inner`, the text between `${` and `}`.
fn expand_braced(
    inner: &str,
    env: &BTreeMap<String, String>,
    depth: usize,
    out: &mut Expanded,
) -> Result<(), VariableError> {
    let len = name_len(inner);
    let (name, rest) = inner.split_at(len);
    if name.is_empty() {
        return Err(VariableError::Malformed(format!("`${{{inner}}}`")));
    }
    if rest.is_empty() {
        expand_name(name, env, out);
        return Ok(());
    }

    let (empty_is_unset, operator) = match rest.strip_prefix(':') {
        Some(operator) => (true, operator),
        None => (false, rest),
    };
    let value = env.get(name).filter(|v| !(empty_is_unset && v.is_empty()));
    let mut nested = |text: &str| -> Result<(), VariableError> {
        let expanded = expand(text, env, depth + 1)?;
        out.text.push_str(&expanded.text);
        out.unset.extend(expanded.unset);
        Ok(())
    };

    match (operator.chars().next(), operator.get(1..), value) {
        (Some('-'), _, Some(value)) | (Some('?'), _, Some(value)) => out.text.push_str(value),
        (Some('-'), Some(default), None) => nested(default)?,
        (Some('?'), Some(message), None) => {
            return Err(VariableError::Required { name: name.to_string(), message: message.to_string() });
        }
        (Some('+'), Some(other), Some(_)) => nested(other)?,
        (Some('+'), _, None) => {}
        _ => return Err(VariableError::Malformed(format!("`${{{inner}}}`"))),
    }
    Ok(())
}

/// Returns the position of the brace that closes the `${` before `text`.
fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 0usize;
    let mut previous = ' ';
    for (i, c) in text.char_indices() {
        match c {
            '{' if previous == '$' => depth += 1,
            '}' if depth == 0 => return Some(i),
            '}' => depth -= 1,
            _ => {}
        }
        previous = c;
    }
    None
}

fn name_len(text: &str) -> usize {
    let is_name_char =
        |(i, c): (usize, char)| c == '_' || c.is_ascii_alphabetic() || (i > 0 && c.is_ascii_digit());
    text.char_indices().take_while(|x| is_name_char(*x)).count()
}

/// Doubles each `$` that begins no variable, which Compose leaves as it is.
pub(super) fn escape_lone_dollars(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        let begins_variable = after.starts_with('{') || name_len(after) > 0;
        out.extend([before, if begins_variable { "$" } else { "$$" }]);
        rest = after.strip_prefix('$').unwrap_or(after);
    }
    out + rest
}

/// Whether `written` contains a password hash of which a part was taken for a variable.
pub(super) fn is_cut_hash(written: &str, expanded: &Expanded) -> bool {
    let hash_prefixes =
        ["$2a$", "$2b$", "$2x$", "$2y$", "$5$", "$6$", "$apr1$", "$argon2", "$pbkdf2", "$scrypt$"];
    let bare = written.replace("$$", "");
    hash_prefixes.iter().any(|start| bare.contains(start))
        && expanded.unset.iter().any(|name| bare.contains(&format!("${name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env() -> BTreeMap<String, String> {
        [("A", "1"), ("EMPTY", "")].map(|(k, v)| (k.to_string(), v.to_string())).into()
    }

    #[test]
    fn every_form_of_compose_expands() {
        let cases = [
            ("x$A/y", "x1/y"),
            ("${A}${A}", "11"),
            ("$$A", "$A"),
            ("${B:-two}", "two"),
            ("${EMPTY:-two}", "two"),
            ("${EMPTY-two}", ""),
            ("${B-two}", "two"),
            ("${A:+set}", "set"),
            ("${EMPTY:+set}", ""),
            ("${EMPTY+set}", "set"),
            ("${B:-${A}-${C:-d}}", "1-d"),
            ("${A:?needed}", "1"),
            ("é${A}é", "é1é"),
        ];
        for (text, expected) in cases {
            assert_eq!(expand(text, &env(), 0).unwrap().text, expected, "{text}");
        }

        assert_eq!(expand("$B", &env(), 0).unwrap().unset, ["B"]);
        let required = VariableError::Required { name: "B".into(), message: "say it".into() };
        assert_eq!(expand("${B:?say it}", &env(), 0), Err(required));

        for bad in ["${", "${A", "$", "$1", "${}", "${A!x}", "${A:}"] {
            assert!(matches!(expand(bad, &env(), 0), Err(VariableError::Malformed(_))), "{bad}");
        }
        assert!(expand(&format!("{}x{}", "${Q:-".repeat(20), "}".repeat(20)), &env(), 0).is_err());
    }
}
