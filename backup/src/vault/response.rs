//! What the vault's answers consist of: the type of their bodies, the formats of lists, and pauses that limit the speed.

use bytes::Bytes;
use hyper::Response;
use std::io;
use std::time::Duration;

/// Format of lists with sizes.
pub(crate) const V2: &str = "application/vnd.x.restic.rest.v2";
/// Format of lists of names alone.
pub(super) const V1: &str = "application/vnd.x.restic.rest.v1";

pub(super) type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, io::Error>;
pub(super) type ServerResponse = Response<Body>;

pub(super) async fn pause(us: u64) {
    if us > 0 {
        tokio::time::sleep(Duration::from_micros(us)).await;
    }
}
