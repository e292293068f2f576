//! Replicas that are behind and stay so: they catch up from the active one, and only a service makes a replica active.

use thermidor_model::state::Volume;
use thermidor_model::{Problem, ProblemCode, State, VolumeName};

/// The warning about such a volume, if its service was stopped or taken out of home.yaml.
pub fn warning(state: &State, name: &VolumeName, volume: &Volume) -> Option<Problem> {
    if volume.active.is_some() || volume.in_sync.is_empty() || volume.driver.is_folder() {
        return None;
    }
    let remedy = match state.service_of_volume(name) {
        None => "give it to a service in home.yaml".into(),
        Some(service) if state.overrides.stopped.contains(service) => {
            format!("run `thermidor service start {service}`")
        }
        Some(_) => return None,
    };
    let behind = volume.replicas.keys().filter(|node| !volume.in_sync.contains(node));
    let names: Vec<String> = behind.map(|node| state.name_of(*node)).collect();
    (!names.is_empty()).then(|| {
        let text =
            format!("{name} is behind on {}, and catches up only while its service runs", names.join(", "));
        Problem::new(ProblemCode::VolumeBehind, text).about(name).advise(": ", remedy)
    })
}

#[cfg(test)]
mod tests {
    use crate::status::HomeStatus;
    use thermidor_model::State;
    use thermidor_model::testing::{box_volume, mail, serving_home};

    fn said(state: &State) -> Option<String> {
        HomeStatus::of(state, None).warnings.into_iter().find(|words| words.contains("is behind on"))
    }

    #[test]
    fn a_replica_that_cannot_catch_up_is_named_with_what_to_do() {
        let mut state = serving_home(3, 1);
        state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1, 2].into();
        assert_eq!(said(&state), None, "it catches up from the active one");
        state.volumes.get_mut(&box_volume()).unwrap().active = None;
        assert_eq!(said(&state), None, "its service starts again by itself");
        state.overrides.stopped.insert(mail());
        let behind =
            format!("box is behind on {}, and catches up only while its service runs", state.name_of(3));
        assert_eq!(said(&state), Some(format!("{behind}: run `thermidor service start mail`")));
        state.declared.as_mut().unwrap().spec.services.clear();
        assert_eq!(said(&state), Some(format!("{behind}: give it to a service in home.yaml")));
        state.volumes.get_mut(&box_volume()).unwrap().in_sync.insert(3);
        assert_eq!(said(&state), None, "none is behind");
    }
}
