//! What Compose apps need beyond a service with one container.

pub mod app_files;
pub mod app_holds;
pub mod container_names;
pub mod export;
pub mod host_folders;
pub(crate) mod host_mounts;
pub(crate) mod part_gates;
pub(crate) mod part_health;
mod skipped_waits;
