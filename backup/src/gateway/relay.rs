//! Copies a connection's bytes to and from a home's line, within the friend's `up` and `down`.

use super::switchboard::GatewayLine;
use crate::vault::Vault;
use std::io;
use std::time::Duration;
use thermidor_model::name::HomeName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// Bytes that are read at once: first, and once a read has filled that. Most connections carry little.
const CHUNKS: [usize; 2] = [4 << 10, 64 << 10];

/// Returns when both directions have ended.
pub(super) async fn relay(
    vault: &Vault,
    home: &HomeName,
    line: GatewayLine,
    outside: &mut TcpStream,
) -> io::Result<()> {
    let ((from_home, to_home), (from_outside, to_outside)) = (tokio::io::split(line), outside.split());
    let up = flow(from_home, to_outside, |bytes| vault.delay_from(home, bytes));
    let down = flow(from_outside, to_home, |bytes| vault.delay_to(home, bytes));
    tokio::try_join!(up, down).map(drop)
}

async fn flow(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: impl Fn(usize) -> Duration,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNKS[0]];
    loop {
        let count = from.read(&mut chunk).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        let delay = delay(count);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        to.write_all(&chunk[..count]).await?;
        to.flush().await?;
        if count == chunk.len() {
            chunk.resize(CHUNKS[1], 0);
        }
    }
}
