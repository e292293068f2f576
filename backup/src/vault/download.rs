//! What a vault sends: blobs, ranges of blobs, and lists. Everything goes in chunks, so that memory is bounded. A list
//! that can't be completed breaks the connection, since the client would take it for a short one.

use super::blob::{BlobKind, Item};
use super::error::Refusal;
use super::friend_space::FriendSpace;
use super::request_path::{Folder, View};
use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::{HeaderMap, Response, StatusCode, header};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use thermidor_transport::pacer::sleep_unless_zero;
use tokio::sync::mpsc;

/// How many bytes of a blob are read and sent at once. Each chunk goes to another thread and back, so small chunks
/// would be slow.
const CHUNK_SIZE: usize = 256 << 10;
/// How many bytes of a list are sent at once.
const LIST_CHUNK_SIZE: usize = 64 << 10;

/// Format of lists with sizes.
pub(crate) const V2: &str = "application/vnd.x.restic.rest.v2";
/// Format of lists of names alone.
const V1: &str = "application/vnd.x.restic.rest.v1";

pub(super) type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, io::Error>;
pub(super) type ServerResponse = Response<Body>;

/// The requested bytes of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ByteRange {
    All,
    /// From the first offset up to, not including, the second.
    Part(u64, u64),
}

/// Parses `Range`. Anything but one range of bytes is ignored, as HTTP demands.
pub(crate) fn requested_range(headers: &HeaderMap, size: u64) -> Result<ByteRange, Refusal> {
    let given = headers.get(header::RANGE).and_then(|v| v.to_str().ok());
    let Some((from, to)) = given.and_then(|v| v.strip_prefix("bytes=")).and_then(|v| v.split_once('-'))
    else {
        return Ok(ByteRange::All);
    };

    let number = |text: &str| text.trim().parse::<u64>().ok();
    match (number(from), number(to)) {
        (Some(from), _) if from >= size && (to.is_empty() || number(to).is_some()) => {
            Err(Refusal::Range(size))
        }
        (Some(from), Some(to)) if to >= from => Ok(ByteRange::Part(from, to.saturating_add(1).min(size))),
        (Some(from), None) if to.is_empty() => Ok(ByteRange::Part(from, size)),
        (None, Some(0)) if from.is_empty() => Err(Refusal::Range(size)),
        // `Content-Range` can't describe the end of an empty file.
        (None, Some(last)) if from.is_empty() && size > 0 => {
            Ok(ByteRange::Part(size.saturating_sub(last), size))
        }
        _ => Ok(ByteRange::All),
    }
}

/// Sends a file, or only its length.
pub(super) async fn item(
    space: Arc<FriendSpace>,
    item: Item,
    view: View,
    headers: &HeaderMap,
    head_only: bool,
) -> Result<ServerResponse, Refusal> {
    let reader = space.clone();
    let work = tokio::task::spawn_blocking(move || {
        let (file, info) = reader.disk.open_item(&item)?;
        if reader.shows(&item, info, view) { Ok((file, info)) } else { Err(Refusal::NotFound) }
    });
    let (file, info) = work.await.map_err(io::Error::other)??;

    let response = Response::builder()
        .header(header::CONTENT_TYPE, "application/octet-stream")
        .header(header::ACCEPT_RANGES, "bytes");
    if head_only {
        let response = response.header(header::CONTENT_LENGTH, info.size);
        return response.body(Body::default()).map_err(|e| Refusal::Io(io::Error::other(e)));
    }

    let (response, from, to) = match requested_range(headers, info.size)? {
        ByteRange::All => (response, 0, info.size),
        ByteRange::Part(from, to) => {
            let range = format!("bytes {from}-{}/{}", to - 1, info.size);
            (response.status(StatusCode::PARTIAL_CONTENT).header(header::CONTENT_RANGE, range), from, to)
        }
    };

    let file = Arc::new(file);
    let chunks = stream::try_unfold(from, move |at| {
        let file = file.clone();
        let space = space.clone();
        async move {
            if at >= to {
                return Ok(None);
            }

            let length = CHUNK_SIZE.min(usize::try_from(to - at).unwrap_or(CHUNK_SIZE));
            let read = tokio::task::spawn_blocking(move || read_chunk(&file, at, length));
            let chunk = read.await.map_err(io::Error::other)??;
            sleep_unless_zero(space.download_delay(length)).await;
            Ok::<_, io::Error>(Some((Frame::data(chunk), at + length as u64)))
        }
    });

    let response = response.header(header::CONTENT_LENGTH, to - from);
    response.body(StreamBody::new(chunks).boxed_unsync()).map_err(|e| Refusal::Io(io::Error::other(e)))
}

fn read_chunk(file: &std::fs::File, offset: u64, length: usize) -> io::Result<Bytes> {
    let mut chunk = vec![0; length];
    file.read_exact_at(&mut chunk, offset)?;
    Ok(Bytes::from(chunk))
}

/// Sends the list of a kind in the requested format.
pub(super) async fn list(
    space: Arc<FriendSpace>,
    folder: Folder,
    kind: BlobKind,
    view: View,
    headers: &HeaderMap,
) -> Result<ServerResponse, Refusal> {
    let with_sizes = headers.get(header::ACCEPT).is_some_and(|accept| accept == V2);
    let (sender, mut chunks) = mpsc::channel::<io::Result<Bytes>>(2);
    tokio::task::spawn_blocking(move || {
        if let Err(error) = write_list(&space, &folder, kind, view, with_sizes, &sender) {
            tracing::warn!(friend = %space.friend, %error, "a list was interrupted");
            // If the client has gone, nobody needs the error.
            let _ = sender.blocking_send(Err(error));
        }
    });

    // An error before the first chunk can still become an HTTP status.
    let first =
        chunks.recv().await.ok_or_else(|| Refusal::Io(io::Error::other("the list ended early")))??;

    let frames = stream::unfold(Some((first, chunks)), |state| async {
        let (chunk, mut chunks) = state?;
        if chunk.is_empty() {
            // An empty chunk marks the end.
            return None;
        }
        match chunks.recv().await {
            Some(Ok(next)) => Some((Ok(Frame::data(chunk)), Some((next, chunks)))),
            Some(Err(e)) => Some((Err(e), None)),
            None => Some((Err(io::Error::other("the list ended early")), None)),
        }
    });

    Response::builder()
        .header(header::CONTENT_TYPE, if with_sizes { V2 } else { V1 })
        .body(StreamBody::new(frames).boxed_unsync())
        .map_err(|e| Refusal::Io(io::Error::other(e)))
}

/// Writes a list in chunks. An empty chunk marks its end.
fn write_list(
    space: &FriendSpace,
    folder: &Folder,
    kind: BlobKind,
    view: View,
    with_sizes: bool,
    sender: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let send = |chunk: Vec<u8>| {
        let gone = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the client closed the connection");
        sender.blocking_send(Ok(chunk.into())).map_err(gone)
    };

    let mut chunk = vec![b'['];
    let mut is_first = true;
    space.disk.list(folder, kind, &mut |name, info| {
        let item = Item { folder: folder.clone(), blob: Some((kind, name)) };
        if !space.shows(&item, info, view) {
            return Ok(());
        }

        let comma = if is_first { "" } else { "," };
        is_first = false;
        let entry = if with_sizes {
            format!("{comma}{{\"name\":\"{name}\",\"size\":{}}}", info.size)
        } else {
            format!("{comma}\"{name}\"")
        };
        chunk.extend_from_slice(entry.as_bytes());
        if chunk.len() >= LIST_CHUNK_SIZE { send(std::mem::take(&mut chunk)) } else { Ok(()) }
    })?;

    chunk.push(b']');
    send(chunk)?;
    send(Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn get_handler_ranges() {
        let parse = |range: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::RANGE, range.parse().unwrap());
            requested_range(&headers, 100).map_err(|e| e.status().as_u16())
        };

        assert_eq!(parse("bytes=0-"), Ok(ByteRange::Part(0, 100)));
        assert_eq!(parse("bytes=10-19"), Ok(ByteRange::Part(10, 20)));
        assert_eq!(parse("bytes=10-1000"), Ok(ByteRange::Part(10, 100)));
        assert_eq!(parse("bytes=99-99"), Ok(ByteRange::Part(99, 100)));
        assert_eq!(parse("bytes=-10"), Ok(ByteRange::Part(90, 100)));
        assert_eq!(parse("bytes=-1000"), Ok(ByteRange::Part(0, 100)));

        for outside in ["bytes=100-", "bytes=100-200", "bytes=-0"] {
            assert_eq!(parse(outside), Err(416), "{outside}");
        }
        for none in ["bytes=20-10", "bytes=a-b", "bytes=1-2,4-5", "lines=1-2", "bytes=", "bytes=-"] {
            assert_eq!(parse(none), Ok(ByteRange::All), "{none}");
        }

        assert_eq!(requested_range(&HeaderMap::new(), 0).unwrap(), ByteRange::All);
        let last_byte = HeaderMap::from_iter([(header::RANGE, header::HeaderValue::from_static("bytes=-1"))]);
        assert_eq!(requested_range(&last_byte, 0).unwrap(), ByteRange::All);
    }
}
