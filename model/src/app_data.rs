//! Which contents of an app's volume are still to be copied into it. [`Volume::settled`] has those into which nothing is
//! copied any more. That is in the state and not only in the volume, so a volume that was lost is never filled again
//! from a folder that has grown old.

use crate::name::ServiceName;
use crate::problem::{Problem, ProblemCode, Severity};
use crate::spec::{AppNetwork, AppSpec, Arrival, Content, Origin};
use crate::state::{State, Volume};
use std::collections::BTreeMap;
use std::path::Path;

/// The folder of an app's unnamed volumes. As a content that is copied once, it holds the app for `thermidor import`.
/// It is settled as soon as the app may run.
pub const UNNAMED: &str = "unnamed";

/// Whether a path in a volume is this folder, or lies in it.
pub fn is_within(path: &str, folder: &str) -> bool {
    Path::new(path).starts_with(folder)
}

impl Arrival {
    pub fn is_copied_once(self) -> bool {
        matches!(self, Self::CopiedOnce | Self::FileCopiedOnce)
    }
}

impl Content {
    /// What people call the content at this path of the volume.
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
    /// The contents that are still to be copied, without those that lie in one of them.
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
    /// Once an app waits for nothing it may run, and so all its contents are settled.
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

    /// [`Volume::settled`] of an app's volume, also if the app has left home.yaml.
    pub fn settled_contents(&self, app: &ServiceName) -> &BTreeMap<String, Arrival> {
        static NONE: BTreeMap<String, Arrival> = BTreeMap::new();
        self.volumes.get(app.as_str()).map_or(&NONE, |volume| &volume.settled)
    }

    /// The contents before whose arrival an app does not start.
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

    /// Whether every app on this network of `app` has yet to be imported. Compose may have its subnet until then.
    pub fn network_awaits_import(&self, app: &ServiceName, network: &AppNetwork) -> bool {
        let joins = |other: &AppSpec| other.shared_networks().any(|it| Some(it) == network.shared.as_deref());
        let others = self.services.keys().filter(|other| self.declared_app(other).is_some_and(joins));
        others.chain([app]).all(|it| self.awaits_first_import(it))
    }

    /// "waits for ./data: …", with the commands that end the wait.
    pub fn awaited_data_text(&self, app: &ServiceName) -> Option<String> {
        self.awaited_data(app).map(|(sources, hint)| format!("waits for {sources}: {hint}"))
    }

    pub fn awaited_data_problem(&self, app: &ServiceName) -> Option<Problem> {
        let (sources, hint) = self.awaited_data(app)?;
        let mut problem = Problem::new(ProblemCode::DataAwaited, format!("{app} waits for {sources}"))
            .about(app)
            .advise(": ", hint);
        // Its project goes on serving until then.
        if self.awaits_first_import(app) {
            problem.severity = Severity::Notice;
        }
        Some(problem)
    }

    /// Where the data come from, and what brings them.
    fn awaited_data(&self, app: &ServiceName) -> Option<(String, String)> {
        let awaited = self.awaited_contents(app);
        let sources: Vec<String> = awaited.iter().map(|(at, content)| content.source_text(at)).collect();
        let how = if needs_import(&awaited) {
            format!("`thermidor import {app}` copies that, on the machine where Docker has it")
        } else {
            "`thermidor apply home.yaml` copies that, and goes on after an interruption".into()
        };
        let without = format!("`thermidor import {app} --start-empty` starts it without");
        (!sources.is_empty()).then(|| (sources.join(", "), format!("{how}; {without}")))
    }
}
