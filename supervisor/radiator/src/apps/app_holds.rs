//! Holds apps for the commands that are given on this member: see [`thermidor_model::app_hold`].

use crate::command_support::propose_command;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_model::app_hold::AppHold;
use thermidor_model::spec::PartName;
use thermidor_model::{Command, ServiceName};
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;

/// The delay before the next round, after an attempt to release holds.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Takes holds on apps, and tracks which of them are in use. Cheap to clone.
#[derive(Clone)]
pub struct AppHolds {
    node: Node,
    in_use: watch::Sender<BTreeSet<u64>>,
}

/// A hold on an app. It lasts until this is dropped, or somebody runs `thermidor service stop`.
pub struct HeldApp {
    id: u64,
    in_use: watch::Sender<BTreeSet<u64>>,
}

impl Drop for HeldApp {
    fn drop(&mut self) {
        self.in_use.send_if_modified(|ids| ids.remove(&self.id));
    }
}

impl AppHolds {
    pub fn new(node: Node) -> Self {
        Self { node, in_use: watch::Sender::default() }
    }

    /// Returns once the home has recorded the hold. A stopped app gets its radiator and its mount a moment later.
    pub async fn hold(&self, app: &ServiceName, parts: BTreeSet<PartName>) -> Result<HeldApp, CommandError> {
        let held = HeldApp { id: rand::random(), in_use: self.in_use.clone() };
        self.in_use.send_if_modified(|ids| ids.insert(held.id));
        let hold = AppHold { app: app.clone(), holder: self.node.id(), parts };
        propose_command(&self.node, Command::HoldApp { id: held.id, hold }).await?;
        Ok(held)
    }
}

/// Releases this member's holds that no command uses, those of an earlier daemon too.
pub struct HoldReleaser {
    states: StateWatch,
    in_use: watch::Receiver<BTreeSet<u64>>,
    had_unused: bool,
    holds: AppHolds,
}

impl HoldReleaser {
    pub fn new(holds: AppHolds) -> Self {
        Self { states: holds.node.state(), in_use: holds.in_use.subscribe(), had_unused: false, holds }
    }
}

impl Worker for HoldReleaser {
    fn name(&self) -> &'static str {
        "app-holds"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let node = &self.holds.node;
        let mut unused = self.states.borrow_and_update().overrides.holds.clone();
        let used = self.in_use.borrow_and_update().clone();
        unused.retain(|id, hold| hold.holder == node.id() && !used.contains(id));
        self.had_unused = !unused.is_empty();

        for (id, hold) in &unused {
            if let Err(e) = propose_command(node, Command::ReleaseApp { id: *id }).await {
                tracing::debug!(service = %hold.app, "can't release it yet: {e}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            () = tokio::time::sleep(RETRY_DELAY), if self.had_unused => {}
            changed = self.states.changed() => changed?,
            changed = self.in_use.changed() => changed?,
        }
        Ok(())
    }
}
