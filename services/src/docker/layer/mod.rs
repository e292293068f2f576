//! Looks after the files that containers write outside their volumes. [`thermidor_model::layer`] has the rules.
//!
//! The files are read from the upper folder of the container's overlay, and nothing is written there. The engine's own
//! list of changes is only the last resort: it compares the whole image, and meanwhile responds to no request about
//! that container.

mod carry;
mod check;
mod export;
mod own_volumes;
mod record;
mod set_aside;
mod tree;

pub(super) use carry::Carry;
pub use check::{LayerFindings, LooseData};
pub use own_volumes::OwnVolume;
pub use set_aside::SetAside;
pub(super) use tree::copy_tree;

use super::inspect::Inspected;
use super::{ContainerStatus, Engine, LABEL_PART};
use std::sync::Arc;
use thermidor_model::ServiceName;
use thermidor_model::layer::LayerRules;

/// A function that returns the rules that the home has for a service at that moment.
pub(super) type RulesOf = Arc<dyn Fn(&ServiceName) -> LayerRules + Send + Sync>;

impl Engine {
    /// Makes the engine follow these rules. Without them no layer is outdated.
    pub fn with_layer_rules(
        self,
        rules: impl Fn(&ServiceName) -> LayerRules + Send + Sync + 'static,
    ) -> Self {
        Self { layer_rules: Arc::new(rules), ..self }
    }

    /// Whether a container must be replaced before it starts again, because its service has run elsewhere since.
    pub(super) fn has_outdated_layer(&self, found: &ContainerStatus) -> bool {
        !self.is_trial
            && !found.running
            && found.started_at.is_some()
            && found.epoch < (self.layer_rules)(&found.service).outdated_before
    }
}

impl Inspected {
    /// Whether the container has run, and could write to its layer.
    fn has_used_layer(&self) -> bool {
        self.started_at().is_some() && self.host_config.readonly_rootfs != Some(true)
    }

    fn part(&self) -> Option<String> {
        self.label(LABEL_PART).cloned()
    }
}
