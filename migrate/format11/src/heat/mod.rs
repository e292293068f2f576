//! What the regulator gets and decides, as reports and the state have it.

mod decision;

pub use decision::{Mode, ModeOverride};
