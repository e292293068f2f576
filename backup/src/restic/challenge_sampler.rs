//! The body of a request or a response that passes between restic and a vault. A retention challenge is drawn for a
//! complete pack without keeping the pack. For uploads this happens while the home has the data itself, so the vault
//! can't know which packs it will be asked about.

use crate::vault::challenge_store::ChallengeStore;
use crate::vault::{BlobKind, BlobName, Challenge, ChallengeBuilder};
use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::HeaderMap;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{CONTENT_LENGTH, CONTENT_RANGE};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The store that collects the challenges. Clones share it.
pub(super) type SharedChallenges = Arc<Mutex<ChallengeStore>>;

/// The challenge for an upload, until the vault has accepted the pack.
pub(super) type PendingChallenge = Arc<Mutex<Option<Challenge>>>;

/// What to do with a drawn challenge.
enum ChallengeAction {
    /// The vault has the pack, so the challenge is added to the store.
    Keep(SharedChallenges),
    /// The vault has not accepted the pack yet.
    Wait(PendingChallenge),
}

pub(super) struct SampledBody {
    body: Either<Incoming, Full<Bytes>>,
    drawing: Option<(ChallengeBuilder, ChallengeAction)>,
}

impl SampledBody {
    /// A body that is only passed on.
    pub fn pass_through(body: Incoming) -> Self {
        Self { body: Either::Left(body), drawing: None }
    }

    /// A body of the proxy's own.
    pub fn whole(content: Bytes) -> Self {
        Self { body: Either::Right(Full::new(content)), drawing: None }
    }

    /// The body of a pack's upload. The challenge is in `pending` once the body has passed.
    pub fn upload(body: Incoming, headers: &HeaderMap, name: BlobName, pending: &PendingChallenge) -> Self {
        let size = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        Self::drawing(body, size, name, ChallengeAction::Wait(pending.clone()))
    }

    /// The body of a response with a pack. No challenge is drawn if it contains only a part.
    pub fn download(body: Incoming, headers: &HeaderMap, name: BlobName, drawn: &SharedChallenges) -> Self {
        let text = |header| headers.get(header).and_then(|value| value.to_str().ok());
        let size = match text(CONTENT_RANGE) {
            Some(range) => full_size(range),
            None => text(CONTENT_LENGTH).and_then(|size| size.parse().ok()),
        };
        Self::drawing(body, size, name, ChallengeAction::Keep(drawn.clone()))
    }

    fn drawing(body: Incoming, size: Option<u64>, name: BlobName, action: ChallengeAction) -> Self {
        let drawing = size.filter(|size| *size > 0).map(|size| {
            let mut builder = ChallengeBuilder::begin(BlobKind::Data, name, size, &mut rand::rng());
            if matches!(action, ChallengeAction::Wait(_)) {
                builder = builder.for_upload();
            }
            (builder, action)
        });
        Self { body: Either::Left(body), drawing }
    }
}

/// Returns the file's size if a `Content-Range` covers all of it, as `bytes 0-99/100` does.
fn full_size(range: &str) -> Option<u64> {
    let (last, size) = range.strip_prefix("bytes 0-")?.split_once('/')?;
    let last: u64 = last.parse().ok()?;
    let size: u64 = size.parse().ok()?;
    (last.checked_add(1)? == size).then_some(size)
}

impl Body for SampledBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let chunk = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        let is_whole = match (chunk, &mut self.drawing) {
            (Some(chunk), Some((builder, _))) => builder.update(chunk),
            _ => false,
        };

        if is_whole && let Some((drawing, action)) = self.drawing.take() {
            let challenge = drawing.end();
            match (action, challenge) {
                (ChallengeAction::Keep(drawn), Some(challenge)) => {
                    drawn.lock().add(challenge, &mut rand::rng())
                }
                (ChallengeAction::Wait(pending), challenge) => {
                    *pending.lock() = challenge;
                }
                // The pack does not match its name, which restic notices itself.
                (ChallengeAction::Keep(_), None) => {}
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_range_over_the_whole_file_gives_its_size() {
        assert_eq!(full_size("bytes 0-99/100"), Some(100));
        for part in [
            "bytes 0-98/100",
            "bytes 1-99/100",
            "bytes 0-99/*",
            "bytes */100",
            "",
            "bytes 0-18446744073709551615/0",
        ] {
            assert_eq!(full_size(part), None, "{part}");
        }
    }
}
