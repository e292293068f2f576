//! Progress of a restore, kept in memory by the radiator that does it: the home's state has only the stages.

use super::counters::{Counted, DownloadSpeed};
use super::daemon_parts::Restores;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::recovery::RestoreLine;
use thermidor_backup::restore::FetchProgress;
use thermidor_model::{ServiceName, State};
use tokio::time::Instant;

/// How often the progress is reported.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long another radiator may take to report its progress.
const CALL_MAX: Duration = Duration::from_secs(2);
/// The request of a radiator that understands the time left. Earlier versions send nothing, and read two numbers.
const WITH_TIME_LEFT: &[u8] = b"time-left";

/// Does some work that fetches `total` bytes, and meanwhile reports how far it is.
pub(super) async fn report_progress_of<T>(
    work: impl Future<Output = T>,
    progress: &FetchProgress,
    total: u64,
    mut tell: impl FnMut(Counted),
) -> T {
    tokio::pin!(work);
    let (begun, mut speed) = (Instant::now(), DownloadSpeed::default());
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

/// Answers a request of another member: all restores on this radiator.
pub fn answer(restores: &Restores, request: &[u8]) -> Result<Bytes, String> {
    encode(&restores.progress.lock(), request).map(Bytes::from).map_err(|e| e.to_string())
}

fn encode(all: &BTreeMap<ServiceName, Counted>, request: &[u8]) -> serde_json::Result<Vec<u8>> {
    if request == WITH_TIME_LEFT {
        return serde_json::to_vec(all);
    }
    serde_json::to_vec(
        &all.iter().map(|(name, (done, total, _))| (name, (done, total))).collect::<BTreeMap<_, _>>(),
    )
}

fn decode(answer: &[u8], service: &ServiceName) -> Option<Counted> {
    let all: BTreeMap<ServiceName, Vec<Option<u64>>> = serde_json::from_slice(answer).ok()?;
    let number = |at: usize| *all.get(service)?.get(at)?;
    Some((number(0)?, number(1)?, number(2)))
}

impl Restores {
    /// Adds its progress to each restore, as the radiator that does it reports it; without an answer it stays empty.
    pub async fn add_progress(&self, state: &State, lines: &mut [RestoreLine]) {
        let own = self.progress.lock().clone();
        for line in lines.iter_mut().filter(|line| line.brings) {
            let Ok(service) = ServiceName::new(&line.service) else { continue };
            let Some(active) = state.services.get(&service).and_then(|service| service.active) else {
                continue;
            };
            let counted = if active == self.node.id() {
                own.get(&service).copied()
            } else {
                let answer = self.node.call(active, "restore", WITH_TIME_LEFT.into(), CALL_MAX).await;
                answer.ok().and_then(|answer| decode(&answer, &service))
            };
            line.progress = counted.map(|(done, total, _)| (done, total));
            line.left_s = counted.and_then(|(.., left)| left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::mail;

    #[test]
    fn radiators_of_earlier_versions_get_and_give_the_progress_without_the_time_left() {
        let all = BTreeMap::from([(mail(), (1, 2, Some(30)))]);
        let earlier = encode(&all, b"").unwrap();
        assert_eq!(earlier, br#"{"mail":[1,2]}"#);
        assert_eq!(decode(&earlier, &mail()), Some((1, 2, None)));
        assert_eq!(decode(&encode(&all, WITH_TIME_LEFT).unwrap(), &mail()), Some((1, 2, Some(30))));
    }
}
