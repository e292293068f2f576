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

/// Longest line that either side reads, bytes.
pub(super) const LINE_MAX: u64 = 64 << 10;
/// The guard answers at once or is frozen.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// A request to the guard. All but `Status` count as a sign of life from the daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "kebab-case")]
pub enum Call {
    /// The daemon is alive. Sent more often than `daemon_absent_max_ms`.
    Hello,
    /// Replaces the rules for pauses.
    PauseRules(PauseRules),
    /// The home has made this radiator active, or holder of the address: request the lease now.
    Ask,
    /// What to kill when the lease of this epoch is lost, while only the engine knows the control group. Sent *before*
    /// the container starts. Refused if that epoch is neither held nor paused here: then the container must not be
    /// started. Otherwise like `Register`.
    Starting {
        service: ServiceName,
        epoch: u64,
        /// The container's id: 64 hexadecimal digits.
        container: String,
    },
    /// The control group of the running container. Sent again each time the socket was reopened. Refused if that epoch
    /// is neither held nor paused here. Everything in the control group of such an epoch is killed until the service is
    /// registered again or released.
    Register {
        service: ServiceName,
        epoch: u64,
        /// The container's cgroup, absolute; it need not exist yet.
        cgroup: PathBuf,
        /// The container's first process, if it runs already. For people.
        pid: Option<u32>,
    },
    /// The daemon has stopped the service in an orderly way: nothing of it runs and its volumes are detached. The lease
    /// is given back.
    Release {
        service: ServiceName,
        epoch: u64,
    },
    /// This epoch and older ones can't go on here: they end on the page, and the service is killed.
    GiveUp {
        service: ServiceName,
        epoch: u64,
    },
    /// The home's floating address, for `interface` (`None`: the one in its network) while the lease `@address` is
    /// held. `ip` is `None` if the home has no such address.
    Address {
        ip: Option<IpAddr>,
        /// Prefix length of its network.
        prefix: u8,
        interface: Option<String>,
    },
    /// Another radiator gets the floating address: it is removed here, then its lease is given back.
    ReleaseAddress {
        epoch: u64,
    },
    Status,
}

/// The guard's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "kebab-case")]
pub enum GuardReply {
    Done,
    /// Not done, and why.
    Refused {
        why: String,
    },
    Status(StatusReply),
}

/// The guard's status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReply {
    /// The leases that it holds, and those that it fences.
    pub leases: Vec<StatusLease>,
    /// The epochs of the leases that are paused, by service or `@address`.
    #[serde(default)]
    pub paused: BTreeMap<String, u64>,
    /// Whether the daemon counts as alive.
    pub daemon_alive: bool,
    /// ms since the leader last answered; `None`: it never has.
    pub answered_ago_ms: Option<u64>,
    pub troubles: Vec<String>,
    /// Why the floating address can't be added or removed; it is among the troubles too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address_trouble: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusLease {
    /// The service, or `@address`.
    pub name: String,
    pub epoch: u64,
    /// How much longer it may serve, ms; 0: it is being fenced.
    pub left_ms: u64,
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
    /// Connects. After this, register everything that runs.
    pub async fn connect(run_dir: &Path) -> io::Result<Self> {
        let stream = UnixStream::connect(run_dir.join(SOCKET_FILE)).await?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    /// Makes one call. After an error, connect again.
    pub async fn call(&mut self, call: &Call) -> io::Result<GuardReply> {
        let answered = async {
            let mut line = serde_json::to_vec(call)?;
            line.push(b'\n');
            self.stream.get_mut().write_all(&line).await?;
            let mut answer = String::new();
            if self.stream.read_line(&mut answer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Ok(serde_json::from_str(&answer)?)
        };
        tokio::time::timeout(slowness::stretched(ANSWER_MAX), answered)
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}
