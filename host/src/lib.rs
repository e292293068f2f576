//! What several crates need of the operating system: files that survive a power loss ([`durable_file`]), clocks
//! ([`clock`], [`ticks`], [`time_zone`]), control groups ([`cgroup`]), mounts ([`mountinfo`]), routes, sockets and
//! privileges. [`paths::Paths`] names the folders of a radiator.
//!
//! ```no_run
//! use std::path::Path;
//! use thermidor_host::durable_file::write_atomic;
//! use thermidor_host::paths::Paths;
//!
//! # fn main() -> std::io::Result<()> {
//! let paths = Paths::of(Path::new("/var/lib/thermidor"));
//! paths.create()?;
//! write_atomic(&paths.data.join("example.json"), b"{}")?;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod advised;
pub mod cgroup;
pub mod clock;
pub mod confinement;
pub mod container_netns;
pub mod cpu_cgroup;
pub mod descriptors;
pub mod disk_space;
pub mod durable_file;
pub mod error_chain;
pub mod folder_watch;
pub mod ip_routes;
pub mod limited_file;
pub mod memory_cgroup;
pub mod mountinfo;
pub mod owned_descriptor;
pub mod paths;
pub mod port_queues;
pub mod priority;
pub mod slowness;
pub mod tcp_sockets;
pub mod threads;
pub mod ticks;
pub mod time_zone;
