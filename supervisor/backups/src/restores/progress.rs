//! Progress of a restore, kept in memory by the radiator that does it: the home's state has only the stages.

use super::Restores;
use super::counters::{Counted, DownloadSpeed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::recovery::RestoreLine;
use thermidor_backup::restore::FetchProgress;
use thermidor_model::{ServiceName, State};
use thermidor_radiator::member_call::{MemberCall, call};
use tokio::time::Instant;

/// How often the progress is reported.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long another radiator may take to report its progress.
const CALL_MAX: Duration = Duration::from_secs(2);

/// Does some work that fetches `total` bytes, and meanwhile reports how far it is.
pub(super) async fn report_progress_of<T>(
    work: impl Future<Output = T>,
    progress: &FetchProgress,
    total: u64,
    mut tell: impl FnMut(Counted),
) -> T {
    tokio::pin!(work);
    let begun = Instant::now();
    let mut speed = DownloadSpeed::default();
    loop {
        tokio::select! {
            done = &mut work => return done,
            () = tokio::time::sleep(LOOK_EVERY) => {
                let done = progress.done().min(total);
                tell((done, total, speed.seconds_left(begun.elapsed(), progress.fetched(), total - done)));
            }
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ShowProgress;

impl MemberCall for ShowProgress {
    const NAME: &'static str = "restore";
    type Answer = AllProgress;
}

/// For each restore the bytes done, all bytes, and the seconds left.
#[derive(Debug, Serialize, Deserialize)]
pub struct AllProgress(BTreeMap<ServiceName, Counted>);

/// Answers a request of another member: all restores on this radiator.
pub fn answer(restores: &Restores) -> AllProgress {
    AllProgress(restores.progress.lock().clone())
}

impl Restores {
    /// Adds its progress to each restore, as the radiator that does it reports it; without an answer it stays empty.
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
                let answer = call(&self.node, active, &ShowProgress, CALL_MAX).await;
                answer.ok().and_then(|answer| answer.0.get(&service).copied())
            };
            line.progress = counted.map(|(done, total, _)| (done, total));
            line.left_s = counted.and_then(|(.., left)| left);
        }
    }
}
