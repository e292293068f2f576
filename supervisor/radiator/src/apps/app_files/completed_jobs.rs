//! Skips the jobs of an app that have completed. That is recorded in its volume, so the record moves, is restored and is lost
//! together with the data that they have written.

use super::mounted_volume::in_volume;
use crate::apps::skipped_waits::{held_until_ms, release_when_ready};
use crate::command_support::propose_command;
use crate::containers::Containers;
use anyhow::{Context as _, ensure};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use thermidor_app_data::volume_files::{completion_record, read_record, sync_volume, write_record};
use thermidor_backup::volume_files::OpenFolder;
use thermidor_host::clock::unix_ms;
use thermidor_model::app_start::AppRun;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::{PartName, ServiceSpec};
use thermidor_model::{Command, ServiceName, State};
use thermidor_services::docker::{AppPlan, JobInputs};
use tracing::warn;

/// How often a running job is checked for its end: at first, and when it has run for so long that it may be a worker.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// The name of the record with the inputs with which a job has completed.
pub(super) fn inputs_record(job: &str) -> String {
    format!("job-inputs-1-{job}.json")
}

fn recorded_among(state: &State, app: &ServiceName, parts: &BTreeSet<PartName>) -> BTreeSet<PartName> {
    &state.declared_service(app).map(ServiceSpec::recorded_jobs).unwrap_or_default() & parts
}

fn runs_once(state: &State, app: &ServiceName, job: &str) -> bool {
    state.declared_app(app).is_some_and(|declared| declared.once.contains(job))
}

/// Whether a part may be a server. Code 0 then proves nothing: a server also exits with it when somebody stops it
/// through the engine.
async fn is_server(
    containers: &Containers,
    state: &State,
    app: &ServiceName,
    part: &str,
) -> anyhow::Result<bool> {
    let may_be = state.declared_app(app).is_some_and(|declared| declared.is_server_if_exposed(part));
    Ok(may_be && !containers.engine.exposed_ports(app, part).await?.is_empty())
}

/// Takes the jobs that have completed before out of the parts that are `due` to start.
pub async fn skip_completed_jobs(
    containers: &Containers,
    plan: &AppPlan,
    epoch: u64,
    due: &mut BTreeSet<PartName>,
) -> anyhow::Result<()> {
    let app = &plan.service;
    let state = containers.node.state().borrow();
    let repeated = state.repeated_jobs.get(app).map(|jobs| jobs & &*due).unwrap_or_default();
    let Some(declared) = state.declared_app(app) else { return Ok(()) };

    for job in recorded_among(&state, app, due) {
        let has_completed = if runs_once(&state, app, &job) {
            let name = completion_record(&job);
            in_volume(&containers.paths, app, move |root: &OpenFolder| read_record::<bool>(root, &name))
                .await?
        } else {
            is_still_complete(containers, &state, plan, &job, repeated.contains(&job)).await?
        };
        if !has_completed {
            continue;
        }

        // A part with an outdated container would be due again at once.
        containers.engine.renew_part(plan, &job).await?;
        containers.refresh().await;
        containers.shared.lock().update_app_run(app, |run| {
            if run.epoch() == epoch {
                run.record_skipped(&job, held_until_ms(declared, &job));
            }
        });
        release_when_ready(containers, app, declared, &job);
        due.remove(&job);
    }

    if !repeated.is_empty() {
        let done = Command::RepeatJobs { app: app.clone(), jobs: repeated, due: false };
        propose_command(&containers.node, done).await.context("recording that its jobs run again")?;
    }
    Ok(())
}

/// Whether a job has completed with the inputs that it has now. If not, it counts as incomplete from now on.
async fn is_still_complete(
    containers: &Containers,
    state: &State,
    plan: &AppPlan,
    job: &str,
    is_repeated: bool,
) -> anyhow::Result<bool> {
    let app = &plan.service;
    let engine = &containers.engine;
    let name = inputs_record(job);
    let read = move |root: &OpenFolder| read_record::<Option<JobRecord>>(root, &name);
    match in_volume(&containers.paths, app, read).await? {
        Some(JobRecord { inputs: None, .. }) => Ok(false),
        Some(JobRecord { inputs: Some(before), .. }) => {
            if !is_repeated && engine.job_inputs(plan, job).await?.is_some_and(|now| now.is_same_as(&before))
            {
                return Ok(true);
            }

            write_inputs(containers, app, job, None).await?;
            Ok(false)
        }
        // After an upgrade only the job's container shows that it has completed.
        None => {
            if !has_exited_successfully(containers, app, job)
                || !engine.has_completed_unrecorded(plan, job).await?
                || is_server(containers, state, app, job).await?
            {
                return Ok(false);
            }

            let inputs = if is_repeated { None } else { engine.job_inputs(plan, job).await? };
            let has_completed = inputs.is_some();
            write_inputs(containers, app, job, inputs).await?;
            Ok(has_completed)
        }
    }
}

/// The record in an app's volume of a job that is not under `once:`.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(super) struct JobRecord {
    /// The inputs with which the job has completed, or `None` if it has to run again.
    pub inputs: Option<JobInputs>,
    /// Since when the app's data has had the job's work.
    pub since_ms: UnixMs,
}

async fn write_inputs(
    containers: &Containers,
    app: &ServiceName,
    job: &str,
    inputs: Option<JobInputs>,
) -> anyhow::Result<()> {
    let name = inputs_record(job);
    let write = move |root: &OpenFolder| {
        // A new daemon records a completed job again.
        let before: JobRecord = read_record(root, &name)?;
        let is_same =
            inputs.as_ref().zip(before.inputs.as_ref()).is_some_and(|(now, then)| now.is_same_as(then));
        let since_ms = if is_same { before.since_ms } else { unix_ms() };
        write_record(root, &name, &JobRecord { inputs, since_ms })
    };
    in_volume(&containers.paths, app, write).await
}

/// Whether the last run of a part's container here has ended with code 0.
fn has_exited_successfully(containers: &Containers, app: &ServiceName, part: &str) -> bool {
    let observed = containers.shared.lock();
    observed.container(app).and_then(|seen| seen.status.parts.get(part)?.exit_code) == Some(0)
}

/// Watches the jobs among the parts that have just `started`, and records those that complete.
pub fn watch_jobs(containers: &Containers, app: &ServiceName, started: &BTreeSet<PartName>) {
    for job in recorded_among(&containers.node.state().borrow(), app, started) {
        let containers = containers.clone();
        let app = app.clone();
        thermidor_worker::spawn(async move {
            if let Err(e) = record_completion(&containers, &app, &job).await {
                warn!(service = %app, "can't record that {job} has completed, so it will run again: {e:#}");
            }
        });
    }
}

/// Watches the jobs that the previous daemon has started, since it may not have seen their end.
pub fn watch_adopted_jobs(containers: &Containers, state: &State) {
    for app in state.services.keys() {
        let mut jobs = state.declared_service(app).map(ServiceSpec::recorded_jobs).unwrap_or_default();
        jobs.retain(|job| {
            run_satisfies(containers, app, |run| run.running_since(job).is_some() || run.has_succeeded(job))
        });
        watch_jobs(containers, app, &jobs);
        if let Some(declared) = state.declared_app(app) {
            jobs.iter().for_each(|job| release_when_ready(containers, app, declared, job));
        }
    }
}

fn run_satisfies(containers: &Containers, app: &ServiceName, test: impl FnOnce(&AppRun) -> bool) -> bool {
    containers.shared.lock().apps().run(app).is_some_and(test)
}

async fn record_completion(containers: &Containers, app: &ServiceName, job: &str) -> anyhow::Result<()> {
    let state = containers.node.state().borrow();
    let is_once = runs_once(&state, app, job);
    if is_server(containers, &state, app, job).await? {
        return Ok(());
    }
    drop(state);

    let began = Instant::now();
    while run_satisfies(containers, app, |run| run.is_under_way(job)) {
        tokio::time::sleep((began.elapsed() / 100).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)).await;
    }
    if !run_satisfies(containers, app, |run| run.has_succeeded(job)) {
        return Ok(());
    }

    let plans = containers.specs.plans();
    let inputs = match plans.get(app) {
        Some(Ok(plan)) if !is_once => containers.engine.job_inputs(plan, job).await?,
        _ => None,
    };

    ensure!(is_once || inputs.is_some(), "the app has been changed");

    // This may take long, and a restore may replace the data meanwhile.
    in_volume(&containers.paths, app, sync_volume).await?;
    let state = containers.node.state().borrow();
    ensure!(
        state.blocked_by_restore(app).or(state.blocked_by_update(app)).is_none()
            && run_satisfies(containers, app, |run| run.has_succeeded(job)),
        "the app is being stopped"
    );

    if !is_once {
        return write_inputs(containers, app, job, inputs).await;
    }
    let name = completion_record(job);
    in_volume(&containers.paths, app, move |root: &OpenFolder| write_record(root, &name, &true)).await
}
