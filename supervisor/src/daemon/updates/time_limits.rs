//! How long the stages before the switch may take. Giving one up loses nothing: the old version goes on with its data.

use std::time::Duration;
use thermidor_model::update::{StageResult, UpdateStage};

/// The engine gives each image an hour, and an app has several.
const FETCHING_MAX_H: u64 = 3;

/// What the snapshots may take, beyond the grace period of the stop.
const STOPPING_MAX_MIN: u64 = 10;

/// The limit of a stage, and what is said once it has passed. `Trying` has the person's own limits, and to give up going
/// back would leave the version that has failed.
pub(super) fn of(stage: UpdateStage, stop_grace_s: u64) -> Option<(Duration, String)> {
    let (limit_s, why) = match stage {
        UpdateStage::Fetching => (
            FETCHING_MAX_H * 3600,
            format!("the radiators did not get the new images within {FETCHING_MAX_H} hours"),
        ),
        UpdateStage::Stopping => (
            stop_grace_s + STOPPING_MAX_MIN * 60,
            format!(
                "it was not stopped and ready for the switch {STOPPING_MAX_MIN} minutes after its grace period"
            ),
        ),
        _ => return None,
    };
    Some((Duration::from_secs(limit_s), why))
}

/// Does a stage, which fails when its limit has passed.
pub(super) async fn limited(
    limit: Option<(Duration, String)>,
    work: impl Future<Output = anyhow::Result<StageResult>>,
) -> anyhow::Result<StageResult> {
    let Some((limit, why)) = limit else { return work.await };
    tokio::time::timeout(limit, work).await.unwrap_or(Ok(StageResult::Failed(why)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn a_stage_that_hangs_before_the_switch_fails_and_going_back_is_not_given_up() {
        for (stage, limit_s) in [(UpdateStage::Fetching, 3 * 3600), (UpdateStage::Stopping, 3600 + 600)] {
            let (limit, why) = of(stage, 3600).unwrap();
            assert_eq!(limit.as_secs(), limit_s);
            let done = limited(Some((limit, why.clone())), ready(Ok(StageResult::Done))).await;
            assert_eq!(done.unwrap(), StageResult::Done);
            let hung = limited(Some((Duration::ZERO, why.clone())), pending()).await;
            assert_eq!(hung.unwrap(), StageResult::Failed(why));
        }
        for stage in [UpdateStage::Trying, UpdateStage::Copying, UpdateStage::Swapping] {
            assert_eq!(of(stage, 10), None);
        }
    }
}
