//! The volume process. It gets its configuration from the daemon, acts as primary or secondary, and continues without
//! the daemon.

use super::Propose;
use super::control::{AWAIT_TIMEOUT, Refused, Reply, Request, Status, read_line, socket, write_line};
use super::image::delete;
use super::loop_device::VolumePaths;
use super::role::Process;
use super::watched::next_change;
use std::ffi::OsString;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thermidor_fence::peer_tls::PeerTls;
use thermidor_host::clock::boottime_ns;
use thermidor_host::durable_file::remove_if_there;
use thermidor_host::error_chain::chain;
use thermidor_host::memory_cgroup;
use thermidor_host::threads::blocking;
use thermidor_model::scrub::Pace;
use thermidor_model::{NodeId, VolumeName};
use tokio::io::AsyncReadExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};

/// How long to wait until another process of the same volume has ended.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before the lock of another process, or a failing socket, is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// After this time a waiting caller also gets the mere progress of a resync.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// How long a control connection may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What a volume process is started with.
#[derive(Clone)]
pub struct VolumeOptions {
    pub name: VolumeName,
    /// The volume's folder, `DATA/volumes/NAME`.
    pub dir: PathBuf,
    /// The folder of its control socket.
    pub run_dir: PathBuf,
    pub node: NodeId,
    /// The home's TLS identity.
    pub link: PeerTls,
    /// The address where it accepts its peers, on the volume's port.
    pub listen: IpAddr,
    /// Proposes commands to Raft.
    pub propose: Propose,
    /// The guard's lease page.
    pub lease_page: PathBuf,
    /// The watchdog's command, which passes its remaining arguments to [`super::watchdog::Watch::from_arguments`].
    /// If it is empty, no watchdog is started.
    pub watchdog: Vec<OsString>,
    /// A member that is silent for this long is removed from the in-sync set.
    pub replica_timeout: Duration,
    /// The length of a lease.
    pub lease: Duration,
    /// The speed of the search for bit rot.
    pub pace: Pace,
    /// How often the file system is trimmed.
    pub trim_interval: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    #[error("another process already serves the volume in {0}")]
    NotAlone(PathBuf),
    #[error(transparent)]
    Device(#[from] super::loop_device::DeviceError),
    #[error("the folder {0} is missing: the volume was deleted on this radiator")]
    Removed(PathBuf),
    #[error("can't use {path}")]
    Io { path: PathBuf, source: io::Error },
}

/// Prepares this process to serve a volume; call it before any thread starts. Afterwards the process can allocate
/// memory even when writers wait for it, has its own control group, does not end with a terminal, and aborts if one of
/// its threads panics. The last point matters because half a process would hold the device without answering requests;
/// after an abort the device fails at once and the daemon starts a new process. Returns messages about what this
/// machine refused.
pub fn prepare(volume: &VolumeName) -> Vec<String> {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        std::process::abort();
    }));

    let mut refused = vec![];
    let mut record_failure = |what: &str, done: io::Result<()>| {
        if let Err(e) = done {
            refused.push(format!("{what}: {e}"));
        }
    };

    // EPERM means that the process already leads a session, which is as good.
    record_failure(
        "can't leave the daemon's session",
        match rustix::process::setsid() {
            Err(rustix::io::Errno::PERM) => Ok(()),
            other => other.map(drop).map_err(io::Error::from),
        },
    );
    record_failure(
        "can't set PR_SET_IO_FLUSHER, so the volume may hang when memory is short",
        rustix::process::configure_io_flusher_behavior(true).map_err(io::Error::from),
    );
    record_failure(
        "can't protect this process when memory is short (oom_score_adj)",
        std::fs::write("/proc/self/oom_score_adj", "-1000"),
    );
    record_failure(
        "can't switch huge pages off, so each buffer may take 2 MiB",
        rustix::thread::disable_transparent_huge_pages(true).map_err(io::Error::from),
    );
    record_failure(
        "can't enter a memory control group of its own, so a service that runs out of memory may hang",
        memory_cgroup::enter_own_group(&format!("volume-{volume}")),
    );
    refused
}

/// Runs until it is asked to quit. The folder must exist, so that a process that starts late does not bring back a
/// deleted volume. Needs a multi-threaded runtime.
pub async fn run(options: VolumeOptions) -> Result<(), ProcessError> {
    let io = |path: &PathBuf| {
        let path = path.clone();
        move |source| ProcessError::Io { path, source }
    };

    let dir = match options.dir.canonicalize() {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(ProcessError::Removed(options.dir)),
        found => found.map_err(io(&options.dir))?,
    };
    let options = VolumeOptions { dir: dir.clone(), ..options };
    let _lock = lock_volume(&dir).await?;
    let paths = VolumePaths { dir };
    let cleaned = paths.clone();
    blocking(move || cleaned.clean()).await?;

    let path = socket(&options.run_dir, &options.name);
    remove_if_there(&path).map_err(io(&path))?;
    let listener = UnixListener::bind(&path).map_err(io(&path))?;
    let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&path, permissions).map_err(io(&path))?;

    let process = Arc::new(Process::new(options, paths));
    let tasks = [
        tokio::spawn(process.clone().remove_cut_off_device()),
        tokio::spawn(process.clone().maintain_snapshots()),
        tokio::spawn(process.clone().grow_when_needed()),
        tokio::spawn(process.clone().reopen_when_space()),
        tokio::spawn(process.clone().trim_periodically()),
        tokio::spawn(process.clone().watch_for_damage()),
        tokio::spawn(super::memory::release_periodically()),
        tokio::spawn(super::log_limit::keep_short(process.paths.dir.join("log"))),
    ];

    let mut terminate = signal(SignalKind::terminate()).map_err(io(&process.options.dir))?;
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => drop(tokio::spawn(process.clone().serve(stream))),
                Err(e) => {
                    tracing::warn!(error = %e, "can't accept a connection on the control socket");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            },
            () = process.quit.notified() => break,
            _ = terminate.recv() => break,
        }
    }

    for task in tasks {
        task.abort();
    }
    process.end().await;
    std::fs::remove_file(&path).map_err(io(&path))
}

/// Takes the volume's lock, so that no other process serves it, and checks that the volume was not deleted meanwhile.
async fn lock_volume(dir: &std::path::Path) -> Result<std::fs::File, ProcessError> {
    let path = dir.join("lock");
    let io = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound => ProcessError::Removed(dir.into()),
        _ => ProcessError::Io { path: path.clone(), source },
    };
    let file = delete::lock_file(dir).map_err(io)?;

    let since = tokio::time::Instant::now();
    loop {
        match delete::try_lock(&file) {
            Ok(()) => {
                let held = file.metadata().map_err(io)?;
                let named = path.metadata().map_err(io)?;
                return if held.ino() == named.ino() {
                    Ok(file)
                } else {
                    Err(ProcessError::Removed(dir.into()))
                };
            }
            Err(rustix::io::Errno::WOULDBLOCK) if since.elapsed() < LOCK_TIMEOUT => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(ProcessError::NotAlone(dir.into())),
            Err(e) => return Err(io(e.into())),
        }
    }
}

impl Process {
    /// Serves one control connection.
    async fn serve(self: Arc<Self>, mut stream: UnixStream) {
        let mut awaits = false;
        let mut reply = match tokio::time::timeout(REQUEST_TIMEOUT, read_line::<Request>(&mut stream)).await {
            Ok(Ok(request)) => {
                let quits = request == Request::Quit;
                awaits = matches!(request, Request::Await(_));
                let reply = tokio::select! {
                    reply = self.handle(request) => reply.unwrap_or_else(Reply::Refused),
                    // A waiting caller may disconnect; every other request is carried out.
                    _ = stream.read_u8(), if awaits => return,
                };
                if quits {
                    self.quit.notify_one();
                }
                reply
            }
            Ok(Err(e)) => Reply::Refused(Refused::Garbage(format!("invalid request: {e}"))),
            Err(_) => return,
        };
        loop {
            // A caller that waits for changes gets one reply after another, until it disconnects.
            if let Err(e) = write_line(&mut stream, &reply).await {
                return tracing::debug!(error = %e, "the caller has disconnected");
            }
            let (true, Reply::Status(seen)) = (awaits, reply) else { return };
            // All volumes of a machine answer at the same moments, so they share the daemon's wake-up.
            let remaining =
                AWAIT_TIMEOUT - Duration::from_nanos(boottime_ns() % AWAIT_TIMEOUT.as_nanos() as u64);
            reply = tokio::select! {
                status = self.wait_for_change(&seen, remaining) => Reply::Status(status),
                _ = stream.read_u8() => return,
            };
        }
    }

    async fn handle(self: &Arc<Self>, request: Request) -> Result<Reply, Refused> {
        match request {
            Request::Status => Ok(Reply::Status(self.status())),
            Request::Activity => Ok(Reply::Activity(self.activity())),
            Request::Await(seen) => Ok(Reply::Status(self.wait_for_change(&seen, AWAIT_TIMEOUT).await)),
            Request::Configure(configuration) => {
                // A running attach may depend on a decision of the home that is in this record, so this does not wait
                // for the attach.
                if self.reconfigure(&configuration) {
                    return Ok(Reply::Done);
                }
                let _step = self.steps.lock().await;
                self.configure(configuration).await.map(|()| Reply::Done)
            }
            Request::Attach { epoch, service_epoch } => {
                let _step = self.steps.lock().await;
                self.attach(epoch, service_epoch).await.map(|mount| Reply::Attached { mount })
            }
            Request::Detach { force } => {
                if force {
                    self.cut("it was detached by force");
                }
                let _step = self.steps.lock().await;
                self.detach(force).await.map(|()| Reply::Done)
            }
            Request::Trim => self.trim().await.map(|bytes| Reply::Trimmed { bytes }),
            Request::TakeSnapshot(name) => self.take_snapshot(name).await.map(|s| Reply::Snapshots(vec![s])),
            Request::Snapshots => Ok(Reply::Snapshots(self.snapshot_views())),
            Request::MountSnapshot(name) => {
                self.mount_snapshot(&name).await.map(|mount| Reply::Attached { mount })
            }
            Request::UnmountSnapshot(name) => self.unmount_snapshot(&name).await.map(|()| Reply::Done),
            Request::RemoveSnapshot(name) => self.remove_snapshot(&name).await.map(|()| Reply::Done),
            Request::Check => self.check().await.map(|pass| Reply::Checking { pass }),
            Request::CheckImage(Some(options)) => self.begin_image_check(options).map(Reply::ImageCheck),
            Request::CheckImage(None) => self.image_check().map(Reply::ImageCheck),
            Request::FullCheck(check) => self.request_full_check(check).map(|()| Reply::Done),
            Request::Quit => Ok(Reply::Done),
        }
    }

    /// Returns the status once it differs from `seen`, or after `timeout`.
    async fn wait_for_change(&self, seen: &Status, timeout: Duration) -> Status {
        let began = tokio::time::Instant::now();
        let mut changes = self.changes.subscribe();
        loop {
            let status = self.status();
            let is_progress_due =
                status.behind_bytes != seen.behind_bytes && began.elapsed() >= PROGRESS_INTERVAL;
            if !status.equals_except_progress(seen) || is_progress_due || began.elapsed() >= timeout {
                return status;
            }

            // Progress is not announced.
            let is_resyncing = status.behind_bytes > 0 || seen.behind_bytes > 0;
            let remaining = timeout.saturating_sub(began.elapsed());
            tokio::select! {
                () = next_change(&mut changes) => {}
                () = tokio::time::sleep(if is_resyncing { remaining.min(PROGRESS_INTERVAL) } else { remaining }) => {}
            }
        }
    }

    async fn end(self: &Arc<Self>) {
        self.cut("the volume process is ending");
        let _step = self.steps.lock().await;
        self.end_role(None).await;
        self.stop_listening();
        drop(self.unmount_snapshots(|_| true).await);
        let paths = self.paths.clone();
        if let Err(e) = blocking(move || paths.unmount_everything()).await {
            tracing::error!(error = %chain(&e), "can't remove the volume's mounts");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_started_during_the_removal_of_its_volume_ends_without_creating_files() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("box");
        assert!(matches!(lock_volume(&dir).await, Err(ProcessError::Removed(_))), "it came too late");
        assert!(!dir.exists());

        std::fs::create_dir(&dir).unwrap();
        let removing = delete::lock_file(&dir).unwrap();
        delete::try_lock(&removing).unwrap();
        let starting = tokio::spawn({
            let dir = dir.clone();
            async move { lock_volume(&dir).await }
        });
        tokio::time::sleep(3 * RETRY_DELAY).await;
        assert!(!starting.is_finished(), "it waits for the lock");
        std::fs::remove_dir_all(&dir).unwrap();
        drop(removing);
        assert!(matches!(starting.await.unwrap(), Err(ProcessError::Removed(_))));
        assert!(!dir.exists());
    }
}
