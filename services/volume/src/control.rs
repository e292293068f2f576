//! The protocol between the daemon and a volume process: JSON lines over a Unix socket, one request per connection.
//! The process outlives the daemon; the next daemon finds it through the socket.

use super::activity::Activity;
use super::health::{FullCheck, Health};
use super::image_check::{CheckOptions, ImageCheck};
use super::snapshot::SnapshotView;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::scrub::ScrubRecord;
use thermidor_model::state::Volume;
use thermidor_model::telemetry::{ReplicaReport, ReplicaState, ResyncProgress};
use thermidor_model::{NodeId, SnapshotName, VolumeName};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

pub const LINE_MAX_BYTES: u64 = 1 << 20;

/// The timeout for requests that need no disk.
const QUICK_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for attaching (journal replay, creating the file system) and detaching (writing everything back).
const SLOW_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for a trim, which walks the whole file system.
const TRIM_TIMEOUT: Duration = Duration::from_secs(600);

/// The longest time before [`Request::Await`] is answered.
pub const AWAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A request of the daemon.
#[expect(clippy::large_enum_variant, reason = "it lives for one request")]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The volume's current record; sent after every change, and harmless to repeat.
    Configure(Configuration),
    /// Become the primary: export and mount the device. Each epoch can be attached only once.
    Attach {
        epoch: u64,
        /// The epoch of the service, under which the guard holds the lease.
        service_epoch: u64,
    },
    /// Unmount, with the last writes confirmed by every in-sync replica. With `force`: make the device fail and remove
    /// it at once.
    Detach {
        force: bool,
    },
    Status,
    /// Return how long the device's requests wait; answered with [`Reply::Activity`].
    Activity,
    /// Return the status once it differs from this one, or after [`AWAIT_TIMEOUT`] at the latest. Each reply counts as
    /// the next such request, until the caller disconnects.
    Await(Status),
    /// Free blocks that the mounted file system does not use; answered with [`Reply::Trimmed`].
    Trim,
    /// Take a snapshot of this replica; answered with [`Reply::Snapshots`] of one element.
    TakeSnapshot(SnapshotName),
    Snapshots,
    MountSnapshot(SnapshotName),
    UnmountSnapshot(SnapshotName),
    /// Delete a snapshot; it must not be mounted.
    RemoveSnapshot(SnapshotName),
    /// Compare all replicas; answered with [`Reply::Checking`].
    Check,
    /// Check this replica's image, which has failed, and use it again. With `None`, only return the progress.
    /// Answered with [`Reply::ImageCheck`].
    CheckImage(Option<CheckOptions>),
    /// Check the whole file system before it is mounted the next time.
    FullCheck(FullCheck),
    /// End the process; an attached device is removed by force.
    Quit,
}

/// A volume's record and its members' addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    pub record: Volume,
    /// The addresses of the radiators' volume processes.
    pub members: BTreeMap<NodeId, IpAddr>,
    /// Whether a missing image may be created: by Raft's record, this replica was never in sync, or the volume was
    /// never attached (its epoch is 0). An image with another identity is then kept under another name.
    pub create: bool,
}

/// The process's reply.
#[expect(clippy::large_enum_variant, reason = "it lives for one answer")]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Attached {
        /// The folder to bind into the container.
        mount: PathBuf,
    },
    Status(Status),
    Activity(Activity),
    /// The file system was trimmed.
    Trimmed {
        /// Unused bytes, as `fstrim` counts them.
        bytes: u64,
    },
    Snapshots(Vec<SnapshotView>),
    /// The replicas are being compared.
    Checking {
        pass: u64,
    },
    ImageCheck(ImageCheck),
    /// The request failed.
    Refused(Refused),
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The epoch was used before, or a newer one is known: propose `Activate` with `ActivationReason::Again`.
    #[error("epoch {epoch} was already used")]
    SpentEpoch { epoch: u64 },
    /// The record in this process does not match: configure it first.
    #[error("{0}")]
    NotActive(String),
    #[error("this radiator may not run {service} now")]
    NoLease { service: String, epoch: u64 },
    /// The image is missing, truncated or damaged, or has another identity.
    #[error("{0}")]
    NoImage(String),
    /// A step failed for this reason.
    #[error("{0}")]
    Failed(String),
    /// The request is invalid.
    #[error("{0}")]
    Garbage(String),
    /// The request can't be carried out now. `hint` says what a person can do about that.
    #[error("{text}: {hint}")]
    Advised { text: String, hint: String },
}

impl Refused {
    pub(crate) fn advised(text: impl Into<String>, hint: &str) -> Self {
        Self::Advised { text: text.into(), hint: hint.to_owned() }
    }
}

/// The status of a volume process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub pid: u32,
    /// The replica's role; `Failed` contains the reason.
    pub state: ReplicaState,
    /// The image's epoch; on the primary the epoch that it serves.
    pub epoch: u64,
    /// Where the volume is mounted.
    pub mounted: Option<PathBuf>,
    /// On the primary, the bytes that the replica that is furthest behind lacks. Elsewhere, the bytes that this replica
    /// is known to lack.
    pub behind_bytes: u64,
    /// Bytes allocated on the disk.
    pub used_bytes: u64,
    /// The length of the device, in bytes.
    #[serde(default)]
    pub size_bytes: u64,
    /// On the primary: the progress of the replicas.
    pub replicas: BTreeMap<NodeId, ReplicaView>,
    /// The version of the in-sync set in the last record that the process received.
    pub set_version: u64,
    /// The in-sync set. The primary reports the current set, other replicas the set in their last record.
    pub in_sync: BTreeSet<NodeId>,
    /// Why the attached device was last cut off.
    pub fenced: Option<String>,
    /// The snapshots of this replica.
    #[serde(default)]
    pub snapshots: Vec<SnapshotView>,
    /// On the primary: progress and findings of the search for bit rot.
    #[serde(default, rename = "examination")]
    pub scrub: Option<ScrubRecord>,
    /// Why the image is smaller than the volume should be.
    #[serde(default)]
    #[serde(rename = "short")]
    pub growth_error: Option<String>,
    /// See [`ReplicaReport`].
    #[serde(default)]
    pub unproved: bool,
    /// See [`ReplicaReport`].
    #[serde(default)]
    pub torn: bool,
    /// See [`ReplicaReport`].
    #[serde(default)]
    pub disk_full: bool,
    /// Why the process can't listen for the primary.
    #[serde(default)]
    pub blocked_port: Option<String>,
    #[serde(default)]
    pub health: Health,
}

/// A replica as the primary sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaView {
    pub connected: bool,
    /// Whether flushes wait for this replica.
    pub counted: bool,
    /// Bytes that still have to be compared or copied.
    pub behind_bytes: u64,
    /// The progress of the replica's resync in this session.
    #[serde(default, rename = "catch_up")]
    pub resync: Option<ResyncProgress>,
}

impl Status {
    /// Whether both statuses are equal, apart from progress figures.
    pub fn equals_except_progress(&self, other: &Self) -> bool {
        let views = |status: &Self| {
            status.replicas.iter().map(|(node, r)| (*node, r.connected, r.counted)).collect::<Vec<_>>()
        };
        let summary = |s: &Self| {
            let errors = (s.fenced.clone(), s.growth_error.clone(), s.blocked_port.clone());
            (s.pid, s.state.clone(), s.epoch, s.mounted.clone(), s.set_version, s.unproved, errors)
        };
        let scrub_summary = |s: &Self| {
            s.scrub.as_ref().map(|e| (e.pass, e.running, e.is_requested, e.repaired_ever, e.open.clone()))
        };

        summary(self) == summary(other)
            && self.in_sync == other.in_sync
            && self.health == other.health
            && views(self) == views(other)
            && scrub_summary(self) == scrub_summary(other)
    }

    /// The running resyncs, by replica.
    fn resyncs(&self) -> BTreeMap<NodeId, ResyncProgress> {
        let resync_of = |(node, view): (&NodeId, &ReplicaView)| Some((*node, view.resync?));
        self.replicas.iter().filter(|(_, view)| view.behind_bytes > 0).filter_map(resync_of).collect()
    }

    /// The report that the radiator sends to the leader.
    pub fn report(&self) -> ReplicaReport {
        ReplicaReport {
            epoch: self.epoch,
            state: self.state.clone(),
            behind_bytes: if self.state == ReplicaState::Active { 0 } else { self.behind_bytes },
            used_bytes: self.used_bytes,
            // An image that is still growing would soon be longer than reported.
            not_grown_bytes: self.growth_error.as_ref().map_or(0, |_| self.size_bytes),
            resyncs: self.resyncs(),
            scrub: self.scrub.clone(),
            unproved: self.unproved,
            torn: self.torn,
            disk_full: self.disk_full,
        }
    }
}

/// Why a request to a volume process failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("the volume process of {volume} is not running")]
    Absent { volume: VolumeName, source: io::Error },
    #[error("the volume process of {0} does not answer")]
    Silent(VolumeName),
    #[error("the connection to the volume process of {volume} broke")]
    Broken { volume: VolumeName, source: io::Error },
    #[error("volume {volume}: {reason}")]
    Refused { volume: VolumeName, reason: Refused },
}

/// The control socket of a volume's process.
pub fn socket(run_dir: &Path, volume: &VolumeName) -> PathBuf {
    run_dir.join(format!("volume-{volume}.sock"))
}

/// The daemon's client for the process of one volume.
#[derive(Debug, Clone)]
pub struct VolumeControl {
    volume: VolumeName,
    socket: PathBuf,
}

/// A connection to a volume process, which is opened at its first use.
#[derive(Debug, Default)]
pub struct Connection(Option<BufReader<UnixStream>>);

impl VolumeControl {
    /// Creates a client for a volume's process, no matter which daemon started that process.
    pub fn new(run_dir: &Path, volume: VolumeName) -> Self {
        Self { socket: socket(run_dir, &volume), volume }
    }

    /// Builds the command that starts a separate process. `command` must call [`super::process::prepare`] first. Its
    /// output goes to `log`.
    pub fn command(command: &[OsString], log: &Path) -> io::Result<std::process::Command> {
        let (program, arguments) = command.split_first().ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, "no command for the volume process")
        })?;

        // A process that fails at each start never gets to shorten its log itself.
        if let Err(e) = super::log_limit::shorten(log) {
            tracing::warn!(path = %log.display(), error = %e, "can't shorten the log");
        }

        let log = std::fs::OpenOptions::new().create(true).append(true).open(log)?;
        let mut process = std::process::Command::new(program);
        process
            .args(arguments)
            .envs(super::memory::ALLOCATOR_SETTINGS)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        Ok(process)
    }

    pub fn spawn(command: &[OsString], log: &Path) -> io::Result<()> {
        // Dropping the child does not kill it. The runtime reaps it if it ends before this process.
        tokio::process::Command::from(Self::command(command, log)?).spawn().map(drop)
    }

    pub async fn is_running(&self) -> bool {
        self.status().await.is_ok()
    }

    /// Sends the volume's record.
    pub async fn configure(&self, configuration: Configuration) -> Result<(), ControlError> {
        self.send(&Request::Configure(configuration), SLOW_TIMEOUT).await.map(drop)
    }

    /// Attaches the device and returns its mountpoint.
    pub async fn attach(&self, epoch: u64, service_epoch: u64) -> Result<PathBuf, ControlError> {
        match self.send(&Request::Attach { epoch, service_epoch }, SLOW_TIMEOUT).await? {
            Reply::Attached { mount } => Ok(mount),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    pub async fn detach(&self, force: bool) -> Result<(), ControlError> {
        self.send(&Request::Detach { force }, SLOW_TIMEOUT).await.map(drop)
    }

    pub async fn status(&self) -> Result<Status, ControlError> {
        match self.send(&Request::Status, slowness::stretched(QUICK_TIMEOUT)).await? {
            Reply::Status(status) => Ok(status),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    pub async fn activity(&self) -> Result<Activity, ControlError> {
        match self.send(&Request::Activity, slowness::stretched(QUICK_TIMEOUT)).await? {
            Reply::Activity(activity) => Ok(activity),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    /// Kills the process that listens on the socket. This works even if the process does not respond.
    pub async fn kill(&self) -> io::Result<()> {
        let listener = UnixStream::connect(&self.socket).await?.peer_cred()?;
        let pid = listener.pid().and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)?;
        Ok(kill_process(pid, Signal::KILL)?)
    }

    /// Waits until the status differs from `seen`, for up to [`AWAIT_TIMEOUT`]. A caller that goes on waiting
    /// passes the last answer, and the same `connection`.
    pub async fn wait_for_change(
        &self,
        seen: &Status,
        connection: &mut Connection,
    ) -> Result<Status, ControlError> {
        let timeout = AWAIT_TIMEOUT + slowness::stretched(QUICK_TIMEOUT);
        match self.send_over(connection, &Request::Await(seen.clone()), timeout).await? {
            Reply::Status(status) => Ok(status),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    /// Starts a comparison of all replicas and returns the number of the pass.
    pub async fn check(&self) -> Result<u64, ControlError> {
        match self.send(&Request::Check, SLOW_TIMEOUT).await? {
            Reply::Checking { pass } => Ok(pass),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    /// Begins to check the image of a failed replica, and uses it again if possible. If `begin` is `None`, only returns
    /// the progress.
    pub async fn check_image(&self, begin: Option<CheckOptions>) -> Result<ImageCheck, ControlError> {
        match self.send(&Request::CheckImage(begin), slowness::stretched(QUICK_TIMEOUT)).await? {
            Reply::ImageCheck(check) => Ok(check),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    pub async fn full_check(&self, check: FullCheck) -> Result<(), ControlError> {
        self.send(&Request::FullCheck(check), slowness::stretched(QUICK_TIMEOUT)).await.map(drop)
    }

    /// Frees blocks that the mounted file system does not use and returns their size in bytes.
    pub async fn trim(&self) -> Result<u64, ControlError> {
        match self.send(&Request::Trim, TRIM_TIMEOUT).await? {
            Reply::Trimmed { bytes } => Ok(bytes),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    pub async fn take_snapshot(&self, name: SnapshotName) -> Result<SnapshotView, ControlError> {
        match self.send(&Request::TakeSnapshot(name), SLOW_TIMEOUT).await? {
            Reply::Snapshots(mut one) if one.len() == 1 => Ok(one.remove(0)),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    pub async fn snapshots(&self) -> Result<Vec<SnapshotView>, ControlError> {
        match self.send(&Request::Snapshots, slowness::stretched(QUICK_TIMEOUT)).await? {
            Reply::Snapshots(all) => Ok(all),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    /// Mounts a snapshot read-only and returns its mountpoint.
    pub async fn mount_snapshot(&self, name: SnapshotName) -> Result<PathBuf, ControlError> {
        match self.send(&Request::MountSnapshot(name), SLOW_TIMEOUT).await? {
            Reply::Attached { mount } => Ok(mount),
            other => Err(self.unexpected_reply(&other)),
        }
    }

    pub async fn unmount_snapshot(&self, name: SnapshotName) -> Result<(), ControlError> {
        self.send(&Request::UnmountSnapshot(name), SLOW_TIMEOUT).await.map(drop)
    }

    /// Deletes a snapshot that is not mounted.
    pub async fn remove_snapshot(&self, name: SnapshotName) -> Result<(), ControlError> {
        self.send(&Request::RemoveSnapshot(name), SLOW_TIMEOUT).await.map(drop)
    }

    pub async fn quit(&self) -> Result<(), ControlError> {
        self.send(&Request::Quit, SLOW_TIMEOUT).await.map(drop)
    }

    fn unexpected_reply(&self, reply: &Reply) -> ControlError {
        let source = io::Error::new(io::ErrorKind::InvalidData, format!("unexpected answer {reply:?}"));
        ControlError::Broken { volume: self.volume.clone(), source }
    }

    async fn send(&self, request: &Request, timeout: Duration) -> Result<Reply, ControlError> {
        self.send_over(&mut Connection::default(), request, timeout).await
    }

    /// Returns the connection's next reply. If the connection is not open, sends the request over a new one.
    async fn send_over(
        &self,
        connection: &mut Connection,
        request: &Request,
        timeout: Duration,
    ) -> Result<Reply, ControlError> {
        let volume = &self.volume;
        let broken = |source| ControlError::Broken { volume: volume.clone(), source };
        let exchange = async {
            // A connection that the process has closed is replaced.
            let mut open = connection.0.take();
            if let Some(replies) = &mut open
                && replies.fill_buf().await.map_err(broken)?.is_empty()
            {
                open = None;
            }

            let mut replies = match open {
                Some(replies) => replies,
                None => {
                    let mut stream = UnixStream::connect(&self.socket)
                        .await
                        .map_err(|source| ControlError::Absent { volume: volume.clone(), source })?;
                    write_line(&mut stream, request).await.map_err(broken)?;
                    BufReader::new(stream)
                }
            };

            let reply = next_line(&mut replies).await.map_err(broken)?;
            connection.0 = Some(replies);
            Ok::<Reply, ControlError>(reply)
        };

        match tokio::time::timeout(timeout, exchange).await {
            Err(_) => Err(ControlError::Silent(volume.clone())),
            Ok(Err(e)) => Err(e),
            Ok(Ok(Reply::Refused(reason))) => Err(ControlError::Refused { volume: volume.clone(), reason }),
            Ok(Ok(reply)) => Ok(reply),
        }
    }
}

pub async fn write_line(stream: &mut UnixStream, value: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    stream.write_all(&line).await
}

/// Reads one line of limited length.
pub async fn read_line<T: serde::de::DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    next_line(BufReader::new(stream)).await
}

async fn next_line<T: serde::de::DeserializeOwned>(lines: impl AsyncBufRead + Unpin) -> io::Result<T> {
    let mut line = vec![];
    lines.take(LINE_MAX_BYTES).read_until(b'\n', &mut line).await?;
    serde_json::from_slice(&line).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}
