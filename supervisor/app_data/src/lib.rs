//! Moves files between an app's folder and its volume. Both ends of a copy are here and work on plain folders; the
//! command line and the daemon connect them.
//!
//! - [`arrivals`] decides how each content gets into the volume.
//! - [`archive`] packs the small files that travel with `apply`, and [`delivery`] puts them into the volume.
//! - [`copy`] makes the first copy of an app's data, from [`sender`] over [`protocol`] to [`staging`].
//! - [`live`] copies files into and out of a volume that is in use.
//!
//! ```no_run
//! use thermidor_app_data::copy::DataCopy;
//! use thermidor_app_data::source::DataSource;
//!
//! # fn example(radiator: &mut dyn thermidor_app_data::sender::Destination) -> anyhow::Result<()> {
//! let at = "folder/data".to_owned();
//! let source = DataSource { at: at.clone(), origin: "wiki/data".into(), left_out: Default::default() };
//! let mut copy = DataCopy::of(vec![source], [at].into())?;
//! copy.at_rest(radiator)?;
//! # Ok(())
//! # }
//! ```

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
