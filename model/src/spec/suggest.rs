//! Finds the nearest known word to a mistyped word, and quotes words for the commands that a hint suggests.

use crate::problem::{Problem, ProblemCode};
use std::borrow::Cow;
use strsim::osa_distance;

/// The candidate that a mistyped word most likely means, if one is near enough.
pub fn nearest<'a>(given: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let given = given.to_lowercase();
    let length = given.chars().count();
    let distance_max = (length / 3).clamp(1, 3);
    candidates
        .into_iter()
        // The distance is at least the difference in length, and would take long to compute for a whole text.
        .filter(|candidate| candidate.chars().count().abs_diff(length) <= distance_max)
        .map(|candidate| (osa_distance(&given, candidate), candidate))
        .filter(|(distance, _)| *distance <= distance_max)
        .min()
        .map(|(_, candidate)| candidate)
}

/// Like [`nearest`], but never returns `given` itself, which may be known in another role, such as a service that is
/// being removed.
pub fn near_name<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    nearest(given, known.into_iter().filter(|name| *name != given))
}

/// Returns the hint for a name that no radiator, service or volume (the `kind`) has.
pub fn unknown_name_hint<'a>(kind: &str, given: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let list = format!("`thermidor {kind} ls` lists all {kind}s");
    match near_name(given, known) {
        Some(near) => format!("did you mean `{near}`? {list}"),
        None => list,
    }
}

/// Returns the refusal of an unknown name, with its [hint](unknown_name_hint).
pub fn unknown_name<'a>(kind: &str, given: &str, known: impl IntoIterator<Item = &'a str>) -> Problem {
    let problem = Problem::new(ProblemCode::UnknownName, format!("there is no {kind} {given}"));
    problem.advise(": ", unknown_name_hint(kind, given, known))
}

/// Quotes a word as it has to be typed in a shell.
pub fn shell_quote(word: &str) -> Cow<'_, str> {
    shlex::Quoter::new().allow_nul(true).quote(word).expect("only a zero byte is ever refused")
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
}
