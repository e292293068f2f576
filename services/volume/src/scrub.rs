//! The volume process's part in the search for bit rot: what the protocol's state machine needs, and the comparison
//! that a person asks for.

use super::control::Refused;
use super::primary::owner::PrimaryOwner;
use super::primary::{PrimaryInput, deliver};
use super::role::{Process, Role};
use bytes::Bytes;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_host::threads::blocking;
use thermidor_model::NodeId;
use thermidor_model::scrub::ScrubRecord;
use thermidor_replication::{FetchedExtent, PrimaryEvent};

/// How long a requested comparison may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl PrimaryOwner {
    /// Continues the search from this record.
    pub(super) fn begin_to_scrub(&mut self, record: ScrubRecord) {
        let pace = self.pace;
        self.handle([PrimaryEvent::Scrub { record, pace, wall_ms: unix_ms() }]);
    }

    pub(super) fn read_extent(&self, extent: u64) {
        let owner_lock = self.owner_lock.clone();
        let from = self.node;
        self.disk.read_extent(extent, move |read| {
            deliver(&owner_lock, PrimaryInput::Fetched { from, extent, payload: read.ok().map(Bytes::from) });
        });
    }

    /// The bytes for a repair are stored like those of a write request, but nothing waits for the answer.
    pub(super) fn fetched(&mut self, from: NodeId, extent: u64, payload: Option<Bytes>) {
        let hash = payload.as_ref().map(|bytes| *blake3::hash(bytes).as_bytes());
        let request = self.register_request(payload.unwrap_or_default(), Box::new(drop));
        self.handle([PrimaryEvent::Fetched(FetchedExtent { request, from, extent, hash })]);
    }
}

impl Process {
    /// Starts a comparison of all replicas and returns the number of the pass.
    pub(super) async fn check(&self) -> Result<u64, Refused> {
        let primary = match &self.state.lock().role {
            Role::Primary { primary, .. } => primary.clone(),
            _ => return Err(Refused::NotActive("the volume is not attached on this radiator".into())),
        };

        let current_pass = |view: &super::primary::PrimaryView| {
            view.scrub.as_ref().map_or((0, false), |e| (e.pass, e.running && e.is_requested))
        };
        let (before, is_running) = current_pass(&primary.view());
        if is_running {
            return Ok(before);
        }

        let queue = primary.clone();
        blocking(move || queue.enqueue(PrimaryEvent::Check)).await;
        let since = tokio::time::Instant::now();
        while since.elapsed() < START_TIMEOUT {
            let view = primary.view();
            let (pass, _) = current_pass(&view);
            if pass > before {
                return Ok(pass);
            }
            if let Some(reason) = view.fenced {
                return Err(Refused::Failed(reason));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Refused::Failed("the comparison of the replicas did not start in time".into()))
    }
}
