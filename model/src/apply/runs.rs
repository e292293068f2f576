//! Where services have run, which have completed, and which jobs a person wants to run again.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::completion::JobRun;
use crate::layer::LastRun;
use crate::name::{NodeId, ServiceName};
use crate::refusal::ServiceRefusal;
use crate::spec::PartName;
use crate::state::State;
use std::collections::BTreeSet;

impl State {
    /// Records that a service runs on `node`. A report may come late or twice, and then changes nothing.
    pub(super) fn record_run(&mut self, service: &ServiceName, node: NodeId, epoch: u64) -> Applied {
        if self.is_new_run(service, node, epoch) {
            let former_epoch = self.last_runs.get(service).map_or(0, |last| last.since_epoch);
            self.last_runs
                .insert(service.clone(), LastRun { radiator: node, since_epoch: epoch, former_epoch });
            self.last_runs.retain(|name, _| self.services.contains_key(name));
        }
        Ok(Outcome::Done)
    }

    pub(super) fn record_completion(&mut self, service: &ServiceName, run: &JobRun) -> Applied {
        if self.open_job_run(service).as_ref() != Some(run) {
            return refuse(ServiceRefusal::Changed { service: service.clone() });
        }
        self.completed_services.insert(service.clone());
        Ok(Outcome::Done)
    }

    pub(super) fn repeat_jobs(&mut self, app: &ServiceName, jobs: &BTreeSet<PartName>, due: bool) -> Applied {
        if due && self.completed_services.remove(app) {
            return Ok(Outcome::Done);
        }
        if due && self.declared_app(app).is_none() {
            return refuse(ServiceRefusal::UnknownApp { app: app.clone() });
        }

        let repeated = self.repeated_jobs.entry(app.clone()).or_default();
        *repeated = if due { &*repeated | jobs } else { &*repeated - jobs };
        self.repeated_jobs.retain(|name, jobs| !jobs.is_empty() && self.services.contains_key(name));
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use crate::spec::AppSpec;
    use crate::testing::{declare, done, home_with_app, joined};
    use crate::{Command, ServiceName};

    #[test]
    fn a_job_is_due_again_until_its_radiator_has_seen_to_that() {
        let mut state = joined(1);
        let wiki = ServiceName::new("wiki").unwrap();
        assert!(state.repeat_jobs(&wiki, &["seed".to_owned()].into(), true).is_err());
        let declaration = declare(&state, home_with_app("wiki", AppSpec::default()));
        done(&mut state, declaration);

        for (job, due, expected) in [("a", true, "a"), ("b", true, "ab"), ("a", false, "b"), ("b", false, "")]
        {
            done(&mut state, Command::RepeatJobs { app: wiki.clone(), jobs: [job.to_owned()].into(), due });
            assert_eq!(String::from_iter(state.repeated_jobs.values().flatten().cloned()), expected);
        }
        assert!(state.repeated_jobs.is_empty());
    }
}
