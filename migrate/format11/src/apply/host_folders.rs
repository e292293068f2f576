//! What the home remembers of the folders that apps have under `host:`.

use super::{Applied, invalid, stale};
use crate::Feature;
use crate::command::Outcome;
use crate::folder_look::KnownFolder;
use crate::name::{NodeId, ServiceName, UnixMs};
use crate::state::{State, Weight};
use std::collections::BTreeMap;

impl State {
    /// Each folder of an app under `host:`, with what is known of it. Empty while a member would not know the record.
    pub fn host_folders_of(&self, app: &ServiceName) -> BTreeMap<&str, Option<&KnownFolder>> {
        let declared = self.declared_app(app).filter(|_| self.has(Feature::Safeguards));
        let paths = declared.into_iter().flat_map(|declared| declared.host_folders());
        paths.map(|path| (path, self.host_folders.get(app).and_then(|known| known.get(path)))).collect()
    }

    pub(super) fn note_host_folder(
        &mut self,
        at: UnixMs,
        app: &ServiceName,
        path: &str,
        (was, now): (Option<&KnownFolder>, &KnownFolder),
        accepted_on: Option<NodeId>,
    ) -> Applied {
        match self.host_folders_of(app).get(path) {
            None => return invalid(format!("{app} has no folder {path} under `host:`")),
            Some(known) if *known != was => {
                return stale(format!("the home has learnt more about {path} meanwhile: try again"));
            }
            Some(_) => {}
        }
        self.host_folders.entry(app.clone()).or_default().insert(path.to_owned(), now.clone());
        if let Some(node) = accepted_on {
            let text = format!("{path} of {app} was accepted by command as it is on {}", self.name_of(node));
            self.record_event(at, Weight::Note, &format!("folder/{app}"), text);
        }
        Ok(Outcome::Done)
    }

    /// An app's database names the files in its folders, so they are remembered for as long as its volume is kept.
    pub(super) fn forget_unused_host_folders(&mut self) {
        let volumes = &self.volumes;
        self.host_folders.retain(|app, _| volumes.contains_key(app.as_str()));
    }
}
