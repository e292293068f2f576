//! Sensors: temperatures, air, presence, power and prices. A stale reading does not count, and the caller gets the
//! reason instead.

mod doubts;
mod error;
pub(crate) mod external;
mod latest;
mod leaves;
mod machine;
mod meter;
mod payload;
pub mod power;
mod prices;
mod quantity;
mod readings;
mod running;
mod simulated;
mod stamp;
mod sysfs;
mod thermometer;
pub mod trial;

pub(crate) use error::SensorError;
pub use power::PowerMeter;
pub(crate) use readings::bearer_header;
pub use readings::{Readings, SensorProblem, SensorRole, Sensors};
pub use simulated::{CONTROL_FILE, Control, SimulatedRoom};
pub(crate) use stamp::CLOCK_IS_SET_MS;

#[cfg(test)]
mod device_tests;
#[cfg(test)]
mod message_tests;
#[cfg(test)]
mod readings_tests;
#[cfg(test)]
mod tests;
