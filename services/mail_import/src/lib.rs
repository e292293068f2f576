//! Copies old mail into an account, from an IMAP server or from files, by IMAP APPEND to the home's own server.
//!
//! [`OwnMailbox`] stores each message once. [`ImapCopy`] feeds it from an old server, and [`files`] from mbox, Maildir
//! and .eml files.
//!
//! ```no_run
//! use std::path::Path;
//! use thermidor_mail_import::files::{copy_files, survey};
//! use thermidor_mail_import::{MailboxAccess, OwnMailbox};
//!
//! # async fn example(access: MailboxAccess) -> Result<(), Box<dyn std::error::Error>> {
//! let files = survey(Path::new("old-mail"))?;
//! let mut mailbox = OwnMailbox::open(&access).await?;
//! let mut counts = Default::default();
//! copy_files(&files, &mut mailbox, &mut counts, |_report| {}).await?;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod files;
mod folder_name;
mod from_imap;
mod ledger;
mod message;
mod own_mailbox;

pub use from_imap::ImapCopy;
pub use own_mailbox::{MailboxAccess, OwnMailbox};

/// An import fails in the ways of its sessions: a message or folder is refused, it has to wait, or it can't go on.
pub type ImportError = thermidor_imap::ImapError;
