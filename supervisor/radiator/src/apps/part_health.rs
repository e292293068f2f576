//! Runs the health test of a part for which another one waits. The engine would run it only after its `interval`.
//! It also finds out what the test of an unhealthy part says.

use crate::containers::Containers;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_model::app_start::{HealthTestResult, PartState};
use thermidor_model::spec::PartName;
use tokio::task::JoinHandle;

/// The shortest and longest delay between two tests. In between it is a twentieth of the time waited.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// How long a test must keep passing in an app's first epoch, and when a part has filled an empty folder. There the
/// images of PostgreSQL and MariaDB first run a server that passes the usual tests and takes no connections from other
/// parts.
const FIRST_START_STABLE_TIME: Duration = Duration::from_secs(3);

/// When the output of a failing test is first reported, and how often from then on. Failures are usual right after a
/// start, and each new text is a new report to the leader.
const REPORT_DELAY: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// A task for each part that is tested.
#[derive(Default)]
pub struct PartTests {
    tasks: BTreeMap<(ServiceName, PartName), JoinHandle<()>>,
    /// The tasks that get the test's output for unhealthy parts that nothing waits for.
    inquiries: BTreeMap<(ServiceName, PartName), JoinHandle<()>>,
}

impl PartTests {
    /// Begins the tests that are wanted and not under way.
    pub fn begin_wanted(&mut self, containers: &Containers) {
        self.tasks.retain(|_, task| !task.is_finished());
        self.inquiries.retain(|_, task| !task.is_finished());

        let observed = containers.shared.lock();
        for (app, decided) in observed.apps().decisions() {
            for part in &decided.test {
                let begin = || {
                    thermidor_worker::spawn(test_while_wanted(containers.clone(), app.clone(), part.clone()))
                };
                self.tasks.entry((app.clone(), part.clone())).or_insert_with(begin);
            }

            for (part, report) in &decided.parts {
                if report.state == PartState::Unhealthy && !decided.test.contains(part) {
                    let begin =
                        || thermidor_worker::spawn(inquire(containers.clone(), app.clone(), part.clone()));
                    self.inquiries.entry((app.clone(), part.clone())).or_insert_with(begin);
                }
            }
        }
    }
}

/// Runs the test once for its output. The task then stays, so that the next one does not begin at once.
async fn inquire(containers: Containers, app: ServiceName, part: PartName) {
    let started_at =
        containers.shared.lock().apps().run(&app).and_then(|run| run.running_since(&part)).map(str::to_owned);
    if let Some(started_at) = started_at {
        match containers.engine.test_part_health(&app, &part).await {
            Ok(Some(Err(error))) => report_failure(&containers, &app, &part, &started_at, &error.to_string()),
            other => tracing::debug!(service = %app, "no failure of the health test of {part}: {other:?}"),
        }
    }
    tokio::time::sleep(REPORT_INTERVAL).await;
}

fn report_failure(containers: &Containers, app: &ServiceName, part: &str, started_at: &str, error: &str) {
    containers.shared.lock().update_app_run(app, |run| run.record_test_failure(part, started_at, error));
    containers.shared.wake_reconciler();
}

/// Returns the time and the epoch of the part's present start, while its health is waited for.
fn awaited_start(containers: &Containers, app: &ServiceName, part: &str) -> Option<(String, u64)> {
    let observed = containers.shared.lock();
    let is_wanted =
        observed.apps().decisions().get(app)?.test.contains(part) && !observed.service(app).is_paused();
    let run = observed.apps().run(app)?;
    if !is_wanted {
        return None;
    }
    Some((run.running_since(part)?.to_owned(), run.epoch()))
}

async fn test_while_wanted(containers: Containers, app: ServiceName, part: PartName) {
    let Some(start) = awaited_start(&containers, &app, &part) else { return };
    let began = Instant::now();
    let mut passing_since = None;
    let mut report_at = began + REPORT_DELAY;

    while awaited_start(&containers, &app, &part).as_ref() == Some(&start) {
        let answer = match containers.engine.test_part_health(&app, &part).await {
            Ok(None) => Some(HealthTestResult::NoTest),
            Ok(Some(Ok(()))) => {
                let since: Instant = *passing_since.get_or_insert_with(Instant::now);
                let is_first = start.1 == 1 || containers.engine.has_filled_a_folder(&app, &part).await;
                (!is_first || since.elapsed() >= FIRST_START_STABLE_TIME).then_some(HealthTestResult::Passed)
            }
            failed => {
                tracing::debug!(service = %app, "the health test of {part} has not passed: {failed:?}");
                if let Ok(Some(Err(error))) = &failed
                    && Instant::now() >= report_at
                {
                    report_failure(&containers, &app, &part, &start.0, &error.to_string());
                    report_at = Instant::now() + REPORT_INTERVAL;
                }
                passing_since = None;
                None
            }
        };

        if let Some(answer) = answer {
            containers.shared.lock().update_app_run(&app, |run| run.record_health(&part, &start.0, answer));
            break;
        }
        tokio::time::sleep((began.elapsed() / 20).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX)).await;
    }
    containers.shared.wake_reconciler();
}
