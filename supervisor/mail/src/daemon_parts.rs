//! The parts of the daemon that the work for mail uses.

use super::config::MailConfigs;
use thermidor_api::{CommandError, Done};
use thermidor_host::paths::Paths;
use thermidor_model::mail::MailChange;
use thermidor_model::{Command, ServiceName};
use thermidor_radiator::command_support::propose_command;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use thermidor_services::docker::Engine;

/// Handles to the parts of the daemon that mail's workers and commands share. Cheap to clone.
#[derive(Clone)]
pub struct MailParts {
    pub node: Node,
    pub paths: Paths,
    pub engine: Engine,
    pub shared: SharedObserved,
    pub configs: MailConfigs,
    pub pauses: std::sync::Arc<parking_lot::Mutex<crate::login_pauses::LoginPauses>>,
}

impl MailParts {
    /// Changes a service's records in the home's state.
    pub(super) async fn change(
        &self,
        service: &ServiceName,
        change: MailChange,
    ) -> Result<Done, CommandError> {
        propose_command(&self.node, Command::Mail { service: service.clone(), change: Box::new(change) })
            .await
    }
}
