//! What the state records of extended leases. `lease/extension` has the rules.

use crate::name::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The last time that the leases were extended for a restart of the only voter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseExtension {
    pub number: u64,
    /// The radiators that may have long leases. Empty once the extension has ended.
    pub holders: BTreeSet<NodeId>,
}
