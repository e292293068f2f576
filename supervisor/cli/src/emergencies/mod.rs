//! The commands that the help lists under "Emergencies".

pub mod recover;
pub mod rescue;
