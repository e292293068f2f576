//! Places: disks, servers and buckets that only store files. For each task a local server shows a place as a vault, so
//! jobs, restic and restores work as they do at a friend.

mod bucket;
mod claims;
mod deletion;
mod error;
mod files;
mod folder;
mod folder_access;
mod heads;
mod http;
mod new_folder;
mod rest;
mod rounds;
mod server;
mod sftp;
mod store;

pub use claims::{OwnPlace, Writer, vault_copy_link};
pub use error::PlaceError;
pub use files::TOP;
pub use folder::{FolderCarrier, FolderStore};
pub use folder_access::{FolderRequest, FolderResponse};
pub use http::untrusted_certificate;
pub use new_folder::prepare_folder;
pub use server::PlaceServer;
pub use store::Store;
