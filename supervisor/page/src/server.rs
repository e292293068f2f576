//! Accepts connections, with TLS or without by their first byte, until nobody has come for a while or the daemon ends.

use crate::admission::{self, Peer};
use crate::daemon::Daemon;
use crate::rates::REQUEST_INTERVAL;
use crate::visit::Shared;
use crate::{routes, tls};
use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use jiff::tz::TimeZone;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_api::page::{Changes, SiteFacts};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

/// The server ends when it has had no connection for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a client may take for its handshake or a request's head, or leave a connection unused.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that takes nothing of what is sent for so long is gone.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The most bytes of a request's head. Cookies of apps at the same address come with it.
const HEAD_MAX: usize = 32 << 10;

const TLS_HANDSHAKE: u8 = 22;

fn parse_facts(line: Option<String>) -> Result<Option<Arc<SiteFacts>>, CommandError> {
    line.map(|line| serde_json::from_str(&line).map_err(|error| CommandError::new(error.to_string())))
        .transpose()
}

/// Serves the page on `listener`. `socket` is the daemon's socket, and times are shown in `zone`.
pub async fn serve(listener: std::net::TcpListener, socket: PathBuf, zone: TimeZone) -> io::Result<()> {
    let daemon = Daemon::at(&socket);
    let mut changes = daemon.follow(Changes).await.map_err(io::Error::other)?;
    let first = changes.line().await.and_then(parse_facts).map_err(io::Error::other)?;
    let first = first.ok_or_else(|| io::Error::other("the daemon does not say what to serve"))?;
    let (publish, site) = watch::channel(first);

    let acceptor = tls::acceptor(daemon.clone(), site.clone()).map_err(io::Error::other)?;
    let shared = Arc::new(Shared {
        daemon,
        site,
        zone,
        responses: Default::default(),
        rates: Default::default(),
        last_day: Default::default(),
    });

    listener.set_nonblocking(true)?;
    let following = async {
        while let Some(site) = changes.line().await.and_then(parse_facts).map_err(io::Error::other)? {
            publish.send_replace(site);
        }
        Ok(())
    };
    tokio::select! {
        ended = following => ended,
        () = accept(TcpListener::from_std(listener)?, shared, acceptor) => Ok(()),
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>, acceptor: TlsAcceptor) {
    let router = routes::router();
    let mut connections = JoinSet::new();
    loop {
        let (stream, from) = tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    warn!("can't accept a connection to the page: {error}");
                    sleep(Duration::from_millis(200)).await;
                    continue;
                }
            },
            Some(_) = connections.join_next() => continue,
            () = sleep(IDLE_TIMEOUT), if connections.is_empty() => return,
        };

        let Some(permit) = ConnectionPermit::take(&shared, from.ip().to_canonical()) else { continue };
        let router = router.clone();
        let acceptor = acceptor.clone();
        connections.spawn(async move {
            if let Err(error) = serve_client(stream, &permit, router, acceptor).await {
                debug!("a connection from {from} has failed: {error}");
            }
        });
    }
}

/// A connection that counts against its client's limit.
struct ConnectionPermit {
    shared: Arc<Shared>,
    client: IpAddr,
    counted_as: IpAddr,
}

impl ConnectionPermit {
    fn take(shared: &Arc<Shared>, client: IpAddr) -> Option<Self> {
        // All who are outside of the LAN share one client's limits, so that they can't keep the family out.
        let counted_as = if admission::is_in_lan(&shared.site.borrow(), client) {
            client
        } else {
            Ipv4Addr::UNSPECIFIED.into()
        };
        let is_admitted = shared.rates.lock().connect(counted_as);
        is_admitted.then(|| Self { shared: shared.clone(), client, counted_as })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.shared.rates.lock().disconnect(self.counted_as);
    }
}

async fn serve_client(
    stream: TcpStream,
    permit: &ConnectionPermit,
    router: Router,
    acceptor: TlsAcceptor,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(STALL_TIMEOUT))?;

    let mut first = [0];
    timeout(READ_TIMEOUT, stream.peek(&mut first)).await??;
    let local = stream.local_addr()?.ip().to_canonical();
    let peer = Peer { client: permit.client, local, is_secure: first == [TLS_HANDSHAKE] };
    if !peer.is_secure {
        return serve_http(stream, peer, &permit.shared, router).await;
    }

    // Each handshake is work for the daemon. One that exceeds the rate waits instead of failing, so that its request
    // can still be given the reason.
    while !permit.shared.rates.lock().admits(permit.counted_as, 1, Instant::now()) {
        sleep(REQUEST_INTERVAL).await;
    }
    serve_http(timeout(READ_TIMEOUT, acceptor.accept(stream)).await??, peer, &permit.shared, router).await
}

async fn serve_http(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: Peer,
    shared: &Arc<Shared>,
    router: Router,
) -> io::Result<()> {
    let service = hyper::service::service_fn(|request| {
        let shared = shared.clone();
        let router = router.clone();
        async move { Ok::<_, Infallible>(admission::handle(shared, router, peer, request).await) }
    });

    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT).max_buf_size(HEAD_MAX);
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}
