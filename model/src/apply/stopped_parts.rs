//! The parts of apps that a person has stopped.

use super::{Applied, invalid};
use crate::command::Outcome;
use crate::name::{ServiceName, UnixMs};
use crate::spec::{HomeSpec, PartName};
use crate::state::{State, Weight};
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
            self.overrides.stopped.remove(app);
            self.overrides.stopped_parts.insert(app.clone(), parts);
            self.overrides.stopped_parts.retain(|_, parts| !parts.is_empty());
            let what = if stopped { "stopped" } else { "started" };
            let text = format!("{app}/{part} was {what} by command");
            self.record_event(at, Weight::Note, &format!("service/{app}"), text);
        }
        Ok(Outcome::Done)
    }

    /// As `docker compose up` does. Otherwise a new version would pass its trial without having run.
    pub(super) fn start_parts_of_changed_apps(&mut self, spec: &HomeSpec) {
        let Some(before) = &self.declared else { return };
        self.overrides.stopped_parts.retain(|app, _| before.spec.services.get(app) == spec.services.get(app));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::spec::{AppSpec, PartSpec};
    use crate::testing::{declare, done, home_with_app, joined};

    #[test]
    fn a_part_stays_stopped_until_its_app_is_started_or_changed() {
        let (mut state, wiki) = (joined(1), ServiceName::new("wiki").unwrap());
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
        apply(&mut state, &["db"]);
        assert!(state.overrides.stopped_parts.is_empty());
    }
}
