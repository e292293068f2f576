//! Repeats a request that the engine has refused only because of what it was doing at that moment.

use super::error::EngineError;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(100);

/// Sends a request again while its error `is_passing`. After `limit` it returns that error.
pub(super) async fn retry_while<T, F: Future<Output = Result<T, EngineError>>>(
    is_passing: fn(&EngineError) -> bool,
    limit: Duration,
    request: impl Fn() -> F,
) -> Result<T, EngineError> {
    let began = Instant::now();
    loop {
        match request().await {
            Err(e) if is_passing(&e) && began.elapsed() < limit => {}
            answer => return answer,
        }
        tokio::time::sleep(PAUSE).await;
    }
}
