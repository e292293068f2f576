//! Makes the backup by which an update can be undone, and ends the ways back that have grown too old.

use super::Updates;
use anyhow::anyhow;
use std::time::Duration;
use thermidor_backups::backups::back_up_before_update;
use thermidor_host::clock::unix_ms;
use thermidor_model::update::{StageResult, Update, UpdateOrder};
use thermidor_model::update_cause::UpdateCause;
use thermidor_model::{Command, ServiceName};

/// An earlier backup is there, so this one only has to send what has changed.
const BACKUP_MAX_MIN: u64 = 30;

const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(3600);

impl Updates {
    /// Returns a result only if the update has to end, because the backup takes too long.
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
            () = tokio::time::sleep(Duration::from_secs(BACKUP_MAX_MIN * 60)) => {
                let why = UpdateCause::BackupTimeout { minutes: BACKUP_MAX_MIN };
                return Ok(Some(StageResult::Failed(why.into())));
            }
        };

        let backup = made.map_err(|why| anyhow!(UpdateCause::BackupFailed { error: format!("{why:#}") }))?;
        let order = UpdateOrder::BackedUp { number: update.number, backup };
        self.record(Command::Update { service: service.clone(), order }).await;
        Ok(None)
    }

    /// Runs for as long as the daemon lives. Every radiator does this, because a stopped service has no active one.
    pub(super) async fn expire_ways_back(&self) {
        let mut states = self.containers.node.state();
        while states
            .wait_for(|state| state.updates.values().any(|it| it.undo_ends_ms().is_some()))
            .await
            .is_ok()
        {
            tokio::time::sleep(EXPIRY_CHECK_INTERVAL).await;
            let state = states.borrow();
            for (service, update) in &state.updates {
                if update.undo_ends_ms().is_some_and(|end| end < unix_ms()) {
                    self.record(Command::Update { service: service.clone(), order: UpdateOrder::Expire })
                        .await;
                }
            }
        }
    }
}
