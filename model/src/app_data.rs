//! Decides which contents of an app's volume are still to be copied into it.
//!
//! [`Volume::settled`] lists the contents into which nothing is copied any more. The list is in the state and not only
//! in the volume, so a volume that was lost is never filled again from a folder that has grown old.

use crate::name::ServiceName;
use crate::problem::{Problem, ProblemCode, Severity};
use crate::spec::{AppNetwork, AppSpec, Arrival, Content, Origin};
use crate::state::{State, Volume};
use std::collections::BTreeMap;
use std::path::Path;

/// The folder of an app's unnamed volumes. If it is declared as a content that is copied once, the app waits for
/// `thermidor import`. The folder is settled as soon as the app may run.
pub const UNNAMED: &str = "unnamed";

/// Whether `path`, a path in a volume, is `folder` or lies in it.
pub fn is_within(path: &str, folder: &str) -> bool {
    Path::new(path).starts_with(folder)
}

impl Arrival {
    pub fn is_copied_once(self) -> bool {
        matches!(self, Self::CopiedOnce | Self::FileCopiedOnce)
    }
}

impl Content {
    /// Returns the name by which people know this content, which lies at the path `at` of the volume.
    pub fn source_text(&self, at: &str) -> String {
        match &self.origin {
            Origin::Path(path) => path.clone(),
            Origin::DockerVolume(name) => format!("the volume {name}"),
            Origin::Nothing if at == UNNAMED => "the data of its Compose project".into(),
            Origin::Nothing | Origin::Text(_) => at.into(),
        }
    }
}

impl AppSpec {
    /// Returns the contents that are still to be copied, except for those that lie inside another such content.
    pub fn awaited(&self, settled: &BTreeMap<String, Arrival>) -> BTreeMap<&str, &Content> {
        let mut awaited: BTreeMap<&str, &Content> = BTreeMap::new();
        // A folder sorts before what it contains.
        for (at, content) in self.contents.iter().filter(|(_, content)| content.arrival.is_copied_once()) {
            let is_settled = settled.keys().any(|folder| is_within(at, folder));
            if !is_settled && !awaited.keys().any(|folder| is_within(at, folder)) {
                awaited.insert(at, content);
            }
        }
        awaited
    }
}

/// Whether these contents come with `thermidor import`, and not with `apply`.
pub fn needs_import(awaited: &BTreeMap<&str, &Content>) -> bool {
    awaited.values().any(|content| !matches!(content.origin, Origin::Path(_)))
}

impl Volume {
    /// Settles all contents once the app waits for nothing, because it may run from then on.
    pub(crate) fn settle_if_complete(&mut self, app: &AppSpec) {
        if app.awaited(&self.settled).is_empty() {
            self.settled.extend(app.contents.iter().map(|(at, content)| (at.clone(), content.arrival)));
            self.settled.entry(UNNAMED.into()).or_default();
        }
    }
}

impl State {
    pub fn declared_app(&self, name: &ServiceName) -> Option<&AppSpec> {
        self.declared_service(name)?.app.as_deref()
    }

    /// Returns [`Volume::settled`] of an app's volume, even if the app has left home.yaml.
    pub fn settled_contents(&self, app: &ServiceName) -> &BTreeMap<String, Arrival> {
        static NONE: BTreeMap<String, Arrival> = BTreeMap::new();
        self.volumes.get(app.as_str()).map_or(&NONE, |volume| &volume.settled)
    }

    /// Returns the contents that must arrive before an app starts.
    pub fn awaited_contents(&self, app: &ServiceName) -> BTreeMap<&str, &Content> {
        self.declared_app(app).map(|spec| spec.awaited(self.settled_contents(app))).unwrap_or_default()
    }

    pub fn awaits_data(&self, app: &ServiceName) -> bool {
        !self.awaited_contents(app).is_empty()
    }

    /// Whether an app can't have run yet, because it has waited for data from the start.
    pub fn awaits_first_data(&self, app: &ServiceName) -> bool {
        self.awaits_data(app) && !self.settled_contents(app).contains_key(UNNAMED)
    }

    /// Whether an app is still the Compose project that `thermidor import` is to take over.
    pub fn awaits_first_import(&self, app: &ServiceName) -> bool {
        self.awaits_first_data(app) && needs_import(&self.awaited_contents(app))
    }

    /// Whether every app on this network of `app` has yet to be imported. Compose may hold the subnet until then.
    pub fn network_awaits_import(&self, app: &ServiceName, network: &AppNetwork) -> bool {
        let joins = |other: &AppSpec| other.shared_networks().any(|it| Some(it) == network.shared.as_deref());
        let others = self.services.keys().filter(|other| self.declared_app(other).is_some_and(joins));
        others.chain([app]).all(|it| self.awaits_first_import(it))
    }

    /// Returns a text such as "waits for ./data: …", with the commands that end the wait.
    pub fn awaited_data_text(&self, app: &ServiceName) -> Option<String> {
        self.awaited_data(app).map(|(sources, hint)| format!("waits for {sources}: {hint}"))
    }

    pub fn awaited_data_problem(&self, app: &ServiceName) -> Option<Problem> {
        let (sources, hint) = self.awaited_data(app)?;
        let mut problem = Problem::new(ProblemCode::DataAwaited, format!("{app} waits for {sources}"))
            .about(app)
            .advise(": ", hint);
        // The app's Compose project goes on serving until the import.
        if self.awaits_first_import(app) {
            problem.severity = Severity::Notice;
        }
        Some(problem)
    }

    /// Returns the sources of the awaited data, and a hint with the commands that copy them.
    fn awaited_data(&self, app: &ServiceName) -> Option<(String, String)> {
        let awaited = self.awaited_contents(app);
        let sources: Vec<String> = awaited.iter().map(|(at, content)| content.source_text(at)).collect();

        let copy_hint = if needs_import(&awaited) {
            format!("`thermidor import {app}` copies that, on the machine where Docker has it")
        } else {
            "`thermidor apply home.yaml` copies that, and goes on after an interruption".into()
        };
        let start_empty_hint = format!("`thermidor import {app} --start-empty` starts it without");
        (!sources.is_empty()).then(|| (sources.join(", "), format!("{copy_hint}; {start_empty_hint}")))
    }
}
