//! Copies old mail into an account, from an IMAP server or from files, by IMAP APPEND to the home's own server.

mod error;
mod fetch;
pub mod files;
mod folder_name;
mod from_imap;
mod ledger;
mod message;
mod own_mailbox;

pub use error::ImportError;
pub use from_imap::ImapCopy;
pub use own_mailbox::{MailboxAccess, OwnMailbox};
