//! A command that works on an app's volume holds the app. A held app has a radiator with its volume mounted, also if it
//! is stopped, and moves neither for heat nor for its crashes.

use crate::name::{NodeId, ServiceName};
use crate::spec::PartName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppHold {
    pub app: ServiceName,
    /// The member on which the command was given. It ends the hold; the leader does so if that member falls silent.
    pub holder: NodeId,
    /// The parts that run meanwhile although the app is stopped.
    pub parts: BTreeSet<PartName>,
}
