//! The IMAP client that the mail import and the probes use.
//!
//! [`ImapSession`] sends commands, [`response`] parses the server's responses, and [`fetch`] reads a folder's messages
//! in groups.
//!
//! ```no_run
//! use thermidor_imap::{ImapError, ImapSession, client_config};
//!
//! # async fn example(authority_pem: &str) -> Result<(), ImapError> {
//! let host = "mail.example.org";
//! let mut session = ImapSession::connect(host, 993, host, client_config(authority_pem)?).await?;
//! session.log_in("marie", "secret").await?;
//! for folder in session.folders().await? {
//!     println!("{}", folder.name);
//! }
//! session.log_out().await;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod fetch;
mod folders;
pub mod response;
mod session;

pub use folders::{FolderExtent, ListedFolder, OpenedFolder};
pub use session::{
    AuthorityError, CommandOutput, ImapError, ImapSession, MESSAGE_MAX, client_config, quoted,
};
