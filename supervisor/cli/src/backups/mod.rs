//! The commands that the help lists under "Backups".

pub mod backup;
pub mod friends;
pub mod kit;
pub mod place_login;
pub mod place_notes;
pub mod restore;
