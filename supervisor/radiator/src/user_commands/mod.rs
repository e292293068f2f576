//! `thermidor run` and `thermidor exec`. The member on which a command is given relays it to a session on the radiator
//! that has the service.

mod relay;
mod sessions;
mod start;

pub use relay::relay;
pub use sessions::{CommandSessions, OneOffSweeper};
