//! Members behind a slow line, like powerline or weak Wi-Fi.

use super::{Machine, any, handlers, init_logging, name};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::timing::Timing;
use thermidor_raft::{InitOptions, JoinOptions, Node, StartOptions, init, join};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// Bytes that the line itself holds for each connection.
const BUFFER: u32 = 64 << 10;

/// When one direction of a line has sent everything that it was given.
type BusyUntil = Arc<Mutex<Instant>>;
/// The least time that bytes take in each direction.
type Delay = Arc<Mutex<Duration>>;

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    busy_until: BusyUntil,
    bytes_per_s: u32,
    delay: Delay,
) {
    let mut bytes = vec![0; 16 << 10];
    while let Ok(read @ 1..) = from.read(&mut bytes).await {
        let until = {
            let mut busy_until = busy_until.lock().await;
            let taken = Duration::from_secs_f64(read as f64 / f64::from(bytes_per_s));
            *busy_until = (*busy_until).max(Instant::now()) + taken;
            *busy_until + *delay.lock().await
        };

        sleep_until(until).await;
        if to.write_all(&bytes[..read]).await.is_err() {
            return;
        }
    }
}

/// A member that the others reach over a line with this many bytes a second in each direction, for all connections
/// together.
pub struct SlowMember {
    pub machine: Machine,
    listen: SocketAddr,
    advertise: SocketAddr,
    delay: Delay,
}

/// Opens a line to an address and returns the address of its near end.
fn line(to: SocketAddr, bytes_per_s: u32, delay: Delay) -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(BUFFER).unwrap();
    socket.bind(any()).unwrap();
    let listener: TcpListener = socket.listen(1024).unwrap();
    let near_end = listener.local_addr().unwrap();

    let there: BusyUntil = Arc::new(Mutex::new(Instant::now()));
    let back: BusyUntil = Arc::new(Mutex::new(Instant::now()));
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(to).await else { continue };
            let (near_in, near_out) = near.into_split();
            let (far_in, far_out) = far.into_split();
            tokio::spawn(forward(near_in, far_out, there.clone(), bytes_per_s, delay.clone()));
            tokio::spawn(forward(far_in, near_out, back.clone(), bytes_per_s, delay.clone()));
        }
    });
    near_end
}

async fn start(data: std::path::PathBuf, listen: SocketAddr, advertise: SocketAddr) -> Node {
    let handlers = handlers("someone");
    let options =
        StartOptions { data, listen, advertise: Some(advertise), handlers, snapshot_interval: None };
    Node::start(options).await.expect("a member starts")
}

impl SlowMember {
    /// The first member of a home, or one that joins.
    async fn new(home: Option<&Node>, who: &str, bytes_per_s: u32, timing: Timing) -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let data = dir.path().join("data");

        // The port must be known before the member starts.
        let listen = std::net::TcpListener::bind(any()).unwrap().local_addr().unwrap();
        let delay = Delay::default();
        let advertise = line(listen, bytes_per_s, delay.clone());

        match home {
            None => init(&InitOptions {
                data: data.clone(),
                home: "maison".parse().unwrap(),
                radiator: name(who),
                listen,
                advertise: Some(advertise),
                timing,
            })
            .expect("a home"),
            Some(home) => {
                let token = home.invite(Duration::from_secs(600)).await.expect("a token").text();
                let options = JoinOptions {
                    data: data.clone(),
                    token,
                    name: name(who),
                    listen,
                    advertise: Some(advertise),
                    witness: false,
                };
                join(&options).await.expect("joined");
            }
        }

        let node = start(data, listen, advertise).await;
        Self { machine: Machine { dir, node }, listen, advertise, delay }
    }

    pub fn node(&self) -> &Node {
        &self.machine.node
    }

    pub async fn set_delay(&self, each_way: Duration) {
        *self.delay.lock().await = each_way;
    }

    /// Starts a stopped member again, behind the same line.
    pub async fn start_again(&mut self) {
        self.machine.node = start(self.machine.data(), self.listen, self.advertise).await;
    }
}

/// A home of two radiators with the usual times, each behind a fast line that can be delayed. The first one votes.
pub async fn two_slow() -> [SlowMember; 2] {
    init_logging();
    let first = SlowMember::new(None, "salon", 100 << 20, Timing::default()).await;
    let second = SlowMember::new(Some(first.node()), "bureau", 100 << 20, Timing::default()).await;
    [first, second]
}

/// A home of three radiators that all vote, each behind a line of its own. It has the usual times: heartbeats must
/// pass large entries.
pub async fn three_slow(bytes_per_s: u32) -> Vec<SlowMember> {
    three_behind([bytes_per_s; 3], Timing::default()).await
}

/// A home of three voters behind lines of different speeds. The first one leads.
pub async fn three_behind(bytes_per_s: [u32; 3], timing: Timing) -> Vec<SlowMember> {
    init_logging();
    let first = SlowMember::new(None, "salon", bytes_per_s[0], timing).await;
    let second = SlowMember::new(Some(first.node()), "bureau", bytes_per_s[1], timing).await;
    let third = SlowMember::new(Some(first.node()), "chambre", bytes_per_s[2], timing).await;
    super::make_three_vote([first.node(), second.node(), third.node()]).await;
    vec![first, second, third]
}
