//! `auto_update` of apps: once a night their active radiator does what `thermidor update` does, one app after another.

use super::Updates;
use crate::daemon::auto_update::{CHECK_EVERY, QUIET_HOURS};
use anyhow::{anyhow, bail, ensure};
use std::collections::BTreeMap;
use std::time::Instant;
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::tick;
use thermidor_model::state::{Phase, Weight};
use thermidor_model::update::{UpdateEnd, UpdateOrder};
use thermidor_model::{Command, ServiceName};

/// Of the nights in a row on which an update can't begin, the first and then one in so many cause a mail.
const MAIL_EVERY_NIGHTS: u32 = 7;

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
        let Err(why) = updates.update_unattended(&app).await else {
            misses.remove(&app);
            continue;
        };
        let nights = misses.entry(app.clone()).or_default();
        *nights += 1;
        let weight = if *nights % MAIL_EVERY_NIGHTS == 1 { Weight::Mail } else { Weight::Note };
        let text = format!(
            "{app} missed its nightly update: {why}. The home tries again tomorrow; `thermidor update {app}` does so now"
        );
        updates.record(Command::Tell { weight, key: format!("update/{app}/nightly"), text }).await;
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
    async fn update_unattended(&self, app: &ServiceName) -> anyhow::Result<()> {
        let mut states = self.containers.node.state();
        let before = states.borrow();
        let offer = self.offer(&before, app, false).await;
        ensure!(offer.errors.is_empty(), "{}", offer.errors.join("; "));
        let state = states.borrow();
        let Some(wish) = state.nightly_update(app, offer.changes, unix_ms()) else { return Ok(()) };
        if let Some(why) = self.without_snapshot(&state, app) {
            bail!("it could not be rolled back, because {why}");
        }
        self.order(app, UpdateOrder::Begin { wish }).await.map_err(|e| anyhow!(e.text))?;
        let is_decided = states.wait_for(|state| !state.is_update_undecided(app)).await.is_ok();
        ensure!(is_decided, "the daemon is stopping");
        let after = states.borrow();
        if let Some(update) = after.updates.get(app) {
            ensure!(update.stage.end() != Some(UpdateEnd::Unchanged), "{}", update.why);
        }
        Ok(())
    }
}
