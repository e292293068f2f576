//! The commands that the help lists under "Heat".

pub mod energy;
pub mod heat_control;
pub mod heat_text;
pub mod history;
pub mod mode;
pub mod month;
pub mod radiator_control;
pub mod sensor;
pub mod simulate;
pub(crate) mod time_zone;
