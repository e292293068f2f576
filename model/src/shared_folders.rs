//! When an app may use a shared folder, and what `status` says of apps that lack what they share.

use crate::name::{NodeId, ServiceName};
use crate::problem::{Problem, ProblemCode};
use crate::state::{Phase, State};
use std::collections::BTreeMap;

impl State {
    pub fn is_shared_folder(&self, name: &ServiceName) -> bool {
        self.declared_app(name).is_some_and(|app| app.is_folder)
    }

    /// Why the apps on a radiator may not use a shared folder: "is stopped".
    pub fn why_folder_is_closed(&self, folder: &ServiceName, node: NodeId) -> Option<&'static str> {
        let Some(placed) = self.services.get(folder).filter(|_| self.is_shared_folder(folder)) else {
            return Some("is not in home.yaml");
        };
        if self.overrides.stopped.contains(folder) {
            Some("is stopped")
        } else if placed.active != Some(node) || placed.phase != Phase::Run {
            Some("is not on its radiator")
        } else if self.awaits_data(folder) {
            Some("waits for its data")
        } else if self.volumes_of(folder).any(|(_, volume)| volume.stops_its_service()) {
            Some("has too few replicas in sync")
        } else {
            self.blocked_by_restore(folder).or(self.blocked_by_update(folder))
        }
    }

    /// "waits for the folder media, which is stopped", of an app that has a radiator.
    pub fn awaited_folder_text(&self, app: &ServiceName) -> Option<String> {
        let node = self.services.get(app).filter(|placed| placed.phase == Phase::Run)?.active?;
        self.declared_app(app)?.shared_folders().into_iter().find_map(|folder| {
            Some(format!("waits for the folder {folder}, which {}", self.why_folder_is_closed(folder, node)?))
        })
    }

    fn awaited_folder_hint(&self, app: &ServiceName) -> String {
        let mut folders = self.declared_app(app).into_iter().flat_map(|it| it.shared_folders());
        match folders.find(|folder| self.overrides.stopped.contains(*folder)) {
            Some(folder) => format!("run `thermidor start {folder}`"),
            None => format!(
                "`thermidor explain {app}` says why; if the folder has a problem of its own, fix that first"
            ),
        }
    }

    /// The apps that wait for a shared folder, and the networks and folders whose apps are on different radiators.
    pub fn sharing_problems(&self) -> Vec<Problem> {
        let waiting = self.services.keys().filter_map(|app| {
            let text = format!("{app} {}", self.awaited_folder_text(app)?);
            Some(
                Problem::new(ProblemCode::FolderAwaited, text)
                    .about(app)
                    .with_hint(self.awaited_folder_hint(app)),
            )
        });
        let apart = self.spec().into_iter().flat_map(|spec| spec.bonds()).filter_map(|(bond, apps)| {
            let mut places = BTreeMap::<NodeId, Vec<&str>>::new();
            for app in apps {
                if let Some(node) =
                    self.services.get(app).filter(|it| it.phase == Phase::Run).and_then(|it| it.active)
                {
                    places.entry(node).or_default().push(app.as_str());
                }
            }
            let stray =
                places.values().min_by_key(|apps| apps.len()).filter(|_| places.len() > 1)?.first()?;
            let places: Vec<String> = places
                .iter()
                .map(|(node, apps)| format!("{} on {}", apps.join(", "), self.name_of(*node)))
                .collect();
            let text =
                format!("{bond} works on one radiator only, but its apps are apart ({})", places.join("; "));
            Some(
                Problem::new(ProblemCode::AppsApart, text)
                    .advise(": ", format!("`thermidor explain {stray}` says why")),
            )
        });
        waiting.chain(apart).collect()
    }
}
