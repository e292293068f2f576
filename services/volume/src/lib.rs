//! Replicated volumes, with one process per replica. The primary exports the device, the secondaries follow it. The
//! process is independent of the daemon, so services keep running when the daemon crashes or is upgraded.
//!
//! [`process::run`] is the process, and [`control::VolumeControl`] is its client in the daemon.
//! [`thermidor_replication`] decides what is replicated, when a flush is answered and which replicas are in
//! sync. This crate carries those decisions out:
//!
//! - [`image`] stores a replica, and [`io_threads`] runs the operations that wait for its disk.
//! - [`primary`] and [`secondary`] drive the protocol's state machines.
//! - [`fuse_export`] and [`loop_device`] turn the primary's replica into a mounted file system.
//! - [`snapshot`], [`repair`] and [`resize`] maintain a volume.
//! - [`host_path`] handles volumes that are plain folders.
//!
//! ```no_run
//! use std::path::Path;
//! use thermidor_model::VolumeName;
//! use thermidor_volume::control::VolumeControl;
//!
//! # async fn example(epoch: u64, service_epoch: u64) -> Result<(), Box<dyn std::error::Error>> {
//! # let volume = VolumeName::new("mail").unwrap();
//! // The volume's process is running, and has been configured.
//! let control = VolumeControl::new(Path::new("/run/thermidor"), volume);
//! let mountpoint = control.attach(epoch, service_epoch).await?;
//! println!("mounted at {}", mountpoint.display());
//! control.detach(false).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Unsafe code is allowed here only for the calls that steer an image's write-back, and for `malloc_trim`.

#![deny(unsafe_code)]

pub mod activity;
mod attachment;
pub mod control;
pub mod device;
pub mod file_system;
pub mod folder_cover;
mod framing;
pub mod fuse_export;
pub mod health;
pub mod host_path;
pub mod image;
pub mod image_check;
pub mod io_threads;
mod last_copy;
mod log_limit;
pub mod loop_device;
pub mod memory;
mod owner_lock;
pub mod primary;
pub mod process;
pub mod repair;
mod replica_connections;
mod replica_session;
pub mod resize;
mod role;
pub mod scrub;
mod scrub_progress;
pub mod secondary;
pub mod snapshot;
mod status;
mod trim;
pub mod watchdog;
mod watched;

use futures::future::BoxFuture;
use std::sync::Arc;
use thermidor_model::{Command, Outcome};

/// The outcome of a proposal is unknown: it may have been applied, or may still be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the outcome is unknown")]
pub struct Unknown;

/// Proposes a command to Raft and returns its outcome. It has a time limit of its own.
pub type Propose = Arc<dyn Fn(Command) -> BoxFuture<'static, Result<Outcome, Unknown>> + Send + Sync>;
