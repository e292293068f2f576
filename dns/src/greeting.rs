//! Reads the greeting (the first line) of an SMTP server, to check that it can be reached. No message is sent.

use crate::error::{printable, with_timeout};
use crate::{DnsError, Kind, Resolver};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub const SMTP_PORT: u16 = 25;
const GREETING_TIMEOUT: Duration = Duration::from_secs(8);
const LINE_MAX_BYTES: u64 = 512;

/// Domains whose mail servers always answer.
const LARGE_DOMAINS: [&str; 2] = ["gmail.com", "outlook.com"];

pub async fn of(server: SocketAddr) -> Result<String, DnsError> {
    over(server, TcpStream::connect(server)).await
}

/// Like [`of`], over a connection that takes another way to the server.
pub async fn over<S: AsyncRead + AsyncWrite + Unpin>(
    server: SocketAddr,
    connecting: impl Future<Output = std::io::Result<S>>,
) -> Result<String, DnsError> {
    let read_greeting = async {
        let mut stream = connecting.await?;
        let mut line = Vec::new();
        BufReader::new((&mut stream).take(LINE_MAX_BYTES)).read_until(b'\n', &mut line).await?;
        if line.is_empty() {
            return Err(std::io::Error::other("it closes the connection"));
        }

        let _gone_server = stream.write_all(b"QUIT\r\n").await;
        Ok(printable(&String::from_utf8_lossy(&line)))
    };
    with_timeout(GREETING_TIMEOUT, server, read_greeting).await
}

/// Returns the name of a large provider's server that greets on this port. The outer error means that no server could
/// be looked up, and the inner one that none has greeted.
pub async fn of_large_provider<F: Future<Output = Result<String, DnsError>>>(
    resolver: &Resolver,
    port: u16,
    greeting: impl Fn(SocketAddr) -> F,
) -> Result<Result<String, DnsError>, DnsError> {
    let mut result = Err(DnsError::new("no server was tried"));
    for domain in LARGE_DOMAINS {
        let lookup = async {
            let records = resolver.values(domain, Kind::MX).await?;
            let host = records.first().and_then(|record| record.rsplit(' ').next());
            let host = host.ok_or_else(|| DnsError::new(format!("{domain} has no MX record")))?;
            Ok((host.to_owned(), resolver.address(host).await?))
        };

        match lookup.await {
            Ok((host, address)) => match greeting(SocketAddr::new(address, port)).await {
                Ok(_) => return Ok(Ok(host)),
                Err(e) => result = Ok(Err(e)),
            },
            Err(e) => result = result.or(Err(e)),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::Knot;

    #[tokio::test]
    async fn a_closed_port_differs_from_a_server_that_is_not_found() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        tokio::spawn(async move {
            for line in ["220 mx\x1b[0m ESMTP\r\n", "220 mx\r\n"].into_iter().chain(std::iter::repeat("")) {
                listener.accept().await.unwrap().0.write_all(line.as_bytes()).await.unwrap();
            }
        });
        assert_eq!(of(server).await.unwrap(), "220 mx [0m ESMTP");

        let knot = Knot::start(&[("outlook.com", "@ MX 5 ns")]).await;
        assert_eq!(
            of_large_provider(&knot.resolver(), server.port(), of).await,
            Ok(Ok("ns.outlook.com".into()))
        );
        assert!(matches!(of_large_provider(&knot.resolver(), server.port(), of).await, Ok(Err(_))));

        let knot = Knot::start(&[("example.org", "")]).await;
        assert!(of_large_provider(&knot.resolver(), server.port(), of).await.is_err());
    }
}
