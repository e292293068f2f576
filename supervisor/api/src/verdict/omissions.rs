//! The to-do for entries about heat that an earlier version has accepted, and that this one would refuse.

use thermidor_model::heat::Omission;
use thermidor_model::spec::HomeSpec;
use thermidor_model::{Problem, ProblemCode, State};

/// Returns one to-do that names all omissions, with the remedy for the first.
pub(super) fn to_do(state: &State, spec: &HomeSpec) -> Option<Problem> {
    let all = Omission::all_in(spec, state);
    let hint = format!("run `thermidor edit`, and {}", all.first()?.hint());
    let text = Vec::from_iter(all.iter().map(Omission::text)).join("; ");
    Some(Problem::new(ProblemCode::HeatingIncomplete, text).with_hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{home_of, home_spec};

    #[test]
    fn a_meter_without_its_sign_is_a_to_do_with_the_line_to_add() {
        let state = home_of(1);
        let mut spec = home_spec(1);
        assert_eq!(to_do(&state, &spec), None);

        spec.heating.energy.surplus_lacks_sign = true;
        let item = to_do(&state, &spec).unwrap();
        assert_eq!(item.text, "`energy.surplus` does not say which way the meter counts");
        assert!(item.hint.unwrap().contains("`factor: -1`"));
    }
}
