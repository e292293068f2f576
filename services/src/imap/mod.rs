//! The IMAP client of the import and of the probes.

pub mod answer;
mod authority;
mod folders;
mod session;

pub use authority::{AuthorityError, client_config};
pub use folders::{FolderExtent, ListedFolder, OpenedFolder};
pub use session::{ImapAnswer, ImapError, ImapSession, MESSAGE_MAX, TAKES_NO_PASSWORD, quoted};
