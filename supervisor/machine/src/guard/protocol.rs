//! Messages between daemon and guard on the guard's socket: one JSON object a line.

use super::{PauseRules, SOCKET_FILE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::ServiceName;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// The longest line that the guard reads, in bytes.
pub(super) const LINE_MAX: u64 = 64 << 10;

/// How long a call may take. The guard replies at once unless it is frozen.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A request to the guard. All but `Status` count as a sign of life from the daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "kebab-case")]
pub enum Call {
    /// The daemon is alive. It sends this more often than `daemon_absent_timeout_ms`.
    Hello,
    /// Replaces the rules for pauses.
    PauseRules(PauseRules),
    /// The home has made this radiator active, or holder of the address: request the lease now.
    Ask,
    /// Registers what to kill when the lease of this epoch is lost, while only the engine knows the control group. The
    /// daemon sends it *before* the container starts. It is refused if that epoch is neither held nor paused here, and
    /// then the container must not be started. Otherwise it works like `Register`.
    Starting {
        service: ServiceName,
        epoch: u64,
        /// The container's id: 64 hexadecimal digits.
        container: String,
    },
    /// Registers the control group of the running container. The daemon sends it again each time the socket was
    /// reopened. It is refused if that epoch is neither held nor paused here. Everything in the control group of such
    /// an epoch is killed until the service is registered again or released.
    Register {
        service: ServiceName,
        epoch: u64,
        /// The absolute path of the container's cgroup, which need not exist yet.
        cgroup: PathBuf,
        /// The container's first process, if it runs already. It is only shown to people.
        pid: Option<u32>,
    },
    /// The daemon has stopped the service in an orderly way: nothing of it runs and its volumes are detached. The lease
    /// is given back.
    Release {
        service: ServiceName,
        epoch: u64,
    },
    /// This epoch and older ones can't go on here: they are ended on the lease page, and the service is killed.
    GiveUp {
        service: ServiceName,
        epoch: u64,
    },
    /// Sets the home's floating address, which is added while the lease `@address` is held. `ip` is `None` if the home
    /// has no such address. If `interface` is `None`, the interface in the address's network is used.
    Address {
        ip: Option<IpAddr>,
        /// The prefix length of the address's network.
        prefix: u8,
        interface: Option<String>,
    },
    /// Another radiator gets the floating address: it is removed here, then its lease is given back.
    ReleaseAddress {
        epoch: u64,
    },
    Status,
}

/// The guard's reply to a [`Call`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "kebab-case")]
pub enum GuardReply {
    Done,
    /// The call was refused.
    Refused {
        #[serde(rename = "why")]
        reason: String,
    },
    Status(StatusReply),
}

/// The guard's status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReply {
    /// The leases that the guard holds or is fencing.
    pub leases: Vec<StatusLease>,
    /// The epochs of the leases that are paused, by service or `@address`.
    #[serde(default)]
    pub paused: BTreeMap<String, u64>,
    /// Whether the daemon counts as alive.
    pub daemon_alive: bool,
    /// Milliseconds since the leader last answered, or `None` if it never has.
    pub answered_ago_ms: Option<u64>,
    #[serde(rename = "troubles")]
    pub problems: Vec<String>,
    /// Why the floating address can't be added or removed. This is in the list of problems too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "address_trouble")]
    pub address_problem: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusLease {
    /// The service, or `@address`.
    pub name: String,
    pub epoch: u64,
    /// How much longer the lease is valid, or 0 if it is being fenced.
    #[serde(rename = "left_ms")]
    pub remaining_ms: u64,
    /// What would be killed.
    pub cgroup: Option<PathBuf>,
    /// The container's first process.
    pub pid: Option<u32>,
}

/// The daemon's side of the socket.
pub struct GuardClient {
    stream: BufReader<UnixStream>,
}

impl GuardClient {
    /// Connects to the guard. The caller must then register everything that runs.
    pub async fn connect(run_dir: &Path) -> io::Result<Self> {
        let stream = UnixStream::connect(run_dir.join(SOCKET_FILE)).await?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    /// Makes one call. After an error, the caller must connect again.
    pub async fn call(&mut self, call: &Call) -> io::Result<GuardReply> {
        let exchange = async {
            let mut line = serde_json::to_vec(call)?;
            line.push(b'\n');
            self.stream.get_mut().write_all(&line).await?;

            let mut reply = String::new();
            if self.stream.read_line(&mut reply).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Ok(serde_json::from_str(&reply)?)
        };

        tokio::time::timeout(slowness::stretched(CALL_TIMEOUT), exchange)
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}
