//! The service that matters most to a home, and without whose data no radiator gets the only vote.

use crate::name::{NodeId, ServiceName};
use crate::spec::{HomeSpec, RecipeSpec, ServiceSpec};
use crate::state::State;

impl HomeSpec {
    /// The service that decides where the floating address is, and which of two radiators votes. Of the services with
    /// ports: mail, else the first by name.
    pub fn principal(&self) -> Option<&ServiceName> {
        let is_mail = |s: &ServiceSpec| matches!(s.recipe, Some(RecipeSpec::Mail(_)));
        let answers = |s: &ServiceSpec| s.recipe.is_some() || !s.ports.is_empty();
        self.services
            .iter()
            .filter(|(_, s)| answers(s))
            .min_by_key(|(name, s)| (!is_mail(s), *name))
            .map(|(name, _)| name)
    }
}

impl State {
    /// Whether this radiator may get the only vote: it has the principal service's data. Any may if none has that, or if
    /// a person has powered off all radiators with replicas, because there is nothing to wait for then.
    pub fn can_use_vote(&self, node: NodeId) -> bool {
        let Some(name) = self.spec().and_then(HomeSpec::principal) else { return true };
        let holders = self.members_with_data(name);
        let has_replicas = |id: &NodeId| self.volumes_of(name).all(|(_, it)| it.replicas.contains_key(id));
        let is_awaited = self.radiators().any(|(id, member)| !member.is_powered_off() && has_replicas(id));
        holders.contains(&node) || holders.is_empty() || !is_awaited
    }
}
