//! The HTTP requests to rclone and to rest-server.

use super::error::{PlaceError, within};
use super::files::Pieces;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use parking_lot::Mutex;
use reqwest::{Body, Client, RequestBuilder, Response, header};
use serde::de::DeserializeOwned;
use std::error::Error;
use std::ops::Range;
use std::time::Duration;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a download may stand still.
pub(super) const SILENCE: Duration = Duration::from_secs(120);
/// The most bytes that are held in memory: a list of half a million files.
const WHOLE_MAX: usize = 160 << 20;

pub(super) fn client(url: &str) -> Result<Client, PlaceError> {
    let _installed_before = rustls::crypto::ring::default_provider().install_default();
    let builder = Client::builder().tls_backend_rustls().http1_only().no_proxy().no_gzip().no_deflate();
    let builder = if url.starts_with("https:") { builder } else { builder.tls_certs_only([]) };
    builder
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .build()
        .map_err(unreachable)
}

pub(super) fn unreachable(error: reqwest::Error) -> PlaceError {
    let cause = std::iter::successors(Some(&error as &dyn Error), |&it| it.source()).last().unwrap_or(&error);
    if cause.to_string().contains("InvalidContentType") {
        return PlaceError::failed("the server does not speak TLS, so its address needs `http://`");
    }
    PlaceError::Failed(format!("it can't be reached ({cause})"))
}

pub(super) fn with_range(request: RequestBuilder, range: &Range<u64>) -> RequestBuilder {
    request.header(header::RANGE, format!("bytes={}-{}", range.start, range.end - 1))
}

pub(super) fn body(pieces: Pieces) -> Body {
    // The lock only makes it `Sync`.
    let pieces = Mutex::new(pieces);
    Body::wrap(StreamBody::new(
        stream::poll_fn(move |context| pieces.lock().poll_next_unpin(context)).map_ok(Frame::data),
    ))
}

pub(super) fn pieces(response: Response) -> Pieces {
    let next = |mut response: Response| async move {
        let piece = within(SILENCE, async { response.chunk().await.map_err(unreachable) }).await?;
        Ok(piece.map(|piece| (piece, response)))
    };
    stream::try_unfold(response, next).boxed()
}

pub(super) async fn whole(mut pieces: Pieces) -> Result<Vec<u8>, PlaceError> {
    let mut content = Vec::new();
    while let Some(piece) = pieces.try_next().await? {
        content.extend_from_slice(&piece);
        if content.len() > WHOLE_MAX {
            return Err(PlaceError::Failed(format!("its answer is longer than {} MiB", WHOLE_MAX >> 20)));
        }
    }
    Ok(content)
}

pub(super) async fn json<T: DeserializeOwned>(response: Response) -> Result<T, PlaceError> {
    serde_json::from_slice(&whole(pieces(response)).await?)
        .map_err(|error| PlaceError::Failed(format!("its answer can't be read ({error})")))
}
