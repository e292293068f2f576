//! Friends' homes and other places: pairing, the connections to their vaults, the recovery kit and the tie-breaker.

#![forbid(unsafe_code)]

pub mod friends;
pub mod home_backup;
pub mod places;
pub mod recovery_kit;
pub mod tie_breaker;
