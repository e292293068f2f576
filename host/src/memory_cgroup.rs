//! Puts a process into a memory control group of its own. When a group is short of memory, a program that writes to a
//! volume waits until its data has reached the volume process. If that process were in the same group, it could be
//! refused memory, and both would wait for each other forever. So each volume process gets a group without a limit and
//! without writers. The daemon, which writes to volumes when it restores, gets one too.
//!
//! With cgroup version 2, the group in which these processes were started must delegate the memory controller to its
//! children, and no process can be put into a group that does so. But systemd starts the next daemon in exactly that
//! group, while the old daemon's children may still run below it. So the systemd unit stops the delegation when a
//! daemon has ended, and the next daemon enables it again.

use crate::cgroup::{Hierarchy, Membership};
use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Prefix of these groups' names.
const PREFIX: &str = "thermidor-";

/// Whether [`enter_own_group`] has created the group of this name. Our systemd units have the same prefix, but also a
/// suffix such as `.scope`.
fn is_ours(name: &OsStr) -> bool {
    let name = name.as_encoded_bytes();
    name.starts_with(PREFIX.as_bytes()) && !name.contains(&b'.')
}

/// The group in which this process was started, in one hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Base {
    path: PathBuf,
    /// Whether it is version 2, where a group has a controller only if its parent delegates it.
    is_version_2: bool,
}

/// The groups below which memory is limited: in version 2's only hierarchy, and in version 1's with the memory
/// controller.
fn bases(groups: &str, mounts: &str) -> io::Result<Vec<Base>> {
    let hierarchies = Hierarchy::parse_all(mounts)?;
    let base = |membership: Membership| {
        let is_version_2 = membership.is_version_2();
        if !is_version_2 && !membership.has("memory") {
            return None;
        }

        let limits = |hierarchy: &&Hierarchy| {
            if is_version_2 { hierarchy.is_version_2 } else { hierarchy.has("memory") }
        };
        let group = hierarchies.iter().find(limits)?.root.join(membership.path);
        // A process that is in one of our groups already was started in the group above.
        let path = if group.file_name().is_some_and(is_ours) { group.parent()?.to_owned() } else { group };
        Some(Base { path, is_version_2 })
    };
    Ok(Membership::parse_all(groups)?.into_iter().filter_map(base).collect())
}

fn bases_of_this_process() -> io::Result<Vec<Base>> {
    bases(&fs::read_to_string("/proc/self/cgroup")?, &fs::read_to_string("/proc/self/mounts")?)
}

impl Base {
    /// Whether this file of the base group lists the memory controller.
    fn lists_memory(&self, file: &str) -> io::Result<bool> {
        Ok(fs::read_to_string(self.path.join(file))?.split_whitespace().any(|word| word == "memory"))
    }

    /// Whether memory is limited in this hierarchy, not in another.
    fn has_memory(&self) -> io::Result<bool> {
        Ok(!self.is_version_2 || self.lists_memory("cgroup.controllers")?)
    }

    /// Creates a group and enters it. Returns whether this group accounts for memory.
    fn enter(&self, name: &str) -> io::Result<bool> {
        let group = self.path.join(format!("{PREFIX}{name}"));
        match fs::create_dir(&group) {
            Err(e) if e.kind() != ErrorKind::AlreadyExists => return Err(e),
            _ => {}
        }
        // Process id 0 stands for the process that writes it.
        fs::write(group.join("cgroup.procs"), "0")?;

        let accounted = self.has_memory()?;
        if accounted && self.is_version_2 && !self.lists_memory("cgroup.subtree_control")? {
            fs::write(self.path.join("cgroup.subtree_control"), "+memory")?;
        }
        Ok(accounted)
    }
}

/// Moves this process, and everything it starts later, into a group of that name below the group in which it was
/// started.
pub fn enter_own_group(name: &str) -> io::Result<()> {
    let mut has_own_group = false;
    let mut last_error = None;
    for base in bases_of_this_process()? {
        match base.enter(name) {
            Ok(accounted) => has_own_group |= accounted,
            Err(e) => last_error = Some(io::Error::new(e.kind(), format!("{}: {e}", base.path.display()))),
        }
    }

    if has_own_group {
        return Ok(());
    }
    Err(last_error
        .unwrap_or_else(|| io::Error::new(ErrorKind::NotFound, "no memory control groups are mounted")))
}

/// Returns why [`enter_own_group`] cannot provide a memory group here, without changing anything.
pub fn why_unavailable() -> Option<String> {
    let bases = match bases_of_this_process() {
        Ok(bases) if bases.is_empty() => return Some("no control groups are mounted".into()),
        Ok(bases) => bases,
        Err(e) => return Some(format!("/proc/self/cgroup: {e}")),
    };

    let Some(memory) = bases.iter().find(|base| base.has_memory().unwrap_or(false)) else {
        return Some(
            "the kernel does not limit memory by control group (boot it with cgroup_enable=memory; on a Raspberry Pi, \
             add that to the line in /boot/firmware/cmdline.txt)"
                .into(),
        );
    };

    let writable = rustix::fs::access(&memory.path, rustix::fs::Access::WRITE_OK);
    writable.err().map(|e| format!("{}: {e}", memory.path.display()))
}

/// Removes empty groups that [`enter_own_group`] created.
pub fn remove_empty_groups() -> io::Result<()> {
    for base in bases_of_this_process()? {
        sweep_below(&base.path)?;
    }
    Ok(())
}

fn sweep_below(base: &Path) -> io::Result<()> {
    let harmless = [ErrorKind::ResourceBusy, ErrorKind::DirectoryNotEmpty, ErrorKind::NotFound];
    for entry in fs::read_dir(base)? {
        let entry = entry?;
        if !is_ours(&entry.file_name()) || !entry.file_type()?.is_dir() {
            continue;
        }
        match fs::remove_dir(entry.path()) {
            // The group is in use, already gone, or was not created here: the lab's groups have others below them.
            Err(e) if harmless.contains(&e.kind()) => {}
            done => done?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bases(groups: &str, mounts: &str) -> Vec<Base> {
        super::bases(groups, mounts).unwrap()
    }

    const V1: &str = "cgroup /sys/fs/cgroup/cpu cgroup rw,cpu 0 0\n\
        cgroup /sys/fs/cgroup/memory cgroup rw,relatime,memory 0 0\n\
        cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n";

    fn at(path: &str, is_version_2: bool) -> Base {
        Base { path: path.into(), is_version_2 }
    }

    #[test]
    fn groups_are_made_where_the_process_was_started_not_where_it_is() {
        let started = "8:cpu:/\n4:memory:/user/bob\n0::/\n";
        let there = [at("/sys/fs/cgroup/memory/user/bob", false), at("/sys/fs/cgroup/unified/", true)];
        assert_eq!(bases(started, V1), there);

        let moved = "8:cpu:/\n4:memory:/user/bob/thermidor-volume-mail\n0::/thermidor-daemon\n";
        assert_eq!(bases(moved, V1), there);

        let v2 = "0::/system.slice/thermidor.service/thermidor-daemon\n";
        let mounts = "cgroup2 /sys/fs/cgroup cgroup2 rw,nosuid 0 0\n";
        assert_eq!(bases(v2, mounts), [at("/sys/fs/cgroup/system.slice/thermidor.service", true)]);
        let scope = "/system.slice/thermidor-volume-mail-4dd9.scope";
        assert_eq!(bases(&format!("0::{scope}\n"), mounts), [at(&format!("/sys/fs/cgroup{scope}"), true)]);
        assert_eq!(bases(v2, V1.lines().next().unwrap()), []);
    }

    #[test]
    fn memory_is_handed_on_once_and_only_by_those_who_have_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let base = Base { path: path.into(), is_version_2: true };
        let has = path.join("cgroup.controllers");
        let hands_on = path.join("cgroup.subtree_control");

        fs::write(&has, "cpu hugetlb").unwrap();
        fs::write(&hands_on, "").unwrap();
        assert!(!base.enter("volume-mail").unwrap(), "memory is another hierarchy's");

        fs::write(&has, "cpu memory").unwrap();
        assert!(base.enter("volume-mail").unwrap());
        assert_eq!(fs::read_to_string(&hands_on).unwrap(), "+memory");

        fs::write(&hands_on, "memory pids").unwrap();
        assert!(base.enter("daemon").unwrap());
        assert_eq!(fs::read_to_string(&hands_on).unwrap(), "memory pids");
        assert_eq!(fs::read_to_string(path.join("thermidor-daemon/cgroup.procs")).unwrap(), "0");
    }

    #[test]
    fn only_empty_groups_of_ours_are_swept() {
        let dir = tempfile::tempdir().unwrap();
        for group in ["thermidor-volume-mail", "thermidor-lab/one", "somebodys"] {
            fs::create_dir_all(dir.path().join(group)).unwrap();
        }
        sweep_below(dir.path()).unwrap();
        let mut left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["somebodys", "thermidor-lab"]);
    }
}
