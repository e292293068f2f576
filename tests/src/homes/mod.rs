//! Homes that several tests begin with.

pub mod friends;
pub mod packaged;
pub mod recovery;
pub mod three_radiators;
