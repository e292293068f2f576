//! Replicas that are behind and stay so: they catch up from the active one, and only a service makes a replica active.

use thermidor_model::state::Volume;
use thermidor_model::{Problem, ProblemCode, State, VolumeName};

/// Returns the warning about a volume with such replicas, if its service was stopped or taken out of home.yaml.
pub fn warning(state: &State, name: &VolumeName, volume: &Volume) -> Option<Problem> {
    if volume.active.is_some() || volume.in_sync.is_empty() || volume.driver.is_folder() {
        return None;
    }

    let remedy = match state.service_of_volume(name) {
        None => format!(
            "give it to a service again or, if you no longer need its data, run `thermidor volume rm {name}`"
        ),
        Some(service) if state.overrides.stopped.contains(service) => {
            format!("run `thermidor service start {service}`")
        }
        Some(_) => return None,
    };

    let behind = volume.replicas.keys().filter(|node| !volume.in_sync.contains(node));
    let names: Vec<String> = behind.map(|node| state.name_of(*node)).collect();
    if names.is_empty() {
        return None;
    }

    let text =
        format!("{name} is behind on {}, and catches up only while its service runs", names.join(", "));
    Some(Problem::new(ProblemCode::VolumeBehind, text).about(name).advise(": ", remedy))
}

/// Returns the warning about a volume that can never have all its copies, because its service may run on too few
/// radiators.
pub fn without_place(state: &State, name: &VolumeName, volume: &Volume) -> Option<Problem> {
    let (home, service) = state.spec().zip(state.service_of_volume(name))?;
    let place = &home.services.get(service)?.place;
    // Copies that were made before `place:` changed stay, and a lower `replicas:` would delete them.
    let allowed = home.radiators.keys().filter(|it| place.allows(it)).count().max(volume.replicas.len());
    let wanted = volume.replicas_wanted;

    let text =
        format!("{name} can have only {allowed} of {wanted} copies, because of the `place:` of {service}");
    let hint = format!("give it `replicas: {allowed}` with `thermidor edit`");
    (allowed < wanted as usize && !volume.driver.is_folder())
        .then(|| Problem::new(ProblemCode::CopiesWithoutPlace, text).about(name).advise(": ", hint))
}

#[cfg(test)]
mod tests {
    use crate::status::HomeStatus;
    use thermidor_model::State;
    use thermidor_model::testing::{box_volume, mail, serving_home};

    fn behind_warning(state: &State) -> Option<String> {
        HomeStatus::of(state, None).warnings.into_iter().find(|text| text.contains("is behind on"))
    }

    #[test]
    fn copies_for_which_place_leaves_no_radiator_are_explained() {
        let mut state = serving_home(3, 1);
        let warnings_text = |state: &State| HomeStatus::of(state, None).warnings.join("\n");
        assert!(!warnings_text(&state).contains("copies"));

        let spec = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        spec.place.never.insert("cave".parse().unwrap());
        assert!(!warnings_text(&state).contains("copies"), "cave keeps the copy that it has");

        let volume = state.volumes.get_mut(&box_volume()).unwrap();
        volume.replicas.remove(&3);
        volume.in_sync.remove(&3);
        assert!(
            warnings_text(&state)
                .contains("box can have only 2 of 3 copies, because of the `place:` of mail: give it")
        );
    }

    #[test]
    fn a_replica_that_cannot_catch_up_is_named_with_what_to_do() {
        let mut state = serving_home(3, 1);
        state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1, 2].into();
        assert_eq!(behind_warning(&state), None, "it catches up from the active one");
        state.volumes.get_mut(&box_volume()).unwrap().active = None;
        assert_eq!(behind_warning(&state), None, "its service starts again by itself");

        state.overrides.stopped.insert(mail());
        let behind =
            format!("box is behind on {}, and catches up only while its service runs", state.name_of(3));
        assert_eq!(behind_warning(&state), Some(format!("{behind}: run `thermidor service start mail`")));

        state.declared.as_mut().unwrap().spec.services.clear();
        assert_eq!(
            behind_warning(&state),
            Some(format!(
                "{behind}: give it to a service again or, if you no longer need its data, run `thermidor volume rm box`"
            ))
        );
        state.volumes.get_mut(&box_volume()).unwrap().in_sync.insert(3);
        assert_eq!(behind_warning(&state), None, "none is behind");
    }
}
