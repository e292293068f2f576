//! Reads the position of an image from its file, whether a volume process has it open or not.

use super::header::{Header, SLOT_BYTES};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use thermidor_replication::{ImageHistory, Position};

/// The last flush that the replica in a volume's folder may have acknowledged.
pub fn read_position(volume_dir: &Path) -> io::Result<Position> {
    let mut slots = [[0; SLOT_BYTES]; 2];
    File::open(volume_dir.join("image"))?.read_exact(slots.as_flattened_mut())?;
    let header = Header::choose([&slots[0], &slots[1]]).map_err(io::Error::other)?.image;

    if header.past.asked_seq == ImageHistory::UNKNOWN.asked_seq {
        return Ok(Position { epoch: header.epoch, seq: header.durable_seq });
    }
    Ok(header.latest_position())
}
