//! The limit on what this radiator sends to its friends.

use crate::vault::rate_limits::TokenBucket;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Bytes that are sent at once under a limit. Connections take turns, and a vault closes one that is silent for a minute.
const PIECE: usize = 16 << 10;
/// Fewer bytes than this are a request without a body, which is not held back: a restore makes many.
const REQUEST_MAX: usize = 1 << 10;

/// The line that uploads share. Clones are the same.
#[derive(Clone)]
pub struct Uplink {
    bucket: Arc<Mutex<TokenBucket>>,
    begun: Instant,
}

impl Default for Uplink {
    fn default() -> Self {
        Self { bucket: Arc::default(), begun: Instant::now() }
    }
}

impl Uplink {
    /// `bytes_s` gives the present limit, if there is one. It is asked again and again during an upload.
    pub fn throttle(&self, bytes_s: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Throttle {
        Throttle { uplink: self.clone(), bytes_s: Arc::new(bytes_s) }
    }

    fn delay(&self, bytes: usize, bytes_s: u64) -> Duration {
        let now_us = self.begun.elapsed().as_micros() as u64;
        Duration::from_micros(self.bucket.lock().take(bytes as u64, bytes_s, now_us))
    }
}

/// Keeps what is sent through it, and through all others of its [`Uplink`], below a limit.
#[derive(Clone)]
pub struct Throttle {
    uplink: Uplink,
    bytes_s: Arc<dyn Fn() -> Option<u64> + Send + Sync>,
}

impl Throttle {
    pub fn unlimited() -> Self {
        Uplink::default().throttle(|| None)
    }

    /// Waits until that many bytes may be sent.
    pub(crate) async fn wait_for(&self, bytes: usize) {
        if let Some(bytes_s) = (self.bytes_s)() {
            tokio::time::sleep(self.uplink.delay(bytes, bytes_s)).await;
        }
    }

    pub(super) async fn send(&self, bytes: &[u8], to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let Some(bytes_s) = (self.bytes_s)().filter(|_| bytes.len() >= REQUEST_MAX) else {
            to.write_all(bytes).await?;
            return to.flush().await;
        };
        for piece in bytes.chunks(PIECE) {
            let delay = self.uplink.delay(piece.len(), bytes_s);
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            to.write_all(piece).await?;
            to.flush().await?;
        }
        Ok(())
    }
}
