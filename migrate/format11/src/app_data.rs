//! Which contents of an app's volume are still to be copied into it. `Volume::settled` has those into which nothing is
//! copied any more. That is in the state and not only in the volume, so a volume that was lost is never filled again
//! from a folder that has grown old.

use crate::name::ServiceName;
use crate::spec::{AppSpec, Arrival, Content};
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

    /// `Volume::settled` of an app's volume, also if the app has left home.yaml.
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
}
