//! Copies old mail into an account, from an IMAP server or from files, by IMAP APPEND to the home's own server.

#![forbid(unsafe_code)]

pub mod files;
mod folder_name;
mod from_imap;
mod ledger;
mod message;
mod own_mailbox;

pub use from_imap::ImapCopy;
pub use own_mailbox::{MailboxAccess, OwnMailbox};

/// An import fails in the ways of its sessions: one message or folder is refused, a pause is needed, or it can't go on.
pub type ImportError = thermidor_imap::ImapError;
