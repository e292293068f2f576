//! The five requests of S3 that a place needs. A file goes up in one request, so no part of an upload stays behind.
//! None is a HEAD, whose refusal has no reason, and none names a version, which Cloudflare R2 refuses.

use super::signature::{Credentials, canonical_target};
use crate::place::error::PlaceError;
use crate::place::files::ChunkStream;
use crate::place::http::{self, HttpClient};
use crate::vault::BlobName;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jiff::Timestamp;
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The delays before further attempts. Providers respond with 500 or 503 now and then, and expect a retry.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];
/// How many characters of a provider's explanation are kept.
const REASON_MAX: usize = 300;

pub(super) struct S3Client {
    http: HttpClient,
    endpoint: String,
    bucket: String,
    credentials: Credentials,
    /// A bucket with Object Lock takes no upload without a checksum, and some other servers take none with one.
    needs_checksums: AtomicBool,
    has_left_delete_marker: AtomicBool,
}

/// One page of a list, with up to a thousand objects. Most providers sort them by their keys.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Page {
    #[serde(default)]
    pub contents: Vec<Object>,
    /// Whether more pages follow. It has no default, because a response without it is not a list.
    pub is_truncated: bool,
    next_marker: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Object {
    pub key: String,
    pub size: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BucketRefusal {
    code: String,
    message: String,
}

type Headers = BTreeMap<&'static str, String>;

impl S3Client {
    pub fn new(http: HttpClient, endpoint: &str, bucket: &str, credentials: Credentials) -> Self {
        Self {
            http,
            endpoint: endpoint.into(),
            bucket: bucket.into(),
            credentials,
            needs_checksums: AtomicBool::default(),
            has_left_delete_marker: AtomicBool::default(),
        }
    }

    /// Lists the first `count` objects whose keys have this prefix.
    pub async fn first_objects(&self, prefix: &str, count: usize) -> Result<Page, PlaceError> {
        self.page(prefix, Some(("max-keys", &count.to_string()))).await
    }

    /// Lists all objects whose keys have this prefix, and follow `after` in the provider's order.
    pub async fn objects(&self, prefix: &str, mut after: Option<String>) -> Result<Vec<Object>, PlaceError> {
        let mut objects = Vec::new();
        loop {
            let page = self.page(prefix, after.as_deref().map(|key| ("marker", key))).await?;
            let last_key = page.contents.last().map(|object| object.key.clone());
            objects.extend(page.contents);
            if !page.is_truncated {
                return Ok(objects);
            }

            let next = page.next_marker.filter(|marker| !marker.is_empty()).or(last_key);
            if next.is_none() || next == after {
                return Err(PlaceError::failed("its list breaks off"));
            }
            after = next;
        }
    }

    /// Requests one page. It uses the first version of the list request, which every server knows.
    async fn page(&self, prefix: &str, option: Option<(&str, &str)>) -> Result<Page, PlaceError> {
        let query: Vec<_> = [("prefix", prefix)].into_iter().chain(option).collect();
        let url = self.url(None, &query)?;
        let response = self.send(Method::GET, &url, Headers::new(), Bytes::new()).await?;
        parse_xml(ensure_success(response).await?).await
    }

    /// Downloads a range of an object, or the whole object if there is no range.
    pub async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<ChunkStream, PlaceError> {
        let headers = Headers::from_iter(range.iter().map(|range| ("range", http::range_header(range))));
        let response = self.send(Method::GET, &self.url(Some(key), &[])?, headers, Bytes::new()).await?;

        // Every task has listed something before, so the login is right.
        let response = ensure_success(response).await.map_err(|error| match error {
            PlaceError::Denied(code) => PlaceError::ReadsRefused(code),
            error => error,
        })?;

        if response.status() != StatusCode::PARTIAL_CONTENT && range.is_some_and(|range| range.start > 0) {
            return Err(PlaceError::failed("it sends a whole file instead of a part"));
        }
        Ok(http::chunks(response))
    }

    /// Stores a small object. Each task begins with one, and so learns whether the bucket needs checksums.
    pub async fn put(&self, key: &str, content: Bytes) -> Result<(), PlaceError> {
        let url = self.url(Some(key), &[])?;
        let hash = BlobName::of(&content);
        loop {
            let headers = self.upload_headers(hash);
            let has_checksum = !headers.is_empty();
            let response = self.send(Method::PUT, &url, headers, content.clone()).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(());
            }

            let refusal = BucketRefusal::of(response).await;
            if has_checksum || !refusal.message.to_lowercase().contains("content-md5") {
                return Err(refusal.into_error(status));
            }
            self.needs_checksums.store(true, Ordering::Relaxed);
        }
    }

    /// Stores an object while it arrives. The bucket refuses it unless it has this hash.
    pub async fn put_streamed(
        &self,
        key: &str,
        hash: BlobName,
        size: u64,
        chunks: ChunkStream,
    ) -> Result<(), PlaceError> {
        let request =
            self.signed_request(Method::PUT, &self.url(Some(key), &[])?, self.upload_headers(hash), hash);
        let request = request.header("content-length", size).body(http::body(chunks));
        ensure_success(self.http.send(request).await?).await.map(drop)
    }

    fn upload_headers(&self, hash: BlobName) -> Headers {
        let mut headers = Headers::new();
        if self.needs_checksums.load(Ordering::Relaxed) {
            headers.insert("x-amz-sdk-checksum-algorithm", "SHA256".into());
            headers.insert("x-amz-checksum-sha256", STANDARD.encode(hash.as_bytes()));
        }
        headers
    }

    pub async fn delete(&self, key: &str) -> Result<(), PlaceError> {
        let response =
            self.send(Method::DELETE, &self.url(Some(key), &[])?, Headers::new(), Bytes::new()).await?;
        let response = ensure_success(response).await?;
        if response.headers().get("x-amz-delete-marker").is_some_and(|value| value == "true") {
            self.has_left_delete_marker.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Whether deleted objects stay as old versions. A key may lack the right to query that, so a delete marker from an
    /// earlier deletion counts too.
    pub async fn keeps_versions(&self) -> Result<bool, PlaceError> {
        if self.has_left_delete_marker.load(Ordering::Relaxed) {
            return Ok(true);
        }

        let url = self.url(None, &[("versioning", "")])?;
        let response = self.send(Method::GET, &url, Headers::new(), Bytes::new()).await?;
        if response.status().is_client_error() || response.status() == StatusCode::NOT_IMPLEMENTED {
            return Ok(false);
        }

        // A server without versions may send an empty response. Suspending keeps the versions that exist.
        let text = http::whole(http::chunks(ensure_success(response).await?)).await?;
        let text = String::from_utf8_lossy(&text);
        Ok(text.contains("<Status>Enabled</Status>") || text.contains("<Status>Suspended</Status>"))
    }

    fn url(&self, key: Option<&str>, query: &[(&str, &str)]) -> Result<Url, PlaceError> {
        let path = match key {
            Some(key) => format!("{}/{key}", self.bucket),
            None => self.bucket.clone(),
        };
        format!("{}{}", self.endpoint, canonical_target(&path, query)).parse().map_err(PlaceError::failed)
    }

    fn signed_request(
        &self,
        method: Method,
        url: &Url,
        headers: Headers,
        content: BlobName,
    ) -> RequestBuilder {
        let headers = self.credentials.sign(&method, url, headers, content, Timestamp::now());
        let request = self.http.request(method, url.as_str());
        headers.into_iter().fold(request, |request, (name, value)| request.header(name, value))
    }

    /// Sends a request, and repeats it while the provider is busy.
    async fn send(
        &self,
        method: Method,
        url: &Url,
        headers: Headers,
        body: Bytes,
    ) -> Result<Response, PlaceError> {
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let mut request = self.signed_request(method.clone(), url, headers.clone(), BlobName::of(&body));
            if method == Method::PUT {
                request = request.header("content-length", body.len()).body(body.clone());
            }
            let sent = self.http.send(request).await;

            let is_transient = match &sent {
                Ok(response) => matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504),
                Err(error) => matches!(error, PlaceError::Unreachable(_)),
            };
            match delays.next() {
                Some(delay) if is_transient => tokio::time::sleep(delay).await,
                _ => return sent,
            }
        }
    }
}

async fn ensure_success(response: Response) -> Result<Response, PlaceError> {
    match response.status() {
        status if status.is_success() => Ok(response),
        status => Err(BucketRefusal::of(response).await.into_error(status)),
    }
}

async fn parse_xml<T: DeserializeOwned>(response: Response) -> Result<T, PlaceError> {
    let text = http::whole(http::chunks(response)).await?;
    quick_xml::de::from_str(&String::from_utf8_lossy(&text))
        .map_err(|error| PlaceError::Failed(format!("it does not answer like a bucket ({error})")))
}

impl BucketRefusal {
    /// Reads the refusal in a response. It is empty if a proxy has responded with a page of its own.
    async fn of(response: Response) -> Self {
        parse_xml(response).await.unwrap_or_default()
    }

    fn into_error(self, status: StatusCode) -> PlaceError {
        let normalized = Vec::from_iter(self.message.split_whitespace()).join(" ");
        let message = String::from_iter(normalized.chars().filter(|c| !c.is_control()).take(REASON_MAX));
        let is_about =
            |topic| message.to_lowercase().contains(topic) || self.code.to_lowercase().contains(topic);

        match (status.as_u16(), self.code.as_str()) {
            // Backblaze gives a cap the status and the code of a wrong key.
            _ if is_about("cap exceeded") || is_about("cap_exceeded") => PlaceError::CapReached(message),
            (_, "NoSuchBucket") => PlaceError::NoBucket,
            (404, "NoSuchKey") => PlaceError::NotFound,
            (507, _) => PlaceError::Full,
            _ if is_about("quota") || is_about("storagefull") => PlaceError::Full,
            (_, "RequestTimeTooSkewed") => {
                PlaceError::failed("its clock and this radiator's are too far apart")
            }
            (301 | 307, _) | (_, "AuthorizationHeaderMalformed") => PlaceError::Failed(format!(
                "the bucket is in another region: use that region's host, or end the address with `?region=NAME` ({message})"
            )),
            (401 | 403, "") => PlaceError::Denied(status.to_string()),
            (401 | 403, code) => PlaceError::Denied(code.escape_debug().to_string()),
            (_, "") => PlaceError::Failed(format!("it answers {status}")),
            _ => PlaceError::Failed(format!("it answers {status}: {message}")),
        }
    }
}
