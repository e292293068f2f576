//! The limit on what this radiator sends to its friends.

use crate::pacer::{Pacer, sleep_unless_zero};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// How much is sent at once under a limit. Connections take turns, and a vault closes one that is silent for a minute.
const CHUNK_BYTES: usize = 16 << 10;
/// Fewer bytes than this are a request without a body, which is not held back: a restore makes many.
const REQUEST_MAX: usize = 1 << 10;

/// The line that uploads share. Clones share its limit.
#[derive(Clone, Default)]
pub struct Uplink(Arc<Pacer>);

impl Uplink {
    /// `bytes_s` returns the present limit, if there is one. It is called again and again during an upload.
    pub fn throttle(&self, bytes_s: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Throttle {
        Throttle { pacer: self.0.clone(), bytes_s: Arc::new(bytes_s) }
    }
}

/// Keeps what is sent through it, and through all others of its [`Uplink`], below a limit.
#[derive(Clone)]
pub struct Throttle {
    pacer: Arc<Pacer>,
    bytes_s: Arc<dyn Fn() -> Option<u64> + Send + Sync>,
}

impl Throttle {
    pub fn unlimited() -> Self {
        Uplink::default().throttle(|| None)
    }

    /// Waits until that many bytes may be sent.
    pub async fn wait_for(&self, bytes: usize) {
        if let Some(bytes_s) = (self.bytes_s)() {
            tokio::time::sleep(self.pacer.delay(bytes, Some(bytes_s))).await;
        }
    }

    pub(super) async fn send(&self, bytes: &[u8], to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        if let Some(bytes_s) = (self.bytes_s)()
            && bytes.len() >= REQUEST_MAX
        {
            for chunk in bytes.chunks(CHUNK_BYTES) {
                sleep_unless_zero(self.pacer.delay(chunk.len(), Some(bytes_s))).await;
                to.write_all(chunk).await?;
                to.flush().await?;
            }
        } else {
            to.write_all(bytes).await?;
            to.flush().await?;
        }
        Ok(())
    }
}
