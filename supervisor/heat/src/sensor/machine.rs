//! Whether the machine itself forbids heat: a chip near its critical temperature, or a battery that runs down.

use super::sysfs::{attribute, devices, inputs};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::ticks::tick;
use tokio::sync::watch;
use tokio::task::JoinHandle;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A chip counts as hot from this far below its critical temperature.
const MARGIN_K: f64 = 5.0;

/// A hot chip has to cool by this much.
const COOLING_K: f64 = 10.0;

/// The monitors of mainboards, whose unconnected inputs show any temperature, and of disks, which a query may wake.
const IGNORED_CHIPS: [&str; 5] = ["nct", "it8", "w83", "f71", "drivetemp"];

/// A battery that discharges beside its charger counts only below this percentage.
const LOW_CHARGE_PERCENT: u32 = 50;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct MachineState {
    pub(super) chip_hot: bool,
    pub(super) on_battery: bool,
}

/// Polls the machine's chips and battery until it is dropped.
pub(super) struct MachineWatch {
    latest: watch::Receiver<Option<MachineState>>,
    task: JoinHandle<()>,
}

impl MachineWatch {
    pub(super) fn start(sysfs: PathBuf) -> Self {
        let (sender, latest) = watch::channel(None);
        let task = thermidor_worker::spawn(async move {
            let mut state = MachineState::default();
            loop {
                let sysfs = sysfs.clone();
                let poll = move || MachineState {
                    chip_hot: is_chip_hot(&sysfs, state.chip_hot),
                    on_battery: is_on_battery(&sysfs),
                };
                match tokio::task::spawn_blocking(poll).await {
                    Ok(seen) => state = seen,
                    Err(error) => tracing::warn!(%error, "can't read the machine's chips and battery"),
                }

                sender.send_replace(Some(state));
                tick(POLL_INTERVAL).await;
            }
        });
        Self { latest, task }
    }

    /// Waits for the first poll.
    pub(super) async fn wait_for_first(&self) {
        let mut latest = self.latest.clone();
        if latest.wait_for(Option::is_some).await.is_err() {
            tracing::warn!("the task that reads chips and battery has ended");
        }
    }

    pub(super) fn state(&self) -> MachineState {
        self.latest.borrow().unwrap_or_default()
    }
}

impl Drop for MachineWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) fn is_chip_hot(sysfs: &Path, was_hot: bool) -> bool {
    let cooling_k = if was_hot { COOLING_K } else { 0.0 };
    devices(sysfs, "hwmon").iter().any(|chip| {
        let name = attribute(chip, "name").unwrap_or_default();
        let is_hot = |input: &String| {
            let celsius = |item: &str| {
                let milli: f64 = attribute(chip, &format!("{input}_{item}"))?.parse().ok()?;
                // Limits that are not set are 0 or huge.
                Some(milli / 1000.0).filter(|celsius| (50.0..=150.0).contains(celsius))
            };

            // The maximum of k10temp is a constant 70 °C.
            let maximum = || if name == "k10temp" { None } else { celsius("max") };
            let limit = celsius("crit").map(|critical| critical - MARGIN_K).or_else(maximum);
            limit.is_some_and(|limit| celsius("input").is_some_and(|now| now >= limit - cooling_k))
        };

        !IGNORED_CHIPS.iter().any(|ignored| name.starts_with(*ignored))
            && inputs(chip, "temp").iter().any(is_hot)
    })
}

pub(super) fn is_on_battery(sysfs: &Path) -> bool {
    let is = |supply: &Path, name: &str, value: &str| attribute(supply, name).is_some_and(|its| its == value);
    let mut supplies = devices(sysfs, "power_supply");
    // The battery of a mouse or a headset has the scope `Device`.
    supplies.retain(|supply| !is(supply, "scope", "Device"));

    let (batteries, chargers): (Vec<PathBuf>, Vec<PathBuf>) =
        supplies.into_iter().partition(|supply| is(supply, "type", "Battery") || is(supply, "type", "UPS"));
    let has_mains =
        chargers.iter().any(|charger| attribute(charger, "online").is_some_and(|online| online != "0"));
    let is_low = |battery: &Path| {
        attribute(battery, "capacity")
            .and_then(|text| text.parse::<u32>().ok())
            .is_some_and(|percent| percent < LOW_CHARGE_PERCENT)
    };

    batteries.iter().any(|battery| match attribute(battery, "status").as_deref() {
        // Some laptops discharge a little at full load, or down to the level at which they keep their battery.
        Some("Discharging") => !has_mains || is_low(battery),
        Some("Unknown") => !has_mains && !chargers.is_empty() && !is(battery, "present", "0"),
        _ => false,
    })
}
