//! Progress of a restore, kept in memory by the radiator that does it: the home's state has only the stages.

use super::Restores;
use super::counters::{Counted, DownloadSpeed};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::recovery::RestoreLine;
use thermidor_backup::restore::FetchProgress;
use thermidor_model::{ServiceName, State};
use thermidor_radiator::member_call::{Body, BodyError, MemberCall, call};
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

#[derive(Debug)]
pub struct ShowProgress {
    with_time_left: bool,
}

impl Body for ShowProgress {
    fn to_bytes(&self) -> Result<Bytes, BodyError> {
        Ok(if self.with_time_left { WITH_TIME_LEFT.into() } else { Bytes::new() })
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, BodyError> {
        Ok(Self { with_time_left: bytes == WITH_TIME_LEFT })
    }
}

impl MemberCall for ShowProgress {
    const NAME: &'static str = "restore";
    type Answer = AllProgress;
}

/// For each restore the bytes done, all bytes, and if that was asked for, the seconds left.
#[derive(Debug, Serialize, Deserialize)]
pub struct AllProgress(BTreeMap<ServiceName, Vec<Option<u64>>>);

impl AllProgress {
    fn new(all: &BTreeMap<ServiceName, Counted>, asked: &ShowProgress) -> Self {
        let numbers = |(done, total, left): Counted| {
            [Some(done), Some(total)].into_iter().chain(asked.with_time_left.then_some(left)).collect()
        };
        Self(all.iter().map(|(name, counted)| (name.clone(), numbers(*counted))).collect())
    }

    fn of(&self, service: &ServiceName) -> Option<Counted> {
        let number = |at: usize| *self.0.get(service)?.get(at)?;
        Some((number(0)?, number(1)?, number(2)))
    }
}

/// Answers a request of another member: all restores on this radiator.
pub fn answer(restores: &Restores, asked: &ShowProgress) -> AllProgress {
    AllProgress::new(&restores.progress.lock(), asked)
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
                let answer = call(&self.node, active, &ShowProgress { with_time_left: true }, CALL_MAX).await;
                answer.ok().and_then(|answer| answer.of(&service))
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
        let answer = |request: &'static [u8]| {
            AllProgress::new(&all, &ShowProgress::from_bytes(request.into()).unwrap()).to_bytes().unwrap()
        };
        let read = |answer: Bytes| AllProgress::from_bytes(answer).unwrap().of(&mail());
        assert_eq!(answer(b""), r#"{"mail":[1,2]}"#);
        assert_eq!(read(answer(b"")), Some((1, 2, None)));
        assert_eq!(answer(b"time-left"), r#"{"mail":[1,2,30]}"#);
        assert_eq!(read(answer(b"time-left")), Some((1, 2, Some(30))));
    }
}
