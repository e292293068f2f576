//! The refusals of a radiator, service or volume that the home does not have. They suggest a near name.

use crate::name::{RadiatorName, ServiceName, VolumeName};
use crate::problem::{Problem, ProblemCode};
use crate::spec::unknown_name;
use crate::state::State;

impl State {
    pub fn unknown_radiator(&self, name: &RadiatorName) -> Problem {
        if self.spec().is_some_and(|spec| spec.radiators.contains_key(name)) {
            let text = format!("{name} is in home.yaml, but has not joined");
            let hint = "`thermidor invite` lets it in. If it never will, take it out of home.yaml";
            return Problem::new(ProblemCode::UnknownName, text).about(name).advise(": ", hint);
        }
        let known = self.members.values().map(|member| member.name.as_str());
        unknown_name("radiator", name.as_str(), known).about(name)
    }

    pub fn unknown_service(&self, name: &ServiceName) -> Problem {
        unknown_name("service", name.as_str(), self.services.keys().map(ServiceName::as_str)).about(name)
    }

    pub fn unknown_volume(&self, name: &VolumeName) -> Problem {
        unknown_name("volume", name.as_str(), self.volumes.keys().map(VolumeName::as_str)).about(name)
    }
}
