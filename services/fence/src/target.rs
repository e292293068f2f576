//! Identifies the container to kill: by its cgroup, or, before the engine has reported that, by its id, which is known
//! from the creation on.

use super::{FenceError, check_path, is_empty, kill};
use rustix::process::Pid;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fmt, io};
use thermidor_host::cgroup::{is_app, is_gone, is_monitor, processes};

const ROOT: &str = "/sys/fs/cgroup";

/// What is killed when a lease is lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FenceTarget {
    Cgroup(PathBuf),
    /// A container or an app by its id, 64 hexadecimal digits, wherever its engine puts it. Finding it walks all
    /// cgroups of one hierarchy, so this is only for the moment between creation and start.
    Container(String),
}

impl FenceTarget {
    /// Refuses everything that would kill more than a container.
    pub fn check(&self) -> Result<(), FenceError> {
        match self {
            Self::Cgroup(path) => check_path(path),
            Self::Container(id) if is_id(id) => Ok(()),
            Self::Container(id) => Err(FenceError::NoId(id.clone())),
        }
    }

    /// Whether both identify the same container: a cgroup's path contains the container's id.
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Cgroup(path), Self::Container(id)) | (Self::Container(id), Self::Cgroup(path)) => {
                is_in(path, id)
            }
            (one, other) => one == other,
        }
    }

    /// Whether no process runs there. A missing cgroup is empty.
    pub fn is_empty(&self) -> Result<bool, FenceError> {
        all_empty(&self.cgroups()?)
    }

    pub fn processes(&self) -> Result<Vec<Pid>, FenceError> {
        let mut pids = Vec::new();
        for path in self.cgroups()? {
            pids.extend(processes(&path).map_err(|source| FenceError::Kernel { path, source })?);
        }
        Ok(pids)
    }

    /// For each target, whether a process may run there. One walk finds all containers.
    pub fn occupied(targets: &[&Self]) -> Vec<bool> {
        occupied(targets, |ids| search_this_machine(&hierarchy(Path::new(ROOT)), ids))
    }

    /// Kills everything in the target, and blocks until nothing is left. After `within` it returns an error.
    pub fn kill(&self, within: Duration) -> Result<(), FenceError> {
        self.check()?;
        let deadline = Instant::now() + within;
        for cgroup in self.cgroups()? {
            kill(&cgroup, deadline.saturating_duration_since(Instant::now()))?;
        }
        Ok(())
    }

    /// The cgroup, if it is known.
    pub fn cgroup(&self) -> Option<&Path> {
        match self {
            Self::Cgroup(path) => Some(path),
            Self::Container(_) => None,
        }
    }

    pub(super) fn cgroups(&self) -> Result<Vec<PathBuf>, FenceError> {
        match self {
            Self::Cgroup(path) => Ok(vec![path.clone()]),
            Self::Container(id) => {
                let root = hierarchy(Path::new(ROOT));
                search_this_machine(&root, &[id]).map_err(|source| FenceError::Kernel { path: root, source })
            }
        }
    }
}

impl fmt::Display for FenceTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cgroup(path) => write!(f, "{}", path.display()),
            Self::Container(id) => write!(f, "container {id}"),
        }
    }
}

fn all_empty<'a>(cgroups: impl IntoIterator<Item = &'a PathBuf>) -> Result<bool, FenceError> {
    for cgroup in cgroups {
        if !is_empty(cgroup)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A target that can't be read counts as occupied, because the attempt to kill it reports why.
fn occupied(targets: &[&FenceTarget], search: impl FnOnce(&[&str]) -> io::Result<Vec<PathBuf>>) -> Vec<bool> {
    let ids: Vec<&str> = targets
        .iter()
        .filter_map(|target| match target {
            FenceTarget::Container(id) => Some(id.as_str()),
            FenceTarget::Cgroup(_) => None,
        })
        .collect();
    let found = if ids.is_empty() { Ok(Vec::new()) } else { search(&ids) };

    let is_empty = |target: &FenceTarget| match (target, &found) {
        (FenceTarget::Cgroup(path), _) => all_empty([path]).unwrap_or(false),
        (FenceTarget::Container(id), Ok(found)) => {
            all_empty(found.iter().filter(|path| is_in(path, id))).unwrap_or(false)
        }
        (FenceTarget::Container(_), Err(_)) => false,
    };
    targets.iter().map(|target| !is_empty(target)).collect()
}

/// Whether a cgroup is a container's, or below it.
fn is_in(cgroup: &Path, id: &str) -> bool {
    cgroup.iter().any(|part| part.to_str().is_some_and(|part| names_container(part, id)))
}

fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit())
}

/// Whether a cgroup of that name is the container's: `ID`, `docker-ID.scope`, `libpod-ID`, or an app's slice. The
/// cgroup of its monitor (`libpod-conmon-ID.scope`) does not count.
fn names_container(part: &str, id: &str) -> bool {
    let unit = part.strip_suffix(".scope").or_else(|| part.strip_suffix(".slice"));
    unit.unwrap_or(part).ends_with(id) && !is_monitor(part)
}

/// The hierarchy in which every container has a cgroup: the freezer's, or the only one of version 2.
fn hierarchy(root: &Path) -> PathBuf {
    let freezer = root.join("freezer");
    if freezer.is_dir() { freezer } else { root.to_owned() }
}

fn search_this_machine(root: &Path, ids: &[&str]) -> io::Result<Vec<PathBuf>> {
    let parent = std::env::var("THERMIDOR_CGROUP_PARENT").unwrap_or_default();
    Ok(prefer_below(&root.join(parent.trim_start_matches('/')), &search(root, ids)?))
}

/// Drops each found group that belongs to another radiator. An app has the same id on all radiators, and where several
/// share a kernel, each has its own group for the app below its own `parent`, which is `COMMON/RADIATOR/NAME`.
fn prefer_below(parent: &Path, found: &[PathBuf]) -> Vec<PathBuf> {
    let is_own = |group: &PathBuf| group.starts_with(parent);
    let has_own_namesake =
        |group: &PathBuf| found.iter().any(|other| is_own(other) && other.file_name() == group.file_name());
    // This radiator has no group of its own before the app's first start.
    let is_of_neighbour = |group: &PathBuf| {
        is_app(group)
            && group.parent().and_then(Path::file_name) == parent.file_name()
            && group.ancestors().nth(3) == parent.ancestors().nth(2)
    };
    let is_foreign = |group: &PathBuf| !is_own(group) && (has_own_namesake(group) || is_of_neighbour(group));
    found.iter().filter(|group| !is_foreign(group)).cloned().collect()
}

/// The topmost cgroups of these containers. Cgroups that disappear meanwhile are skipped.
fn search(root: &Path, ids: &[&str]) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries = match std::fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(e) if is_gone(&e) => continue,
            Err(e) => return Err(e),
        };

        for entry in entries {
            let entry = match entry {
                Ok(entry) => entry,
                Err(e) if is_gone(&e) => break,
                Err(e) => return Err(e),
            };
            if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                continue;
            }

            if entry.file_name().to_str().is_some_and(|name| ids.iter().any(|id| names_container(name, id))) {
                found.push(entry.path());
            } else {
                folders.push(entry.path());
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    /// The cgroup of a container or an app in Docker and Podman, with either cgroup driver.
    const PLACES: [&str; 8] = [
        "docker/ID",
        "system.slice/docker-ID.scope",
        "libpod_parent/libpod-ID",
        "machine.slice/libpod-ID.scope",
        "machine.slice/libpod-ID.scope/container",
        "thermidor-lab/demo/salon/containers/ID",
        "thermidor.app.ID",
        "thermidor.app.ID.slice/container",
    ];

    #[test]
    fn containers_are_found_in_the_cgroups_of_all_engines() {
        for place in PLACES.map(|place| place.replace("ID", ID)) {
            for v1 in [true, false] {
                let dir = tempfile::tempdir().unwrap();
                let root = if v1 { dir.path().join("freezer") } else { dir.path().to_owned() };
                std::fs::create_dir_all(root.join(&place)).unwrap();
                std::fs::create_dir_all(root.join("docker").join("f".repeat(64))).unwrap();
                std::fs::create_dir_all(root.join(format!("machine.slice/libpod-conmon-{ID}.scope")))
                    .unwrap();

                let top = root.join(place.trim_end_matches("/container"));
                let hierarchy = hierarchy(dir.path());
                assert_eq!(search(&hierarchy, &[ID]).unwrap(), std::slice::from_ref(&top));

                let known = FenceTarget::Cgroup(root.join(&place));
                let described = FenceTarget::Container(ID.into());
                assert!(
                    known.is_same(&described)
                        && described.is_same(&known)
                        && !known.is_same(&FenceTarget::Cgroup(root))
                );
                assert!(!known.is_same(&FenceTarget::Container("f".repeat(64))));
            }
        }
    }

    #[test]
    fn the_group_that_an_app_has_on_another_radiator_is_left_alone() {
        let group = |radiator| format!("/lab/{radiator}/containers/thermidor.app.{}", "a".repeat(64));
        let found = [group("salon"), group("bureau"), "/docker/b".into()].map(PathBuf::from);
        assert_eq!(prefer_below(Path::new("/lab/bureau/containers"), &found), found[1..]);
        assert_eq!(prefer_below(Path::new("/lab/cave/containers"), &found), found[2..]);
        assert_eq!(prefer_below(Path::new("/another/parent"), &found), found);
        assert_eq!(prefer_below(Path::new("/"), &found), found);
        assert_eq!(prefer_below(Path::new("/lab.slice"), &found), found);
    }

    #[test]
    fn one_walk_tells_which_of_many_containers_have_processes() {
        let dir = tempfile::tempdir().unwrap();
        let ids = ["a", "b", "c"].map(|digit| digit.repeat(64));
        for (id, processes) in [(&ids[0], ""), (&ids[1], "4242\n")] {
            std::fs::create_dir_all(dir.path().join("docker").join(id)).unwrap();
            std::fs::write(dir.path().join("docker").join(id).join("cgroup.procs"), processes).unwrap();
        }

        let known = FenceTarget::Cgroup(dir.path().join("docker").join(&ids[1]));
        let [empty, running, missing] = ids.map(FenceTarget::Container);
        let all = [&empty, &running, &missing, &known];

        assert_eq!(occupied(&all, |ids| search(dir.path(), ids)), [false, true, false, true]);
        assert_eq!(occupied(&[&missing], |_| Err(io::ErrorKind::PermissionDenied.into())), [true]);
        assert_eq!(occupied(&[&known], |_| panic!("a known cgroup needs no walk")), [true]);
    }

    #[test]
    fn an_invalid_container_id_is_refused_and_an_unknown_one_is_empty() {
        for bad in ["", "mail", "..", &ID[1..], &format!("{ID}0"), &ID.replace('0', "/")] {
            let target = FenceTarget::Container(bad.into());
            assert!(matches!(target.check(), Err(FenceError::NoId(_))), "{bad}");
            assert!(target.kill(Duration::ZERO).is_err(), "{bad}");
        }

        let nowhere = FenceTarget::Container("0".repeat(64));
        assert!(nowhere.is_empty().unwrap());
        nowhere.kill(Duration::ZERO).unwrap();
    }
}
