//! Notifications by ntfy and by a webhook, and the heartbeat. No error repeats a URL: it often contains a key.

use crate::notify::topic_failure::TopicFailure;
use crate::notify::typed_url;
use anyhow::Context as _;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Url};
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_api::digest::Digest;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// ntfy turns a message of more than 4,096 bytes into an attachment.
const NTFY_MAX_BYTES: usize = 4000;

/// A URL and its token, in plain text.
pub struct Endpoint {
    url: Url,
    token: Option<String>,
    /// The only addresses that may be called, if the URL was entered on the web page.
    allowed_addresses: Option<Vec<SocketAddr>>,
}

impl Endpoint {
    pub fn new(url: &str, token: Option<String>) -> anyhow::Result<Self> {
        let url = Url::parse(url.trim()).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        Ok(Self { url: url.context("its URL is no http or https address")?, token, allowed_addresses: None })
    }

    /// Checks a URL from the web page. Its host is resolved only once, so it can't change between check and call.
    pub async fn from_page(url: &str) -> anyhow::Result<Self> {
        let mut endpoint = Self::new(url, None)?;
        endpoint.allowed_addresses = Some(typed_url::addresses(&endpoint.url).await?);
        Ok(endpoint)
    }

    /// Sends a digest to ntfy. A priority or a link in the declared URL wins, because ntfy reads the first of each.
    pub async fn ntfy(&self, home: &str, digest: &Digest, link: Option<String>) -> anyhow::Result<()> {
        let mut url = self.url.clone();
        let title =
            digest.headline.title.as_ref().map_or_else(|| home.to_owned(), |it| format!("[{home}] {it}"));
        let priority = (digest.headline.urgency as u8).to_string();
        url.query_pairs_mut()
            .extend_pairs([("title", title), ("priority", priority)])
            .extend_pairs(link.map(|it| ("click", it)));

        let text = digest.body.trim_end();
        let text = &text[..text.floor_char_boundary(NTFY_MAX_BYTES)];
        self.send(self.client(Policy::none())?.post(url).body(text.to_owned())).await
    }

    /// Posts a digest as JSON. `text` is the key that the webhooks of Slack, Mattermost and Matrix's bridges read.
    pub async fn webhook(&self, home: &str, digest: &Digest) -> anyhow::Result<()> {
        let body = json!({
            "version": 1, "home": home, "id": digest.up_to, "title": digest.subject, "text": digest.body.trim_end(),
        });
        self.send(self.client(Policy::none())?.post(self.url.clone()).json(&body)).await
    }

    pub async fn heartbeat(&self) -> anyhow::Result<()> {
        self.send(self.client(Policy::default())?.get(self.url.clone())).await
    }

    /// For a URL from the web page, the error is a [`TopicFailure`].
    async fn send(&self, request: RequestBuilder) -> anyhow::Result<()> {
        let request = match &self.token {
            Some(token) => request.bearer_auth(token.trim()),
            None => request,
        };
        let host = self.url.host_str().unwrap_or_default();

        let (failure, detail) = match request.send().await {
            Ok(response) if response.status().is_success() => return Ok(()),
            Ok(response) => (
                TopicFailure::of_status(response.status()),
                anyhow::anyhow!("{host} answers {}", response.status()),
            ),
            Err(error) => {
                // The outer errors only name the layers of the library.
                let failure = TopicFailure::of_error(&error);
                let error = anyhow::Error::new(error.without_url());
                (failure, anyhow::anyhow!("can't reach {host}: {}", error.root_cause()))
            }
        };

        if self.allowed_addresses.is_none() {
            return Err(detail);
        }

        tracing::warn!("the address from the page has failed: {detail:#}");
        Err(failure.into())
    }

    /// A POST that is redirected would arrive as a GET, without its message.
    fn client(&self, redirects: Policy) -> anyhow::Result<Client> {
        let builder = Client::builder().http1_only().timeout(REQUEST_TIMEOUT);
        let builder = match &self.allowed_addresses {
            // A proxy would look the name up again.
            Some(addresses) => builder
                .no_proxy()
                .redirect(Policy::none())
                .resolve_to_addrs(typed_url::host(&self.url), addresses),
            None => builder.redirect(redirects),
        };
        Ok(builder.build()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Runs `send` against a server that responds with `status`. Returns the request and the result of `send`.
    async fn capture_request(
        status: &str,
        send: impl AsyncFnOnce(Endpoint) -> anyhow::Result<()>,
    ) -> (String, anyhow::Result<()>) {
        let _installed_before = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/sesame", listener.local_addr().unwrap());

        let serve = async {
            let mut stream = listener.accept().await.unwrap().0;
            let mut request = Vec::new();
            let is_whole = |text: &str| {
                let length =
                    text.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                text.split_once("\r\n\r\n").is_some_and(|(_, body)| body.len() >= length.unwrap_or(0))
            };
            while !is_whole(&String::from_utf8_lossy(&request)) {
                assert!(stream.read_buf(&mut request).await.unwrap() > 0);
            }
            let response = format!("HTTP/1.1 {status}\r\nlocation: /elsewhere\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        };

        tokio::join!(serve, send(Endpoint::new(&url, Some("tk_1\n".into())).unwrap()))
    }

    async fn failure_from_page(mut endpoint: Endpoint) -> anyhow::Result<()> {
        endpoint.allowed_addresses = Some(vec![([127, 0, 0, 1], 0).into()]);
        endpoint.heartbeat().await
    }

    #[tokio::test]
    async fn an_address_from_the_page_fails_with_its_kind_of_failure() {
        let kind = |sent: anyhow::Result<()>| sent.unwrap_err().downcast::<TopicFailure>().unwrap();
        for (status, failure) in [
            ("403 Forbidden", TopicFailure::Denied),
            ("301 Moved Permanently", TopicFailure::Redirects),
            ("404 Not Found", TopicFailure::NoTopic),
            ("500 Internal Server Error", TopicFailure::ServerError),
        ] {
            assert_eq!(kind(capture_request(status, failure_from_page).await.1), failure);
        }

        // This server has no HTTPS, and then it is gone.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/topic", listener.local_addr().unwrap());
        let serve = async move {
            let mut stream = listener.accept().await.unwrap().0;
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        };
        let call = || failure_from_page(Endpoint::new(&url, None).unwrap());
        assert_eq!(kind(tokio::join!(serve, call()).1), TopicFailure::NoTls);
        assert_eq!(kind(call().await), TopicFailure::Unreachable);
    }

    #[tokio::test]
    async fn each_channel_gets_the_text_as_it_is_and_a_refusal_is_an_error_without_the_url() {
        let digest = Digest::unrecorded("maison", None, "salon: \"colder\" than 7 °C", 5);
        let (request, sent) =
            capture_request("200 OK", async |to| to.ntfy("maison", &digest, None).await).await;
        assert!(sent.is_ok() && request.starts_with("POST /sesame?title=maison&priority=3 "), "{request}");
        assert!(
            request.contains("authorization: Bearer tk_1\r\n") && request.ends_with("\"colder\" than 7 °C")
        );

        let (request, _) =
            capture_request("204 No Content", async |to| to.webhook("maison", &digest).await).await;
        let body: serde_json::Value =
            serde_json::from_str(request.split_once("\r\n\r\n").unwrap().1).unwrap();
        assert_eq!(body["text"], "salon: \"colder\" than 7 °C");

        for status in ["403 Forbidden", "301 Moved Permanently"] {
            let (_, sent) = capture_request(status, async |to| to.webhook("maison", &digest).await).await;
            assert_eq!(format!("{:#}", sent.unwrap_err()), format!("127.0.0.1 answers {status}"));
        }
        let closed = Endpoint::new("http://127.0.0.1:1/sesame", None).unwrap().heartbeat().await.unwrap_err();
        assert!(!format!("{closed:#}").contains("sesame"), "{closed:#}");
    }
}
