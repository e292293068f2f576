//! The files of a volume, as both backups and restores have to see them: which of them form a database, which are
//! excluded, and which belong to Thermidor. A service may have put links anywhere, so nothing here follows one.

pub mod databases;
pub(crate) mod exclusions;
mod live_databases;
pub(crate) mod open_folder;
pub(crate) mod volume_root;

pub use live_databases::{DatabaseFolders, database_folders};
pub use open_folder::{HeldEntry, OpenFolder};
pub use volume_root::{BEFORE, EARLIER, STAGING, is_not_service_data, remove};
