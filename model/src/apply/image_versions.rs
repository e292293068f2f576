//! The version of an image that every radiator runs. Without a common version, each radiator would have the one that
//! the tag meant when it was pulled there, and after a failover an older program could meet newer data.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::UpdateEvent;
use crate::name::{ServiceName, UnixMs};
use crate::refusal::UpdateRefusal;
use crate::state::{ImageVersion, State};
use crate::update::WHOLE_SERVICE;
use std::collections::BTreeMap;

impl State {
    /// Sets a part's common version unless it has one. The first version stays, because another would meet data
    /// that the first has written.
    pub(super) fn agree_image_version(
        &mut self,
        name: &ServiceName,
        epoch: u64,
        part: &str,
        image: &ImageVersion,
    ) -> Applied {
        let is_current_epoch = self.services.get(name).is_some_and(|service| service.epoch == epoch);
        let is_late = self.has_rolled_back_from(name, part, &image.image);
        if !is_current_epoch || is_late || self.agreed_version(name, part, &image.image).is_some() {
            return refuse(UpdateRefusal::OtherVersion { service: name.clone() });
        }

        self.part_versions.entry(name.clone()).or_default().insert(part.to_owned(), image.clone());
        Ok(Outcome::Done)
    }

    /// Whether an update has put back a declaration without `image`. A version of that image must then not replace the
    /// version of the former one.
    fn has_rolled_back_from(&self, name: &ServiceName, part: &str, image: &str) -> bool {
        let declared = match self.declared_app(name) {
            Some(app) => app.pulled_image(part),
            None => self.spec().and_then(|spec| spec.services.get(name)?.image.as_deref()),
        };
        let changes = self.updates.get(name).and_then(|update| update.applied.as_ref());
        declared != Some(image)
            && changes.is_some_and(|it| it.images.iter().any(|change| change.new == image))
    }

    pub(super) fn set_image_versions(
        &mut self,
        at: UnixMs,
        images: &BTreeMap<ServiceName, ImageVersion>,
    ) -> Applied {
        if let Some(name) =
            images.keys().find(|name| self.is_update_undecided(name) && self.is_update_in_the_way(name))
        {
            return refuse(UpdateRefusal::PulledWhileUnderWay { service: name.clone() });
        }

        for (name, image) in images {
            if !self.services.contains_key(name) {
                continue;
            }
            let versions = self.part_versions.entry(name.clone()).or_default();
            let before = versions.insert(WHOLE_SERVICE.to_owned(), image.clone());
            if before.as_ref() == Some(image) {
                continue;
            }

            self.completed_services.remove(name);
            let old = before.map(|before| before.version).filter(|version| version.starts_with("sha256:"));
            self.record(at, UpdateEvent::Pulled { service: name.clone(), image: image.image.clone(), old });
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Proposal};
    use crate::testing::{declare, done, last_fact, mail, plain_service, serving_home};

    const IMAGE: &str = "nextcloud:30";

    fn version(digest: &str) -> ImageVersion {
        ImageVersion { image: IMAGE.into(), version: digest.into() }
    }

    fn agree(epoch: u64, digest: &str) -> Command {
        Command::AgreeImageVersion {
            service: mail(),
            epoch,
            part: WHOLE_SERVICE.into(),
            image: version(digest),
        }
    }

    #[test]
    fn the_version_that_runs_first_stays_until_a_person_asks_for_another() {
        let mut state = serving_home(3, 1);
        assert_eq!(state.image_version(&mail(), IMAGE), None);
        done(&mut state, agree(1, "sha256:a"));
        assert_eq!(state.image_version(&mail(), IMAGE), Some("sha256:a"));

        // These come from a radiator that was active before, and from one that has the service after a failover.
        for late in [agree(0, "sha256:b"), agree(1, "sha256:b")] {
            let outcome = state.apply(&Proposal { at_ms: 1_000_000, command: late });
            assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        }
        assert_eq!(state.image_version(&mail(), IMAGE), Some("sha256:a"));

        let newest = || Command::SetImageVersions { images: [(mail(), version("sha256:b"))].into() };
        done(&mut state, newest());
        assert_eq!(state.image_version(&mail(), IMAGE), Some("sha256:b"));
        let pulled =
            UpdateEvent::Pulled { service: mail(), image: IMAGE.into(), old: Some("sha256:a".into()) };
        assert_eq!(*last_fact(&state), pulled.into());

        let events = state.events.len();
        done(&mut state, newest());
        assert_eq!(state.events.len(), events, "nothing is new");
    }

    #[test]
    fn another_tag_needs_a_new_version() {
        let mut state = serving_home(3, 1);
        done(&mut state, agree(1, "sha256:a"));
        assert_eq!(state.image_version(&mail(), "nextcloud:31"), None);
        let image = ImageVersion { image: "nextcloud:31".into(), version: "sha256:c".into() };
        done(
            &mut state,
            Command::AgreeImageVersion { service: mail(), epoch: 1, part: WHOLE_SERVICE.into(), image },
        );
        assert_eq!(state.image_version(&mail(), "nextcloud:31"), Some("sha256:c"));
    }

    #[test]
    fn a_new_service_starts_with_the_image_version_of_another_one() {
        let mut state = serving_home(3, 1);
        done(&mut state, agree(1, "sha256:a"));
        let wiki = ServiceName::new("wiki").unwrap();
        let mut spec = state.spec().unwrap().clone();
        spec.services.insert(wiki.clone(), plain_service());
        let declared = declare(&state, spec);
        done(&mut state, declared);
        assert_eq!(state.image_version(&wiki, IMAGE), Some("sha256:a"));

        // Once the new service has run, its data may be of a later version than the other service's.
        state.services.get_mut(&wiki).unwrap().epoch = 1;
        assert_eq!(state.image_version(&wiki, IMAGE), None);
    }
}
