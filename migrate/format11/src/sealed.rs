//! A secret as the home keeps it.

use serde::{Deserialize, Serialize};

/// Bytes encrypted under the home key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    pub nonce: [u8; 12],
    /// The value, encrypted with ChaCha20-Poly1305, with the secret's name as associated data.
    #[serde(with = "crate::base64_bytes")]
    pub bytes: Vec<u8>,
    /// The number of the home key that seals it.
    #[serde(default)]
    pub key: u64,
}
