//! What runs on a machine beside the daemon.
//!
//! - [`guard`] holds the radiator's leases, and pauses or kills the services that have none.
//! - [`upgrade`] stages a new program and switches to it together with the other members.
//! - [`membership`] replaces the machine's identity when it joins again or starts over.
//! - [`filler_floors`] throttles filler, the work that is done for its heat, when the daemon dies.
//! - [`systemd`] and [`replaced_program`] deal with the units and their processes.
//!
//! The daemon talks to the guard through a [`guard::GuardClient`]:
//!
//! ```no_run
//! use thermidor_machine::guard::{Call, GuardClient, GuardReply};
//!
//! # async fn example(run_dir: &std::path::Path) -> std::io::Result<()> {
//! let mut guard = GuardClient::connect(run_dir).await?;
//! if let GuardReply::Status(status) = guard.call(&Call::Status).await? {
//!     for lease in status.leases {
//!         println!("{} has epoch {}", lease.name, lease.epoch);
//!     }
//! }
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod filler_floors;
pub mod guard;
pub mod membership;
pub mod replaced_program;
pub mod systemd;
pub mod upgrade;
