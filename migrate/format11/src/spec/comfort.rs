//! A radiator's target temperature through the week.

use serde::{Deserialize, Serialize};
use std::fmt;

const DAY_NAMES: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// The target temperature, and its schedule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ComfortSpec {
    /// Target outside of the schedule, °C.
    pub target_c: f64,
    /// Times with another target. Only spans of different `ComfortSpan::rank` overlap.
    pub schedule: Vec<ComfortSpan>,
}

/// A span of local time with its own target. If it passes midnight, it belongs to the day on which it begins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ComfortSpan {
    /// The first minute of the span.
    pub from_minute: u16,
    /// The first minute after the span. If it is the first one too, the span lasts all day.
    pub until_minute: u16,
    pub target_c: f64,
    /// `None`: every day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days: Option<Weekdays>,
}

/// Some days of the week; the lowest bit is Monday.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weekdays(u8);

impl Weekdays {
    /// Monday is 0.
    pub fn has(self, day: u16) -> bool {
        self.0 & 1 << (day % 7) != 0
    }
}

impl fmt::Display for Weekdays {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days: Vec<u16> = (0..7).filter(|day| self.has(*day)).collect();
        let name = |day: &u16| &DAY_NAMES[usize::from(*day)][..3];
        let runs = days.chunk_by(|day, next| day + 1 == *next).map(|run| match run {
            [first, _, .., last] => format!("{}-{}", name(first), name(last)),
            few => few.iter().map(name).collect::<Vec<_>>().join(","),
        });
        f.write_str(&runs.collect::<Vec<_>>().join(","))
    }
}

impl ComfortSpec {
    pub fn has_weekdays(&self) -> bool {
        self.schedule.iter().any(|span| span.days.is_some())
    }
}
