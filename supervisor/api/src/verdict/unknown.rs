//! A problem ends only when something has disproved it. This module knows when nothing can.

use super::Condition;
use crate::status::HomeStatus;
use thermidor_model::notification::services_that_show;
use thermidor_model::problem::ProblemId;
use thermidor_model::{ProblemCode, ProblemSubject, State};

/// Whether nothing can disprove a problem now: the radiator that would report it is away, its volume still lacks
/// copies, or a service that shows it has not come back.
/// come back.
pub fn is_unknown(state: &State, home: &HomeStatus, id: &ProblemId) -> bool {
    match &id.subject {
        ProblemSubject::Radiator { name } => {
            let is_silent = home.radiators.iter().any(|line| line.name == *name && line.power_w.is_none());
            return is_silent && id.code != ProblemCode::RadiatorUnreachable;
        }
        ProblemSubject::Volume { name } if id.code == ProblemCode::VolumeDegraded => {
            return state
                .volumes
                .get(name.as_str())
                .is_some_and(|it| it.in_sync.len() < it.durability as usize);
        }
        _ => {}
    }

    let services = services_that_show(state, id);
    home.services.iter().filter(|line| services.contains(&line.name.as_str())).any(|line| {
        match Condition::of(home, line) {
            // One symptom may only have given way to another.
            Condition::Unhealthy => {
                matches!(&id.subject, ProblemSubject::Service { name } if *name == line.name)
            }
            condition => condition < Condition::Running,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{box_volume, serving_home};

    #[test]
    fn a_problem_has_not_ended_while_nothing_could_show_it() {
        let mut state = serving_home(3, 1);
        let mut home = HomeStatus::of(&state, None);
        let unknown =
            |state: &State, home: &HomeStatus, id: &str| is_unknown(state, home, &id.to_owned().into());

        assert!(unknown(&state, &home, "service-waiting/service/mail"));
        assert!(unknown(&state, &home, "volume-full/volume/box"));
        assert!(!unknown(&state, &home, "service-waiting/service/removed"));

        assert!(unknown(&state, &home, "disk-full/radiator/cave"));
        assert!(!unknown(&state, &home, "radiator-unreachable/radiator/cave"));
        home.radiators.iter_mut().for_each(|line| line.power_w = Some(10.0));
        assert!(!unknown(&state, &home, "disk-full/radiator/cave"));

        assert!(!unknown(&state, &home, "volume-degraded/volume/box"));
        state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1].into();
        assert!(unknown(&state, &home, "volume-degraded/volume/box"));
    }
}
