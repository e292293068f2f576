//! The jobs under an app's `once:`. Their completion is recorded in its volume, so the record moves, is restored and is lost
//! together with the data that they have written.

use super::mounted_volume::in_volume;
use crate::containers::Containers;
use anyhow::ensure;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_app_data::volume_files::{completion_record, read_record, sync_volume, write_record};
use thermidor_backup::restore::OpenFolder;
use thermidor_model::app_start::AppRun;
use thermidor_model::spec::PartName;
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::AppPlan;
use tracing::warn;

/// How often a running job is checked for its end.
const LOOK_EVERY: Duration = Duration::from_millis(100);

fn listed(containers: &Containers, app: &ServiceName, parts: &BTreeSet<PartName>) -> BTreeSet<PartName> {
    let state = containers.node.state().borrow();
    state.declared_app(app).map(|declared| &declared.once & parts).unwrap_or_default()
}

/// Takes the jobs that have completed before out of the parts that are `due` to start.
pub async fn skip_completed_jobs(
    containers: &Containers,
    plan: &AppPlan,
    epoch: u64,
    due: &mut BTreeSet<PartName>,
) -> anyhow::Result<()> {
    let app = &plan.service;
    for job in listed(containers, app, due) {
        let name = completion_record(&job);
        if !in_volume(&containers.paths, app, move |root: &OpenFolder| read_record::<bool>(root, &name))
            .await?
        {
            continue;
        }
        // A part with an outdated container would be due again at once.
        containers.engine.renew_part(plan, &job).await?;
        containers.refresh().await;
        containers.shared.lock().apps.note(app, |run| {
            if run.epoch() == epoch {
                run.note_skipped(&job);
            }
        });
        due.remove(&job);
    }
    Ok(())
}

/// Watches the jobs among the parts that have just `started`, and records those that complete.
pub fn watch_jobs(containers: &Containers, app: &ServiceName, started: &BTreeSet<PartName>) {
    for job in listed(containers, app, started) {
        let (containers, app) = (containers.clone(), app.clone());
        tokio::spawn(async move {
            if let Err(e) = record_completion(&containers, &app, &job).await {
                warn!(service = %app, "can't record that {job} has completed, so it will run again: {e:#}");
            }
        });
    }
}

/// Watches the jobs that the previous daemon has started, since it may not have seen their end.
pub fn watch_adopted_jobs(containers: &Containers, state: &State) {
    for app in state.services.keys() {
        let mut jobs = state.declared_app(app).map(|declared| declared.once.clone()).unwrap_or_default();
        jobs.retain(|job| {
            run_is(containers, app, |run| run.running_since(job).is_some() || run.has_succeeded(job))
        });
        watch_jobs(containers, app, &jobs);
    }
}

fn run_is(containers: &Containers, app: &ServiceName, test: impl FnOnce(&AppRun) -> bool) -> bool {
    containers.shared.lock().apps.run(app).is_some_and(test)
}

async fn record_completion(containers: &Containers, app: &ServiceName, job: &str) -> anyhow::Result<()> {
    while run_is(containers, app, |run| run.is_under_way(job)) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    if !run_is(containers, app, |run| run.has_succeeded(job)) {
        return Ok(());
    }
    // This may take long, and a restore may replace the data meanwhile.
    in_volume(&containers.paths, app, sync_volume).await?;
    let state = containers.node.state().borrow();
    ensure!(
        state.blocked_by_restore(app).or(state.blocked_by_update(app)).is_none()
            && run_is(containers, app, |run| run.has_succeeded(job)),
        "the app is being stopped"
    );
    let name = completion_record(job);
    in_volume(&containers.paths, app, move |root: &OpenFolder| write_record(root, &name, &true)).await
}
