//! A container's control group. CPU time and memory are measured through it, and [`thermidor_fence::kill`] kills
//! through it, both without asking Docker, which may hang.

use rustix::process::Pid;
use std::path::{Path, PathBuf};
use std::{fs, io};
use thermidor_host::cgroup::{Membership, app_group_or_self, is_container, processes};
use thermidor_host::durable_file::read_if_there;

/// A container's control group on this machine. It stays valid while the container runs, even if its first process
/// ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cgroup {
    /// Version 1: a folder per controller.
    V1 {
        /// The folder with `cgroup.procs` and `freezer.state`.
        freezer: PathBuf,
        cpuacct: PathBuf,
        /// `None` if the kernel does not count memory.
        memory: Option<PathBuf>,
    },
    /// Version 2: one folder.
    V2(PathBuf),
}

/// Finds the control group of a container's first process; for a part of an app, that of the whole app. Refuses a
/// group that does not belong to a container: killing that one would kill the radiator.
pub fn cgroup_of(pid: u32) -> io::Result<Cgroup> {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    container_group(Membership::parse_all(&text)?, Path::new("/sys/fs/cgroup"))
        .ok_or_else(|| io::Error::other(format!("process {pid} does not run in a container")))
}

fn container_group(mut groups: Vec<Membership>, root: &Path) -> Option<Cgroup> {
    groups.retain(|group| is_container(&group.path));
    let path = |group: &Membership| app_group_or_self(Path::new(&group.path)).to_owned();
    let with = |controller: &str| groups.iter().find(|group| group.has(controller));

    if let (Some(freezer), Some(cpuacct)) = (with("freezer"), with("cpuacct")) {
        // The controller is often mounted together with another, as `cpu,cpuacct`, with a link for each.
        let folder =
            if root.join("cpuacct").exists() { "cpuacct".into() } else { cpuacct.controllers.join(",") };
        return Some(Cgroup::V1 {
            freezer: root.join("freezer").join(path(freezer)),
            cpuacct: root.join(folder).join(path(cpuacct)),
            memory: with("memory").map(|memory| root.join("memory").join(path(memory))),
        });
    }

    groups.iter().find(|group| group.is_version_2()).map(|group| Cgroup::V2(root.join(path(group))))
}

impl Cgroup {
    /// The folder that lists the group's processes.
    pub fn folder(&self) -> &Path {
        match self {
            Self::V1 { freezer, .. } => freezer,
            Self::V2(folder) => folder,
        }
    }

    /// The processes in this group and below; none once the group is gone.
    pub fn processes(&self) -> io::Result<Vec<Pid>> {
        processes(self.folder())
    }

    /// The CPU time used so far, in nanoseconds.
    pub fn cpu_ns(&self) -> io::Result<u64> {
        let garbled = |path: &Path| io::Error::other(format!("{} contains no CPU time", path.display()));
        match self {
            Self::V1 { cpuacct, .. } => {
                let path = cpuacct.join("cpuacct.usage");
                fs::read_to_string(&path)?.trim().parse().map_err(|_| garbled(&path))
            }
            Self::V2(folder) => {
                let path = folder.join("cpu.stat");
                let text = fs::read_to_string(&path)?;
                let used =
                    text.lines().find_map(|line| line.strip_prefix("usage_usec ")?.parse::<u64>().ok());
                used.map(|us| us * 1000).ok_or_else(|| garbled(&path))
            }
        }
    }

    /// The memory in use as `docker stats` counts it, without the cached files that the kernel would drop first.
    /// Returns `None` if the kernel does not count memory, as on a Raspberry Pi by default.
    pub fn memory_bytes(&self) -> io::Result<Option<u64>> {
        let (folder, total_file, idle_cache_key) = match self {
            Self::V1 { memory: None, .. } => return Ok(None),
            Self::V1 { memory: Some(folder), .. } => {
                (folder, "memory.usage_in_bytes", "total_inactive_file ")
            }
            Self::V2(folder) => (folder, "memory.current", "inactive_file "),
        };

        let Some(total) = read_if_there(&folder.join(total_file))? else { return Ok(None) };
        let total: u64 = String::from_utf8_lossy(&total).trim().parse().map_err(io::Error::other)?;
        let counters = fs::read_to_string(folder.join("memory.stat"))?;
        let idle_cache = counters.lines().find_map(|line| line.strip_prefix(idle_cache_key)?.parse().ok());
        Ok(Some(total.saturating_sub(idle_cache.unwrap_or(0))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, root: &Path) -> Option<Cgroup> {
        container_group(Membership::parse_all(text).unwrap(), root)
    }

    const ID: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    #[test]
    fn cgroups_of_both_versions_are_found_and_others_refused() {
        let root = Path::new("/nowhere");
        let v1 = format!("5:freezer:/docker/{ID}\n4:cpu,cpuacct:/docker/{ID}\n0::/\n");
        let found = parse(&v1, root).unwrap();
        let freezer = root.join("freezer/docker").join(ID);
        assert_eq!(
            found,
            Cgroup::V1 { freezer, cpuacct: root.join("cpu,cpuacct/docker").join(ID), memory: None }
        );

        let v2 = format!("0::/system.slice/docker-{ID}.scope\n");
        let folder = root.join(format!("system.slice/docker-{ID}.scope"));
        assert_eq!(parse(&v2, root), Some(Cgroup::V2(folder)));

        for none in ["0::/\n", "0::/init.scope\n", "5:freezer:/\n4:cpuacct:/\n", ""] {
            assert_eq!(parse(none, root), None, "{none:?}");
        }
        assert!(cgroup_of(std::process::id()).is_err(), "a test is no container");
    }

    #[test]
    fn a_part_leads_to_the_group_of_its_app() {
        let root = Path::new("/nowhere");
        let part = "f".repeat(64);
        let slice = format!("thermidor.app.{ID}.slice");
        let v2 = format!("0::/{slice}/libpod-{part}.scope/container\n");
        assert_eq!(parse(&v2, root), Some(Cgroup::V2(root.join(slice))));

        let app = format!("lab/thermidor.app.{ID}");
        let v1 = format!("5:freezer:/{app}/{part}\n4:cpuacct:/{app}/{part}\n3:memory:/{app}/{part}\n");
        let freezer = root.join("freezer").join(&app);
        let cpuacct = root.join("cpuacct").join(&app);
        let memory = Some(root.join("memory").join(&app));
        assert_eq!(parse(&v1, root), Some(Cgroup::V1 { freezer, cpuacct, memory }));
    }

    #[test]
    fn memory_is_read_without_idle_cache_in_both_versions() {
        let dir = tempfile::tempdir().unwrap();
        let folder = || dir.path().to_owned();
        let v1 = Cgroup::V1 { freezer: folder(), cpuacct: folder(), memory: Some(folder()) };
        for (group, total, counters) in [
            (v1, "memory.usage_in_bytes", "inactive_file 1\ntotal_inactive_file 300\n"),
            (Cgroup::V2(folder()), "memory.current", "anon 600\ninactive_file 300\n"),
        ] {
            assert_eq!(group.memory_bytes().unwrap(), None, "without the controller");
            fs::write(dir.path().join(total), "1000\n").unwrap();
            fs::write(dir.path().join("memory.stat"), counters).unwrap();
            assert_eq!(group.memory_bytes().unwrap(), Some(700));
        }
    }

    #[test]
    fn cpu_time_is_read_in_ns_and_a_gone_group_has_no_processes() {
        let dir = tempfile::tempdir().unwrap();
        let v2 = Cgroup::V2(dir.path().to_owned());
        fs::write(dir.path().join("cpu.stat"), "usage_usec 1500\nuser_usec 1000\n").unwrap();
        assert_eq!(v2.cpu_ns().unwrap(), 1_500_000);
        fs::write(dir.path().join("cpu.stat"), "nothing\n").unwrap();
        assert!(v2.cpu_ns().unwrap_err().to_string().contains("no CPU time"));

        let gone = Cgroup::V2(dir.path().join("gone"));
        assert_eq!(gone.processes().unwrap(), []);
    }
}
