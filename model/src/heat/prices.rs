//! The price of power over time.

use crate::backup::Window;
use crate::name::UnixMs;

/// The prices of power, in euros for a kWh.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Prices {
    #[default]
    Unknown,
    /// The price is `usual`, except in these spans of the local day.
    Daily { usual: f64, hours: Vec<(Window, f64)> },
    /// A published list, in the order of time.
    Published(Vec<PriceSlot>),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PriceSlot {
    pub from_ms: UnixMs,
    pub until_ms: UnixMs,
    pub price: f64,
}

impl Prices {
    /// The end of a published list.
    pub fn until_ms(&self) -> Option<UnixMs> {
        match self {
            Self::Published(slots) => slots.last().map(|slot| slot.until_ms),
            Self::Unknown | Self::Daily { .. } => None,
        }
    }

    /// Returns the price at `unix_ms`. `minute_of_day` is the same moment in local time.
    pub fn at(&self, unix_ms: UnixMs, minute_of_day: u16) -> Option<f64> {
        match self {
            Self::Unknown => None,
            Self::Daily { usual, hours } => {
                let special = hours.iter().find(|(span, _)| span.contains(minute_of_day));
                Some(special.map_or(*usual, |(_, price)| *price))
            }
            Self::Published(slots) => {
                let slot = slots.get(slots.partition_point(|slot| slot.until_ms <= unix_ms))?;
                (slot.from_ms <= unix_ms).then_some(slot.price)
            }
        }
    }
}
