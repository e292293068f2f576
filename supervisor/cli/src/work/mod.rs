//! The commands that the help lists under "Useful work".

pub mod job;
pub mod search;
