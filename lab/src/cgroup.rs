//! Each lab has a control group (version 2), with one group inside it for each machine. All processes of a machine
//! start in its group, so that a power loss can kill them at once.
//!
//! If the system uses version 1, Docker's containers still inherit the version 2 group of their engine. If it uses
//! version 2, the engine gets a parent group inside the machine's.

use super::command::{LabError, at, until};
use super::held_mounts::HeldMounts;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::cgroup::{Hierarchy, Membership, processes};

/// The folder of all labs, below the root of a hierarchy.
const LABS: &str = "thermidor-lab";

/// How long the processes of a group may take to end. A process in an uninterruptible wait delays this.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A group of the version 2 hierarchy.
#[derive(Debug, Clone)]
pub struct Cgroup {
    path: PathBuf,
    /// The group's path below the root of every hierarchy, as Docker's `--cgroup-parent` takes it.
    below_root: String,
}

fn hierarchies() -> Result<Vec<Hierarchy>, LabError> {
    Hierarchy::all().map_err(at("read", Path::new("/proc/self/mounts")))
}

impl Cgroup {
    /// Returns the group of a lab, without creating it.
    pub fn of_lab(lab: &str) -> Result<Self, LabError> {
        let version_2 = hierarchies()?.into_iter().find(|hierarchy| hierarchy.is_version_2);
        let root = version_2.map(|hierarchy| hierarchy.root).ok_or_else(|| LabError::Refused {
            name: lab.to_owned(),
            reason: "no cgroup2 hierarchy is mounted: run `mount -t cgroup2 none /sys/fs/cgroup`".into(),
        })?;
        let below_root = format!("/{LABS}/{lab}");
        Ok(Self { path: root.join(&below_root[1..]), below_root })
    }

    /// Returns a group inside this one, without creating it.
    pub fn child(&self, name: &str) -> Self {
        Self { path: self.path.join(name), below_root: format!("{}/{name}", self.below_root) }
    }

    pub fn make(&self) -> Result<(), LabError> {
        fs::create_dir_all(&self.path).map_err(at("make", &self.path))
    }

    /// The file to which a process writes its id to join the group.
    pub fn procs_file(&self) -> PathBuf {
        self.path.join("cgroup.procs")
    }

    /// The path below the root of every hierarchy.
    pub fn below_root(&self) -> &str {
        &self.below_root
    }

    /// Ids of all processes in this group and the groups inside it; none if they can't be listed.
    pub fn pids(&self) -> Vec<u32> {
        let pids = processes(&self.path).unwrap_or_default();
        pids.into_iter().map(|pid| pid.as_raw_nonzero().get().cast_unsigned()).collect()
    }

    /// Kills (-9) all processes in the group and waits until they have ended.
    pub fn kill(&self) -> Result<(), LabError> {
        let kill = self.path.join("cgroup.kill");
        if !kill.exists() {
            return Ok(());
        }

        let held = HeldMounts::of(&self.pids());
        fs::write(&kill, "1").map_err(at("write", &kill))?;

        let freezer = hierarchies()?.into_iter().find(|hierarchy| hierarchy.has("freezer"));
        let has_ended = || {
            // A container that the guard has frozen in version 1 dies only once it is thawed.
            freezer.iter().for_each(|hierarchy| thaw_tree(&hierarchy.root.join(&self.below_root[1..])));
            self.has_event("populated 0")
        };
        let what = format!("the processes of {} to end", self.below_root);
        let wait = || until(EXIT_TIMEOUT, &what, || Ok(has_ended()?.then_some(())));
        let ended = wait().or_else(|_| held.abort_connections().and_then(|()| wait()));

        held.release()?;
        ended
    }

    fn has_event(&self, line: &str) -> Result<bool, LabError> {
        let path = self.path.join("cgroup.events");
        Ok(fs::read_to_string(&path).map_err(at("read", &path))?.lines().any(|l| l == line))
    }

    /// Removes the group, and the groups of the same path that Docker created in version 1 hierarchies. No process may
    /// run in them.
    pub fn remove(&self) -> Result<(), LabError> {
        for Hierarchy { root, .. } in hierarchies()? {
            let labs = root.join(LABS);
            let own = root.join(&self.below_root[1..]);
            until(EXIT_TIMEOUT, &format!("{} to empty", own.display()), || {
                Ok((!own.exists() || remove_tree(&own)).then_some(()))
            })?;
            // This fails while another lab exists, which needs the folder.
            fs::remove_dir(labs).ok();
        }
        Ok(())
    }
}

/// Whether the kernel's freezer holds a process. A process that has ended is not frozen.
pub fn is_frozen(pid: u32) -> Result<bool, LabError> {
    let listed = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let groups = Membership::parse_all(&listed).map_err(at("read the groups in", Path::new("/proc")))?;

    for hierarchy in hierarchies()? {
        let (group, file, line) = if hierarchy.is_version_2 {
            (groups.iter().find(|it| it.is_version_2()), "cgroup.events", "frozen 1")
        } else {
            (groups.iter().find(|it| it.has("freezer")), "freezer.state", "FROZEN")
        };
        let state = group.and_then(|it| fs::read_to_string(hierarchy.root.join(&it.path).join(file)).ok());
        if state.is_some_and(|state| state.lines().any(|it| it == line)) {
            return Ok(true);
        }
    }

    Ok(false)
}

/// Thaws a tree of groups of version 1. Errors are ignored: the caller notices if the processes do not end.
fn thaw_tree(dir: &Path) {
    fs::write(dir.join("freezer.state"), "THAWED").ok();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            thaw_tree(&entry.path());
        }
    }
}

/// Removes a tree of groups, the deepest first. Returns false if a group is still in use.
fn remove_tree(dir: &Path) -> bool {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove_tree(&entry.path());
        }
    }
    fs::remove_dir(dir).is_ok()
}
