//! Requests by HTTP whose hosts are found through our resolver.

use crate::{DnsError, Kind, Resolver};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, ClientBuilder, RequestBuilder, Response, StatusCode};
use std::net::SocketAddr;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_MAX_BYTES: usize = 1 << 20;

struct HostsOfKind(Resolver, Kind);

impl Resolve for HostsOfKind {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.0.clone();
        let kind = self.1;
        Box::pin(async move {
            let values = resolver.values(name.as_str(), kind).await?;
            if values.is_empty() {
                return Err(DnsError::new("it has no address").into());
            }
            let addresses =
                values.into_iter().filter_map(|value| Some(SocketAddr::new(value.parse().ok()?, 0)));
            Ok(Box::new(addresses) as Addrs)
        })
    }
}

pub(crate) fn builder() -> ClientBuilder {
    Client::builder().timeout(REQUEST_TIMEOUT).no_proxy().user_agent("thermidor")
}

/// A client that connects by IPv4 (`Kind::A`) or by IPv6.
pub(crate) fn client(resolver: &Resolver, kind: Kind) -> Result<Client, DnsError> {
    builder().dns_resolver(HostsOfKind(resolver.clone(), kind)).build().map_err(|e| DnsError::at("HTTP", &e))
}

/// Returns the body of the response, or `None` if there is no such page.
pub(crate) async fn body(request: RequestBuilder) -> Result<Option<String>, DnsError> {
    let (host, response) = send(request).await?;
    match response.status() {
        StatusCode::NOT_FOUND => Ok(None),
        status if !status.is_success() => Err(DnsError::new(format!("{host} answers {status}"))),
        _ => text(&host, response).await.map(Some),
    }
}

/// Returns the response's status and body, also of a failure.
pub(crate) async fn status_and_body(request: RequestBuilder) -> Result<(StatusCode, String), DnsError> {
    let (host, response) = send(request).await?;
    Ok((response.status(), text(&host, response).await?))
}

async fn send(request: RequestBuilder) -> Result<(String, Response), DnsError> {
    let (client, request) = request.build_split();
    let request = request.map_err(|e| DnsError::at("HTTP", &e))?;
    let host = request.url().host_str().unwrap_or_default().to_owned();
    let response = client.execute(request).await.map_err(|e| DnsError::at(&host, &e))?;
    Ok((host, response))
}

async fn text(host: &str, mut response: Response) -> Result<String, DnsError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|e| DnsError::at(host, &e))? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > BODY_MAX_BYTES {
            return Err(DnsError::new(format!("the answer of {host} is too long")));
        }
    }
    Ok(String::from_utf8_lossy_owned(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::answer_http;
    use rustls::pki_types::PrivateKeyDer;
    use std::sync::Arc;

    /// The providers' clients are built like these.
    #[tokio::test]
    async fn https_carries_long_bodies_and_refuses_unknown_roots_and_other_names() {
        let made = rcgen::generate_simple_self_signed(["api.test".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let config =
            rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![made.cert.der().clone()], key)
                .unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        tokio::spawn(async move {
            loop {
                if let Ok(stream) = acceptor.accept(listener.accept().await.unwrap().0).await {
                    answer_http(stream, &|_, body| Some(body.to_owned())).await;
                }
            }
        });

        let sent = "0123456789".repeat(90_000);
        let echo = async |builder: ClientBuilder, host: &str| {
            let client = builder.resolve(host, at).build().unwrap();
            body(client.post(format!("https://{host}:{}/", at.port())).body(sent.clone())).await
        };
        let trusting =
            || builder().tls_certs_only([reqwest::Certificate::from_der(made.cert.der()).unwrap()]);

        assert!(echo(trusting(), "api.test").await.unwrap().unwrap() == sent);
        let other_name = echo(trusting(), "other.test").await.unwrap_err().to_string();
        assert!(other_name.contains("not valid for name"), "{other_name}");
        let unknown_root = echo(builder(), "api.test").await.unwrap_err().to_string();
        assert!(unknown_root.contains("UnknownIssuer"), "{unknown_root}");
    }
}
