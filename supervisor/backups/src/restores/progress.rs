//! Progress of a restore, kept in memory by the radiator that does it: the home's state has only the stages.

use super::Restores;
use super::counters::{ByteProgress, DownloadSpeed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::recovery::RestoreLine;
use thermidor_backup::restore::FetchProgress;
use thermidor_model::{ServiceName, State};
use thermidor_radiator::member_call::{MemberCall, call};
use tokio::time::Instant;

/// How often the progress is reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long another radiator may take to report its progress.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Does some work that fetches `total` bytes, and meanwhile reports how far it is.
pub(super) async fn report_progress_of<T>(
    work: impl Future<Output = T>,
    progress: &FetchProgress,
    total: u64,
    mut report: impl FnMut(ByteProgress),
) -> T {
    tokio::pin!(work);
    let begun = Instant::now();
    let mut speed = DownloadSpeed::default();

    loop {
        tokio::select! {
            done = &mut work => return done,
            () = tokio::time::sleep(REPORT_INTERVAL) => {
                let done = progress.done().min(total);
                report((done, total, speed.seconds_left(begun.elapsed(), progress.fetched(), total - done)));
            }
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ShowProgress;

impl MemberCall for ShowProgress {
    const NAME: &'static str = "restore";
    type Response = AllProgress;
}

/// For each restore the bytes done, all bytes, and the seconds left.
#[derive(Debug, Serialize, Deserialize)]
pub struct AllProgress(BTreeMap<ServiceName, ByteProgress>);

/// Returns the progress of all restores on this radiator, for another member.
pub fn all_progress(restores: &Restores) -> AllProgress {
    AllProgress(restores.progress.lock().clone())
}

impl Restores {
    /// Adds to each line the progress that the restoring radiator reports. Without a response it stays empty.
    pub async fn add_progress(&self, state: &State, lines: &mut [RestoreLine]) {
        let own = self.progress.lock().clone();
        for line in lines.iter_mut().filter(|line| line.brings) {
            let Ok(service) = ServiceName::new(&line.service) else { continue };
            let Some(active) = state.active_radiator(&service) else {
                continue;
            };

            let counted = if active == self.node.id() {
                own.get(&service).copied()
            } else {
                let response = call(&self.node, active, &ShowProgress, CALL_TIMEOUT).await;
                response.ok().and_then(|response| response.0.get(&service).copied())
            };
            line.progress = counted.map(|(done, total, _)| (done, total));
            line.left_s = counted.and_then(|(.., left)| left);
        }
    }
}
