//! Counts the data of removed friends after each change, and deletes it in the background.

use crate::vault::Vault;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::name::HomeName;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

/// How many files are deleted in one step. The process can end only between steps.
const FILES_PER_STEP: usize = 500;
/// How long to wait before a failed deletion is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// The last count, and a notification for `run`. Clones share both.
#[derive(Clone, Default)]
pub(super) struct RemovedData {
    counted: Arc<Mutex<Option<BTreeMap<HomeName, u64>>>>,
    changed: Arc<Notify>,
}

impl RemovedData {
    /// Returns the bytes of each removed home, or `None` until they are counted.
    pub fn sizes(&self) -> Option<BTreeMap<HomeName, u64>> {
        self.counted.lock().clone()
    }

    /// Requests another deletion and count.
    pub fn request_purge(&self) {
        self.changed.notify_one();
    }

    /// Deletes and counts after each `request_purge`. If the future is dropped, the work ends after the present step.
    pub async fn run(self, vault: Vault) {
        loop {
            self.changed.notified().await;
            self.count(&vault).await;
            while !self.sweep(&vault).await {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            if self.sizes().is_none_or(|sizes| !sizes.is_empty()) {
                self.count(&vault).await;
            }
        }
    }

    /// Returns whether everything is deleted; if not, an error was logged.
    async fn sweep(&self, vault: &Vault) -> bool {
        loop {
            let vault = vault.clone();
            match spawn_blocking(move || vault.purge(FILES_PER_STEP)).await {
                Ok(Ok(true)) => return true,
                Ok(Ok(false)) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, "can't delete all data of removed friends: trying again in a minute");
                    return false;
                }
                Err(error) => {
                    tracing::error!(%error, "can't delete the data of removed friends");
                    return false;
                }
            }
        }
    }

    async fn count(&self, vault: &Vault) {
        let vault = vault.clone();
        match spawn_blocking(move || vault.removed_data_sizes()).await {
            Ok(Ok(sizes)) => *self.counted.lock() = Some(sizes),
            Ok(Err(error)) => tracing::warn!(%error, "can't count the data of removed friends"),
            Err(error) => tracing::error!(%error, "can't count the data of removed friends"),
        }
    }
}
