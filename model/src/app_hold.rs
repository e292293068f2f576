//! A command that works on an app's volume holds the app. A held app has a radiator with its volume mounted, even if
//! the app is stopped, and moves neither for heat nor for its crashes.

use crate::name::{NodeId, ServiceName};
use crate::spec::PartName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One command's hold on an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppHold {
    pub app: ServiceName,
    /// The member on which the command was given. That member ends the hold; if it becomes unreachable, the leader
    /// does.
    pub holder: NodeId,
    /// The parts that run during the hold although the app is stopped.
    pub parts: BTreeSet<PartName>,
}
