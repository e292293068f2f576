//! The nearest known word to a mistyped one, and splitting a line as a shell does.

use crate::problem::{Problem, ProblemCode};
use strsim::osa_distance;

/// The candidate that a mistyped word most likely means, if one is near enough.
pub fn nearest<'a>(given: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let given = given.to_lowercase();
    let length = given.chars().count();
    let reach = (length / 3).clamp(1, 3);
    candidates
        .into_iter()
        // The distance is never less than this, and would take long to compute for a whole text.
        .filter(|c| c.chars().count().abs_diff(length) <= reach)
        .map(|c| (osa_distance(&given, c), c))
        .filter(|(d, _)| *d <= reach)
        .min()
        .map(|(_, c)| c)
}

/// What to do about a name that no radiator, service or volume (the `kind`) has.
pub fn unknown_name_hint<'a>(kind: &str, given: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let list = format!("`thermidor {kind} ls` lists all {kind}s");
    // The name itself may be known in another role, such as a service that is being removed.
    match nearest(given, known.into_iter().filter(|name| *name != given)) {
        Some(near) => format!("did you mean `{near}`? {list}"),
        None => list,
    }
}

/// The refusal of such a name, with the hint.
pub fn unknown_name<'a>(kind: &str, given: &str, known: impl IntoIterator<Item = &'a str>) -> Problem {
    let problem = Problem::new(ProblemCode::UnknownName, format!("there is no {kind} {given}"));
    problem.advise(": ", unknown_name_hint(kind, given, known))
}

/// Splits a line as a shell would, without expanding anything. An error names the open quote.
pub fn split_shell(line: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match c {
            ' ' | '\t' | '\n' => words.extend(word.take()),
            '\'' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next() {
                        Some('\'') => break,
                        Some(c) => word.push(c),
                        None => return Err("a ' is not closed"),
                    }
                }
            }
            '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next() {
                        Some('"') => break,
                        Some('\\') => match chars.next() {
                            Some(c @ ('"' | '\\' | '$' | '`')) => word.push(c),
                            Some('\n') => {}
                            Some(c) => word.extend(['\\', c]),
                            None => return Err("a \" is not closed"),
                        },
                        Some(c) => word.push(c),
                        None => return Err("a \" is not closed"),
                    }
                }
            }
            '\\' => match chars.next() {
                Some('\n') => {}
                Some(c) => word.get_or_insert_default().push(c),
                None => return Err("a \\ is at the end of the line"),
            },
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_similar_word_is_suggested_only_for_a_small_mistake() {
        let keys = ["replicas", "durability", "size"];
        assert_eq!(nearest("replcias", keys), Some("replicas"));
        assert_eq!(nearest("Replica", keys), Some("replicas"));
        assert_eq!(nearest("durabilty", keys), Some("durability"));
        assert_eq!(nearest("colour", keys), None);
        assert_eq!(nearest("", keys), None);
    }

    #[test]
    fn an_unknown_name_is_refused_with_a_near_one() {
        let refusal = |given| unknown_name("service", given, ["mail", "site"]).to_string();
        let list = "`thermidor service ls` lists all services";
        assert_eq!(refusal("mial"), format!("there is no service mial: did you mean `mail`? {list}"));
        assert_eq!(refusal("wiki"), format!("there is no service wiki: {list}"));
        assert_eq!(refusal("mail"), format!("there is no service mail: {list}"));
    }

    #[test]
    fn a_line_splits_like_in_a_shell() {
        let cases: [(&str, &[&str]); 6] = [
            ("a b  c", &["a", "b", "c"]),
            ("sh -c 'a b'", &["sh", "-c", "a b"]),
            (r#"x="1 2"y"#, &["x=1 2y"]),
            (r#"a\ b "q\"q" '' "#, &["a b", "q\"q", ""]),
            ("", &[]),
            (r#""\n""#, &["\\n"]),
        ];
        for (line, words) in cases {
            assert_eq!(split_shell(line).unwrap(), words, "{line}");
        }
        for bad in ["a 'b", "a \"b", "a\\"] {
            assert!(split_shell(bad).is_err(), "{bad}");
        }
    }
}
