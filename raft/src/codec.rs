//! The format of records on disk and between members: a version byte, then JSON. JSON names its fields, so optional
//! fields can be added without a new version.

use serde::{Serialize, de::DeserializeOwned};
use std::io;

/// The version that this program writes.
pub const VERSION: u8 = 1;

/// Why a record can't be read or written.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("the record is empty")]
    Empty,
    #[error(
        "the record has version {0} and this program reads up to version {VERSION}: install the newer thermidor"
    )]
    Newer(u8),
    #[error("the record is damaged: it has version 0, which does not exist")]
    Damaged,
    #[error("the record is damaged or of another kind")]
    Json(#[from] serde_json::Error),
}

impl From<CodecError> for io::Error {
    fn from(error: CodecError) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    // This is enough for a usual entry or proposal.
    let mut bytes = Vec::with_capacity(1024);
    bytes.push(VERSION);
    serde_json::to_writer(&mut bytes, value)?;
    Ok(bytes)
}

/// Decodes a record. A record of a newer version is refused.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    match bytes.split_first() {
        None => Err(CodecError::Empty),
        Some((0, _)) => Err(CodecError::Damaged),
        Some((&version, _)) if version > VERSION => Err(CodecError::Newer(version)),
        Some((_, json)) => Ok(serde_json::from_slice(json)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_version_is_refused_and_a_damaged_one_too() {
        let mut bytes = encode("salon").unwrap();
        assert_eq!(decode::<String>(&bytes).unwrap(), "salon");

        bytes[0] = VERSION + 1;
        assert!(matches!(decode::<String>(&bytes), Err(CodecError::Newer(2))));
        bytes[0] = 0;
        assert!(matches!(decode::<String>(&bytes), Err(CodecError::Damaged)));
        assert!(matches!(decode::<String>(&[]), Err(CodecError::Empty)));
        assert!(matches!(decode::<String>(&[VERSION, b'{']), Err(CodecError::Json(_))));
    }

    #[test]
    fn floating_point_numbers_survive_encoding_exactly() {
        let mut seed = 1_u64;
        for _ in 0..20_000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let number = f64::from_bits(seed);
            if number.is_finite() {
                let decoded: f64 = decode(&encode(&number).unwrap()).unwrap();
                assert_eq!(decoded.to_bits(), number.to_bits());
            }
        }
    }
}
