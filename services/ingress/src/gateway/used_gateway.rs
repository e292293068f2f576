//! The gateway that the ingress uses, and how that goes.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use thermidor_backup::gateway::Dialer;
use thermidor_model::gateway::Passage;
use thermidor_model::name::HomeName;
use tokio::sync::watch;

/// What this ingress has last seen of the gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayStatus {
    pub via: HomeName,
    /// Set if the last line could be opened.
    pub offer: Option<Passage>,
    /// Otherwise why not, in words that follow the gateway's name.
    pub failure: Option<String>,
    /// Why it has refused the last connection to a mail server, in the same way.
    pub send_refusal: Option<String>,
}

/// One gateway, as the daemon has last described it.
pub(crate) struct UsedGateway {
    pub dialer: Dialer,
    pub status: Mutex<GatewayStatus>,
}

pub(crate) type GatewayWatch = watch::Receiver<Option<Arc<UsedGateway>>>;
