//! The types with which the home's records and reports describe a volume's replicas. The protocol between replicas is
//! in the crate `thermidor-replication`.

use serde::{Deserialize, Serialize};

/// The unit of marking, comparing and copying: 1 MiB. It is small enough to copy the marked extents in a second, and
/// large enough that the marks of a 1 TiB volume fit into 128 KiB.
pub const EXTENT_BYTES: u64 = 1 << 20;

/// The size of the largest device whose marks and map fit in front of an image's data: 3.75 TiB.
pub const SIZE_MAX_BYTES: u64 = 3840 << 30;

/// A position in a volume's history: an epoch, and a number in its stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    pub epoch: u64,
    /// The position includes every operation up to this sequence number.
    pub seq: u64,
}

/// How a replica that returns is resynced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
pub enum ResyncMode {
    /// Send the operations that it missed, from the ring of recent writes.
    Ring,
    /// Compare or copy the extents that may have been written meanwhile, on the primary or there.
    Map,
    /// Compare every extent.
    Compare,
}

/// A replica without which a volume was served again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PassedOver {
    /// The position of the image that was served instead.
    pub at: Position,
    pub epoch: u64,
    /// Whether the replica has been reachable since then, and turned out to hold later writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_later: bool,
}
