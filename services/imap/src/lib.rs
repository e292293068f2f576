//! The IMAP client of the import and of the probes.

#![forbid(unsafe_code)]

pub mod answer;
pub mod fetch;
mod folders;
mod session;

pub use folders::{FolderExtent, ListedFolder, OpenedFolder};
pub use session::{AuthorityError, ImapAnswer, ImapError, ImapSession, MESSAGE_MAX, client_config, quoted};
