//! One GET over plain HTTP/1.1, enough to see whether a server answers.

use super::{Legs, ProbeError, connect};
use crate::http_client::{self, HttpError};
use bytes::Bytes;
use hyper::Request;
use hyper::header::{CONNECTION, HOST};
use std::fmt::Display;
use std::net::SocketAddr;
use tokio::net::TcpStream;

pub(super) async fn get(address: SocketAddr, path: &str, legs: &mut Legs) -> Result<(), ProbeError> {
    let stream = connect(address).await?;
    legs.pass("connect");
    page(stream, &address, path).await?;
    legs.pass("answer");
    Ok(())
}

/// Sends a GET over an open connection; status 2xx or 3xx is a success. `address` is the host's name in the request and
/// in errors. The caller sets the time limit.
pub async fn page(stream: TcpStream, address: &impl Display, path: &str) -> Result<(), ProbeError> {
    let address = address.to_string();
    let request = Request::get(path).header(HOST, &address).header(CONNECTION, "close").body(Bytes::new());
    let request = request.map_err(|e| ProbeError::invalid(path, e))?;
    match http_client::status(stream, request).await {
        Ok(status) if status.is_success() || status.is_redirection() => Ok(()),
        Ok(status) => Err(ProbeError::Status { path: path.to_owned(), code: status.as_u16() }),
        Err(HttpError::Closed) => Err(ProbeError::ClosedBeforeAnswer { address }),
        Err(HttpError::NotHttp(why)) => Err(ProbeError::NotHttp { address, why: why.to_string() }),
        Err(e) => Err(ProbeError::connection(address, e)),
    }
}
