//! Why an import, or a part of it, has failed.

/// An import fails in the ways of its sessions: one message or folder is refused, a pause is needed, or it can't go on.
pub type ImportError = crate::imap::ImapError;
