//! Reads app stores in Runtipi's format, and turns an entry into an ordinary Compose project. An entry is untrusted input.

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
