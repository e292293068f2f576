//! The framing of the replication stream: a length, the frame, and its payload.

use bytes::{Buf, Bytes, BytesMut};
use std::io;
use thermidor_replication::{EXTENT_BYTES, Frame};

/// The longest frame without its payload.
const FRAME_MAX_BYTES: usize = 1 << 20;
const PAYLOAD_MAX_BYTES: u64 = EXTENT_BYTES;
/// The size of the length field before a frame.
const LENGTH_BYTES: usize = 4;

/// A frame to send.
#[derive(Debug)]
pub struct Outgoing {
    pub frame: Frame,
    /// The frame's payload. For a `Copy` or an `Extent` it is read from the image just before it is sent.
    pub payload: Bytes,
}

/// Appends a frame without its payload.
pub fn encode(frame: &Frame, to: &mut Vec<u8>) -> io::Result<()> {
    let at = to.len();
    to.extend_from_slice(&[0; LENGTH_BYTES]);
    postcard::to_extend(frame, to).map_err(io::Error::other)?;
    let length = (to.len() - at - LENGTH_BYTES) as u32;
    to[at..at + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Takes a frame and its payload from the received bytes. Returns `None` if they have not arrived completely.
pub fn decode(received: &mut BytesMut) -> io::Result<Option<(Frame, Bytes)>> {
    let invalid = |message: &'static str| io::Error::new(io::ErrorKind::InvalidData, message);

    let Some(length) = received.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if length > FRAME_MAX_BYTES {
        return Err(invalid("a frame is too long"));
    }

    let Some(bytes) = received.get(LENGTH_BYTES..LENGTH_BYTES + length) else { return Ok(None) };
    let frame: Frame = postcard::from_bytes(bytes).map_err(|_| invalid("a frame is invalid"))?;
    let payload = frame.payload();
    if payload > PAYLOAD_MAX_BYTES {
        return Err(invalid("a payload is too long"));
    }

    let total_length = LENGTH_BYTES + length + payload as usize;
    if received.len() < total_length {
        received.reserve(total_length - received.len());
        return Ok(None);
    }

    received.advance(LENGTH_BYTES + length);
    Ok(Some((frame, received.split_to(payload as usize).freeze())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_replication::{Op, OpKind};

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
            let mut received = BytesMut::new();
            let mut frames = vec![];
            for part in [&stream[..cut], &stream[cut..]] {
                received.extend_from_slice(part);
                while let Some(frame) = decode(&mut received).unwrap() {
                    frames.push(frame);
                }
            }
            assert_eq!(frames, [(op(3), Bytes::from_static(b"abc")), (Frame::Ping, Bytes::new())]);
            assert!(received.is_empty());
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
