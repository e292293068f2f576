//! The HTTP requests to buckets and to rest-server.

use super::error::{PlaceError, with_timeout};
use super::files::ChunkStream;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use parking_lot::Mutex;
use reqwest::dns::Resolve;
use reqwest::{Body, Client, Method, RequestBuilder, Response};
use serde::de::DeserializeOwned;
use std::error::Error;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::spec::BackupPlaceSpec;
use thermidor_tls::{CertificateCheck, Distrust, RefusedCertificate, ServerTrust};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a request may take, or a download may stand still.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The most bytes that are held in memory: a list of half a million files.
const WHOLE_MAX: usize = 160 << 20;

/// The connections to the server of one place.
pub(super) struct HttpClient {
    client: Client,
    check: Arc<CertificateCheck>,
}

impl HttpClient {
    /// Creates a client for a place. Without `resolver`, the machine's resolver is used for each connection.
    pub async fn to(place: &BackupPlaceSpec, resolver: Option<Arc<dyn Resolve>>) -> Result<Self, PlaceError> {
        let trust = match (place.certificate, place.address.https_server()) {
            (Some(pinned), _) => ServerTrust::Pinned(pinned.0),
            (None, Some(_)) => {
                tokio::task::spawn_blocking(ServerTrust::of_machine).await.map_err(PlaceError::failed)?
            }
            (None, None) => ServerTrust::of_authorities([]),
        };
        let check = CertificateCheck::new(trust);

        let mut builder = Client::builder()
            .tls_backend_preconfigured(check.client_config().map_err(PlaceError::failed)?)
            .user_agent("thermidor")
            .http1_only()
            .no_proxy()
            .no_gzip()
            .no_deflate()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT);
        if let Some(resolver) = resolver {
            builder = builder.dns_resolver(resolver);
        }
        Ok(Self { client: builder.build().map_err(connection_error)?, check })
    }

    pub fn request(&self, method: Method, url: &str) -> RequestBuilder {
        self.client.request(method, url)
    }

    /// Sends a request, and returns the response whatever its status.
    pub async fn send(&self, request: RequestBuilder) -> Result<Response, PlaceError> {
        request.send().await.map_err(|error| match self.check.refused().map(|refused| refused.reason) {
            Some(Distrust::NotPinned) => PlaceError::OtherCertificate,
            Some(reason) => PlaceError::UntrustedCertificate(reason.to_string()),
            None => connection_error(error),
        })
    }
}

/// Returns the certificate of a place's server, unless it is trusted. No login is sent.
pub async fn untrusted_certificate(
    place: &BackupPlaceSpec,
) -> Result<Option<RefusedCertificate>, PlaceError> {
    let (PlaceKind::S3 { endpoint: url, .. } | PlaceKind::Rest { url, .. }) = place.address.kind() else {
        return Ok(None);
    };
    let client = HttpClient::to(place, None).await?;
    let sent = with_timeout(2 * CONNECT_TIMEOUT, client.send(client.request(Method::OPTIONS, url))).await;

    match client.check.refused() {
        Some(refused) => Ok(Some(refused)),
        None => sent.map(|_| None),
    }
}

fn connection_error(error: reqwest::Error) -> PlaceError {
    let cause =
        std::iter::successors(Some(&error as &dyn Error), |&outer| outer.source()).last().unwrap_or(&error);
    if cause.to_string().contains("InvalidContentType") {
        return PlaceError::failed("the server does not speak TLS, so its address needs `http://`");
    }
    PlaceError::Unreachable(cause.to_string())
}

pub(super) fn range_header(range: &Range<u64>) -> String {
    format!("bytes={}-{}", range.start, range.end - 1)
}

pub(super) fn body(chunks: ChunkStream) -> Body {
    // The lock only serves to make the stream `Sync`.
    let chunks = Mutex::new(chunks);
    Body::wrap(StreamBody::new(
        stream::poll_fn(move |context| chunks.lock().poll_next_unpin(context)).map_ok(Frame::data),
    ))
}

pub(super) fn chunks(response: Response) -> ChunkStream {
    let next = |mut response: Response| async move {
        let chunk =
            with_timeout(REQUEST_TIMEOUT, async { response.chunk().await.map_err(connection_error) }).await?;
        Ok(chunk.map(|chunk| (chunk, response)))
    };
    stream::try_unfold(response, next).boxed()
}

/// Collects a stream in memory, up to [`WHOLE_MAX`] bytes.
pub(super) async fn whole(mut chunks: ChunkStream) -> Result<Vec<u8>, PlaceError> {
    let mut content = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        content.extend_from_slice(&chunk);
        if content.len() > WHOLE_MAX {
            return Err(PlaceError::Failed(format!("its answer is longer than {} MiB", WHOLE_MAX >> 20)));
        }
    }
    Ok(content)
}

pub(super) async fn json<T: DeserializeOwned>(response: Response) -> Result<T, PlaceError> {
    serde_json::from_slice(&whole(chunks(response)).await?)
        .map_err(|error| PlaceError::Failed(format!("its answer can't be read ({error})")))
}
