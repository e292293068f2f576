//! The guard's thread that restores the firewall rules, because services outlive the daemon that has loaded them.

use super::firewall::{FirewallError, restore};
use super::rules_record::RulesRecord;
use super::ruleset_changes::RulesetChanges;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::warn;

/// The delay after a failure, and between two checks if the kernel reports no changes.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// After so many failures in a row the rules count as lost. A single one may be a lack of memory.
const FAILURES_MAX: u32 = 3;

/// The guard's handle to the thread, which ends when this is dropped.
pub struct RulesKeeper {
    _stop: oneshot::Sender<()>,
}

impl RulesKeeper {
    /// Starts a thread, because starting nft may wait for the disk. While the rules can't be restored, `on_loss` is
    /// called again and again with the services that must not run without them.
    pub fn start(run_dir: &Path, on_loss: impl Fn(&BTreeSet<String>) + Send + 'static) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let run_dir = run_dir.to_owned();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

        std::thread::Builder::new().name("network-rules".into()).spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    _ = stopped => {}
                    () = keep(run_dir, on_loss) => {}
                }
            });
        })?;
        Ok(Self { _stop: stop })
    }
}

async fn keep(run_dir: PathBuf, on_loss: impl Fn(&BTreeSet<String>)) {
    // This comes before the first check, so that no change is missed between the two.
    let mut changes = RulesetChanges::of_own_table().inspect_err(warn_of_polling).ok();
    let mut failures = 0;
    let mut last_failure = None;

    loop {
        let Err((error, confined)) = restore_recorded(&run_dir).await else {
            failures = 0;
            last_failure = None;
            next_change(&mut changes).await;
            continue;
        };

        if last_failure.as_ref() != Some(&error) {
            warn!("can't restore the firewall rules of the services: {error}");
        }
        if matches!(error, FirewallError::Missing | FirewallError::Failed(_)) {
            failures += 1;
            if failures >= FAILURES_MAX {
                on_loss(&confined);
            }
        }
        last_failure = Some(error);
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Restores the recorded rules, if there are any. An error comes with the services that depend on them.
async fn restore_recorded(run_dir: &Path) -> Result<(), (FirewallError, BTreeSet<String>)> {
    if !RulesRecord::exists(run_dir) {
        return Ok(());
    }

    let record = RulesRecord::lock(run_dir).await;
    let recorded = record.read().map_err(|e| (FirewallError::Record(e.to_string()), BTreeSet::new()))?;
    let Some((rules, table)) = recorded else { return Ok(()) };
    let restored = restore(&record, &rules, &table).await;
    restored.map(drop).map_err(|error| (error, rules.confined))
}

async fn next_change(changes: &mut Option<RulesetChanges>) {
    let Some(open) = changes.as_ref() else { return tokio::time::sleep(RETRY_DELAY).await };
    if let Err(e) = open.changed().await {
        warn_of_polling(&e);
        *changes = None;
    }
}

fn warn_of_polling(error: &io::Error) {
    warn!("can't follow changes of nftables, so the firewall rules are polled: {error}");
}
