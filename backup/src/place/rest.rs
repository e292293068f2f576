//! A place that is a rest-server. It speaks restic's protocol itself, so requests are passed on.

use super::error::{PlaceError, if_exists};
use super::files::{ChunkStream, NamesAndSizes, RepositoryFile, TOP};
use super::http::{self, HttpClient};
use crate::restic::Secret;
use crate::vault::download::V2;
use crate::vault::{BlobKind, BlobName};
use reqwest::{Method, RequestBuilder, Response, StatusCode, header};
use serde::Deserialize;
use std::ops::Range;

pub struct RestServer {
    client: HttpClient,
    url: String,
    login: Option<(String, Secret)>,
}

#[derive(Deserialize)]
struct RestEntry {
    name: String,
    size: u64,
}

impl RestServer {
    pub(super) fn new(client: HttpClient, url: &str, login: Option<(String, Secret)>) -> Self {
        Self { client, url: url.into(), login }
    }

    /// Begins a request. Below a user's folder the server allows no further level, so a prefix keeps our repositories
    /// apart from others.
    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.client.request(method, &format!("{}/{TOP}-{path}", self.url));
        match &self.login {
            Some((user, password)) => request.basic_auth(user, Some(password.expose())),
            None => request,
        }
    }

    fn file_request(&self, method: Method, file: &RepositoryFile) -> RequestBuilder {
        let kind = file.blob.map(|(kind, _)| format!("{}/", kind.as_str())).unwrap_or_default();
        self.request(method, &format!("{}/{kind}{}", file.repository, file.name()))
    }

    pub(super) async fn create(&self, repository: &str) -> Result<(), PlaceError> {
        self.send(self.request(Method::POST, &format!("{repository}/?create=true"))).await.map(drop)
    }

    pub(super) async fn list(&self, repository: &str, kind: BlobKind) -> Result<NamesAndSizes, PlaceError> {
        let request = self.request(Method::GET, &format!("{repository}/{}/", kind.as_str()));
        let entries: Option<Vec<RestEntry>> =
            http::json(self.send(request.header(header::ACCEPT, V2)).await?).await?;
        Ok(entries
            .iter()
            .flatten()
            .filter_map(|entry| Some((BlobName::parse(&entry.name)?, entry.size)))
            .collect())
    }

    pub(super) async fn size(&self, file: &RepositoryFile) -> Result<u64, PlaceError> {
        let response = self.send(self.file_request(Method::HEAD, file)).await?;
        let size = response
            .headers()
            .get(header::CONTENT_LENGTH)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        size.ok_or_else(|| PlaceError::failed("it does not tell the size of a file"))
    }

    pub(super) async fn read(
        &self,
        file: &RepositoryFile,
        range: Range<u64>,
    ) -> Result<ChunkStream, PlaceError> {
        // The server ignores a range of the config, but restic never requests one.
        let request = self.file_request(Method::GET, file).header(header::RANGE, http::range_header(&range));
        self.send(request).await.map(http::chunks)
    }

    pub(super) async fn write(
        &self,
        file: &RepositoryFile,
        size: u64,
        chunks: ChunkStream,
    ) -> Result<(), PlaceError> {
        let request = self.file_request(Method::POST, file).header(header::CONTENT_LENGTH, size);
        match self.send(request.body(http::body(chunks))).await {
            // The server refuses a file that it has already, for example after a response was lost.
            Err(_) if file.blob.is_some() && self.size(file).await == Ok(size) => Ok(()),
            sent => sent.map(drop),
        }
    }

    pub(super) async fn remove(&self, file: &RepositoryFile) -> Result<(), PlaceError> {
        self.send(self.file_request(Method::DELETE, file)).await.map(drop)
    }

    /// Whether the server is append-only. This is tested by deleting a file that can't exist.
    pub(super) async fn is_append_only(&self, repository: &str) -> Result<bool, PlaceError> {
        let file = RepositoryFile::blob(repository, BlobKind::Data, BlobName::of(b""));
        match if_exists(self.remove(&file).await) {
            Err(PlaceError::Denied(_)) => Ok(true),
            removed => removed.map(|_| false),
        }
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response, PlaceError> {
        let response = self.client.send(request).await?;
        match response.status() {
            status if status.is_success() => Ok(response),
            StatusCode::NOT_FOUND => Err(PlaceError::NotFound),
            StatusCode::INSUFFICIENT_STORAGE => Err(PlaceError::Full),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                Err(PlaceError::Denied(status.to_string()))
            }
            status => Err(PlaceError::Failed(format!("it answers {status}; its log may tell why"))),
        }
    }
}
