//! Records which contents of an app's volume have arrived.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::ServiceEvent;
use crate::name::{ServiceName, UnixMs};
use crate::refusal::{ServiceRefusal, VolumeRefusal};
use crate::spec::HomeSpec;
use crate::state::State;
use std::collections::BTreeSet;

impl State {
    pub(super) fn settle_declared_contents(&mut self, spec: &HomeSpec) {
        for (name, service) in &spec.services {
            if let (Some(app), Some(volume)) = (&service.app, self.volumes.get_mut(name.as_str())) {
                volume.settle_if_complete(app);
            }
        }
    }

    pub(super) fn data_arrived(
        &mut self,
        at: UnixMs,
        name: &ServiceName,
        epoch: u64,
        contents: &BTreeSet<String>,
    ) -> Applied {
        let Some(app) = self.declared_app(name).cloned() else {
            return refuse(ServiceRefusal::UnknownApp { app: name.clone() });
        };
        let Some((volume_name, volume)) =
            self.volumes.iter_mut().find(|(it, _)| it.as_str() == name.as_str())
        else {
            return refuse(ServiceRefusal::UnknownApp { app: name.clone() });
        };
        if volume.epoch != epoch {
            return refuse(VolumeRefusal::OtherEpoch { volume: volume_name.clone(), epoch: volume.epoch });
        }

        let was_waiting = !app.awaited(&volume.settled).is_empty();
        let arrived = app.contents.iter().filter(|(path, _)| contents.contains(*path));
        volume.settled.extend(arrived.map(|(path, content)| (path.clone(), content.arrival)));
        volume.settle_if_complete(&app);

        if was_waiting && !self.awaits_data(name) {
            self.record(at, ServiceEvent::DataArrived { app: name.clone() });
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use crate::app_data::UNNAMED;
    use crate::command::{Command, Outcome, Proposal};
    use crate::name::ServiceName;
    use crate::reconcile::{Actual, Container, Device, Step, reconcile};
    use crate::spec::{Arrival, HomeSpec};
    use crate::state::State;
    use crate::testing::{app_with_contents, declare, done, home_spec, home_with_app, joined};

    fn wiki() -> ServiceName {
        "wiki".parse().unwrap()
    }

    fn apply(state: &mut State, spec: HomeSpec) {
        let command = declare(state, spec);
        done(state, command);
    }

    fn home_with_contents(contents: &[(&str, Arrival)]) -> HomeSpec {
        home_with_app("wiki", app_with_contents(contents))
    }

    fn arrived(epoch: u64, at: &str) -> Command {
        Command::DataArrived { app: wiki(), epoch, contents: [at.to_owned()].into() }
    }

    fn awaited(state: &State) -> Vec<&str> {
        state.awaited_contents(&wiki()).into_keys().collect()
    }

    #[test]
    fn an_app_waits_for_each_folder_once() {
        let copied = ["folder/data", "folder/data/db", "folder/database"].map(|at| (at, Arrival::CopiedOnce));
        let mut state = joined(1);
        apply(&mut state, home_with_contents(&copied));
        assert_eq!(awaited(&state), ["folder/data", "folder/database"]);
        let text = state.awaited_data_text(&wiki()).unwrap();
        assert!(text.starts_with("waits for ./data, ./database: `thermidor apply home.yaml`"), "{text}");

        let late = state.apply(&Proposal { at_ms: 0, command: arrived(7, "folder/data") });
        assert!(matches!(&late, Outcome::Refused(refusal) if refusal.is_stale()), "{late:?}");
        done(&mut state, arrived(0, "folder/data"));
        assert_eq!(awaited(&state), ["folder/database"]);
        assert!(!state.settled_contents(&wiki()).contains_key(UNNAMED));
        done(&mut state, arrived(0, "folder/database"));
        assert_eq!(state.awaited_data_text(&wiki()), None);
        assert!(state.settled_contents(&wiki()).contains_key(UNNAMED));

        apply(&mut state, home_spec(1));
        apply(&mut state, home_with_contents(&copied));
        assert!(!state.awaits_data(&wiki()), "its volume was kept");

        apply(&mut state, home_spec(1));
        done(&mut state, Command::RemoveVolume { volume: "wiki".parse().unwrap() });
        apply(&mut state, home_with_contents(&copied));
        assert!(state.awaits_data(&wiki()));
    }

    #[test]
    fn nothing_is_awaited_where_the_app_may_have_run() {
        let mut state = joined(1);
        apply(&mut state, home_with_contents(&[("folder/data", Arrival::Empty)]));
        let later = ["folder/data", "folder/data/more", "folder/new", UNNAMED];
        apply(&mut state, home_with_contents(&later.map(|at| (at, Arrival::CopiedOnce))));
        assert_eq!(awaited(&state), ["folder/new"]);
    }

    #[test]
    fn an_app_that_waits_has_its_volume_attached_and_no_part_running() {
        let mut state = joined(1);
        apply(&mut state, home_with_contents(&[("folder/data", Arrival::CopiedOnce)]));
        let service = state.services.get_mut("wiki").unwrap();
        let volume = state.volumes.get_mut("wiki").unwrap();
        service.active = Some(1);
        service.epoch = 1;
        volume.active = Some(1);
        volume.epoch = 1;

        let step = |running| {
            let actual = Actual {
                containers: [(wiki(), Container { running, epoch: 1, current: true })].into(),
                engine_answers: true,
                devices: [("wiki".parse().unwrap(), Device::Attached(1))].into(),
                leases: [(wiki(), 1)].into(),
                ..Actual::default()
            };
            reconcile(&state, 1, &actual).remove("wiki").unwrap()
        };
        assert_eq!([step(false), step(true)], [Step::Wait("waits for its data"), Step::Stop { epoch: 1 }]);
    }
}
