//! What the home remembers of the folders that apps have under `host:`.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::ServiceEvent;
use crate::folder_observation::{FolderObservation, KnownFolder};
use crate::name::{NodeId, ServiceName, UnixMs};
use crate::refusal::ServiceRefusal;
use crate::state::State;
use std::collections::BTreeMap;

impl State {
    /// Returns each folder that an app has under `host:`, with what is known of it.
    pub fn host_folders_of(&self, app: &ServiceName) -> BTreeMap<&str, Option<&KnownFolder>> {
        let paths = self.declared_app(app).into_iter().flat_map(|declared| declared.host_folders());
        paths.map(|path| (path, self.host_folders.get(app).and_then(|known| known.get(path)))).collect()
    }

    /// Returns the least that a radiator must find in each host folder of an app. A folder has `None` if that is not
    /// known yet, and the app must then not start.
    pub fn least_in_host_folders(
        &self,
        app: &ServiceName,
        node: NodeId,
    ) -> BTreeMap<String, Option<FolderObservation>> {
        let folders = self.host_folders_of(app).into_iter();
        folders.map(|(path, known)| (path.to_owned(), known.map(|known| known.required_on(node)))).collect()
    }

    pub(super) fn record_host_folder(
        &mut self,
        at: UnixMs,
        app: &ServiceName,
        path: &str,
        (was, now): (Option<&KnownFolder>, &KnownFolder),
        accepted_on: Option<NodeId>,
    ) -> Applied {
        match self.host_folders_of(app).get(path) {
            None => {
                return refuse(ServiceRefusal::UnknownHostFolder { app: app.clone(), path: path.to_owned() });
            }
            Some(known) if *known != was => {
                return refuse(ServiceRefusal::HostFolderChanged { path: path.to_owned() });
            }
            Some(_) => {}
        }

        self.host_folders.entry(app.clone()).or_default().insert(path.to_owned(), now.clone());
        if let Some(node) = accepted_on {
            let radiator = self.name_of(node);
            self.record(
                at,
                ServiceEvent::FolderAccepted { app: app.clone(), path: path.to_owned(), radiator },
            );
        }
        Ok(Outcome::Done)
    }

    /// Forgets the folders of apps without a volume. An app's database names the files in its folders, so the folders
    /// are remembered for as long as its volume is kept.
    pub(super) fn forget_unused_host_folders(&mut self) {
        let volumes = &self.volumes;
        self.host_folders.retain(|app, _| volumes.contains_key(app.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Proposal};
    use crate::spec::{AppSpec, HomeSpec, MountSource, PartMount, PartSpec};
    use crate::testing::{declare, done, home_spec, home_with_app, joined};

    const USB: &str = "/mnt/usb";

    fn photos() -> ServiceName {
        "photos".parse().unwrap()
    }

    fn app() -> AppSpec {
        let source = MountSource::Host { path: USB.into(), propagation: None };
        let mounts = vec![PartMount { source, path: "/photos".into(), read_only: false }];
        let part = PartSpec { mounts, ..PartSpec::default() };
        AppSpec { parts: [("web".to_owned(), part)].into(), ..AppSpec::default() }
    }

    fn apply(state: &mut State, spec: HomeSpec) {
        let command = declare(state, spec);
        done(state, command);
    }

    fn record_command(summary: &FolderObservation) -> Command {
        let now = KnownFolder::first(summary);
        Command::RecordHostFolder { app: photos(), path: USB.into(), was: None, now, accepted_on: None }
    }

    #[test]
    fn the_first_look_stays_for_as_long_as_the_volume_does() {
        let mut state = joined(1);
        let disk = FolderObservation::new(USB, true);
        apply(&mut state, home_with_app("photos", app()));
        done(&mut state, record_command(&disk));
        let late =
            state.apply(&Proposal { at_ms: 0, command: record_command(&FolderObservation::default()) });
        assert!(matches!(&late, Outcome::Refused(refusal) if refusal.is_stale()), "{late:?}");

        apply(&mut state, home_spec(1));
        apply(&mut state, home_with_app("photos", app()));
        assert_eq!(state.least_in_host_folders(&photos(), 1)[USB], Some(disk));
        apply(&mut state, home_spec(1));
        done(&mut state, Command::RemoveVolume { volume: "photos".parse().unwrap() });
        assert!(state.host_folders.is_empty());
    }
}
