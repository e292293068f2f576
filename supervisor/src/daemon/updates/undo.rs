//! Makes the backup by which an update can be undone, and ends the ways back that have grown too old.

use super::Updates;
use anyhow::anyhow;
use std::time::Duration;
use thermidor_backups::backups::back_up_before_update;
use thermidor_host::clock::unix_ms;
use thermidor_model::update::{StageResult, Update, UpdateOrder};
use thermidor_model::update_cause::UpdateCause;
use thermidor_model::{Command, ServiceName};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};

/// How many minutes the backup may take. An earlier backup exists, so this one only has to send what has changed.
const BACKUP_TIMEOUT_MINUTES: u64 = 30;

const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(3600);

impl Updates {
    /// Makes the backup before an update. Returns a result only if the update has to end because that takes too long.
    pub(super) async fn back_up(
        &self,
        service: &ServiceName,
        update: &Update,
    ) -> anyhow::Result<Option<StageResult>> {
        let node = &self.containers.node;
        let mut states = node.state();
        let is_waived = states.wait_for(|state| !state.awaits_backup(service));
        let made = tokio::select! {
            biased;
            _ = is_waived => return Ok(None),
            made = back_up_before_update(node, service) => made,
            () = tokio::time::sleep(Duration::from_secs(BACKUP_TIMEOUT_MINUTES * 60)) => {
                let cause = UpdateCause::BackupTimeout { minutes: BACKUP_TIMEOUT_MINUTES };
                return Ok(Some(StageResult::Failed(cause.into())));
            }
        };

        let backup =
            made.map_err(|cause| anyhow!(UpdateCause::BackupFailed { error: format!("{cause:#}") }))?;
        let order = UpdateOrder::BackedUp { number: update.number, backup };
        self.record(Command::Update { service: service.clone(), order }).await;
        Ok(None)
    }
}

/// Ends the ways back that are too old. Every radiator does this, because a stopped service has no active radiator.
pub(super) struct UndoExpirer {
    updates: Updates,
    states: StateWatch,
}

impl UndoExpirer {
    pub fn new(updates: Updates) -> Self {
        Self { states: updates.containers.node.state(), updates }
    }
}

impl Worker for UndoExpirer {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "update-undo-expiry"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow();
        for (service, update) in &state.updates {
            if update.undo_ends_ms().is_some_and(|end| end < unix_ms()) {
                self.updates
                    .record(Command::Update { service: service.clone(), order: UpdateOrder::Expire })
                    .await;
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.states.wait_for(|state| state.updates.values().any(|it| it.undo_ends_ms().is_some())).await?;
        tokio::time::sleep(EXPIRY_CHECK_INTERVAL).await;
        Ok(())
    }
}
