//! Control groups of versions 1 and 2: the groups of a process, the mounted hierarchies, and the processes of a group.
//! Version 2 has one hierarchy for all controllers; version 1 has several, each with some of them.

use procfs::{FromRead, MountEntry, ProcessCGroup, ProcessCGroups};
use rustix::io::Errno;
use rustix::process::Pid;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// A control group of a process, as `/proc/PID/cgroup` lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// The controllers of the group's hierarchy. Empty for version 2.
    pub controllers: Vec<String>,
    /// Path below the root of the hierarchy, without a leading `/`.
    pub path: String,
}

impl Membership {
    pub fn is_version_2(&self) -> bool {
        self.controllers.is_empty()
    }

    pub fn has(&self, controller: &str) -> bool {
        self.controllers.iter().any(|name| name == controller)
    }

    /// Reads the text of `/proc/PID/cgroup`.
    pub fn parse_all(text: &str) -> io::Result<Vec<Self>> {
        let groups = ProcessCGroups::from_read(text.as_bytes()).map_err(io::Error::other)?;
        let membership = |ProcessCGroup { hierarchy, controllers, pathname }| {
            // Only version 2 has the number 0. A hierarchy of version 1 without controllers lists a name instead.
            let is_known = !controllers.is_empty() || hierarchy == 0;
            is_known.then(|| Self { controllers, path: pathname.trim_start_matches('/').to_owned() })
        };
        Ok(groups.into_iter().filter_map(membership).collect())
    }
}

/// A mounted hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hierarchy {
    pub root: PathBuf,
    pub is_version_2: bool,
    /// Mount options; those of version 1 name the controllers.
    options: Vec<String>,
}

impl Hierarchy {
    /// Whether the hierarchy is of version 1 and has this controller.
    pub fn has(&self, controller: &str) -> bool {
        !self.is_version_2 && self.options.iter().any(|name| name == controller)
    }

    /// The hierarchies that are mounted in this mount namespace.
    pub fn all() -> io::Result<Vec<Self>> {
        Self::parse_all(&fs::read_to_string("/proc/self/mounts")?)
    }

    /// Reads the text of `/proc/self/mounts`.
    pub fn parse_all(mounts: &str) -> io::Result<Vec<Self>> {
        let mounts = Vec::<MountEntry>::from_read(mounts.as_bytes()).map_err(io::Error::other)?;
        let hierarchy = |mount: MountEntry| {
            let is_version_2 = mount.fs_vfstype == "cgroup2";
            (is_version_2 || mount.fs_vfstype == "cgroup").then(|| Self {
                root: mount.fs_file.into(),
                is_version_2,
                options: mount.fs_mntops.into_keys().collect(),
            })
        };
        Ok(mounts.into_iter().filter_map(hierarchy).collect())
    }
}

/// Whether a group's path belongs to a container. Docker and Podman put its id, 64 hexadecimal digits, into the path.
pub fn is_container(path: &str) -> bool {
    path.split(['/', '-', '.', ':'])
        .any(|part| part.len() == 64 && part.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// What precedes an app's id in the name of its group. It has no dash, with which systemd would nest slices.
const APP_GROUP_PREFIX: &str = "thermidor.app.";

/// Returns the name of the group for an app's containers, in the form that a container engine takes as their cgroup
/// parent: a slice if systemd manages the groups, else a path.
pub fn app_group(id: &str, parent: Option<&str>, is_systemd: bool) -> String {
    match (parent, is_systemd) {
        (None, true) => format!("{APP_GROUP_PREFIX}{id}.slice"),
        (Some(parent), true) => format!("{}-{APP_GROUP_PREFIX}{id}.slice", parent.trim_end_matches(".slice")),
        (parent, false) => {
            format!("{}/{APP_GROUP_PREFIX}{id}", parent.unwrap_or_default().trim_end_matches('/'))
        }
    }
}

/// Whether this is the group of an app. It has a child group for each part (container) of the app, and outlives them.
pub fn is_app(group: &Path) -> bool {
    let name = group.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.contains(APP_GROUP_PREFIX) && is_container(name))
}

/// Returns the group of the app to which `group` belongs, or `group` itself if it belongs to no app.
pub fn app_group_or_self(group: &Path) -> &Path {
    group.ancestors().filter(|above| is_app(above)).last().unwrap_or(group)
}

/// Whether a group of that name has Podman's monitors, without which Podman never notices that a container has ended.
pub fn is_monitor(name: &str) -> bool {
    name.contains("conmon")
}

/// The groups right below a group, without the monitors of an app's parts; none once it is gone.
pub fn children(group: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(group) {
        Ok(entries) => entries,
        Err(e) if is_gone(&e) => return Ok(Vec::new()),
        Err(e) => return Err(e),
    };

    let has_monitors = is_app(group);
    let groups = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let own = groups.filter(|entry| !(has_monitors && is_monitor(&entry.file_name().to_string_lossy())));
    Ok(own.map(|entry| entry.path()).collect())
}

/// The processes of a group and of its [`children`], at any depth; none once it is gone.
pub fn processes(group: &Path) -> io::Result<Vec<Pid>> {
    let mut pids = Vec::new();
    let mut paths = vec![group.to_path_buf()];
    while let Some(path) = paths.pop() {
        let text = match fs::read_to_string(path.join("cgroup.procs")) {
            Ok(text) => text,
            Err(e) if is_gone(&e) => continue,
            Err(e) => return Err(e),
        };
        pids.extend(text.lines().filter_map(|line| line.parse().ok()).filter_map(Pid::from_raw));
        paths.extend(children(&path)?);
    }
    Ok(pids)
}

/// Whether an error means that the group was removed.
pub fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(Errno::NODEV.raw_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_groups_of_a_process_are_read_in_both_versions() {
        let text = "5:cpu,cpuacct:/docker/x\n1:name=systemd:/\n0::/docker/x\n7::/nameless\n";
        let groups = Membership::parse_all(text).unwrap();
        let paths: Vec<_> = groups.iter().map(|group| (group.is_version_2(), group.path.as_str())).collect();
        assert_eq!(paths, [(false, "docker/x"), (false, ""), (true, "docker/x")]);
        assert!(groups[0].has("cpuacct") && !groups[0].has("cpua") && !groups[2].has("cpu"));
    }

    #[test]
    fn hierarchies_are_found_wherever_they_are_mounted() {
        let mounts = "tmpfs /sys/fs/cgroup tmpfs rw 0 0\n\
            cgroup /sys/fs/cgroup/memory cgroup rw,memory 0 0\n\
            cgroup2 /sys/fs/cgroup/unified cgroup2 rw,memory_recursiveprot 0 0\n";
        let [memory, unified] = &Hierarchy::parse_all(mounts).unwrap()[..] else { panic!("not two") };
        assert!(memory.has("memory") && !memory.has("rw,memory") && !memory.is_version_2);
        assert!(unified.is_version_2 && unified.root == Path::new("/sys/fs/cgroup/unified"));
        assert_eq!(Hierarchy::parse_all("proc /proc proc rw 0 0").unwrap(), []);
    }

    #[test]
    fn an_apps_group_is_named_for_both_drivers_and_found_from_its_parts() {
        let id = "0123456789abcdef".repeat(4);
        for (parent, is_systemd, expected) in [
            (None, true, "thermidor.app.ID.slice"),
            (Some("lab.slice"), true, "lab-thermidor.app.ID.slice"),
            (None, false, "/thermidor.app.ID"),
            (Some("/lab/salon/"), false, "/lab/salon/thermidor.app.ID"),
        ] {
            let group = app_group(&id, parent, is_systemd);
            assert_eq!(group, expected.replace("ID", &id));
            let part = Path::new(&group).join(format!("libpod-{}.scope/container", "f".repeat(64)));
            assert_eq!(app_group_or_self(&part), Path::new(&group));
        }

        let service = Path::new("docker").join(&id);
        assert_eq!(app_group_or_self(&service), service);
    }

    #[test]
    fn podmans_monitors_are_no_processes_of_an_app() {
        let dir = tempfile::tempdir().unwrap();
        let app = dir.path().join(app_group(&"a".repeat(64), None, true));
        for (below, pid) in
            [("", ""), ("conmon", "1"), ("libpod-conmon-b.scope", "2"), ("b", ""), ("b/conmon", "3")]
        {
            fs::create_dir_all(app.join(below)).unwrap();
            fs::write(app.join(below).join("cgroup.procs"), pid).unwrap();
        }

        assert_eq!(
            processes(&app).unwrap(),
            [Pid::from_raw(3).unwrap()],
            "a part can't hide under that name"
        );
    }

    #[test]
    fn the_processes_below_a_group_count_and_a_group_that_is_gone_has_none() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("below")).unwrap();
        fs::write(dir.path().join("cgroup.procs"), "12\n").unwrap();
        fs::write(dir.path().join("below/cgroup.procs"), "34\n56\n").unwrap();

        let pids: Vec<_> = processes(dir.path()).unwrap().into_iter().map(Pid::as_raw_nonzero).collect();
        assert_eq!(pids.iter().map(|pid| pid.get()).collect::<Vec<_>>(), [12, 34, 56]);
        assert_eq!(processes(&dir.path().join("gone")).unwrap(), []);
    }
}
