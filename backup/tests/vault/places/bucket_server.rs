//! An S3 server in memory that is as strict as Backblaze and Cloudflare R2 together, and counts as Backblaze bills. It
//! checks no signature: MinIO does that in `long::backup_places`.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use rustls::sign::SingleCertAndKey;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use thermidor_backup::vault::BlobName;
use thermidor_model::fingerprint::Fingerprint;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

const BUCKET: &str = "/backups";

/// What Backblaze counts. Uploads and deletions are free.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Class B: GET and HEAD of an object.
    pub reads: u64,
    /// Class C: requests about the bucket.
    pub lists: u64,
    pub downloaded: u64,
}

#[derive(Default)]
pub struct Contents {
    pub objects: BTreeMap<String, Bytes>,
    pub usage: Usage,
    /// The most objects in a page of a list. `None` means a thousand.
    pub page_size: Option<usize>,
    /// Lists are in the order of the keys' hashes.
    pub is_unsorted: bool,
    /// The message with which reads are refused.
    pub cap: Option<&'static str>,
    pub keeps_versions: bool,
    /// The key may not read the bucket's settings.
    pub hides_settings: bool,
    pub has_object_lock: bool,
    /// One in this many requests gets a 503.
    pub busy_interval: Option<u64>,
    requests: u64,
    tls: Option<TlsAcceptor>,
}

pub struct BucketServer {
    at: SocketAddr,
    contents: Arc<Mutex<Contents>>,
}

type Reply = Response<Full<Bytes>>;

impl BucketServer {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self { at: listener.local_addr().unwrap(), contents: Arc::default() };
        let contents = server.contents.clone();
        tokio::spawn(async move {
            loop {
                tokio::spawn(serve(listener.accept().await.unwrap().0, contents.clone()));
            }
        });
        server
    }

    pub fn address(&self) -> String {
        let scheme = if self.contents().tls.is_some() { "https" } else { "http" };
        format!("s3:{scheme}://KEY@{}{BUCKET}/my home", self.at)
    }

    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock()
    }

    /// Returns the usage since the last call.
    pub fn take_usage(&self) -> Usage {
        std::mem::take(&mut self.contents().usage)
    }

    /// Makes the server show a new self-signed certificate, of an authority and for another name.
    pub fn get_new_certificate(&self) -> Fingerprint {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["nas".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap().der().clone();
        let fingerprint = BlobName::of(&certificate).to_string().parse().unwrap();

        let shown =
            thermidor_tls::certified_key(vec![certificate], key.serialize_der().try_into().unwrap()).unwrap();
        let config = thermidor_tls::server(None, Arc::new(SingleCertAndKey::from(shown))).unwrap();
        self.contents().tls = Some(Arc::new(config).into());
        fingerprint
    }
}

/// Serves one connection. A client may hang up at any time.
async fn serve(stream: TcpStream, contents: Arc<Mutex<Contents>>) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let tls = contents.lock().tls.clone();
    let service = service_fn(|request: Request<Incoming>| async {
        let (parts, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        Ok::<_, hyper::Error>(contents.lock().respond(&parts, body))
    });

    match tls {
        Some(tls) => {
            http1::Builder::new().serve_connection(TokioIo::new(tls.accept(stream).await?), service).await?
        }
        None => http1::Builder::new().serve_connection(TokioIo::new(stream), service).await?,
    }
    Ok(())
}

fn reply(status: u16, body: impl Into<Bytes>) -> Reply {
    Response::builder().status(status).body(Full::new(body.into())).unwrap()
}

fn refusal(status: u16, code: &str, message: &str) -> Reply {
    reply(
        status,
        format!("<?xml version=\"1.0\"?>\n<Error><Code>{code}</Code><Message>{message}</Message></Error>"),
    )
}

impl Contents {
    fn respond(&mut self, request: &Parts, body: Bytes) -> Reply {
        let decoded = |text| percent_encoding::percent_decode_str(text).decode_utf8().unwrap().into_owned();
        let pairs =
            request.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
        let query = BTreeMap::from_iter(pairs.map(|(key, value)| (key, decoded(value))));
        let header = |name: &str| request.headers.get(name).map(|value| value.to_str().unwrap());
        let Some(key) =
            request.uri.path().strip_prefix(BUCKET).map(|key| decoded(key.trim_start_matches('/')))
        else {
            return refusal(404, "NoSuchBucket", "The specified bucket does not exist");
        };

        self.requests += 1;
        if self.busy_interval.is_some_and(|interval| self.requests.is_multiple_of(interval)) {
            return refusal(503, "ServiceUnavailable", "no tomes available");
        }
        if query.contains_key("versionId") {
            return refusal(501, "NotImplemented", "versionId not implemented");
        }

        match request.method.as_str() {
            "GET" if key.is_empty() => self.describe_bucket(&query),
            "GET" | "HEAD" => self.read(&key, header("range")),
            "PUT" if header("content-length").is_none() => refusal(411, "MissingContentLength", ""),
            "PUT" if header("x-amz-content-sha256") != Some(&BlobName::of(&body).to_string()) => {
                refusal(400, "XAmzContentSHA256Mismatch", "")
            }
            "PUT" => match (self.has_object_lock, header("x-amz-checksum-sha256")) {
                (true, None) => {
                    refusal(400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required")
                }
                (false, Some(_)) => refusal(400, "InvalidArgument", "Unsupported header"),
                _ => {
                    self.objects.insert(key, body);
                    // R2 names a version although it keeps none.
                    Response::builder().header("x-amz-version-id", "7e").body(Full::default()).unwrap()
                }
            },
            "DELETE" => {
                self.objects.remove(&key);
                let marker = self.keeps_versions.to_string();
                Response::builder()
                    .status(204)
                    .header("x-amz-delete-marker", marker)
                    .body(Full::default())
                    .unwrap()
            }
            _ => refusal(501, "NotImplemented", ""),
        }
    }

    fn read(&mut self, key: &str, range: Option<&str>) -> Reply {
        self.usage.reads += 1;
        if let Some(message) = self.cap {
            return refusal(403, "AccessDenied", message);
        }
        let Some(object) = self.objects.get(key) else { return refusal(404, "NoSuchKey", "Key not found") };

        let (status, part) = match range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-')) {
            Some((first, last)) => {
                (206, object.slice(first.parse::<usize>().unwrap()..=last.parse().unwrap()))
            }
            None => (200, object.clone()),
        };
        self.usage.downloaded += part.len() as u64;
        reply(status, part)
    }

    fn describe_bucket(&mut self, query: &BTreeMap<&str, String>) -> Reply {
        self.usage.lists += 1;
        if query.contains_key("versioning") {
            let status = if self.keeps_versions { "<Status>Enabled</Status>" } else { "" };
            if self.hides_settings {
                return refusal(403, "AccessDenied", "not entitled");
            }
            return reply(200, format!("<VersioningConfiguration>{status}</VersioningConfiguration>"));
        }

        let rank = |key: &String| {
            if self.is_unsorted { BlobName::of(key.as_bytes()).to_string() } else { key.clone() }
        };
        let after = query.get("marker").map(rank);
        let mut page = Vec::from_iter(
            self.objects
                .iter()
                .filter(|(key, _)| key.starts_with(&query["prefix"]) && Some(rank(key)) > after),
        );
        page.sort_by_cached_key(|(key, _)| rank(key));

        let max_keys = query.get("max-keys").map_or(1000, |count| count.parse().unwrap());
        let count = self.page_size.unwrap_or(1000).min(max_keys);
        let is_truncated = page.len() > count;
        page.truncate(count);

        let mut text = format!("<ListBucketResult><IsTruncated>{is_truncated}</IsTruncated>");
        for (key, object) in &page {
            text += &format!("<Contents><Key>{key}</Key><Size>{}</Size></Contents>", object.len());
        }
        reply(200, text + "</ListBucketResult>")
    }
}
