//! Entries for heat that leave out something on which safety or the figures depend. A new or changed entry of that
//! kind is refused. An entry that an earlier version has accepted goes on working, and is a to-do.

use crate::State;
use crate::name::RadiatorName;
use crate::spec::units::{METER_SIGN_HINT, SURCHARGE_HINT};
use crate::spec::{HomeSpec, PriceSpec, SensorSpec};
use serde::{Deserialize, Serialize};

/// The hosts that publish only the prices of a power exchange.
const WHOLESALE_HOSTS: [&str; 12] = [
    "awattar.",
    "energy-charts.info",
    "nordpoolgroup.com",
    "smard.de",
    "elering.ee",
    "energidataservice.dk",
    "entsoe.eu",
    "elprisetjustnu.se",
    "elprisenligenu.dk",
    "hvakosterstrommen.no",
    "spot-hinta.fi",
    "smartenergy.at",
];

/// What an upgraded home keeps of earlier defaults, each until its entry changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InheritedHeating {
    /// The prefix under which the home serves Home Assistant, although `mqtt:` does not ask for that.
    pub home_assistant: Option<String>,
    /// `energy.price` is used even if it seems to lack fees, or not to be in euros.
    pub price: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Omission {
    PlugTimer(RadiatorName),
    MeterSign,
    Surcharge,
    /// `mqtt:` does not say whether an inherited Home Assistant is wanted.
    HomeAssistant,
}

impl Omission {
    /// Returns the omissions that `spec` would have if it were applied to this home.
    pub fn all_in(spec: &HomeSpec, state: &State) -> Vec<Self> {
        let mut all = Vec::new();
        for (name, radiator) in &spec.radiators {
            if radiator.heating.element.as_ref().is_some_and(|element| element.lacks_timer) {
                all.push(Self::PlugTimer(name.clone()));
            }
        }

        let heating = &spec.heating;
        if heating.energy.surplus_lacks_sign {
            all.push(Self::MeterSign);
        }
        if matches!(&heating.energy.price, Some(PriceSpec::Read { from, add: None }) if is_wholesale(from)) {
            all.push(Self::Surcharge);
        }
        let is_unstated = heating.mqtt.as_ref().is_some_and(|mqtt| !mqtt.mentions_home_assistant());
        if is_unstated && state.inherited_heating.home_assistant.is_some() {
            all.push(Self::HomeAssistant);
        }
        all
    }

    /// Whether the entry with this omission is the same in both declarations.
    pub fn is_unchanged(&self, old: &HomeSpec, new: &HomeSpec) -> bool {
        let old_heating = &old.heating;
        let new_heating = &new.heating;
        match self {
            Self::PlugTimer(name) => {
                let old_element = old.radiators.get(name).map(|radiator| &radiator.heating.element);
                let new_element = new.radiators.get(name).map(|radiator| &radiator.heating.element);
                old_element == new_element
            }
            Self::MeterSign => old_heating.energy.surplus == new_heating.energy.surplus,
            Self::Surcharge => old_heating.energy.price == new_heating.energy.price,
            Self::HomeAssistant => old_heating.mqtt == new_heating.mqtt,
        }
    }

    pub fn text(&self) -> String {
        match self {
            Self::PlugTimer(name) => format!(
                "`radiators.{name}.element` has no timer, so the heater stays on when nothing can reach its plug"
            ),
            Self::MeterSign => "`energy.surplus` does not say which way the meter counts".into(),
            Self::Surcharge => "`energy.price` reads wholesale prices, without fees and tax".into(),
            Self::HomeAssistant => {
                "anybody who may publish to the MQTT broker can control the heating, which `mqtt` does not ask for".into()
            }
        }
    }

    pub fn hint(&self) -> &'static str {
        match self {
            Self::PlugTimer(_) => "set one in the plug and add `timer: true`, or put one into `on`",
            Self::MeterSign => METER_SIGN_HINT,
            Self::Surcharge => SURCHARGE_HINT,
            Self::HomeAssistant => {
                "add `home_assistant: true` to `mqtt` if you use Home Assistant, else `home_assistant: false`"
            }
        }
    }
}

fn is_wholesale(sensor: &SensorSpec) -> bool {
    let names_exchange = |text: &String| {
        let host = text.split('/').nth(2).unwrap_or(text).to_ascii_lowercase();
        WHOLESALE_HOSTS.iter().any(|known| host.contains(known))
    };

    match sensor.source() {
        SensorSpec::Http { url, .. } => names_exchange(url),
        SensorSpec::Command { argv, .. } => {
            argv.iter().filter(|argument| argument.contains("://")).any(names_exchange)
        }
        _ => false,
    }
}
