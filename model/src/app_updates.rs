//! An app's `auto_update`: decides which newer images the app takes without being asked.

use crate::name::{ServiceName, UnixMs};
use crate::spec::{PartName, PartSpec};
use crate::state::State;
use crate::update::{TIMEOUT_DEFAULT_S, Update, UpdateEnd, UpdateOptions, VersionChange, WAIT_DEFAULT_S};
use std::collections::BTreeMap;

/// The labels with which a Compose file exempts a service from Watchtower's updates.
const OPT_OUTS: [(&str, [&str; 2]); 2] = [
    ("com.centurylinklabs.watchtower.enable", ["false", "0"]),
    ("com.centurylinklabs.watchtower.monitor-only", ["true", "1"]),
];

fn opts_out(part: &PartSpec) -> bool {
    OPT_OUTS.iter().any(|(label, values)| {
        let given = part.options.labels.get(*label);
        given.is_some_and(|given| values.iter().any(|value| given.eq_ignore_ascii_case(value)))
    })
}

impl State {
    pub fn auto_updated_apps(&self) -> Vec<ServiceName> {
        let names = self.spec().into_iter().flat_map(|spec| spec.services.keys());
        names.filter(|name| self.declared_app(name).is_some_and(|app| app.auto_update)).cloned().collect()
    }

    /// Returns the update to begin, given the newer images that the registries have.
    pub fn nightly_update(
        &self,
        service: &ServiceName,
        mut changes: BTreeMap<PartName, VersionChange>,
        now_ms: UnixMs,
    ) -> Option<UpdateOptions> {
        let app = self.declared_app(service).filter(|app| app.auto_update)?;

        // Parts with the same image keep the same version.
        changes.retain(|_, change| {
            !app.parts.values().any(|part| opts_out(part) && part.image.as_ref() == Some(&change.image))
        });

        let has_failed = |last: &Update| {
            let tried = &last.options.changes;
            last.has_gone_back()
                && !tried.is_empty()
                && tried.iter().all(|(part, it)| changes.get(part) == Some(it))
        };
        // Another update would make it impossible to roll back a version that has not proved healthy.
        let awaits_person =
            |last: &Update| last.stage.end() == Some(UpdateEnd::StaysNew) && last.way_back(now_ms).is_some();
        let must_wait = self.updates.get(service).is_some_and(|last| has_failed(last) || awaits_person(last));

        (!must_wait && !changes.is_empty()).then_some(UpdateOptions {
            changes,
            wait_s: WAIT_DEFAULT_S,
            timeout_s: TIMEOUT_DEFAULT_S,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::AppSpec;
    use crate::testing::{app_with_contents, declare, done, home_with_app, joined};
    use crate::update::UpdateStage;

    fn home(auto_update: bool, label: &str) -> State {
        let mut app = AppSpec { auto_update, ..app_with_contents(&[]) };
        app.parts.get_mut("web").unwrap().options.labels.insert(OPT_OUTS[0].0.into(), label.into());
        let mut state = joined(1);
        let command = declare(&state, home_with_app("wiki", app));
        done(&mut state, command);
        state
    }

    fn request(state: &State, new: &str) -> Option<UpdateOptions> {
        let change = VersionChange { image: "example/web:1".into(), old: Some("a".into()), new: new.into() };
        state.nightly_update(&ServiceName::new("wiki").unwrap(), [("web".to_owned(), change)].into(), 0)
    }

    #[test]
    fn the_app_must_opt_in_and_a_part_may_opt_out() {
        assert!(request(&home(true, "true"), "b").is_some());
        assert_eq!(request(&home(false, "true"), "b"), None);
        assert_eq!(request(&home(true, "False"), "b"), None);
    }

    #[test]
    fn a_version_that_was_rolled_back_is_not_tried_again() {
        let mut state = home(true, "true");
        let failed = Update {
            number: 1,
            options: request(&state, "b").unwrap(),
            stage: UpdateStage::Over(UpdateEnd::WentBack),
            since_ms: 0,
            snapshot: None,
            keeps_data: false,
            undo: Default::default(),
            causes: Default::default(),
            applied: None,
        };
        state.updates.insert(ServiceName::new("wiki").unwrap(), failed);

        assert_eq!(request(&state, "b"), None);
        assert!(request(&state, "c").is_some());
    }
}
