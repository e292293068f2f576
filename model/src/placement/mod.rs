//! Why a service starts, stops or can't move, as values. Commands and events hold them. The planner's explanations and
//! the events are worded by the same functions, which `State::apply` never calls.

mod hindrance;
mod reason;

pub use hindrance::{BrokenVolume, Confinement, Exclusion, Hindrance, NoRoom, Unwelcome};
pub use reason::{Compulsion, Fault, Gain, GroupCause, StartReason, StopReason, companions_text};
