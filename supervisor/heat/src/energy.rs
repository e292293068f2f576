//! Counts this radiator's energy. The ledger is in memory. The part of it that the home's state lacks goes to a
//! file once an hour, and into that state four times a day.

use crate::shared::SharedHeat;
use anyhow::Context as _;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::energy::EnergyReport;
use thermidor_host::ticks::within;
use thermidor_host::{durable_file, slowness};
use thermidor_model::energy::EnergySample;
use thermidor_model::energy_ledger::{CalendarMonth, Ledger, RadiatorLedger};
use thermidor_model::state::Role;
use thermidor_model::{Command, NodeId, Outcome, ServiceName, State};
use thermidor_radiator::member_call::{MemberCall, call};
use thermidor_raft::Node;
use tracing::warn;

const FILE: &str = "energy.json";
const FILE_VERSION: u32 = 1;

/// The first save comes sooner, so that a machine that never runs for an hour counts too.
const FIRST_SAVE_DELAY_S: f64 = 600.0;
const SAVE_INTERVAL_S: f64 = 3600.0;

/// How far the home's state may be behind before a save goes there too.
const PROPOSE_INTERVAL_S: f64 = 6.0 * 3600.0;
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a radiator may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps the ledger in [`SharedHeat`], where other members can request it. A daemon has one recorder, which saves
/// the ledger when it is dropped.
pub(crate) struct EnergyRecorder {
    node: Node,
    shared: SharedHeat,
    file: Arc<LedgerFile>,
    /// The copy in the home's state, as it was last merged.
    home_copy: Option<Arc<RadiatorLedger>>,
    save_in_s: f64,
    was_off: bool,
    has_counted: bool,
}

impl EnergyRecorder {
    /// Continues from the file in the folder `data`, and from the home's state.
    pub fn new(node: Node, data: PathBuf, shared: SharedHeat) -> Self {
        let path = data.join(FILE);
        let ledger = read(&path, node.id()).unwrap_or_else(|e| {
            warn!("can't read {}: {e:#}; the count of energy goes on from what the home has", path.display());
            Ledger::default()
        });

        let saved_kwh = Mutex::new(ledger.total_kwh);
        let file = Arc::new(LedgerFile { path, node: node.id(), written_s: Mutex::new(0.0), saved_kwh });
        shared.lock().energy = ledger;

        let state = node.state().borrow();
        let was_off = is_off(&state, node.id());
        let mut recorder = Self {
            node,
            shared,
            file,
            home_copy: None,
            save_in_s: FIRST_SAVE_DELAY_S,
            was_off,
            has_counted: false,
        };
        recorder.merge_home_copy(&state);
        recorder
    }

    /// Counts what the radiator did since the last sample, in real time even in a simulated room. It waits for
    /// neither the disk nor the home.
    pub fn record(&mut self, sample: &EnergySample, service_w: &BTreeMap<ServiceName, f64>) {
        let state = self.node.state().borrow();
        self.merge_home_copy(&state);

        let month = CalendarMonth::of(thermidor_host::time_zone::now().date());
        self.shared.lock().energy.record(month, sample, service_w);
        self.has_counted = true;
        self.save_in_s -= sample.seconds.max(0.0);

        // A radiator that goes off saves at once, because its power may be cut next, for a whole summer.
        let off = is_off(&state, self.node.id());
        let goes_off = off && !self.was_off;
        self.was_off = off;
        if self.save_in_s <= 0.0 || goes_off {
            self.save_in_s = SAVE_INTERVAL_S;
            let new_entries = self.new_entries();
            let is_due = self.home_copy.as_ref().is_none_or(|home_copy| {
                new_entries.counted_s - home_copy.ledger.counted_s >= PROPOSE_INTERVAL_S
            });
            let home = (is_due || goes_off).then(|| self.node.clone());
            thermidor_worker::spawn(save_and_propose(self.file.clone(), new_entries, home));
        }
    }

    /// Returns all heat since this member began to count. Only saved energy counts, so no crash lowers the total.
    pub fn total_kwh(&self) -> f64 {
        let home_kwh = self.home_copy.as_ref().map_or(0.0, |home_copy| home_copy.ledger.total_kwh);
        home_kwh.max(*self.file.saved_kwh.lock())
    }

    /// Merges the home's copy of the ledger, which has the earlier months, and is ahead of a disk that was put back.
    fn merge_home_copy(&mut self, state: &State) {
        let Some(home_copy) = state.energy.get(&self.node.id()) else { return };
        if !self.home_copy.as_ref().is_some_and(|merged| Arc::ptr_eq(merged, home_copy)) {
            self.shared.lock().energy.merge(&home_copy.ledger);
            self.home_copy = Some(home_copy.clone());
        }
    }

    /// Returns the part of the ledger that the home's state lacks.
    fn new_entries(&self) -> Ledger {
        let facts = self.shared.lock();
        match &self.home_copy {
            Some(home_copy) => facts.energy.beyond(&home_copy.ledger),
            None => facts.energy.clone(),
        }
    }
}

impl Drop for EnergyRecorder {
    fn drop(&mut self) {
        if self.has_counted {
            self.file.save(self.new_entries());
        }
    }
}

fn is_off(state: &State, node: NodeId) -> bool {
    state.members.get(&node).is_some_and(|member| member.off.is_some())
}

/// Saves a ledger, and proposes it to `home` if that is given. The next save makes up for a failure.
async fn save_and_propose(file: Arc<LedgerFile>, ledger: Ledger, home: Option<Node>) {
    let saved = ledger.clone();
    if let Err(e) = tokio::task::spawn_blocking(move || file.save(saved)).await {
        warn!("can't save the count of energy: {e}");
    }

    let Some(node) = home else { return };
    match node.propose(Command::RecordEnergy { node: node.id(), ledger }, within(PROPOSE_TIMEOUT)).await {
        Ok(Outcome::Refused(error)) => warn!("the home refuses this radiator's count of energy: {error}"),
        Ok(_) => {}
        Err(e) => warn!("can't give the home this radiator's count of energy: {e}"),
    }
}

#[derive(Serialize, Deserialize)]
struct SavedLedger {
    version: u32,
    node: NodeId,
    ledger: Ledger,
}

fn read(path: &Path, node: NodeId) -> anyhow::Result<Ledger> {
    let Some(bytes) = durable_file::read_if_there(path)? else { return Ok(Ledger::default()) };
    let saved: SavedLedger = serde_json::from_slice(&bytes).context("it is damaged")?;
    anyhow::ensure!(saved.version <= FILE_VERSION, "a newer version has written it");
    anyhow::ensure!(saved.node == node, "it belongs to another member");
    Ok(saved.ledger)
}

struct LedgerFile {
    path: PathBuf,
    node: NodeId,
    /// The counted time of the ledger that was written last. It is locked during a write.
    written_s: Mutex<f64>,
    saved_kwh: Mutex<f64>,
}

impl LedgerFile {
    /// A ledger that was overtaken by a later one is not written.
    fn save(&self, ledger: Ledger) {
        let mut written_s = self.written_s.lock();
        let counted_s = ledger.counted_s;
        let total_kwh = ledger.total_kwh;
        if counted_s <= *written_s {
            return;
        }

        let bytes = serde_json::to_vec(&SavedLedger { version: FILE_VERSION, node: self.node, ledger });
        let written = bytes
            .map_err(std::io::Error::from)
            .and_then(|bytes| durable_file::write_atomic(&self.path, &bytes));
        match written {
            Ok(()) => {
                *written_s = counted_s;
                *self.saved_kwh.lock() = total_kwh;
            }
            Err(e) => warn!("can't save the count of energy in {}: {e}", self.path.display()),
        }
    }
}

/// Requests a radiator's ledger.
#[derive(Debug, Serialize, Deserialize)]
pub struct ShowLedger;

impl MemberCall for ShowLedger {
    const NAME: &'static str = "energy";
    type Response = Ledger;
}

/// Merges the ledgers in the home's state with what the radiators have counted since, for `thermidor energy`. It
/// needs no leader.
pub async fn report(node: &Node, state: &State, month: Option<CalendarMonth>) -> EnergyReport {
    let mut ledgers: BTreeMap<NodeId, RadiatorLedger> =
        state.energy.iter().map(|(id, home_copy)| (*id, RadiatorLedger::clone(home_copy))).collect();

    let mut requests = Vec::new();
    for (id, member) in &state.members {
        if member.role == Role::Radiator {
            let response = call(node, *id, &ShowLedger, slowness::stretched(REQUEST_TIMEOUT));
            requests.push(async move { (*id, member.name.clone(), response.await) });
        }
    }

    let mut not_answering = BTreeMap::new();
    for (id, radiator, response) in join_all(requests).await {
        match response {
            Ok(present) => {
                let first = RadiatorLedger { radiator, ledger: Ledger::default() };
                ledgers.entry(id).or_insert(first).ledger.merge(&present);
            }
            Err(error) => {
                not_answering.insert(radiator.to_string(), error.to_string());
            }
        }
    }

    let counts_co2 = state.spec().is_some_and(|spec| spec.heating.energy.co2_g_per_kwh.is_some());
    EnergyReport { not_answering, ..EnergyReport::of(ledgers.values(), month, counts_co2) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::heat::ByClass;
    use thermidor_model::state::Off;
    use thermidor_testing::small_home::SmallHome;

    fn start(home: &SmallHome) -> EnergyRecorder {
        EnergyRecorder::new(home.node.clone(), home.paths.data.clone(), SharedHeat::default())
    }

    /// Records some hours of heat, at one kWh each.
    fn heat(recorder: &mut EnergyRecorder, hours: f64) {
        let given = ByClass { services: 1000.0, ..ByClass::default() };
        let sample = EnergySample { seconds: hours * 3600.0, given, ..EnergySample::default() };
        recorder.record(&sample, &BTreeMap::new());
    }

    async fn wait_until(condition: impl Fn() -> bool) {
        let wait = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
    }

    fn home_kwh(home: &SmallHome) -> Option<f64> {
        Some(home.state().energy.get(&home.node.id())?.ledger.total_kwh)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_total_survives_a_stop_a_crash_and_a_damaged_file() {
        let home = SmallHome::new().await;
        let path = home.paths.data.join(FILE);
        drop(start(&home));
        let mut recorder = start(&home);
        heat(&mut recorder, 0.125);
        assert!(!path.exists() && recorder.total_kwh() == 0.0, "no save is due");
        drop(recorder);

        let mut recorder = start(&home);
        assert_eq!(recorder.total_kwh(), 0.125);
        heat(&mut recorder, 0.875);
        wait_until(|| home_kwh(&home) == Some(1.0)).await;
        heat(&mut recorder, 1.0);
        wait_until(|| recorder.total_kwh() == 2.0).await;
        heat(&mut recorder, 0.5);
        assert_eq!(recorder.total_kwh(), 2.0);
        std::mem::forget(recorder);

        let recorder = start(&home);
        let months = recorder.shared.lock().energy.months.clone();
        let kwh: f64 = months.values().map(|month| month.classes.total().given_kwh).sum();
        assert_eq!((recorder.total_kwh(), kwh), (2.0, 2.0));

        std::fs::write(&path, "{").unwrap();
        assert_eq!(start(&home).total_kwh(), 1.0, "the home has the first hour");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_home_is_told_every_six_hours_and_when_the_radiator_goes_off() {
        let home = SmallHome::new().await;
        let mut recorder = start(&home);
        heat(&mut recorder, 1.0);
        wait_until(|| home_kwh(&home) == Some(1.0)).await;

        heat(&mut recorder, 5.0);
        wait_until(|| recorder.total_kwh() == 6.0).await;
        assert_eq!(home_kwh(&home), Some(1.0));

        heat(&mut recorder, 1.0);
        wait_until(|| home_kwh(&home) == Some(7.0)).await;

        home.apply(Command::Off { node: home.node.id(), off: Off { until_ms: None, power_off: false } })
            .await;
        wait_until(|| is_off(&home.state(), home.node.id())).await;
        heat(&mut recorder, 0.25);
        wait_until(|| home_kwh(&home) == Some(7.25)).await;
    }

    #[tokio::test]
    async fn a_radiator_that_does_not_answer_is_named_and_keeps_its_months() {
        // This home's member has no handlers, so the request fails.
        let home = SmallHome::new().await;
        let given = ByClass { element: 1000.0, ..ByClass::default() };
        let sample = EnergySample { seconds: 3600.0, given, ..EnergySample::default() };
        let mut ledger = Ledger::default();
        ledger.record("2026-01".parse().unwrap(), &sample, &BTreeMap::new());
        let mut state = thermidor_model::testing::joined(1);
        state.energy.insert(1, Arc::new(RadiatorLedger { radiator: "salon".parse().unwrap(), ledger }));

        let report = report(&home.node, &state, None).await;
        assert_eq!(report.not_answering.keys().collect::<Vec<_>>(), ["salon"]);
        assert_eq!(report.total.given_kwh, 1.0);
    }
}
