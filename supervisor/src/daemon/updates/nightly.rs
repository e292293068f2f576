//! `auto_update` of apps: once a night their active radiator does what `thermidor update` does, one app after another.

use super::Updates;
use crate::daemon::auto_update::{CHECK_INTERVAL, QUIET_HOURS};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::tick;
use thermidor_model::ServiceName;
use thermidor_model::event::{NightlyObstacle, UpdateEvent};
use thermidor_model::state::Phase;
use thermidor_model::update::{UpdateEnd, UpdateOrder};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};

/// Updates at most one app in each round of the quiet hours, and each app at most once a night.
pub(super) struct NightlyUpdater {
    updates: Updates,
    states: StateWatch,
    checked_on: BTreeMap<ServiceName, jiff::civil::Date>,
    /// For how many nights in a row each app has missed its update.
    missed_nights: BTreeMap<ServiceName, u32>,
}

impl NightlyUpdater {
    pub fn new(updates: Updates) -> Self {
        let states = updates.containers.node.state();
        Self { updates, states, checked_on: BTreeMap::new(), missed_nights: BTreeMap::new() }
    }
}

impl Worker for NightlyUpdater {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "update-nightly"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let now = thermidor_host::time_zone::now();
        if !QUIET_HOURS.contains(&now.hour()) {
            return Ok(());
        }

        let apps = self.states.borrow().auto_updated_apps();
        let is_due = |app: &ServiceName| {
            self.checked_on.get(app) != Some(&now.date()) && self.updates.runs_well_here(app)
        };
        let Some(app) = apps.into_iter().find(is_due) else { return Ok(()) };
        self.checked_on.insert(app.clone(), now.date());

        let Err(obstacle) = self.updates.update_unattended(&app).await else {
            self.missed_nights.remove(&app);
            return Ok(());
        };
        let nights = self.missed_nights.entry(app.clone()).or_default();
        *nights += 1;
        self.updates.record_event(UpdateEvent::NightMissed { app, nights: *nights, obstacle }).await;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.states.wait_for(|state| !state.auto_updated_apps().is_empty()).await?;
        tick(CHECK_INTERVAL).await;
        Ok(())
    }
}

impl Updates {
    /// Whether an app is active and healthy here, without an open update. An unhealthy app would fail with any image.
    fn runs_well_here(&self, app: &ServiceName) -> bool {
        let node = &self.containers.node;
        let state = node.state().borrow();
        let observed = self.containers.shared.lock();
        state.services.get(app).is_some_and(|it| it.active == Some(node.id()) && it.phase == Phase::Run)
            && state.open_update(app).is_none()
            && observed.instance(app, Instant::now()).is_some_and(|it| it.healthy == Some(true))
    }

    /// Returns when the update is decided. A rollback is no error here, because the update itself reports it.
    async fn update_unattended(&self, app: &ServiceName) -> Result<(), NightlyObstacle> {
        let mut states = self.containers.node.state();
        let before = states.borrow();
        let offer = self.offer(&before, app, false).await;
        if !offer.changes.is_empty()
            && let Some(refusal) = before.update_refusal(app)
        {
            return Err(NightlyObstacle::Refused(refusal));
        }
        if !offer.errors.is_empty() {
            return Err(NightlyObstacle::Failed { error: offer.errors.join("; ") });
        }

        let state = states.borrow();
        let Some(options) = state.nightly_update(app, offer.changes, unix_ms()) else { return Ok(()) };
        if let Some(reason) = self.without_snapshot(&state, app) {
            return Err(NightlyObstacle::NoRollback(reason));
        }
        self.order(app, UpdateOrder::Begin { options }).await.map_err(|e| match e.refusal {
            Some(refusal) => NightlyObstacle::Refused(*refusal),
            None => NightlyObstacle::Failed { error: e.text },
        })?;

        if states.wait_for(|state| !state.is_update_undecided(app)).await.is_err() {
            // The daemon is stopping, and the next active radiator goes on with the update.
            return Ok(());
        }

        let after = states.borrow();
        match after.updates.get(app) {
            Some(update) if update.stage.end() == Some(UpdateEnd::Unchanged) => {
                Err(NightlyObstacle::GivenUp(update.causes.clone()))
            }
            _ => Ok(()),
        }
    }
}
