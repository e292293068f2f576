//! A place that is a rest-server. It speaks restic's protocol itself, so requests are passed on.

use super::error::{PlaceError, if_there};
use super::files::{NamesAndSizes, Pieces, RepositoryFile, TOP};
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

    /// Below a user's folder the server allows no further level, so a prefix keeps our repositories apart from others.
    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.client.request(method, &format!("{}/{TOP}-{path}", self.url));
        match &self.login {
            Some((user, password)) => request.basic_auth(user, Some(password.expose())),
            None => request,
        }
    }

    fn about(&self, method: Method, file: &RepositoryFile) -> RequestBuilder {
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
        Ok(entries.iter().flatten().filter_map(|it| Some((BlobName::read(&it.name)?, it.size))).collect())
    }

    pub(super) async fn size(&self, file: &RepositoryFile) -> Result<u64, PlaceError> {
        let response = self.send(self.about(Method::HEAD, file)).await?;
        let size =
            response.headers().get(header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
        size.ok_or_else(|| PlaceError::failed("it does not tell the size of a file"))
    }

    pub(super) async fn read(&self, file: &RepositoryFile, range: Range<u64>) -> Result<Pieces, PlaceError> {
        // The server ignores a range of the config, of which restic asks for none.
        self.send(self.about(Method::GET, file).header(header::RANGE, http::range_header(&range)))
            .await
            .map(http::pieces)
    }

    pub(super) async fn write(
        &self,
        file: &RepositoryFile,
        size: u64,
        pieces: Pieces,
    ) -> Result<(), PlaceError> {
        let request = self.about(Method::POST, file).header(header::CONTENT_LENGTH, size);
        match self.send(request.body(http::body(pieces))).await {
            // It refuses a file that it has, as after an answer that was lost.
            Err(_) if file.blob.is_some() && self.size(file).await == Ok(size) => Ok(()),
            sent => sent.map(drop),
        }
    }

    pub(super) async fn remove(&self, file: &RepositoryFile) -> Result<(), PlaceError> {
        self.send(self.about(Method::DELETE, file)).await.map(drop)
    }

    /// Asks it to delete a file that can't exist.
    pub(super) async fn is_append_only(&self, repository: &str) -> Result<bool, PlaceError> {
        match if_there(
            self.remove(&RepositoryFile::blob(repository, BlobKind::Data, BlobName::of(b""))).await,
        ) {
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
