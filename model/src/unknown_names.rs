//! The refusals of a radiator, service or volume that the home does not have. They suggest a near name.

use crate::name::{RadiatorName, ServiceName, VolumeName};
use crate::spec::unknown_name;
use crate::state::State;

impl State {
    pub fn unknown_radiator(&self, name: &RadiatorName) -> String {
        if self.spec().is_some_and(|spec| spec.radiators.contains_key(name)) {
            return format!(
                "{name} is in home.yaml, but has not joined: `thermidor invite` lets it in. If it never will, take it out of \
                 home.yaml"
            );
        }
        unknown_name("radiator", name.as_str(), self.members.values().map(|member| member.name.as_str()))
    }

    pub fn unknown_service(&self, name: &ServiceName) -> String {
        unknown_name("service", name.as_str(), self.services.keys().map(ServiceName::as_str))
    }

    pub fn unknown_volume(&self, name: &VolumeName) -> String {
        unknown_name("volume", name.as_str(), self.volumes.keys().map(VolumeName::as_str))
    }
}
