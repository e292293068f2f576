//! Checks the certificate and the response of a site, and finds in the web server's log why it has no certificate.

use super::{ProbeError, connect, within};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use serde::Serialize;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::WebSite;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The most characters of an authority's response that are quoted.
const QUOTE_CHARS_MAX: usize = 300;

pub const NO_CERTIFICATE: &str = "has no certificate";
pub const NOT_IN_DNS: &str = "the authority does not find the name in the DNS";

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SiteCertificate {
    pub issuer: String,
    pub begins_ms: UnixMs,
    pub ends_ms: UnixMs,
}

/// What is wrong with a site's certificate, as the rest of a sentence that begins with its name.
pub fn fault(certificate: Option<&SiteCertificate>, now_ms: UnixMs) -> Option<String> {
    let Some(SiteCertificate { begins_ms, ends_ms, .. }) = certificate else {
        return Some(NO_CERTIFICATE.into());
    };
    match ends_ms.checked_sub(now_ms) {
        None => Some("has a certificate that has expired".into()),
        // Caddy begins to renew when a third is left.
        Some(remaining_ms) if remaining_ms < ends_ms.saturating_sub(*begins_ms) / 6 => Some(format!(
            "has a certificate that ends in {} hours and is not renewed",
            remaining_ms / 3_600_000
        )),
        Some(_) => None,
    }
}

/// Trusts every certificate. No secret is sent over the connection, and the roots of an ACME authority are not known
/// here.
#[derive(Debug)]
struct AnyCertificate;

impl thermidor_tls::Trust for AnyCertificate {
    fn verify_certificate(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<(), rustls::Error> {
        Ok(())
    }
}

/// Opens a TLS connection. The inner error is that of the handshake itself.
async fn handshake(
    address: SocketAddr,
    name: &str,
) -> Result<std::io::Result<TlsStream<TcpStream>>, ProbeError> {
    let config = thermidor_tls::client(Arc::new(AnyCertificate), None).map_err(ProbeError::Tls)?;
    let name = ServerName::try_from(name.to_owned()).map_err(|e| ProbeError::invalid(name, e))?;
    Ok(TlsConnector::from(Arc::new(config)).connect(name, connect(address).await?).await)
}

/// The certificate that the server at this address shows for a name; `None` if it has none.
pub async fn certificate(
    address: SocketAddr,
    name: &str,
    timeout: Duration,
) -> Result<Option<SiteCertificate>, ProbeError> {
    within(timeout, async {
        let stream = match handshake(address, name).await? {
            Ok(stream) => stream,
            Err(e) => {
                let cause = e.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
                let is_alert = matches!(cause, Some(rustls::Error::AlertReceived(_)));
                return if is_alert { Ok(None) } else { Err(ProbeError::connection(address, e)) };
            }
        };

        let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        certificate.map(parse_certificate).transpose()
    })
    .await
}

/// Returns the status with which a site responds to a GET.
pub async fn status(
    address: SocketAddr,
    name: &str,
    path: &str,
    timeout: Duration,
) -> Result<u16, ProbeError> {
    within(timeout, async {
        let stream = handshake(address, name).await?.map_err(|e| ProbeError::connection(address, e))?;
        get(stream, address, name, path).await
    })
    .await
}

/// Like [`status`] for the container behind a site, which gets the request that the web server would send.
pub async fn status_of_backend(
    address: SocketAddr,
    site: &WebSite,
    timeout: Duration,
) -> Result<u16, ProbeError> {
    let path = if site.strip_path { "/".to_owned() } else { format!("{}/", site.path) };
    if site.tls {
        return status(address, &site.name, &path, timeout).await;
    }
    within(timeout, async { get(connect(address).await?, address, &site.name, &path).await }).await
}

async fn get(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    address: SocketAddr,
    name: &str,
    path: &str,
) -> Result<u16, ProbeError> {
    let request = hyper::Request::get(path).header("host", name).header("user-agent", "thermidor-probe");
    let request = request.header("x-forwarded-proto", "https").body(Default::default());
    let request = request.map_err(|e| ProbeError::invalid(path, e))?;
    let status =
        crate::http_client::status(stream, request).await.map_err(|e| ProbeError::connection(address, e))?;
    Ok(status.as_u16())
}

fn parse_certificate(der: &CertificateDer<'_>) -> Result<SiteCertificate, ProbeError> {
    let (_, certificate) = X509Certificate::from_der(der).map_err(ProbeError::Certificate)?;
    let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0) * 1000;
    let mut names = certificate.issuer().iter_organization().chain(certificate.issuer().iter_common_name());
    let issuer = names.find_map(|name| name.as_str().ok()).unwrap_or_default().to_owned();

    let validity = certificate.validity();
    Ok(SiteCertificate {
        issuer,
        begins_ms: ms(validity.not_before.timestamp()),
        ends_ms: ms(validity.not_after.timestamp()),
    })
}

/// Why the last try to get a certificate for this name failed, from lines of the web server's log.
pub fn last_failure(log: &[String], name: &str) -> Option<String> {
    let error = log.iter().rev().find_map(|line| {
        let entry: serde_json::Value = serde_json::from_str(line.get(line.find('{')?..)?).ok()?;
        let is_about_name =
            entry["msg"] == "could not get certificate from issuer" && entry["identifier"] == name;
        let error = entry["error"].as_str()?;
        (is_about_name && !error.contains("context canceled")).then(|| error.to_owned())
    })?;

    // The markers that begin with `error:` are the types of RFC 8555, section 6.7.
    let meanings = [
        ("error:dns", NOT_IN_DNS),
        (
            "error:connection",
            "the authority can't connect: forward ports 80 and 443 of the router to the home",
        ),
        ("error:unauthorized", "the name leads to another server"),
        ("error:tls", "the name leads to another server"),
        ("error:rateLimited", "the authority was asked too often, and is asked again later"),
        ("error:rejectedIdentifier", "the authority does not sign this name; `authority: home` does"),
        ("error:caa", "a CAA entry in the DNS forbids this authority"),
        ("x509:", "the ACME directory's own certificate is not trusted: see `acme_root`"),
        ("dial tcp", "the ACME directory can't be reached; one in the LAN needs `lan: true`"),
    ];

    let meaning =
        meanings.iter().find(|(mark, _)| error.contains(mark)).map_or("the authority refuses", |m| m.1);
    let quoted: String = error.chars().filter(|c| !c.is_control()).take(QUOTE_CHARS_MAX).collect();
    Some(format!("{meaning} ({quoted})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_faulty_once_half_of_the_time_for_its_renewal_has_passed() {
        const DAY_MS: u64 = 86_400_000;
        let certificate = SiteCertificate { issuer: String::new(), begins_ms: 0, ends_ms: 90 * DAY_MS };
        let on = |day: u64| fault(Some(&certificate), day * DAY_MS);
        assert_eq!(on(70), None);
        assert_eq!(on(88).unwrap(), "has a certificate that ends in 48 hours and is not renewed");
        assert_eq!(on(91).unwrap(), "has a certificate that has expired");
        assert_eq!(fault(None, 0).unwrap(), "has no certificate");
    }

    #[test]
    fn the_last_failure_of_a_name_is_told_in_plain_words() {
        let line = |name: &str, error: &str| {
            let message = "could not get certificate from issuer";
            serde_json::json!({ "level": "error", "msg": message, "identifier": name, "error": error })
                .to_string()
        };
        let log = [
            line("a.example.org", "HTTP 400 urn:ietf:params:acme:error:dns - NXDOMAIN"),
            line("a.example.org", "HTTP 400 urn:ietf:params:acme:error:connection - Timeout"),
            line("a.example.org", "solving challenges: context canceled"),
            line("b.example.org", "something new"),
            "thermidor: took configuration 1".to_owned(),
        ];

        assert!(last_failure(&log, "a.example.org").unwrap().starts_with("the authority can't connect"));
        assert_eq!(last_failure(&log, "b.example.org").unwrap(), "the authority refuses (something new)");
        assert_eq!(last_failure(&log, "c.example.org"), None);
    }
}
