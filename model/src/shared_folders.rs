//! When an app may use a shared folder, and the problems of apps that lack what they share.

use crate::name::{NodeId, ServiceName};
use crate::problem::{Problem, ProblemCode};
use crate::state::{Phase, State};
use std::collections::BTreeMap;

impl State {
    pub fn is_shared_folder(&self, name: &ServiceName) -> bool {
        self.declared_app(name).is_some_and(|app| app.is_folder)
    }

    /// Returns why the apps on a radiator may not use a shared folder, such as "is stopped".
    pub fn why_folder_is_closed(&self, folder: &ServiceName, node: NodeId) -> Option<&'static str> {
        let placed = match self.services.get(folder) {
            Some(placed) if self.is_shared_folder(folder) => placed,
            _ => return Some("is not in home.yaml"),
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

    /// Returns a text such as "waits for the folder media, which is stopped", if an app that has a radiator waits.
    pub fn awaited_folder_text(&self, app: &ServiceName) -> Option<String> {
        let node = self.services.get(app).filter(|placed| placed.phase == Phase::Run)?.active?;
        self.declared_app(app)?.shared_folders().into_iter().find_map(|folder| {
            let reason = self.why_folder_is_closed(folder, node)?;
            Some(format!("waits for the folder {folder}, which {reason}"))
        })
    }

    fn awaited_folder_hint(&self, app: &ServiceName) -> String {
        let mut folders = self.declared_app(app).into_iter().flat_map(|spec| spec.shared_folders());
        match folders.find(|folder| self.overrides.stopped.contains(*folder)) {
            Some(folder) => format!("run `thermidor start {folder}`"),
            None => format!(
                "`thermidor explain {app}` says why; if the folder has a problem of its own, fix that first"
            ),
        }
    }

    /// Returns a problem for each app that waits for a shared folder, and for each network or folder whose apps are on
    /// different radiators.
    pub fn sharing_problems(&self) -> Vec<Problem> {
        let waiting = self.services.keys().filter_map(|app| self.awaited_folder_problem(app));
        let bonds = self.spec().into_iter().flat_map(|spec| spec.bonds());
        let apart = bonds.filter_map(|(bond, apps)| self.apps_apart_problem(bond, apps));
        waiting.chain(apart).collect()
    }

    fn awaited_folder_problem(&self, app: &ServiceName) -> Option<Problem> {
        let text = format!("{app} {}", self.awaited_folder_text(app)?);
        Some(
            Problem::new(ProblemCode::FolderAwaited, text)
                .about(app)
                .with_hint(self.awaited_folder_hint(app)),
        )
    }

    /// Returns a problem if the apps that share `bond`, a network or a folder, run on more than one radiator.
    fn apps_apart_problem<'a>(
        &self,
        bond: impl std::fmt::Display,
        apps: impl IntoIterator<Item = &'a ServiceName>,
    ) -> Option<Problem> {
        let mut apps_by_node = BTreeMap::<NodeId, Vec<&str>>::new();
        for app in apps {
            if let Some(placed) = self.services.get(app)
                && placed.phase == Phase::Run
                && let Some(node) = placed.active
            {
                apps_by_node.entry(node).or_default().push(app.as_str());
            }
        }
        if apps_by_node.len() <= 1 {
            return None;
        }

        let stray = apps_by_node.values().min_by_key(|apps| apps.len())?.first()?;
        let places: Vec<String> = apps_by_node
            .iter()
            .map(|(node, apps)| format!("{} on {}", apps.join(", "), self.name_of(*node)))
            .collect();
        let text =
            format!("{bond} works on one radiator only, but its apps are apart ({})", places.join("; "));
        Some(
            Problem::new(ProblemCode::AppsApart, text)
                .advise(": ", format!("`thermidor explain {stray}` says why")),
        )
    }
}
