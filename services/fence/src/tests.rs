//! Killing through control groups of both versions.

use super::*;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command};

/// A cgroup of the test's own, with processes in it; both are removed at the end.
struct Group {
    path: PathBuf,
    children: Vec<Child>,
}

impl Group {
    fn new(under: &str, name: &str) -> Self {
        let path = Path::new(under).join(format!("ingress-{name}-{}", std::process::id()));
        std::fs::create_dir(&path).unwrap();
        Self { path, children: vec![] }
    }

    fn spawn(&mut self, below: &str) {
        let child = Command::new("sleep").arg("600").spawn().unwrap();
        let path = self.path.join(below);
        std::fs::create_dir_all(&path).unwrap();
        std::fs::write(path.join("cgroup.procs"), child.id().to_string()).unwrap();
        self.children.push(child);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
        for below in ["below", "other", "conmon"] {
            let _ = std::fs::remove_dir(self.path.join(below));
        }
        let _ = std::fs::remove_dir(&self.path);
    }
}

/// The hierarchies that this machine has: that of a controller of version 1, and that of version 2.
fn roots(version_1: &'static str) -> Vec<&'static str> {
    let mut roots = vec![version_1, "/sys/fs/cgroup/unified", "/sys/fs/cgroup"];
    roots.retain(|root| Path::new(root).join("cgroup.procs").exists());
    assert!(!roots.is_empty(), "no control groups are mounted");
    roots
}

fn everything_dies(under: &str, name: &str) {
    let mut group = Group::new(under, name);
    group.spawn("");
    group.spawn("");
    group.spawn("below");
    assert!(!is_empty(&group.path).unwrap());
    check_path(&group.path).unwrap();
    // The test must reap the children itself, and version 1 still lists a zombie.
    let path = group.path.clone();
    let killer = std::thread::spawn(move || kill(&path, Duration::from_secs(20)));
    for child in &mut group.children {
        assert_eq!(child.wait().unwrap().signal(), Some(9));
    }
    killer.join().unwrap().unwrap();
    assert!(is_empty(&group.path).unwrap());
    kill(&group.path, Duration::ZERO).unwrap();
}

#[test]
fn a_cgroup_is_emptied_with_all_below_it() {
    roots("/sys/fs/cgroup/pids").into_iter().for_each(|root| everything_dies(root, "fence-all"));
}

#[test]
fn a_missing_cgroup_counts_as_empty() {
    let path = Path::new("/sys/fs/cgroup/pids/ingress/never/was");
    kill(path, Duration::ZERO).unwrap();
    assert!(is_empty(path).unwrap());
    check_path(path).unwrap();
}

#[test]
fn paths_that_are_no_container_cgroup_are_refused() {
    let root = roots("/sys/fs/cgroup/pids")[0];
    for bad in ["", "pids/x", "/", "/tmp", root, "/sys/fs/cgroup/pids/a/../..", "/etc/a/b/c"] {
        assert!(check_path(Path::new(bad)).is_err(), "{bad}");
    }
}

#[test]
fn an_unreadable_cgroup_does_not_count_as_empty() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("cgroup.procs")).unwrap();
    assert!(matches!(kill(dir.path(), Duration::ZERO), Err(FenceError::Kernel { .. })));
}

#[tokio::test]
async fn the_first_process_gets_sigterm_and_all_others_are_killed_after_the_grace_period() {
    let root = roots("/sys/fs/cgroup/pids")[0];
    let mut group = Group::new(root, "fence-stop");
    group.spawn("");
    group.spawn("");
    let mut children = std::mem::take(&mut group.children);
    let first = children[0].id();
    let reaper = std::thread::spawn(move || {
        children.iter_mut().map(|child| child.wait().unwrap().signal()).collect::<Vec<_>>()
    });
    let (grace, began) = (Duration::from_millis(300), Instant::now());
    stop(&group.path, first, grace).await.unwrap();
    assert!(began.elapsed() >= grace);
    assert_eq!(reaper.join().unwrap(), [Some(15), Some(9)]);
    assert!(is_empty(&group.path).unwrap());
    let began = Instant::now();
    stop(&group.path, first, Duration::from_secs(600)).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(60), "nothing is left to wait for");
}

#[tokio::test]
async fn every_part_of_an_app_is_stopped_or_killed_but_not_podmans_monitor() {
    for root in roots("/sys/fs/cgroup/pids") {
        let mut group = Group::new(root, &format!("thermidor.app.{}", "a".repeat(64)));
        group.spawn("conmon");
        for signal in [15, 9] {
            group.spawn("below");
            group.spawn("other");
            let mut parts = group.children.split_off(1);
            let first = parts[0].id();
            let reaper = std::thread::spawn(move || {
                parts.iter_mut().map(|part| part.wait().unwrap().signal()).collect::<Vec<_>>()
            });
            match signal {
                15 => stop(&group.path, first, Duration::from_secs(60)).await.unwrap(),
                _ => kill(&group.path, Duration::from_secs(20)).unwrap(),
            }
            assert_eq!(reaper.join().unwrap(), [Some(signal); 2]);
            assert!(is_empty(&group.path).unwrap());
            assert!(group.children[0].try_wait().unwrap().is_none(), "the monitor lives");
        }
    }
}

#[test]
fn processes_that_survive_a_kill_are_reported() {
    // Its list of processes stays as it is, like that of a group whose process waits for a disk.
    let (group, mut survivor) =
        (tempfile::tempdir().unwrap(), Command::new("sleep").arg("600").spawn().unwrap());
    std::fs::write(group.path().join("cgroup.procs"), survivor.id().to_string()).unwrap();
    let told = kill(group.path(), Duration::ZERO);
    survivor.kill().unwrap();
    survivor.wait().unwrap();
    assert!(matches!(told, Err(FenceError::Alive { left: 1, .. })), "{told:?}");
}

#[tokio::test]
async fn a_pause_ends_with_its_owner_or_its_limit_and_does_not_keep_a_container_from_being_killed() {
    for root in roots("/sys/fs/cgroup/freezer") {
        let mut group = Group::new(root, "fence-pause");
        group.spawn("");
        let path = group.path.clone();
        let read = |file| std::fs::read_to_string(path.join(file)).unwrap_or_default();
        let is_paused =
            || read("freezer.state").contains("FROZEN") || read("cgroup.events").contains("frozen 1");
        let goes_on = async || {
            let wait = async {
                while is_paused() {
                    tokio::time::sleep(PAUSE).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(30), wait).await.is_ok()
        };
        let long = Duration::from_secs(600);

        let pause = PausedCgroup::begin(&path, long).await.unwrap();
        assert!(is_paused());
        assert!(pause.end().await.unwrap() && !is_paused());
        drop(PausedCgroup::begin(&path, long).await.unwrap());
        assert!(goes_on().await, "its owner is gone");
        let pause = PausedCgroup::begin(&path, Duration::from_secs(1)).await.unwrap();
        assert!(goes_on().await && !pause.end().await.unwrap(), "its time is over");

        let pause = PausedCgroup::begin(&path, long).await.unwrap();
        let killed = path.clone();
        let killer = std::thread::spawn(move || kill(&killed, Duration::from_secs(20)));
        assert_eq!(group.children[0].wait().unwrap().signal(), Some(9));
        killer.join().unwrap().unwrap();
        pause.end().await.unwrap();
    }
}
