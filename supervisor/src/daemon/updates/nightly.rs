//! `auto_update` of apps: once a night their active radiator does what `thermidor update` does, one app after another.

use super::Updates;
use crate::daemon::auto_update::{CHECK_EVERY, QUIET_HOURS};
use std::collections::BTreeMap;
use std::time::Instant;
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::tick;
use thermidor_model::ServiceName;
use thermidor_model::event::{NightlyObstacle, UpdateEvent};
use thermidor_model::state::Phase;
use thermidor_model::update::{UpdateEnd, UpdateOrder};

/// Runs for as long as the daemon does.
pub async fn run(updates: Updates) {
    let mut states = updates.containers.node.state();
    let mut checked_on: BTreeMap<ServiceName, jiff::civil::Date> = BTreeMap::new();
    let mut misses: BTreeMap<ServiceName, u32> = BTreeMap::new();
    loop {
        if states.wait_for(|state| !state.auto_updated_apps().is_empty()).await.is_err() {
            return std::future::pending().await;
        }
        tick(CHECK_EVERY).await;
        let now = thermidor_host::time_zone::now();
        if !QUIET_HOURS.contains(&now.hour()) {
            continue;
        }
        let apps = states.borrow().auto_updated_apps();
        let is_due =
            |app: &ServiceName| checked_on.get(app) != Some(&now.date()) && updates.runs_well_here(app);
        let Some(app) = apps.into_iter().find(is_due) else { continue };
        checked_on.insert(app.clone(), now.date());
        let Err(because) = updates.update_unattended(&app).await else {
            misses.remove(&app);
            continue;
        };
        let nights = misses.entry(app.clone()).or_default();
        *nights += 1;
        updates.record_event(UpdateEvent::NightMissed { app, nights: *nights, because }).await;
    }
}

impl Updates {
    /// An app that is unhealthy already would fail with any image.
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
        let Some(wish) = state.nightly_update(app, offer.changes, unix_ms()) else { return Ok(()) };
        if let Some(why) = self.without_snapshot(&state, app) {
            return Err(NightlyObstacle::NoRollback(why));
        }
        self.order(app, UpdateOrder::Begin { wish }).await.map_err(|e| match e.refusal {
            Some(refusal) => NightlyObstacle::Refused(*refusal),
            None => NightlyObstacle::Failed { error: e.text },
        })?;

        if states.wait_for(|state| !state.is_update_undecided(app)).await.is_err() {
            // The daemon is stopping, and the next active goes on with the update.
            return Ok(());
        }
        let after = states.borrow();
        match after.updates.get(app) {
            Some(update) if update.stage.end() == Some(UpdateEnd::Unchanged) => {
                Err(NightlyObstacle::GivenUp(update.why.clone()))
            }
            _ => Ok(()),
        }
    }
}
