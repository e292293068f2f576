//! Decides which parts get a network holder. Parts in a chain of dependencies do, because their start times add up,
//! unless the part or a tool could notice the holder. A service does if clients wait for its start.

use super::plan::AppPlan;
use thermidor_model::spec::{EngineOptions, MountSource, PartNetwork};

impl AppPlan {
    /// Whether any part of the app gets a holder, provided that the app is allowed holders.
    pub fn wants_holder(&self) -> bool {
        self.parts.keys().any(|name| gets_holder(self, name))
    }
}

pub(super) fn gets_holder(plan: &AppPlan, name: &str) -> bool {
    let Some(planned) = plan.parts.get(name) else { return false };
    if planned.is_service {
        return planned.container.wants_holder();
    }

    let part = &planned.spec;
    let PartNetwork::Joined(networks) = &part.network else { return false };

    let all = || plan.parts.values().chain(plan.on_demand.values()).map(|other| &other.spec);
    let is_in_a_chain = !part.depends_on.is_empty() || all().any(|other| other.depends_on.contains_key(name));
    let is_joined = all().any(|other| matches!(&other.network, PartNetwork::OfPart(owner) if owner == name));

    // Proxies ask the engine for a container's address.
    let is_looked_up = !part.options.labels.is_empty()
        || networks.keys().any(|key| plan.shared_name(key).is_some())
        || all().flat_map(|other| &other.mounts).any(|mount| mount.source == MountSource::EngineSocket);

    is_in_a_chain && !networks.is_empty() && !is_joined && !is_looked_up && !shapes_namespaces(&part.options)
}

fn shapes_namespaces(options: &EngineOptions) -> bool {
    let is_admin = |capability: &String| {
        ["ADMIN", "ALL"].iter().any(|suffix| capability.to_uppercase().ends_with(suffix))
    };
    options.privileged
        || options.cap_add.iter().any(is_admin)
        || options.security_opt.iter().any(|option| !option.starts_with("no-new-privileges"))
        || !options.sysctls.is_empty()
        || [&options.mac_address, &options.runtime, &options.uts, &options.userns_mode]
            .iter()
            .any(|option| option.is_some())
}
