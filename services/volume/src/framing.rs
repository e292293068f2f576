//! The framing of the replication stream: a length, the frame, and its payload.

use bytes::{Buf, Bytes, BytesMut};
use std::io;
use thermidor_replication::{EXTENT_BYTES, Frame};

/// Longest frame without its payload, bytes.
const FRAME_MAX_BYTES: usize = 1 << 20;
const PAYLOAD_MAX_BYTES: u64 = EXTENT_BYTES;
/// Bytes of the length before a frame.
const LENGTH_BYTES: usize = 4;

/// A frame to send.
#[derive(Debug)]
pub struct Outgoing {
    pub frame: Frame,
    /// Its payload. For a `Copy` or an `Extent` it is read from the image just before it is sent.
    pub payload: Bytes,
}

/// Appends a frame without its payload.
pub fn encode(frame: &Frame, to: &mut Vec<u8>) -> io::Result<()> {
    let at = to.len();
    to.extend_from_slice(&[0; LENGTH_BYTES]);
    let mut whole = postcard::to_extend(frame, std::mem::take(to)).map_err(io::Error::other)?;
    let length = (whole.len() - at - LENGTH_BYTES) as u32;
    whole[at..at + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    *to = whole;
    Ok(())
}

/// Fields that were added to the end of a frame are missing if an older program sent it, and are read as empty. An
/// older program in turn ignores fields that it does not know there.
fn read(bytes: &[u8]) -> postcard::Result<Frame> {
    match postcard::from_bytes(bytes) {
        Err(postcard::Error::DeserializeUnexpectedEnd) => postcard::from_bytes(&[bytes, &[0]].concat()),
        other => other,
    }
}

/// Takes a frame and its payload from the received bytes; `None`: the rest has not arrived yet.
pub fn decode(received: &mut BytesMut) -> io::Result<Option<(Frame, Bytes)>> {
    let invalid = |words: &'static str| io::Error::new(io::ErrorKind::InvalidData, words);
    let Some(length) = received.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if length > FRAME_MAX_BYTES {
        return Err(invalid("a frame is too long"));
    }
    let Some(bytes) = received.get(LENGTH_BYTES..LENGTH_BYTES + length) else { return Ok(None) };
    let frame = read(bytes).map_err(|_| invalid("a frame is invalid"))?;
    let payload = frame.payload();
    if payload > PAYLOAD_MAX_BYTES {
        return Err(invalid("a payload is too long"));
    }
    let whole = LENGTH_BYTES + length + payload as usize;
    if received.len() < whole {
        received.reserve(whole - received.len());
        return Ok(None);
    }
    received.advance(LENGTH_BYTES + length);
    Ok(Some((frame, received.split_to(payload as usize).freeze())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::scrub::{ChecksumState, ExtentScan};
    use thermidor_model::{ReplicaId, VolumeName};
    use thermidor_replication::{Extents, ImageHeader, ImageHistory, Op, OpKind, Position};

    fn op(len: u64) -> Frame {
        Frame::Op { seq: 9, op: Op { kind: OpKind::Write, offset: 4096, len } }
    }

    #[test]
    fn frames_are_decoded_regardless_of_how_they_are_split() {
        let mut stream = vec![];
        encode(&op(3), &mut stream).unwrap();
        stream.extend_from_slice(b"abc");
        encode(&Frame::Ping, &mut stream).unwrap();
        for cut in 0..stream.len() {
            let (mut received, mut found) = (BytesMut::new(), vec![]);
            for part in [&stream[..cut], &stream[cut..]] {
                received.extend_from_slice(part);
                while let Some(frame) = decode(&mut received).unwrap() {
                    found.push(frame);
                }
            }
            assert_eq!(found, [(op(3), Bytes::from_static(b"abc")), (Frame::Ping, Bytes::new())]);
            assert!(received.is_empty());
        }
    }

    #[test]
    fn fields_missing_in_frames_of_an_older_version_get_defaults() {
        let image = ImageHeader::new(VolumeName::new("mail").unwrap(), ReplicaId(7), 1 << 20);
        let noted: Extents = [3, 70].into_iter().collect();
        let present =
            |past| Frame::Present { header: image.clone(), marked: vec![1], noted: noted.clone(), past };
        let map = |replicas| Frame::Map { line: 2, noted: noted.clone(), replicas };
        let scan = |is_copy| ExtentScan { hash: Some([1; 32]), checksum: ChecksumState::Whole, is_copy };
        let scrubbed = |is_copy| Frame::Scrubbed { seq: 4, found: scan(is_copy) };
        for (now, old) in [
            (scrubbed(true), scrubbed(false)),
            (present(Some(ImageHistory::default())), present(None)),
            (map(Some(Position::default())), map(None)),
        ] {
            let mut whole = vec![];
            encode(&old, &mut whole).unwrap();
            let length = whole.len() - LENGTH_BYTES - 1;
            let mut older = (length as u32).to_le_bytes().to_vec();
            older.extend_from_slice(&whole[LENGTH_BYTES..LENGTH_BYTES + length]);
            let read = |bytes: &[u8]| decode(&mut BytesMut::from(bytes)).unwrap().unwrap().0;
            assert_eq!(read(&older), old);
            let mut whole = vec![];
            encode(&now, &mut whole).unwrap();
            assert_eq!(read(&whole), now);
        }
    }

    #[test]
    fn garbage_and_oversized_frames_are_refused() {
        let decode = |bytes: &[u8]| decode(&mut BytesMut::from(bytes));
        assert!(decode(&u32::MAX.to_le_bytes()).is_err());
        assert!(decode(&[2, 0, 0, 0, 0xff, 0xff]).is_err());
        let mut long = vec![];
        encode(&op(PAYLOAD_MAX_BYTES + 1), &mut long).unwrap();
        assert!(decode(&long).is_err());
    }
}
