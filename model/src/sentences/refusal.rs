//! Finds the code and the hint of a refusal that has come as one string.

use super::advice;
use crate::problem::{Problem, ProblemCode};

/// The problem that a refusal describes.
pub fn problem(sentence: &str) -> Problem {
    let code = match sentence {
        _ if sentence.contains("choose another name") => ProblemCode::NameTaken,
        _ if sentence.contains("is the last member") => ProblemCode::LastMember,
        _ if sentence.starts_with("stale: ") => ProblemCode::Stale,
        _ => ProblemCode::Refused,
    };
    match advice::split(sentence) {
        Some((text, hint)) => Problem::new(code, text).with_hint(hint),
        None => Problem::new(code, sentence),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_get_their_codes_and_hints() {
        let taken =
            problem("member 2 is named bureau already: choose another name, or run `thermidor leave bureau`");
        assert_eq!(
            (taken.code, taken.text.as_str()),
            (ProblemCode::NameTaken, "member 2 is named bureau already")
        );
        assert!(taken.hint.is_some_and(|hint| hint.contains("`thermidor leave bureau`")));
        assert_eq!(
            problem("salon is the last member: a home can't be left empty").code,
            ProblemCode::LastMember
        );
    }
}
