//! Friends' homes and other places: pairing, the connections to their vaults, the recovery kit and the tie-breaker.
//!
//! - [`friends`] pairs homes, lists and removes friends, and connects to their vaults and gateways.
//! - [`places`] opens the disks, servers and buckets that keep backups.
//! - [`recovery_kit`] creates, replaces and prints the kit from which a lost home comes back.
//! - [`tie_breaker`] lets a place or a friend decide which of two radiators goes on.
//! - [`home_backup`] chooses the radiator that acts for the home as a whole.
//!
//! ```no_run
//! use thermidor_friends::friends::vault_connection::connect_to_vault;
//!
//! # async fn example(node: &thermidor_raft::Node, friend: &thermidor_model::name::HomeName) -> anyhow::Result<()> {
//! let connection = connect_to_vault(node, friend).await?;
//! println!("the vault of {friend} is served at {}", connection.local_address());
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod friends;
pub mod home_backup;
pub mod places;
pub mod recovery_kit;
pub mod tie_breaker;
