//! The order between a shared folder and the apps that mount it: it is attached before they start, and they end before
//! it is handed over.

use super::{Actual, Device, Step, is_fenced};
use crate::name::{NodeId, ServiceName};
use crate::state::State;

/// Whether writes to the folder's volume can succeed here.
fn is_attached(state: &State, node: NodeId, actual: &Actual, folder: &ServiceName) -> bool {
    let volume = state.volumes.get(folder.as_str()).filter(|volume| volume.active == Some(node));
    volume.is_some_and(|volume| actual.devices.get(folder.as_str()) == Some(&Device::Attached(volume.epoch)))
        && state.services.get(folder).is_some_and(|placed| !is_fenced(actual, folder, placed.epoch))
}

fn used_folders<'a>(
    actual: &'a Actual,
    app: &ServiceName,
) -> impl Iterator<Item = &'a ServiceName> + use<'a> {
    actual.used_folders.get(app).into_iter().flatten()
}

/// Whether an app has lost a folder that it uses. Such an app gets no time to stop, as if it had lost its own volume.
pub(super) fn has_lost_any(state: &State, node: NodeId, actual: &Actual, app: &ServiceName) -> bool {
    used_folders(actual, app).any(|folder| !is_attached(state, node, actual, folder))
}

/// Whether an app uses a folder that is closed to it. This goes by what its containers mount, which may be from an
/// earlier declaration.
pub(super) fn must_leave_any(state: &State, node: NodeId, actual: &Actual, app: &ServiceName) -> bool {
    used_folders(actual, app).any(|folder| state.why_folder_is_closed(folder, node).is_some())
}

/// Whether a folder that an app declares is closed or not attached.
pub(super) fn awaits_any(state: &State, node: NodeId, actual: &Actual, app: &ServiceName) -> bool {
    let mut declared = state.declared_app(app).into_iter().flat_map(|app| app.shared_folders());
    declared.any(|folder| {
        state.why_folder_is_closed(folder, node).is_some() || !is_attached(state, node, actual, folder)
    })
}

/// Holds a folder's step back while an app uses it. After an attach, an app that still has the mount of an earlier epoch
/// would look well. A forced detach waits for nobody.
pub(super) fn hold_while_used(actual: &Actual, folder: &ServiceName, step: Step) -> Step {
    match step {
        Step::Attach { .. } | Step::Detach { force: false, .. }
            if actual.used_folders.values().any(|folders| folders.contains(folder)) =>
        {
            Step::Wait("waits until its apps have stopped")
        }
        step => step,
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Container, PartsDue, reconcile};
    use super::*;
    use crate::spec::{AppSpec, Arrival, MountSource};
    use crate::state::Phase;
    use crate::testing::{app_with_contents, declare, done, home_with_app, joined};

    /// `films` runs on the folder `media`, both in epoch 1 on member 1.
    fn running() -> (State, Actual) {
        let films = ServiceName::new("films").unwrap();
        let media = ServiceName::new("media").unwrap();
        let mut app = app_with_contents(&[("folder/data", Arrival::Empty)]);
        app.parts.get_mut("web").unwrap().mounts[0].source =
            MountSource::Shared { folder: media.clone(), at: "folder".into() };
        let mut spec = home_with_app("films", app);
        let folder = home_with_app("media", AppSpec { is_folder: true, ..AppSpec::default() });
        spec.services.extend(folder.services);
        spec.volumes.extend(folder.volumes);

        let mut state = joined(1);
        let command = declare(&state, spec);
        done(&mut state, command);
        for service in state.services.values_mut() {
            service.active = Some(1);
            service.epoch = 1;
        }
        for volume in state.volumes.values_mut() {
            volume.active = Some(1);
            volume.epoch = 1;
        }

        let actual = Actual {
            containers: [(films.clone(), Container { running: true, epoch: 1, current: true })].into(),
            engine_answers: true,
            devices: state.volumes.keys().map(|name| (name.clone(), Device::Attached(1))).collect(),
            leases: state.services.keys().map(|name| (name.clone(), 1)).collect(),
            used_folders: [(films, [media].into())].into(),
            ..Actual::default()
        };
        (state, actual)
    }

    /// The kinds of the steps of `films` and `media` after a change: while `films` runs, and once it has ended.
    fn steps(change: impl FnOnce(&mut State, &mut Actual)) -> String {
        let (mut state, mut actual) = running();
        change(&mut state, &mut actual);
        let before = reconcile(&state, 1, &actual);

        actual.containers.get_mut("films").unwrap().running = false;
        actual.used_folders.clear();
        actual.apps.insert("films".parse().unwrap(), PartsDue::Start);
        let after = reconcile(&state, 1, &actual);

        let kind = |step: &Step| {
            format!("{step:?}").chars().take_while(char::is_ascii_alphabetic).collect::<String>()
        };
        [before, after].map(|steps| format!("{} {}", kind(&steps["films"]), kind(&steps["media"]))).join(", ")
    }

    fn stop_folder(state: &mut State) {
        state.services.get_mut("media").unwrap().phase = Phase::Stop { next: None };
    }

    #[test]
    fn apps_stop_before_their_folder_is_handed_over() {
        assert_eq!(steps(|_, _| {}), "Wait Wait, Start Wait");
        assert_eq!(steps(|state, _| stop_folder(state)), "Stop Wait, Wait Detach");
        let removed = steps(|state, _| {
            stop_folder(state);
            state.services.get_mut("films").unwrap().phase = Phase::Stop { next: None };
            state.declared.as_mut().unwrap().spec.services.clear();
        });
        assert_eq!(removed, "Stop Wait, Detach Detach");
    }

    #[test]
    fn apps_are_killed_when_their_folder_is_lost_and_never_keep_an_old_mount() {
        let device = |actual: &mut Actual, device| *actual.devices.get_mut("media").unwrap() = device;
        assert_eq!(steps(|_, actual| device(actual, Device::Broken(1))), "Kill Detach, Wait Detach");
        assert_eq!(steps(|_, actual| device(actual, Device::Absent)), "Kill Wait, Wait Wait");
        assert_eq!(
            steps(|_, actual| actual.fenced.extend([("media".parse().unwrap(), 1)])),
            "Kill Detach, Wait Detach"
        );
        let next_epoch = steps(|state, actual| {
            state.volumes.get_mut("media").unwrap().epoch = 2;
            device(actual, Device::Detached(1));
        });
        assert_eq!(next_epoch, "Kill Wait, Wait Attach");
    }
}
