//! The MQTT topics of a home and of its radiators, and the payloads that several files need.

use std::collections::BTreeMap;
use thermidor_model::RadiatorName;
use thermidor_model::name::HomeName;
use thermidor_model::spec::Heats;

/// Retained payloads, by topic.
pub type RetainedPayloads = BTreeMap<String, String>;

pub const ONLINE: &str = "online";
pub const OFFLINE: &str = "offline";

/// The payload on a target's command topic that returns to the target in home.yaml.
pub const DECLARED_TARGET: &str = "yaml";

/// Home Assistant's preset for the mode `home`.
pub const NO_PRESET: &str = "none";

/// Home Assistant's word for a radiator that is not off.
pub fn mode_when_on(heats: Heats) -> &'static str {
    match heats {
        Heats::Room => "heat",
        Heats::Water { .. } => "electric",
    }
}

/// The topics of one device in Home Assistant: a home or a radiator.
#[derive(Debug, Clone)]
pub struct DeviceTopics {
    base: String,
}

impl DeviceTopics {
    pub fn of_home(home: &HomeName) -> Self {
        Self { base: format!("thermidor/{home}") }
    }

    pub fn of_radiator(&self, radiator: &RadiatorName) -> Self {
        Self { base: format!("{}/{radiator}", self.base) }
    }

    /// Returns the device's id, which is unique because no name has a `_`.
    pub fn id(&self) -> String {
        self.base.replace('/', "_")
    }

    pub fn state(&self, what: &str) -> String {
        format!("{}/{what}", self.base)
    }

    pub fn command(&self, what: &str) -> String {
        format!("{}/{what}/set", self.base)
    }

    /// Whether a topic is one of this home's, so that the home may delete it.
    pub fn owns(&self, topic: &str) -> bool {
        let is_discovery = topic.ends_with("/config") && topic.rsplit('/').nth(2) == Some(self.id().as_str());
        (is_discovery || topic.starts_with(&self.state(""))) && !topic.contains(['+', '#', '\0'])
    }
}
