//! The frames on a connection. Each has a length, a version byte, a kind, a number that pairs request and answer, and a
//! body. Invalid input closes the connection.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thermidor_model::Problem;
use tokio_util::codec::LengthDelimitedCodec;

/// Version of the frames.
pub(crate) const VERSION: u8 = 1;

/// The longest frame between members, in bytes. A log entry may contain packed build contexts.
pub(crate) const FRAME_MAX: usize = 64 << 20;
/// The longest frame from a caller without a certificate, in bytes. It is enough for a join request.
pub(crate) const STRANGER_FRAME_MAX: usize = 64 << 10;

// The second byte of a frame is its kind.
const KIND_REQUEST: u8 = 0;
const KIND_RESPONSE: u8 = 1;
const KIND_FAILURE: u8 = 2;
const KIND_NOT_LEADER: u8 = 3;
const KIND_PING: u8 = 4;
const KIND_PONG: u8 = 5;
const KIND_EXPELLED: u8 = 6;
const KIND_REFUSAL: u8 = 7;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Frame {
    Request {
        id: u64,
        deadline_ms: u32,
        verb: String,
        body: Bytes,
    },
    Response {
        id: u64,
        body: Bytes,
    },
    /// The request failed with this text. It has not reached a handler, or is one that every release understands.
    Failure {
        id: u64,
        text: String,
    },
    /// The request's handler has refused it. The [`Problem`] is sent as JSON.
    Refusal {
        id: u64,
        problem: Box<Problem>,
    },
    /// The request was not handled, because this member is not the leader. This carries the leader, if it is known.
    NotLeader {
        id: u64,
        leader: Option<u64>,
    },
    /// The request was not handled, because the caller has left this home.
    Expelled {
        id: u64,
    },
    Ping,
    Pong,
}

/// Why a frame is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    #[error("a frame is incomplete")]
    Short,
    #[error("a frame has version {0} instead of {VERSION}")]
    Version(u8),
    #[error("a frame has the unknown kind {0}")]
    Kind(u8),
    #[error("a frame's text is not UTF-8")]
    Text,
    #[error("a frame's refusal can't be read")]
    Refusal,
}

pub(crate) fn framing(frame_max: usize) -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(frame_max).new_codec()
}

impl Frame {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64 + self.body_len());
        out.put_u8(VERSION);

        match self {
            Self::Request { id, deadline_ms, verb, body } => {
                out.put_u8(KIND_REQUEST);
                out.put_u64(*id);
                out.put_u32(*deadline_ms);
                out.put_u16(u16::try_from(verb.len()).unwrap_or(u16::MAX));
                out.put_slice(&verb.as_bytes()[..verb.len().min(usize::from(u16::MAX))]);
                out.put_slice(body);
            }
            Self::Response { id, body } => {
                out.put_u8(KIND_RESPONSE);
                out.put_u64(*id);
                out.put_slice(body);
            }
            Self::Failure { id, text } => {
                out.put_u8(KIND_FAILURE);
                out.put_u64(*id);
                out.put_slice(text.as_bytes());
            }
            Self::Refusal { id, problem } => {
                out.put_u8(KIND_REFUSAL);
                out.put_u64(*id);
                out.put_slice(&serde_json::to_vec(problem).expect("a problem has only strings and numbers"));
            }
            Self::NotLeader { id, leader } => {
                out.put_u8(KIND_NOT_LEADER);
                out.put_u64(*id);
                out.put_u64(leader.unwrap_or(0));
            }
            Self::Expelled { id } => {
                out.put_u8(KIND_EXPELLED);
                out.put_u64(*id);
            }
            Self::Ping => out.put_u8(KIND_PING),
            Self::Pong => out.put_u8(KIND_PONG),
        }
        out.freeze()
    }

    fn body_len(&self) -> usize {
        match self {
            Self::Request { verb, body, .. } => verb.len() + body.len(),
            Self::Response { body, .. } => body.len(),
            Self::Failure { text, .. } => text.len(),
            Self::Refusal { .. }
            | Self::NotLeader { .. }
            | Self::Expelled { .. }
            | Self::Ping
            | Self::Pong => 0,
        }
    }

    /// Decodes a frame; never panics, even for random bytes.
    pub(crate) fn decode(mut bytes: Bytes) -> Result<Self, WireError> {
        let version = bytes.try_get_u8().map_err(|_| WireError::Short)?;
        if version != VERSION {
            return Err(WireError::Version(version));
        }

        let kind = bytes.try_get_u8().map_err(|_| WireError::Short)?;
        match kind {
            KIND_PING => return Ok(Self::Ping),
            KIND_PONG => return Ok(Self::Pong),
            _ => {}
        }

        let id = bytes.try_get_u64().map_err(|_| WireError::Short)?;
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_err(|_| WireError::Text);
        match kind {
            KIND_REQUEST => {
                let deadline_ms = bytes.try_get_u32().map_err(|_| WireError::Short)?;
                let length = usize::from(bytes.try_get_u16().map_err(|_| WireError::Short)?);
                if bytes.len() < length {
                    return Err(WireError::Short);
                }
                let verb = text(&bytes.split_to(length))?;
                Ok(Self::Request { id, deadline_ms, verb, body: bytes })
            }
            KIND_RESPONSE => Ok(Self::Response { id, body: bytes }),
            KIND_FAILURE => Ok(Self::Failure { id, text: text(&bytes)? }),
            KIND_NOT_LEADER => {
                let leader = bytes.try_get_u64().map_err(|_| WireError::Short)?;
                Ok(Self::NotLeader { id, leader: (leader != 0).then_some(leader) })
            }
            KIND_EXPELLED => Ok(Self::Expelled { id }),
            KIND_REFUSAL => Ok(Self::Refusal {
                id,
                problem: serde_json::from_slice(&bytes).map_err(|_| WireError::Refusal)?,
            }),
            other => Err(WireError::Kind(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_survive_encoding() {
        let body = Bytes::from_static(b"\x00\xffbody");
        let frames = [
            Frame::Request { id: 7, deadline_ms: 900, verb: "raft/vote".into(), body: body.clone() },
            Frame::Response { id: u64::MAX, body },
            Frame::Failure { id: 1, text: "salon n'est pas là".into() },
            Frame::Refusal {
                id: 1,
                problem: Box::new(
                    Problem::new(thermidor_model::ProblemCode::Stale, "it is over").with_hint("wait"),
                ),
            },
            Frame::NotLeader { id: 2, leader: Some(3) },
            Frame::NotLeader { id: 2, leader: None },
            Frame::Expelled { id: 4 },
            Frame::Ping,
            Frame::Pong,
        ];
        for frame in frames {
            assert_eq!(Frame::decode(frame.encode()), Ok(frame));
        }
    }

    #[test]
    fn truncated_and_random_frames_never_cause_a_panic() {
        let whole =
            Frame::Request { id: 7, deadline_ms: 900, verb: "raft/vote".into(), body: Bytes::new() }.encode();
        for length in 0..whole.len() {
            assert!(Frame::decode(whole.slice(..length)).is_err(), "{length}");
        }

        assert_eq!(Frame::decode(Bytes::from_static(&[9, 0])), Err(WireError::Version(9)));
        assert_eq!(
            Frame::decode(Bytes::from_static(&[1, 9, 0, 0, 0, 0, 0, 0, 0, 0])),
            Err(WireError::Kind(9))
        );

        let mut seed = 1_u32;
        for length in 0..2000 {
            let noise: Vec<u8> = (0..length % 40)
                .map(|_| {
                    seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                    (seed >> 24) as u8 & if length % 2 == 0 { 7 } else { 255 }
                })
                .collect();
            drop(Frame::decode(Bytes::from(noise)));
        }
    }
}
