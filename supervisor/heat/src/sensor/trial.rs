//! `thermidor sensor test`, which shows each sensor's last message, and what was understood of it.

use super::latest::since_boot;
use super::quantity::{Quantity, SensorValue};
use super::readings::{Readings, SensorRole};
use super::running::RunningSensor;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::sensors::{RadiatorSensors, SensorTest};
use thermidor_host::slowness;
use thermidor_model::heat::Prices;
use thermidor_model::{RadiatorName, State};
use thermidor_radiator::command_support::member;
use thermidor_radiator::leader::now;
use thermidor_radiator::member_call::{MemberCall, call};
use thermidor_raft::Node;

#[derive(Debug, Serialize, Deserialize)]
pub struct ShowSensors;

impl MemberCall for ShowSensors {
    const NAME: &'static str = "sensors";
    type Response = Vec<SensorTest>;
}

/// How long a radiator may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The sensors of this radiator, and its last readings.
#[derive(Default)]
pub struct SensorList {
    pub(super) running: BTreeMap<SensorRole, Arc<RunningSensor>>,
    pub(super) readings: Readings,
    /// What the regulator takes for the temperature of its room or tank.
    pub(super) believed_c: Option<f64>,
}

impl SensorList {
    pub fn tests(&self) -> Vec<SensorTest> {
        let troubles = || self.readings.problems.iter().chain(&self.readings.awaited);
        let running = self.running.iter().map(|(role, sensor)| {
            let (source, received) = sensor.last_message();
            let (value, _) = sensor.latest();
            let place = received.as_ref().map(|received| received.place.clone());
            let problem = troubles().find(|problem| problem.sensor == *role);
            let doubt = self.readings.doubts.iter().find(|doubt| doubt.sensor == *role);

            // The regulator may disbelieve a temperature that the sensor has delivered.
            let read_c = if *role == SensorRole::Temperature { self.readings.temperature_c } else { None };
            let doubted = read_c.filter(|c| Some(*c) != self.believed_c).map(|c| {
                format!(
                    "{c:.1} °C is not believed: it is impossible, has jumped, or does not follow the heating"
                )
            });
            let value = if doubted.is_some() { self.believed_c.map(SensorValue::Number) } else { value };

            SensorTest {
                key: role.key().to_owned(),
                source,
                age_s: received.as_ref().map(|received| since_boot().saturating_sub(received.at).as_secs()),
                message: received.map(|received| received.text),
                value: value.map(|value| self.describe(role.quantity(), &value)),
                field: place.clone().and_then(Result::ok).filter(|place| !place.is_empty()),
                ignored: place.and_then(Result::err).map(|flaw| flaw.to_string()).or(doubted),
                problem: problem.map(|problem| problem.diagnosis.to_string()),
                warning: doubt.map(|doubt| doubt.diagnosis.to_string()),
            }
        });

        let unstarted = troubles().filter(|trouble| !self.running.contains_key(&trouble.sensor));
        let unstarted = unstarted.map(|trouble| SensorTest {
            key: trouble.sensor.key().to_owned(),
            problem: Some(trouble.diagnosis.to_string()),
            ..SensorTest::default()
        });
        running.chain(unstarted).collect()
    }

    fn describe(&self, quantity: Quantity, value: &SensorValue) -> String {
        let either = |truth: &bool, yes: &str, no: &str| if *truth { yes } else { no }.to_owned();
        match (quantity, value) {
            (Quantity::Open, SensorValue::Truth(truth)) => either(truth, "open", "closed"),
            (Quantity::Presence, SensorValue::Truth(truth)) => {
                either(truth, "somebody is there", "nobody is there")
            }
            (_, SensorValue::Truth(truth)) => either(truth, "on", "off"),
            (Quantity::Price, _) | (_, SensorValue::Slots(_)) => describe_prices(&self.readings.prices),
            (Quantity::Temperature, SensorValue::Number(celsius)) => format!("{celsius:.1} °C"),
            (Quantity::Co2, SensorValue::Number(ppm)) => format!("{ppm:.0} ppm"),
            (Quantity::Humidity, SensorValue::Number(percent)) => format!("{percent:.0} %"),
            (Quantity::Power, SensorValue::Number(watts)) if *watts > 0.0 => {
                format!("a surplus of {watts:.0} W")
            }
            (Quantity::Power, SensorValue::Number(watts)) => format!("the house buys {:.0} W", watts.abs()),
            (_, SensorValue::Number(watts)) => format!("{watts:.0} W"),
        }
    }
}

fn describe_prices(prices: &Prices) -> String {
    let clock = now();
    let price = prices.at(clock.unix_ms, clock.minute_of_day);
    let present = price.map_or("no price for now".to_owned(), |price| format!("{price:.3} €/kWh now"));

    let Prices::Published(slots) = prices else { return present };
    let (low, high) =
        slots.iter().fold((f64::MAX, f64::MIN), |(low, high), it| (low.min(it.price), high.max(it.price)));
    let hours = prices.until_ms().unwrap_or(0).saturating_sub(clock.unix_ms) as f64 / 3.6e6;
    format!("{present}; {} prices of {low:.3} to {high:.3} €/kWh, for {hours:.1} more hours", slots.len())
}

/// Queries the sensors of one radiator, or of all that are declared. It needs no leader.
pub async fn query_sensors(
    node: &Node,
    state: &State,
    only: Option<RadiatorName>,
) -> Result<Vec<RadiatorSensors>, CommandError> {
    let declared = state.spec().into_iter().flat_map(|home| home.radiators.keys());
    let radiators = match only {
        Some(name) => vec![(member(state, &name)?, name)],
        None => declared.filter_map(|name| Some((state.node(name)?, name.clone()))).collect(),
    };

    let responses = radiators.into_iter().map(|(id, radiator)| async move {
        match call(node, id, &ShowSensors, slowness::stretched(REQUEST_TIMEOUT)).await {
            Ok(sensors) => RadiatorSensors { radiator, sensors, error: None },
            Err(error) => RadiatorSensors { radiator, sensors: Vec::new(), error: Some(error.to_string()) },
        }
    });
    Ok(join_all(responses).await)
}
