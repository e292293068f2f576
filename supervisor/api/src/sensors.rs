//! The result of `thermidor sensor test`.

use serde::{Deserialize, Serialize};
use thermidor_model::RadiatorName;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RadiatorSensors {
    pub radiator: RadiatorName,
    pub sensors: Vec<SensorTest>,
    /// Why the radiator could not be queried.
    pub error: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SensorTest {
    /// The sensor's key in home.yaml, such as `air.window`.
    pub key: String,
    pub source: String,
    /// The first 4 KiB of its last message.
    pub message: Option<String>,
    /// The age of the last message.
    pub age_s: Option<u64>,
    /// The reading that counts now, in words.
    pub value: Option<String>,
    /// Where the message has its value.
    pub field: Option<String>,
    /// Why the message was ignored.
    pub ignored: Option<String>,
    /// What `status` says about the sensor.
    #[serde(rename = "trouble")]
    pub problem: Option<String>,
    /// Why the reading may be wrong, although it counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
