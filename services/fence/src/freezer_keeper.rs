//! The guard's thread that freezes and thaws. A cgroup has one freezer but may have several reasons to stand still,
//! such as a backup and a paused lease, and is thawed when the last of them has ended.
//!
//! It is a thread because a write to a cgroup may wait for the kernel, and the guard has leases to renew.

use super::freezer::{freeze, thaw};
use super::{FenceTarget, pause};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use thermidor_host::durable_file::{read_if_there, remove_if_there, write_volatile};
use thermidor_host::error_chain::chain;
use thermidor_model::ServiceName;
use tokio::sync::{mpsc, watch};

/// Lists the frozen cgroups in the run folder, one a line, so that the next guard can thaw them.
const FROZEN_FILE: &str = "frozen";

/// How often a paused service is frozen again. The engine may create its cgroup late, or thaw it for reasons of its
/// own.
const REFREEZE_INTERVAL: Duration = Duration::from_millis(100);

/// How many failures may be queued for the guard.
const FAILURES_MAX: usize = 64;

/// Why a service must not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Halt {
    /// Its lease has run out: it is frozen.
    Paused,
    /// It is being killed: its freezer is left as it is, because only the kill knows when thawing is safe.
    Dying,
}

/// The services that must not run, each with its container and the reason.
pub type Halts = BTreeMap<ServiceName, (FenceTarget, Halt)>;

/// The guard's handle to the thread. The thread ends when this is dropped, and leaves every freezer as it is.
pub struct FreezerKeeper {
    halts: watch::Sender<Option<Halts>>,
    failures: mpsc::Receiver<ServiceName>,
}

impl FreezerKeeper {
    /// Starts the thread, which also serves [`crate::PausedCgroup`]. It does nothing before the first [`Self::set`],
    /// and then thaws what an earlier guard has frozen for a reason that is over.
    pub fn start(run_dir: &Path) -> io::Result<Self> {
        let reasons = FreezeReasons::load(run_dir.join(FROZEN_FILE))?;

        let socket = run_dir.join(pause::SOCKET_FILE);
        remove_if_there(&socket)?;
        let listener = UnixListener::bind(&socket)?;
        listener.set_nonblocking(true)?;
        fs::set_permissions(&socket, fs::Permissions::from_mode(0o600))?;

        let (halts, halts_receiver) = watch::channel(None);
        let (report, failures) = mpsc::channel(FAILURES_MAX);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let keeping =
            move || runtime.block_on(run(Arc::new(Mutex::new(reasons)), listener, halts_receiver, report));
        std::thread::Builder::new().name("freezer".into()).spawn(keeping)?;
        Ok(Self { halts, failures })
    }

    /// Replaces the set of services that must not run.
    pub fn set(&self, halts: Halts) {
        self.halts.send_if_modified(|known| {
            let has_changed = known.as_ref() != Some(&halts);
            *known = Some(halts);
            has_changed
        });
    }

    /// Waits for a paused service that can't be frozen. The caller has to kill it.
    pub async fn next_failure(&mut self) -> Option<ServiceName> {
        self.failures.recv().await
    }
}

async fn run(
    reasons: SharedReasons,
    listener: UnixListener,
    mut halts_receiver: watch::Receiver<Option<Halts>>,
    report: mpsc::Sender<ServiceName>,
) {
    if halts_receiver.wait_for(Option::is_some).await.is_err() {
        return;
    }

    match tokio::net::UnixListener::from_std(listener) {
        Ok(listener) => drop(tokio::spawn(pause::accept(listener, reasons.clone()))),
        Err(e) => tracing::error!("can't listen for backups that pause a service: {e}"),
    }

    loop {
        let halts = halts_receiver.borrow_and_update().clone().unwrap_or_default();
        let failed = reasons.lock().follow(&halts);
        for service in failed {
            if report.send(service).await.is_err() {
                return;
            }
        }

        let has_paused = halts.values().any(|(_, halt)| *halt == Halt::Paused);
        tokio::select! {
            changed = halts_receiver.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(REFREEZE_INTERVAL), if has_paused => {}
        }
    }
}

pub(crate) type SharedReasons = Arc<Mutex<FreezeReasons>>;

/// Which cgroups are frozen, and why.
#[derive(Default)]
pub(crate) struct FreezeReasons {
    /// Where `frozen` is stored.
    file: Option<PathBuf>,
    frozen: BTreeSet<PathBuf>,
    /// The cgroups of the services that must not run.
    halted: BTreeMap<ServiceName, Vec<PathBuf>>,
    /// One entry for each [`crate::PausedCgroup`].
    held: Vec<PathBuf>,
}

impl FreezeReasons {
    fn load(file: PathBuf) -> io::Result<Self> {
        let stored = read_if_there(&file)?.unwrap_or_default();
        let frozen = String::from_utf8_lossy(&stored).lines().map(PathBuf::from).collect();
        Ok(Self { file: Some(file), frozen, ..Self::default() })
    }

    pub fn hold(&mut self, cgroup: &Path) -> io::Result<()> {
        self.freeze(cgroup)?;
        self.held.push(cgroup.to_owned());
        Ok(())
    }

    pub fn release(&mut self, cgroup: &Path) {
        if let Some(index) = self.held.iter().position(|held| held == cgroup) {
            self.held.swap_remove(index);
        }
        self.thaw_unwanted();
    }

    /// Freezes the paused services, and thaws what has no reason left. Returns the paused services that could not be
    /// frozen.
    fn follow(&mut self, halts: &Halts) -> Vec<ServiceName> {
        self.halted.retain(|service, _| halts.contains_key(service));

        let mut failed = Vec::new();
        for (service, (place, halt)) in halts {
            if let Err(e) = self.halt(service, place, *halt)
                && *halt == Halt::Paused
            {
                tracing::error!(%service, %place, "can't freeze the service: {}", chain(&e));
                failed.push(service.clone());
            }
        }

        self.thaw_unwanted();
        failed
    }

    fn halt(&mut self, service: &ServiceName, place: &FenceTarget, halt: Halt) -> io::Result<()> {
        let cgroups = place.cgroups().map_err(io::Error::other)?;
        self.halted.insert(service.clone(), cgroups.clone());
        match halt {
            Halt::Paused => cgroups.iter().try_for_each(|cgroup| self.freeze(cgroup)),
            Halt::Dying => Ok(()),
        }
    }

    /// Freezes a cgroup. It is first added to the stored list, so that the next guard thaws it if this process dies.
    fn freeze(&mut self, cgroup: &Path) -> io::Result<()> {
        if self.frozen.insert(cgroup.to_owned()) {
            self.store()?;
        }
        freeze(cgroup)
    }

    fn thaw_unwanted(&mut self) {
        let wanted: BTreeSet<&PathBuf> = self.halted.values().flatten().chain(&self.held).collect();
        let stays_frozen = |cgroup: &PathBuf| {
            wanted.contains(cgroup)
                || thaw(cgroup)
                    .inspect_err(|e| tracing::error!("can't thaw {}: {e}", cgroup.display()))
                    .is_err()
        };
        let before = self.frozen.len();
        self.frozen.retain(stays_frozen);

        if self.frozen.len() != before
            && let Err(e) = self.store()
        {
            tracing::warn!("can't store which control groups are frozen: {e}");
        }
    }

    fn store(&self) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let lines: Vec<_> = self.frozen.iter().map(|cgroup| cgroup.to_string_lossy()).collect();
        write_volatile(file, lines.join("\n").as_bytes())
    }
}
