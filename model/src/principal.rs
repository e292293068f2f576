//! The service that matters most to a home, and without whose data no radiator gets the only vote.

use crate::name::{NodeId, ServiceName};
use crate::spec::{HomeSpec, RecipeSpec, ServiceSpec};
use crate::state::State;

impl HomeSpec {
    /// Returns the service that decides where the floating address is, and which of two radiators votes. Among the
    /// services with ports, that is mail, or else the first by name.
    pub fn principal(&self) -> Option<&ServiceName> {
        let is_mail = |service: &ServiceSpec| matches!(service.recipe, Some(RecipeSpec::Mail(_)));
        let has_ports = |service: &ServiceSpec| service.recipe.is_some() || !service.ports.is_empty();
        self.services
            .iter()
            .filter(|(_, service)| has_ports(service))
            .min_by_key(|(name, service)| (!is_mail(service), *name))
            .map(|(name, _)| name)
    }
}

impl State {
    /// Whether this radiator may get the only vote, for which it needs the principal service's data. Any radiator may
    /// if none has that data, or if a person has powered off all with replicas, because there is nothing to wait for.
    pub fn can_use_vote(&self, node: NodeId) -> bool {
        let Some(name) = self.spec().and_then(HomeSpec::principal) else { return true };
        let holders = self.members_with_data(name);
        let has_replicas =
            |id: &NodeId| self.volumes_of(name).all(|(_, volume)| volume.replicas.contains_key(id));
        let is_awaited = self.radiators().any(|(id, member)| !member.is_powered_off() && has_replicas(id));
        holders.contains(&node) || holders.is_empty() || !is_awaited
    }
}
