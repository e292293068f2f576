//! Connecting to a member: parallel attempts, at each of its addresses, until one end has proven to be that member.

use crate::identity::{peer_of, server_name};
use crate::rpc::connection::Lane;
use crate::rpc::flow::MonitoredStream;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use rustls::ClientConfig;
use socket2::{SockRef, TcpKeepalive};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::NodeId;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// After this time without success, another attempt to connect starts in parallel: one of the few packets may be lost,
/// and TCP waits 200 ms (for a first SYN a second) before it sends it again.
const PARALLEL_DIAL_DELAY: Duration = Duration::from_millis(80);
/// The most parallel attempts to connect.
const DIALS_MAX: u32 = 3;

/// TCP closes a connection whose bytes were not acknowledged for this long.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(1);

/// Bytes of one connection that the system holds until they are acknowledged. More would wait in a slow line's own
/// buffers, and heartbeats behind them; these take 50 ms at 16 Mbit/s.
const SEND_BUFFER_BYTES: usize = 96 << 10;

/// A member is absent once attempts to connect have failed for so long.
const ABSENT_AFTER: Duration = Duration::from_secs(5);
/// A longer gap between two failures ends their series, because the member may have been back.
const FAILURE_GAP_MAX: Duration = Duration::from_secs(1);

/// The times of the first and the last of a series of failed attempts. Lost packets don't explain a long series, so the
/// measures against packet loss are left out then.
#[derive(Default)]
pub(crate) struct Failures(Mutex<Option<(Instant, Instant)>>);

impl Failures {
    fn since(&self, now: Instant) -> Instant {
        let series = self.0.lock().filter(|(_, last)| now <= *last + slowness::stretched(FAILURE_GAP_MAX));
        series.map_or(now, |(first, _)| first)
    }

    pub(crate) fn record(&self, now: Instant) {
        let first = self.since(now);
        *self.0.lock() = Some((first, now));
    }

    pub(crate) fn is_absent(&self, now: Instant) -> bool {
        now >= self.since(now) + slowness::stretched(ABSENT_AFTER)
    }
}

/// How to connect to a member.
pub(crate) struct Dial {
    pub(crate) target: NodeId,
    pub(crate) lane: Lane,
    /// Whether this connection is for large requests.
    pub(crate) is_for_large: bool,
    /// Whether the member runs on this machine. The measures against packet loss are left out then.
    pub(crate) is_local: bool,
    pub(crate) tls: Arc<ClientConfig>,
    pub(crate) generation: u64,
    /// The address for the attempt of this number.
    pub(crate) address: Box<dyn Fn(usize) -> Option<SocketAddr> + Send + Sync>,
    /// Called with this machine's own address when it has reached the member.
    pub(crate) reached_from: Box<dyn Fn(IpAddr) + Send + Sync>,
    /// Called when the member shows a higher generation.
    pub(crate) seen_generation: Box<dyn Fn(u64) + Send + Sync>,
    /// When a member last refused this one's certificate, which it does after the handshake has succeeded here.
    pub(crate) refused_at: Arc<Mutex<Option<Instant>>>,
}

/// Applies the socket settings that both ends use.
pub(crate) fn tune_socket(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
    socket.set_tcp_user_timeout(Some(slowness::stretched(TCP_USER_TIMEOUT)))?;

    // Without this the delay before a retransmission doubles each time. That is meant for busy connections; these carry
    // few packets.
    socket.set_tcp_thin_linear_timeouts(true)?;

    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(5))
        .with_interval(Duration::from_secs(1))
        .with_retries(3);
    socket.set_tcp_keepalive(&keepalive)
}

async fn dial_once(dial: &Dial, attempt: usize) -> Result<TlsStream<MonitoredStream<TcpStream>>, String> {
    let address = (dial.address)(attempt).ok_or("its address is unknown")?;
    let stream = TcpStream::connect(address).await.map_err(|e| format!("{address}: {e}"))?;
    let own = stream.local_addr().map_err(|e| format!("{address}: {e}"))?;
    tune_socket(&stream).map_err(|e| format!("{address}: {e}"))?;
    let tls = TlsConnector::from(dial.tls.clone());
    let stream = tls
        .connect(server_name(), MonitoredStream::new(stream))
        .await
        .map_err(|e| format!("{address}: {e}"))?;

    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let (node, generation) =
        certificate.and_then(peer_of).ok_or_else(|| format!("{address} is not a member of this home"))?;
    if generation > dial.generation {
        (dial.seen_generation)(generation);
    }
    if generation != dial.generation {
        return Err(format!(
            "{address} belongs to the home as it was {} a rescue or a recovery",
            if generation > dial.generation { "created by" } else { "before" }
        ));
    }
    if node != dial.target {
        return Err(format!("{address} is member {node}, not {}", dial.target));
    }

    if !dial.is_local {
        (dial.reached_from)(own.ip().to_canonical());
    }
    Ok(stream)
}

/// Connects to a member. If that takes long, further attempts start in parallel, and the first to succeed is used.
/// `round` counts the calls without success: each begins with another one of the member's addresses.
pub(crate) async fn connect(
    dial: &Dial,
    round: usize,
    is_absent: bool,
) -> Result<TlsStream<MonitoredStream<TcpStream>>, String> {
    let start_attempt = |n: u32| async move {
        if n > 0 {
            sleep(slowness::stretched(PARALLEL_DIAL_DELAY) * n).await;
        }
        let attempt = round + n as usize;
        (attempt, dial_once(dial, attempt).await)
    };

    let has_one_address = (dial.address)(round) == (dial.address)(round + 1);
    let dials_max = if dial.is_local || (is_absent && has_one_address) { 1 } else { DIALS_MAX };
    let mut dials: FuturesUnordered<_> = (0..dials_max).map(start_attempt).collect();

    let mut last_error = "no attempt to connect was made".to_owned();
    while let Some((attempt, dialled)) = dials.next().await {
        match dialled {
            Ok(stream) => return Ok(stream),
            Err(reason) => last_error = reason,
        }
        // At its only address an immediate second attempt would be refused too.
        if (dial.address)(attempt) == (dial.address)(attempt + 1) {
            break;
        }
    }
    Err(last_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_absent_only_while_a_long_series_of_failures_lasts() {
        let failures = Failures::default();
        let began = Instant::now();
        let at = |ms: u64| began + Duration::from_millis(ms);
        for ms in (0..8_000).step_by(400) {
            failures.record(at(ms));
            assert_eq!(failures.is_absent(at(ms)), ms >= 5_000);
        }

        assert!(!failures.is_absent(at(9_000)), "it may be back, and an election may need it");
        failures.record(at(9_000));
        assert!(!failures.is_absent(at(9_000)));
    }
}
