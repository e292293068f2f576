//! What a vault and restic have to know about spread repositories, whose packs are stored as shares.

/// The length of a share's header, bytes.
pub const HEADER: usize = 64;
/// The part of the header before its hash.
pub const FIELDS: usize = 32;

/// Packs that are sent at the same time. Each is in memory with its shares.
pub const PACKS_AT_ONCE: usize = 2;
/// Packs that are fetched at the same time. One more, so that the lines are busy while another is handed on.
pub const READS_AT_ONCE: usize = PACKS_AT_ONCE + 1;
