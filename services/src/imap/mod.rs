//! The IMAP client of the import and of the probes.

pub mod answer;
mod folders;
mod session;

pub use folders::{FolderExtent, ListedFolder, OpenedFolder};
pub use session::{AuthorityError, ImapAnswer, ImapError, ImapSession, MESSAGE_MAX, client_config, quoted};
