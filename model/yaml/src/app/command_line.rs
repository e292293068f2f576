//! Reads `command:` and `entrypoint:`. Compose splits a line almost as a shell does, but a backslash between double
//! quotes escapes any character, and the command ends at the first operator.

use crate::diagnostics::Findings;
use crate::fields::Fields;
use crate::service::argv;
use crate::yaml_tree::Value;

pub(super) fn command(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<Vec<String>> {
    let node = fields.take(key)?;
    let path = fields.path_of(key);
    let Value::Text(line) = &node.value else { return argv(node, &path, findings) };

    let Some((words, operator)) = split(line) else {
        findings
            .error(node.place, format!("`{path}`: a quote or a bracket is not closed, or a \\ is at the end"))
            .help("or write it as a list");
        return None;
    };

    if let Some(operator) = operator {
        let message =
            format!("`{path}` ends before `{operator}`, as in Compose; `sh -c '...'` runs a line of shell");
        findings.notice(node.place, message);
    }
    Some(words)
}

/// Splits a line into words. Also returns the operator that ended them, if more text follows that operator.
/// Returns `None` if a quote or a substitution is left open, or if the line ends in a backslash.
fn split(line: &str) -> Option<(Vec<String>, Option<char>)> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    // This is the character that closes the open quote or substitution.
    let mut closing: Option<char> = None;

    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match (closing, c) {
            (Some('\''), '\'') | (Some('"'), '"') => closing = None,
            (Some('\''), _) => word.get_or_insert_default().push(c),
            (_, '\\') => word.get_or_insert_default().push(chars.next()?),
            (Some(end), _) => {
                word.get_or_insert_default().push(c);
                if c == end {
                    closing = None;
                }
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            (None, '\'' | '"') => {
                word.get_or_insert_default();
                closing = Some(c);
            }
            (None, ';' | '&' | '|' | '<' | '>') => {
                // The 2 of `2>&1` belongs to the operator.
                words.extend(word.filter(|word| c != '>' || !word.starts_with(|c: char| c.is_ascii_digit())));
                let has_more = !chars.as_str().trim().is_empty();
                return Some((words, has_more.then_some(c)));
            }
            (None, _) => {
                let word = word.get_or_insert_default();
                closing = match c {
                    '`' => Some('`'),
                    '(' if word.ends_with('$') => Some(')'),
                    _ => None,
                };
                word.push(c);
            }
        }
    }

    words.extend(word);
    closing.is_none().then_some((words, None))
}
