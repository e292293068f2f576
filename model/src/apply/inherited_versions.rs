//! A version belongs to an image and to the data that it has written, not to a name that people edit. So it passes to a new
//! or renamed part, to a renamed service, and from a Compose project to the app that imports it.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::image_name::{is_same_image, is_same_repository};
use crate::name::ServiceName;
use crate::refusal::UpdateRefusal;
use crate::spec::{AppSpec, HomeSpec, PartName};
use crate::state::{ImageVersion, State};
use crate::update::WHOLE_SERVICE;
use std::collections::BTreeMap;

type PartVersions = BTreeMap<PartName, ImageVersion>;

/// Forgets the versions of former parts and tags if a present part has a version from the same repository, because the
/// data has moved on.
fn forget_outdated(versions: &mut PartVersions, app: &AppSpec) {
    let is_present =
        |part: &str, agreed: &ImageVersion| app.pulled_image(part) == Some(agreed.image.as_str());
    let present = versions.iter().filter(|(part, agreed)| is_present(part, agreed));
    let present: Vec<String> = present.map(|(_, agreed)| agreed.image.clone()).collect();
    versions.retain(|part, agreed| {
        is_present(part, agreed) || !present.iter().any(|image| is_same_repository(image, &agreed.image))
    });
}

/// Gives each part the version that is known for its image, preferably the part's own.
fn inherit(versions: &mut PartVersions, app: &AppSpec) {
    let known = versions.clone();
    for part in app.parts.keys() {
        let Some(image) = app.pulled_image(part) else { continue };
        let mut own_first = known.get(part).into_iter().chain(known.values());
        if let Some(agreed) = own_first.find(|agreed| is_same_image(&agreed.image, image)) {
            versions
                .insert(part.clone(), ImageVersion { image: image.into(), version: agreed.version.clone() });
        }
    }
}

impl AppSpec {
    /// Returns the image of a part, unless the radiators build it. With `build:`, `image:` names the result, which
    /// other parts may use too.
    pub fn pulled_image(&self, part: &str) -> Option<&str> {
        let image = self.parts.get(part)?.image.as_deref()?;
        let mut built =
            self.parts.values().filter(|it| it.build.is_some()).filter_map(|it| it.image.as_deref());
        (!built.any(|name| is_same_image(name, image))).then_some(image)
    }
}

impl State {
    /// Passes the agreed versions on to the services and parts of `spec`. The former declaration must still be in
    /// force.
    pub(super) fn inherit_versions(&mut self, spec: &HomeSpec) {
        for (old, new) in self.renamed(spec) {
            if let Some(agreed) = self.pinned_image(&old, WHOLE_SERVICE).cloned() {
                self.set_agreed_version(&new, WHOLE_SERVICE, Some(agreed));
            }
        }

        for (name, service) in &spec.services {
            // The same image may be spelled differently now.
            if let Some(agreed) = self.part_versions.get_mut(name).and_then(|all| all.get_mut(WHOLE_SERVICE))
                && let Some(image) = &service.image
                && is_same_image(&agreed.image, image)
            {
                agreed.image.clone_from(image);
            }

            let Some(app) = &service.app else { continue };
            let Some(mut versions) = self.part_versions.get(name).cloned() else { continue };
            if let Some(was) = self.declared_app(name) {
                forget_outdated(&mut versions, was);
            }
            inherit(&mut versions, app);
            forget_outdated(&mut versions, app);
            self.part_versions.insert(name.clone(), versions);
        }
    }

    /// Gives an app that has never run the versions of the project that it imports, instead of what the tags mean today.
    pub(super) fn adopt_versions(&mut self, name: &ServiceName, versions: &PartVersions) -> Applied {
        let Some(app) = self.declared_app(name) else {
            return refuse(UpdateRefusal::HasItsData { service: name.clone() });
        };
        if !self.awaits_first_data(name) {
            return refuse(UpdateRefusal::HasItsData { service: name.clone() });
        }
        if versions.iter().any(|(part, agreed)| app.pulled_image(part) != Some(agreed.image.as_str())) {
            return refuse(UpdateRefusal::OtherImages { service: name.clone() });
        }

        self.part_versions.insert(name.clone(), versions.clone());
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app_data::UNNAMED;
    use crate::command::{Command, Proposal};
    use crate::spec::{Arrival, PartSpec};
    use crate::testing::{
        app_with_contents, declare, done, home_spec, home_with_app, joined, mail, serving_home,
    };
    use crate::update::UpdateOrder;

    fn wiki() -> ServiceName {
        "wiki".parse().unwrap()
    }

    fn apply(state: &mut State, spec: HomeSpec) {
        let command = declare(state, spec);
        done(state, command);
    }

    fn with_parts(mut app: AppSpec, parts: &[(&str, &str)]) -> HomeSpec {
        let part = |image: &str| PartSpec { image: Some(image.into()), ..PartSpec::default() };
        app.parts = parts.iter().map(|(name, image)| ((*name).to_owned(), part(image))).collect();
        home_with_app("wiki", app)
    }

    fn apply_parts(state: &mut State, parts: &[(&str, &str)]) {
        apply(state, with_parts(app_with_contents(&[]), parts));
    }

    fn version(image: &str, version: &str) -> ImageVersion {
        ImageVersion { image: image.into(), version: version.into() }
    }

    /// Sets the version of a part, as the active or an update does.
    fn set(state: &mut State, part: &str, image: &str, digest: &str) {
        state.part_versions.entry(wiki()).or_default().insert(part.into(), version(image, digest));
    }

    #[test]
    fn a_new_or_renamed_part_gets_the_version_that_the_app_runs() {
        let mut state = joined(1);
        apply_parts(&mut state, &[("app", "wiki:latest")]);
        set(&mut state, "app", "wiki:latest", "2");
        apply_parts(&mut state, &[("app", "wiki:latest"), ("cron", "wiki"), ("db", "postgres")]);
        assert_eq!(state.agreed_version(&wiki(), "cron", "wiki"), Some("2"));
        assert_eq!(state.agreed_version(&wiki(), "db", "postgres"), None);

        apply_parts(&mut state, &[("web", "docker.io/library/wiki")]);
        assert_eq!(state.agreed_version(&wiki(), "web", "docker.io/library/wiki"), Some("2"));
        set(&mut state, "web", "docker.io/library/wiki", "3");
        apply(&mut state, home_spec(1));
        apply_parts(&mut state, &[("app", "wiki:latest")]);
        assert_eq!(
            state.agreed_version(&wiki(), "app", "wiki:latest"),
            Some("3"),
            "not the one that it had once"
        );
    }

    #[test]
    fn the_version_of_a_former_part_does_not_count_once_the_data_has_moved_on() {
        let mut state = joined(1);
        apply_parts(&mut state, &[("web", "wiki:30")]);
        set(&mut state, "web", "wiki:30", "30");
        // An earlier version of Thermidor has kept these.
        set(&mut state, "app", "wiki:30", "29");
        set(&mut state, "cron", "wiki:latest", "1");
        apply_parts(&mut state, &[("app", "wiki:30"), ("cron", "wiki:latest")]);
        assert_eq!(state.agreed_version(&wiki(), "app", "wiki:30"), Some("30"));
        assert_eq!(state.agreed_version(&wiki(), "cron", "wiki:latest"), None);
    }

    #[test]
    fn parts_that_share_a_built_image_share_its_version() {
        let mut state = joined(1);
        let built = "thermidor/wiki.app:0123";
        apply_parts(&mut state, &[("app", "mine"), ("cron", "mine")]);
        set(&mut state, "app", built, "1700000000");
        assert_eq!(state.agreed_version(&wiki(), "cron", built), Some("1700000000"));
    }

    #[test]
    fn a_renamed_service_keeps_the_version_of_its_data() {
        let mut state = serving_home(3, 1);
        let image = "example/plain:1";
        done(
            &mut state,
            Command::AgreeImageVersion {
                service: mail(),
                epoch: 1,
                part: WHOLE_SERVICE.into(),
                image: version(image, "2"),
            },
        );
        let mut spec = state.spec().unwrap().clone();
        let service = spec.services.remove(&mail()).unwrap();
        spec.services.insert(wiki(), service);
        apply(&mut state, spec);
        done(&mut state, Command::Stopped { service: mail(), epoch_was: 1, node: 1 });
        assert_eq!(state.pinned_image(&wiki(), WHOLE_SERVICE), Some(&version(image, "2")));
    }

    #[test]
    fn an_app_takes_the_versions_of_its_project_only_before_its_first_start() {
        let mut state = joined(1);
        let held = app_with_contents(&[(UNNAMED, Arrival::CopiedOnce)]);
        apply(&mut state, with_parts(held, &[("app", "blog"), ("cron", "blog")]));
        set(&mut state, "app", "blog", "3");
        set(&mut state, "cron", "blog", "3");
        let adopt = |state: &mut State, image: &str, digest: &str| {
            let order = UpdateOrder::Adopt { versions: [("app".to_owned(), version(image, digest))].into() };
            state.apply(&Proposal { at_ms: 0, command: Command::Update { service: wiki(), order } })
                == Outcome::Done
        };
        assert!(!adopt(&mut state, "other", "1") && adopt(&mut state, "blog", "1"));

        done(
            &mut state,
            Command::DataArrived { app: wiki(), epoch: 0, contents: [UNNAMED.to_owned()].into() },
        );
        assert!(!adopt(&mut state, "blog", "0"));
        assert_eq!(["app", "cron"].map(|part| state.agreed_version(&wiki(), part, "blog")), [Some("1"); 2]);
    }
}
