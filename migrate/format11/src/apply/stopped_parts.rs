//! The parts of apps that a person has stopped.

use super::{Applied, advise, invalid};
use crate::command::Outcome;
use crate::name::{ServiceName, UnixMs};
use crate::spec::{HomeSpec, PartName};
use crate::state::{State, Weight};
use std::collections::BTreeSet;

impl State {
    pub fn stopped_parts(&self, app: &ServiceName) -> BTreeSet<PartName> {
        self.overrides.stopped_parts.get(app).cloned().unwrap_or_default()
    }

    /// A part starts with those that it depends on. Of a stopped app, the others stay stopped.
    pub(super) fn set_part_stopped(
        &mut self,
        at: UnixMs,
        app: &ServiceName,
        part: &str,
        stopped: bool,
    ) -> Applied {
        let Some(declared) = self.declared_app(app) else { return invalid(format!("there is no app {app}")) };
        let all: BTreeSet<PartName> = declared.parts.keys().cloned().collect();
        if !all.contains(part) {
            return invalid(format!(
                "{app} has no part `{part}`: its parts are {}",
                Vec::from_iter(all).join(", ")
            ));
        }
        let before = if self.overrides.stopped.contains(app) { all } else { self.stopped_parts(app) };
        let (mut parts, needed) = (before.clone(), declared.needed_by(part));
        if stopped {
            parts.insert(part.to_owned());
        } else {
            parts.retain(|other| other != part && !needed.contains(other));
        }
        if parts != before {
            if self.is_update_undecided(app) && !parts.is_subset(&self.stopped_parts(app)) {
                return advise(
                    format!("an update of {app} is under way, and needs all its parts"),
                    ": ",
                    format!("let all of {app} run until the update ends, which `thermidor status` shows"),
                );
            }
            self.overrides.stopped.remove(app);
            self.overrides.stopped_parts.insert(app.clone(), parts);
            self.overrides.stopped_parts.retain(|_, parts| !parts.is_empty());
            let what = if stopped { "stopped" } else { "started" };
            let text = format!("{app}/{part} was {what} by command");
            self.record_event(at, Weight::Note, &format!("service/{app}"), text);
        }
        Ok(Outcome::Done)
    }

    /// Only an update ends the stops, because its new version would otherwise pass the trial without having run.
    pub(super) fn declare_stopped_parts(&mut self, spec: &HomeSpec) {
        for (old, mut parts) in std::mem::take(&mut self.overrides.stopped_parts) {
            let name = self.renamed(spec).remove(&old).unwrap_or(old);
            let app = spec.services.get(&name).and_then(|it| it.app.as_deref());
            parts.retain(|part| app.is_some_and(|app| app.parts.contains_key(part)));
            if !parts.is_empty() && !self.awaits_snapshot(&name) {
                self.overrides.stopped_parts.insert(name, parts);
            }
        }
    }
}
