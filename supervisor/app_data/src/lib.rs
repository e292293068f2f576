//! Between an app's folder and its volume: the archive of files that travels with `apply`, the first copy of its data,
//! and later copies in both directions. Both ends are here, on plain folders; the command line and the daemon connect them.

#![forbid(unsafe_code)]

pub mod archive;
pub mod arrivals;
pub mod attributes;
pub mod context_files;
pub mod copy;
pub mod delivery;
pub mod entry_version;
pub mod live;
pub mod live_orders;
pub mod media;
pub mod origins;
pub mod placing;
pub mod project_images;
pub mod protocol;
pub mod sender;
pub mod some_paths;
pub mod source;
pub mod staging;
pub mod takeover;
pub mod volume_files;

#[cfg(test)]
mod tests;
