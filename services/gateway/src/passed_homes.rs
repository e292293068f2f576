//! The gateway's end: the homes to which this vault passes connections on, which of them a connection is for, and what
//! each may ask for. A *line* is a connection that such a home has opened to the gateway.

use super::frames::{self, Arrival, CONNECT_TIMEOUT, FromGateway, FromHome, RESPONSE_TIMEOUT};
use super::proxy_header;
use super::send_counts::SendCounts;
use super::switchboard::{GatewayLine, Switchboard};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_model::gateway::{Passage, SMTP_PORT, is_public, source_of};
use thermidor_model::name::HomeName;
use thermidor_model::spec::VAULT_PORT;
use thermidor_transport::pacer::sleep_unless_zero;
use thermidor_transport::{TransportKey, requested_home, set_socket_options};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The most clients of one home, waiting ones included. Further ones are closed.
const CLIENTS_MAX: usize = 1024;
/// The most callers of one home's vault, which are counted apart from its clients.
const CALLERS_MAX: usize = 256;
/// The most clients from one IPv4 address or IPv6 /64.
const SOURCE_MAX: usize = 128;
/// The most lines of one home that have not said what they are for, and the most that lead to a mail server.
const OTHER_LINES_MAX: usize = 64;

/// Who a home is, and what is done for it. When any of this changes, its lines and clients are disconnected.
#[derive(Clone, PartialEq)]
pub struct PassedTerms {
    pub key: TransportKey,
    pub generation: u64,
    pub passage: Passage,
}

/// One home to which connections are passed on, with its lines and the permits that limit its connections.
pub struct PassedHome {
    name: HomeName,
    terms: PassedTerms,
    switchboard: Switchboard,
    clients: Arc<Semaphore>,
    callers: Arc<Semaphore>,
    sources: Mutex<BTreeMap<IpAddr, Arc<Semaphore>>>,
    new_lines: Arc<Semaphore>,
    mail_lines: Arc<Semaphore>,
    ended: CancellationToken,
}

impl PassedHome {
    fn acquire_for_source(&self, client: IpAddr) -> io::Result<OwnedSemaphorePermit> {
        let mut sources = self.sources.lock();
        sources.retain(|_, semaphore| semaphore.available_permits() < SOURCE_MAX);
        try_acquire(sources.entry(source_of(client)).or_insert_with(|| Semaphore::new(SOURCE_MAX).into()))
    }
}

/// Which way bytes are passed, as seen from the closed home.
#[derive(Debug, Clone, Copy)]
pub enum Direction {
    Up,
    Down,
}

/// Returns how long some bytes must wait, so that a home stays within its limits.
type RateLimit = dyn Fn(&HomeName, Direction, usize) -> Duration + Send + Sync;

/// The gateway's end of the lines of all its homes. Dropping it ends all lines and clients.
pub struct Gateway {
    rate_limit: Arc<RateLimit>,
    homes: Mutex<BTreeMap<HomeName, (Arc<PassedHome>, DropGuard)>>,
    sent: Arc<Mutex<SendCounts>>,
}

impl Gateway {
    /// `data` is the vault's folder. Blocks on the disk.
    pub fn new(
        data: &Path,
        rate_limit: impl Fn(&HomeName, Direction, usize) -> Duration + Send + Sync + 'static,
    ) -> Self {
        Self {
            rate_limit: Arc::new(rate_limit),
            homes: Mutex::default(),
            sent: Arc::new(Mutex::new(SendCounts::load(data))),
        }
    }

    /// Replaces the set of homes. A home that is left out, or whose terms have changed, is disconnected.
    pub fn set_terms(&self, all: BTreeMap<HomeName, PassedTerms>) {
        let mut homes = self.homes.lock();
        homes.retain(|name, (home, _)| all.get(name) == Some(&home.terms));
        for (name, terms) in all {
            homes.entry(name.clone()).or_insert_with(|| {
                tracing::info!(friend = %name, "this home is passed {}", terms.passage);
                let home = PassedHome {
                    name,
                    terms,
                    switchboard: Switchboard::default(),
                    clients: Semaphore::new(CLIENTS_MAX).into(),
                    callers: Semaphore::new(CALLERS_MAX).into(),
                    sources: Mutex::default(),
                    new_lines: Semaphore::new(OTHER_LINES_MAX).into(),
                    mail_lines: Semaphore::new(OTHER_LINES_MAX).into(),
                    ended: CancellationToken::new(),
                };
                let guard = home.ended.clone().drop_guard();
                (Arc::new(home), guard)
            });
        }
    }

    fn find(&self, is_wanted: impl Fn(&PassedHome) -> bool) -> Option<Arc<PassedHome>> {
        self.homes.lock().values().map(|(home, _)| home).find(|home| is_wanted(home)).cloned()
    }

    /// The home that has shown this key and generation.
    pub fn home_with(&self, key: TransportKey, generation: u64) -> Option<Arc<PassedHome>> {
        self.find(|home| home.terms.key == key && home.terms.generation == generation)
    }

    /// Passes a caller of the vault's port on, if its server name (SNI) asks for another home. Otherwise it returns
    /// the connection.
    pub fn pass_caller(&self, server_name: &str, caller: TcpStream) -> io::Result<Option<TcpStream>> {
        let home = match requested_home(server_name) {
            // The gateway's own vault must not answer in its place: a pairing would use up a code of the wrong home.
            Some(name) => Some(
                self.find(|home| home.name.as_str() == name)
                    .ok_or_else(|| io::Error::other(format!("nothing is passed on to {name}")))?,
            ),
            None => self.find(|home| home.terms.key.name() == server_name),
        };
        let Some(home) = home else { return Ok(Some(caller)) };

        let permit = try_acquire(&home.callers)?;
        self.pass(home, Arrival { port: VAULT_PORT, client: None }, caller, permit)?;
        Ok(None)
    }

    /// Passes a client of any other port on.
    pub async fn pass_client(&self, mut client: TcpStream) -> io::Result<()> {
        let arrival = timeout(RESPONSE_TIMEOUT, proxy_header::read(&mut client)).await??;
        let Some(home) = self.find(|home| home.terms.passage.ports.contains(&arrival.port)) else {
            // The ingress takes an early close for a service that is starting, and would try again at once.
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            return Err(io::Error::other(format!("port {} belongs to no confirmed friend", arrival.port)));
        };

        let of_source = arrival.client.map(|client| home.acquire_for_source(client.ip())).transpose()?;
        let permits = (try_acquire(&home.clients)?, of_source);
        self.pass(home, arrival, client, permits)
    }

    /// Relays a client in a task of its own, so that the clients of a home take no permits from the vault's callers.
    fn pass(
        &self,
        home: Arc<PassedHome>,
        arrival: Arrival,
        mut client: TcpStream,
        permit: impl Send + 'static,
    ) -> io::Result<()> {
        client.set_nodelay(true)?;
        let rate_limit = self.rate_limit.clone();

        tokio::spawn(home.ended.clone().run_until_cancelled_owned(async move {
            let passed = async {
                let taken = home.switchboard.connect(arrival, &client).await;
                let (line, radiator) = taken.ok_or_else(|| io::Error::other("no radiator has taken it"))?;
                tokio::select! {
                    relayed = relay(&*rate_limit, &home.name, line, &mut client) => relayed,
                    () = radiator.until_silent() => Err(io::Error::other("its radiator has fallen silent")),
                }
            };
            if let Err(error) = passed.await {
                tracing::debug!(friend = %home.name, port = arrival.port, %error, "closed a client's connection");
            }
            drop(permit);
        }));
        Ok(())
    }

    /// Serves a line that the vault has greeted, until a client has taken it.
    pub async fn serve_line(&self, home: &PassedHome, mut line: GatewayLine) -> io::Result<()> {
        let served = async {
            let permit = try_acquire(&home.new_lines)?;
            frames::write(&mut line, &FromGateway::Offer(home.terms.passage.clone())).await?;
            let purpose = frames::read(&mut line).await?;
            drop(permit);

            match purpose {
                FromHome::Idle(standing) => home.switchboard.keep(line, standing).await,
                FromHome::Send(to) => self.serve_mail_line(home, line, to).await,
                FromHome::Reached | FromHome::Ready => Err(frames::out_of_turn()),
            }
        };
        home.ended.run_until_cancelled(served).await.unwrap_or(Ok(()))
    }

    /// Connects a home's line to a mail server and relays it, or reports why that is not done.
    async fn serve_mail_line(&self, home: &PassedHome, mut line: GatewayLine, to: IpAddr) -> io::Result<()> {
        let Ok(_permit) = try_acquire(&home.mail_lines) else {
            let reason = format!("it has {OTHER_LINES_MAX} connections to mail servers already");
            return frames::write(&mut line, &FromGateway::Refused(reason)).await;
        };

        match self.connect_mail(home, to).await {
            Ok(mut server) => {
                frames::write(&mut line, &FromGateway::Connected).await?;
                relay(&*self.rate_limit, &home.name, line, &mut server).await
            }
            Err(refusal) => frames::write(&mut line, &refusal).await,
        }
    }

    /// Connects within the home's daily limit. An attempt that fails counts too, or a home could search the internet
    /// for mail servers.
    async fn connect_mail(&self, home: &PassedHome, to: IpAddr) -> Result<TcpStream, FromGateway> {
        let limit = home.terms.passage.sends_a_day;
        let name = home.name.clone();
        let sent = self.sent.clone();
        if limit == 0 {
            return Err(FromGateway::Refused("it has not agreed to send its mail".into()));
        }
        if !is_public(to) {
            return Err(FromGateway::Refused(format!("{to} is not a public address")));
        }

        let unreached = |error: io::Error| FromGateway::Unreached(error.to_string());
        let admitted = tokio::task::spawn_blocking(move || sent.lock().admit(&name, limit, unix_ms())).await;
        if !admitted.map_err(|error| unreached(error.into()))? {
            return Err(FromGateway::Refused(format!(
                "its {limit} connections to mail servers are used up until midnight UTC"
            )));
        }

        tracing::info!(friend = %home.name, %to, "connecting this home to a mail server");
        let connected = async {
            let server =
                timeout(CONNECT_TIMEOUT, TcpStream::connect((to.to_canonical(), SMTP_PORT))).await??;
            set_socket_options(&server)?;
            Ok(server)
        };
        connected.await.map_err(unreached)
    }
}

fn try_acquire(semaphore: &Arc<Semaphore>) -> io::Result<OwnedSemaphorePermit> {
    semaphore.clone().try_acquire_owned().map_err(|_| io::Error::other("the home has too many connections"))
}

/// How many bytes are read at once: at first, and once a read has filled that buffer. Most connections carry little.
const RELAY_CHUNKS: [usize; 2] = [4 << 10, 64 << 10];

/// Copies a connection's bytes to and from a home's line, within the friend's `up` and `down`. Returns when both
/// directions have ended.
async fn relay(
    rate_limit: &RateLimit,
    home: &HomeName,
    line: GatewayLine,
    outside: &mut TcpStream,
) -> io::Result<()> {
    let (from_home, to_home) = tokio::io::split(line);
    let (from_outside, to_outside) = outside.split();
    let up = copy_paced(from_home, to_outside, |bytes| rate_limit(home, Direction::Up, bytes));
    let down = copy_paced(from_outside, to_home, |bytes| rate_limit(home, Direction::Down, bytes));
    tokio::try_join!(up, down).map(drop)
}

async fn copy_paced(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: impl Fn(usize) -> Duration,
) -> io::Result<()> {
    let mut chunk = vec![0; RELAY_CHUNKS[0]];
    loop {
        let count = from.read(&mut chunk).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        sleep_unless_zero(delay(count)).await;
        to.write_all(&chunk[..count]).await?;
        to.flush().await?;
        if count == chunk.len() {
            chunk.resize(RELAY_CHUNKS[1], 0);
        }
    }
}
