//! The parts of apps that a person has stopped.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::ServiceEvent;
use crate::name::{ServiceName, UnixMs};
use crate::refusal::{ServiceRefusal, UpdateRefusal};
use crate::spec::{HomeSpec, PartName};
use crate::state::State;
use std::collections::BTreeSet;

impl State {
    pub fn stopped_parts(&self, app: &ServiceName) -> BTreeSet<PartName> {
        self.overrides.stopped_parts.get(app).cloned().unwrap_or_default()
    }

    /// Whether a person has stopped this part, or one that it depends on.
    pub fn needs_stopped_part(&self, app: &ServiceName, part: &str) -> bool {
        let stopped = self.stopped_parts(app);
        stopped.contains(part)
            || self.declared_app(app).is_some_and(|it| !it.needed_by(part).is_disjoint(&stopped))
    }

    /// Stops or starts a part. A part starts with those that it depends on. In a stopped app, the others stay stopped.
    pub(super) fn set_part_stopped(
        &mut self,
        at: UnixMs,
        app: &ServiceName,
        part: &str,
        stopped: bool,
    ) -> Applied {
        let Some(declared) = self.declared_app(app) else {
            return refuse(ServiceRefusal::UnknownApp { app: app.clone() });
        };
        let all: BTreeSet<PartName> = declared.parts.keys().cloned().collect();
        if !all.contains(part) {
            let parts = Vec::from_iter(all);
            return refuse(ServiceRefusal::UnknownPart { app: app.clone(), part: part.to_owned(), parts });
        }

        let before = if self.overrides.stopped.contains(app) { all } else { self.stopped_parts(app) };
        let mut parts = before.clone();
        let needed = declared.needed_by(part);
        if stopped {
            parts.insert(part.to_owned());
        } else {
            parts.retain(|other| other != part && !needed.contains(other));
        }

        if parts != before {
            if self.is_update_undecided(app) && !parts.is_subset(&self.stopped_parts(app)) {
                return refuse(UpdateRefusal::NeedsAllParts { app: app.clone() });
            }
            self.overrides.stopped.remove(app);
            self.overrides.stopped_parts.insert(app.clone(), parts);
            self.overrides.stopped_parts.retain(|_, parts| !parts.is_empty());
            self.record(
                at,
                ServiceEvent::Switched { service: app.clone(), part: Some(part.to_owned()), stopped },
            );
        }
        Ok(Outcome::Done)
    }

    /// Carries the stopped parts over to a new declaration. Only an update ends the stops, because its new version
    /// would otherwise pass the trial without having run.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::spec::{AppSpec, PartSpec};
    use crate::testing::{declare, done, home_with_app, joined};

    #[test]
    fn a_part_stays_stopped_until_its_app_is_started() {
        let mut state = joined(1);
        let wiki = ServiceName::new("wiki").unwrap();
        let apply = |state: &mut State, names: &[&str]| {
            let parts = names.iter().map(|name| (name.to_string(), PartSpec::default())).collect();
            let command = declare(state, home_with_app("wiki", AppSpec { parts, ..AppSpec::default() }));
            done(state, command);
        };
        let db = |stopped| Command::SetPartStopped { app: wiki.clone(), part: "db".into(), stopped };
        let whole = |stopped| Command::SetStopped { service: wiki.clone(), stopped };

        apply(&mut state, &["db", "web"]);
        assert!(state.set_part_stopped(0, &wiki, "wbe", true).is_err());
        for (command, stopped) in
            [(db(true), "db"), (whole(false), ""), (whole(true), ""), (db(false), "web")]
        {
            done(&mut state, command);
            apply(&mut state, &["db", "web"]);
            assert_eq!(String::from_iter(state.stopped_parts(&wiki)), stopped);
        }

        assert!(state.overrides.stopped.is_empty() && state.needs_stopped_part(&wiki, "web"));
        apply(&mut state, &["cache", "db", "web"]);
        assert!(state.needs_stopped_part(&wiki, "web"));
        apply(&mut state, &["db"]);
        assert!(state.overrides.stopped_parts.is_empty());
    }

    #[test]
    fn a_stop_outlasts_a_rename_but_an_update_has_all_parts() {
        let mut state = joined(1);
        let wiki = ServiceName::new("wiki").unwrap();
        let notes = ServiceName::new("notes").unwrap();
        let apply = |state: &mut State, name: &ServiceName, image: &str| {
            let part = PartSpec { image: Some(image.into()), ..PartSpec::default() };
            let parts = ["db", "web"].map(|name| (name.to_owned(), part.clone())).into();
            let mut spec = home_with_app("wiki", AppSpec { parts, ..AppSpec::default() });
            let service = spec.services.remove(&wiki).unwrap();
            spec.services.insert(name.clone(), service);
            let command = declare(state, spec);
            done(state, command);
        };

        apply(&mut state, &wiki, "wiki:1");
        assert!(state.set_part_stopped(0, &wiki, "web", true).is_ok());
        apply(&mut state, &notes, "wiki:1");
        assert!(state.needs_stopped_part(&notes, "web"));

        state.services.get_mut(&notes).unwrap().epoch = 1;
        apply(&mut state, &notes, "wiki:2");
        assert!(state.awaits_snapshot(&notes) && state.overrides.stopped_parts.is_empty());
        assert!(state.set_part_stopped(0, &notes, "web", true).is_err());
        done(&mut state, Command::SetStopped { service: notes.clone(), stopped: true });
        assert!(state.set_part_stopped(0, &notes, "db", false).is_err());
    }
}
