//! Replaces the applied entries of the log by a snapshot, ahead of the usual time.

use super::Node;
use crate::type_config::C;
use openraft::RaftMetrics;
use std::io;
use std::time::Duration;
use thermidor_host::slowness;

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Writes a snapshot and purges the log up to it. Afterwards this member neither stores nor sends what is no longer
    /// in the state.
    pub async fn compact_log(&self) -> io::Result<()> {
        let applied = self.0.machine.applied_index();
        self.raft().trigger().snapshot().await.map_err(io::Error::other)?;

        let has_snapshot =
            |metrics: &RaftMetrics<C>| metrics.snapshot.is_some_and(|last| last.index >= applied);
        let waiting = self.raft().wait(Some(slowness::stretched(SNAPSHOT_TIMEOUT)));
        waiting.metrics(has_snapshot, "a snapshot of the applied state").await.map_err(io::Error::other)?;
        self.raft().trigger().purge_log(applied).await.map_err(io::Error::other)
    }
}
