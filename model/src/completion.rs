//! Services that are jobs. A completed job is in [`State::completed_services`], and no radiator starts it. The
//! completion is not kept in a volume, as it is for the jobs of an app, because a service may have none or several.

use crate::name::{NodeId, ServiceName};
use crate::restore::RestoreStage;
use crate::spec::ServiceSpec;
use crate::state::{ImageVersion, State};
use crate::update::WHOLE_SERVICE;
use serde::{Deserialize, Serialize};

/// What a radiator knew when it found that a job had completed. If any of it has changed, the job may be due again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRun {
    pub node: NodeId,
    pub epoch: u64,
    revision: u64,
    image_version: Option<ImageVersion>,
    restore_stage: Option<RestoreStage>,
}

impl ServiceSpec {
    /// A server exits with code 0 too, so a service that has clients is no job.
    pub fn is_job(&self) -> bool {
        !self.restart
            && self.app.is_none()
            && self.recipe.is_none()
            && self.ports.is_empty()
            && self.web.is_empty()
    }

    /// Whether the two differ at most in where and how the home keeps the service. Another `place:` is only a move.
    pub(crate) fn is_same_job_as(&self, other: &Self) -> bool {
        let place = other.place.clone();
        let backup = other.backup.clone();
        let disposable = other.disposable.clone();
        Self { heat: other.heat, place, backup, disposable, ..self.clone() } == *other
    }
}

impl State {
    /// Returns the present run of a job, if its completion is not recorded yet and may be recorded now.
    pub fn open_job_run(&self, name: &ServiceName) -> Option<JobRun> {
        let is_held = self.overrides.stopped.contains(name)
            || self.blocked_by_restore(name).or(self.blocked_by_update(name)).is_some();
        if !self.declared_service(name)?.is_job() || is_held || self.completed_services.contains(name) {
            return None;
        }

        let service = self.services.get(name)?;
        Some(JobRun {
            node: service.active?,
            epoch: service.epoch,
            revision: self.declared.as_ref()?.revision,
            image_version: self.pinned_image(name, WHOLE_SERVICE).cloned(),
            restore_stage: self.restores.get(name).map(|restore| restore.stage),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::{RestoreOptions, RestoreOrder};
    use crate::spec::PortSpec;
    use crate::testing::{complete, declare, done, home_with_job, mail};
    use crate::update::{StageResult, UpdateOptions, UpdateOrder, UpdateStage, VersionChange};
    use crate::{Command, Outcome, Proposal};

    const IMAGE: &str = "example/plain:1";

    fn edit(state: &mut State, change: fn(&mut ServiceSpec)) {
        let mut spec = state.spec().unwrap().clone();
        change(spec.services.get_mut(&mail()).unwrap());
        let declaration = declare(state, spec);
        done(state, declaration);
    }

    fn version(digest: &str) -> ImageVersion {
        ImageVersion { image: IMAGE.into(), version: digest.into() }
    }

    fn agree(state: &mut State) {
        done(
            state,
            Command::AgreeImageVersion {
                service: mail(),
                epoch: 1,
                part: WHOLE_SERVICE.into(),
                image: version("sha256:a"),
            },
        );
    }

    fn pull(state: &mut State) {
        done(state, Command::SetImageVersions { images: [(mail(), version("sha256:b"))].into() });
    }

    fn update(state: &mut State) {
        agree(state);
        let change =
            VersionChange { image: IMAGE.into(), old: Some("sha256:a".into()), new: "sha256:b".into() };
        let options =
            UpdateOptions { changes: [(WHOLE_SERVICE.to_owned(), change)].into(), wait_s: 1, timeout_s: 1 };
        done(state, Command::Update { service: mail(), order: UpdateOrder::Begin { options } });

        let number = state.restores_begun;
        for stage in [UpdateStage::Fetching, UpdateStage::Stopping] {
            let order = UpdateOrder::Report { number, epoch: 1, stage, result: StageResult::Done };
            done(state, Command::Update { service: mail(), order });
        }
    }

    fn stop(state: &mut State) {
        done(state, Command::SetStopped { service: mail(), stopped: true });
    }

    fn repeat(state: &mut State) {
        done(state, Command::RepeatJobs { app: mail(), jobs: [].into(), due: true });
    }

    fn restore(state: &mut State, path: Option<&str>) {
        let options =
            RestoreOptions { path: path.map(String::from), replace: path.is_some(), ..Default::default() };
        done(state, Command::Restore { service: mail(), order: RestoreOrder::Begin { options } });

        let number = state.restores_begun;
        for stage in [RestoreStage::Filling { held: false }, RestoreStage::Swapping] {
            let order = RestoreOrder::Done { number, stage, earlier: false };
            done(state, Command::Restore { service: mail(), order });
        }
    }

    #[test]
    fn a_service_that_restarts_or_has_a_port_or_parts_is_no_job() {
        const PORT: PortSpec = PortSpec { published: 80, target: 80, proxy_protocol: false };
        let job = home_with_job().declared_service(&mail()).unwrap().clone();
        assert!(job.is_job());
        assert!(!ServiceSpec { restart: true, ..job.clone() }.is_job());
        assert!(!ServiceSpec { ports: vec![PORT], ..job.clone() }.is_job());
        assert!(!ServiceSpec { app: Some(Box::default()), ..job }.is_job());
    }

    #[test]
    fn a_completed_job_is_due_again_only_after_a_change_an_update_a_restore_or_a_restart() {
        type Case = (&'static str, fn(&mut State), bool);
        let cases: [Case; 10] = [
            ("the same declaration", |state| edit(state, |_| {}), false),
            (
                "another place",
                |state| edit(state, |it| it.place.never = ["cave".parse().unwrap()].into()),
                false,
            ),
            ("another command", |state| edit(state, |it| it.command = Some(vec!["seed".into()])), true),
            ("its version is agreed", agree, false),
            ("a pull", pull, true),
            ("an update", update, true),
            ("a whole restore", |state| restore(state, None), true),
            ("a restored file", |state| restore(state, Some("box/photo.jpg")), false),
            ("a stop, as in an upgrade", stop, false),
            ("a restart", repeat, true),
        ];
        for (what, change, is_due) in cases {
            let mut state = home_with_job();
            complete(&mut state);
            change(&mut state);
            assert_eq!(state.completed_services.is_empty(), is_due, "{what}");
        }
    }

    #[test]
    fn a_completion_is_refused_if_the_job_may_be_due_again_by_now() {
        type Case = (&'static str, fn(&mut State));
        let cases: [Case; 5] = [
            ("another epoch", |state| state.services.get_mut(&mail()).unwrap().epoch += 1),
            ("another command", |state| edit(state, |it| it.command = Some(vec!["seed".into()]))),
            ("a pull", pull),
            ("a restore", |state| restore(state, None)),
            ("a stop", stop),
        ];
        for (what, change) in cases {
            let mut state = home_with_job();
            let run = state.open_job_run(&mail()).unwrap();
            change(&mut state);
            let command = Command::RecordCompletion { service: mail(), run };
            assert!(matches!(state.apply(&Proposal { at_ms: 0, command }), Outcome::Refused(_)), "{what}");
        }
    }
}
