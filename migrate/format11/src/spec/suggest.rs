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
