//! What a vault and restic have to know about spread repositories, whose packs are stored as shares.

/// The length of a share's header, in bytes.
pub const HEADER_BYTES: usize = 64;
/// The length of the header's fields, which come before its hash, in bytes.
pub const FIELDS_BYTES: usize = 32;

/// How many packs are sent at the same time. Each is in memory with its shares.
pub const PACKS_AT_ONCE: usize = 2;
/// How many packs are fetched at the same time. The extra one keeps the connections busy while a pack is handed on.
pub const READS_AT_ONCE: usize = PACKS_AT_ONCE + 1;
