//! Reads app stores in Runtipi's format, and turns an entry into an ordinary Compose project. An entry is untrusted.
//!
//! A [`Store`] lists its apps and reads a [`StoreEntry`]. [`NewProject`] converts the entry in memory, according to a
//! person's [`AppChoices`], and [`NewFolder`] writes the result.
//!
//! ```no_run
//! use std::path::Path;
//! use thermidor_app_store::{DEFAULT_STORE, NewFolder, NewProject, Store};
//!
//! # fn example(choices: &thermidor_app_store::AppChoices) -> Result<(), thermidor_app_store::StoreError> {
//! let store = Store::open(DEFAULT_STORE, Path::new("."), Path::new("cache"))?;
//! if let Some(entry) = store.entry("notes")? {
//!     let project = NewProject::of(&entry, choices)?;
//!     if project.demands.is_empty() {
//!         NewFolder::create(Path::new("notes"), &project)?.keep();
//!     }
//! }
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

mod compose;
mod download;
mod entry;
mod error;
mod folder;
mod form;
mod host_access;
mod json_format;
mod project;
mod store;
#[cfg(test)]
mod tests;
mod variables;
mod yaml_text;

pub use entry::StoreEntry;
pub use error::StoreError;
pub use folder::NewFolder;
pub use form::FormField;
pub use host_access::MediaChoice;
pub use project::{AppChoices, NewProject, secret_name};
pub use store::{DEFAULT_STORE, Store};
pub use yaml_text::{append, quoted};
