//! Killing and freezing through control groups of both versions.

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
            let _ = thaw(&self.path);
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

fn assert_everything_dies(under: &str, name: &str) {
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
    roots("/sys/fs/cgroup/pids").into_iter().for_each(|root| assert_everything_dies(root, "fence-all"));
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

    let grace = Duration::from_millis(300);
    let began = Instant::now();
    stop(&group.path, first, tokio::time::sleep(grace)).await.unwrap();
    assert!(began.elapsed() >= grace);
    assert_eq!(reaper.join().unwrap(), [Some(15), Some(9)]);
    assert!(is_empty(&group.path).unwrap());

    let began = Instant::now();
    stop(&group.path, first, tokio::time::sleep(Duration::from_secs(600))).await.unwrap();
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
                15 => stop(&group.path, first, tokio::time::sleep(Duration::from_secs(60))).await.unwrap(),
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
    // The list of processes stays as it is, like that of a group whose process waits for a disk.
    let group = tempfile::tempdir().unwrap();
    let mut survivor = Command::new("sleep").arg("600").spawn().unwrap();
    std::fs::write(group.path().join("cgroup.procs"), survivor.id().to_string()).unwrap();

    let result = kill(group.path(), Duration::ZERO);
    survivor.kill().unwrap();
    survivor.wait().unwrap();
    assert!(matches!(result, Err(FenceError::Alive { left: 1, .. })), "{result:?}");
}

const LONG: Duration = Duration::from_secs(600);

async fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.unwrap_or_else(|_| panic!("{what}: never"));
}

fn kill_its_process(group: &mut Group) {
    let path = group.path.clone();
    let killer = std::thread::spawn(move || kill(&path, Duration::from_secs(20)));
    assert_eq!(group.children[0].wait().unwrap().signal(), Some(9));
    killer.join().unwrap().unwrap();
}

fn halts(cgroup: &Path, halt: Halt) -> Halts {
    [("mail".parse().unwrap(), (FenceTarget::Cgroup(cgroup.to_owned()), halt))].into()
}

fn keeper(run_dir: &Path, halts: Halts) -> FreezerKeeper {
    let keeper = FreezerKeeper::start(run_dir).unwrap();
    keeper.set(halts);
    keeper
}

#[tokio::test]
async fn a_pause_ends_with_its_owner_or_its_limit_and_does_not_keep_a_container_from_being_killed() {
    let dir = tempfile::tempdir().unwrap();
    let _keeper = keeper(dir.path(), Halts::new());
    for (root, guard) in
        roots("/sys/fs/cgroup/freezer").into_iter().flat_map(|it| [(it, Some(dir.path())), (it, None)])
    {
        let mut group = Group::new(root, "fence-pause");
        group.spawn("");
        let path = group.path.clone();

        let pause = PausedCgroup::begin(guard, &path, LONG).await.unwrap();
        assert!(freezer::stands_still(&path));
        assert!(pause.end().await.unwrap() && !is_frozen(&path));

        drop(PausedCgroup::begin(guard, &path, LONG).await.unwrap());
        wait_until("the thaw without an owner", || !is_frozen(&path)).await;

        let pause = PausedCgroup::begin(guard, &path, Duration::from_secs(1)).await.unwrap();
        wait_until("the thaw at the limit", || !is_frozen(&path)).await;
        assert!(!pause.end().await.unwrap());

        let pause = PausedCgroup::begin(guard, &path, LONG).await.unwrap();
        kill_its_process(&mut group);
        pause.end().await.unwrap();

        let refused = PausedCgroup::begin(guard, Path::new("docker/mail"), LONG).await.err().unwrap();
        assert!(refused.to_string().contains("can't be the cgroup of a container"), "{refused}");
    }
}

#[tokio::test]
async fn a_cgroup_is_thawed_only_when_its_last_reason_has_ended() {
    for root in roots("/sys/fs/cgroup/freezer") {
        let dir = tempfile::tempdir().unwrap();
        let mut group = Group::new(root, "fence-reasons");
        let mut other = Group::new(root, "fence-other");
        group.spawn("below");
        other.spawn("");
        let backup = async || PausedCgroup::begin(Some(dir.path()), &group.path, LONG).await.unwrap();

        let keeper = keeper(dir.path(), halts(&group.path, Halt::Paused));
        wait_until("the freeze", || freezer::stands_still(&group.path.join("below"))).await;
        assert!(backup().await.end().await.unwrap());
        assert!(is_frozen(&group.path), "the end of a backup has thawed a paused service");

        let first = backup().await;
        let second = backup().await;
        keeper.set(halts(&other.path, Halt::Paused));
        wait_until("the keeper's next round", || is_frozen(&other.path)).await;
        assert!(first.end().await.unwrap(), "the renewal of a lease has thawed a service in its backup");
        assert!(second.end().await.unwrap());
        assert!(!is_frozen(&group.path));

        keeper.set(Halts::new());
        wait_until("the thaw", || !is_frozen(&other.path)).await;
    }
}

#[tokio::test]
async fn the_next_guard_keeps_a_paused_service_frozen_and_thaws_what_a_backup_held() {
    for root in roots("/sys/fs/cgroup/freezer") {
        let dir = tempfile::tempdir().unwrap();
        let mut paused = Group::new(root, "fence-paused");
        let mut held = Group::new(root, "fence-held");
        paused.spawn("");
        held.spawn("");
        let first = keeper(dir.path(), halts(&paused.path, Halt::Paused));
        let backup = PausedCgroup::begin(Some(dir.path()), &held.path, LONG).await.unwrap();
        drop(first);

        let second = keeper(dir.path(), halts(&paused.path, Halt::Dying));
        wait_until("the thaw of what the backup held", || !is_frozen(&held.path)).await;
        assert!(!backup.end().await.unwrap());
        assert!(is_frozen(&paused.path));

        second.set(Halts::new());
        wait_until("the thaw", || !is_frozen(&paused.path)).await;
    }
}

#[tokio::test]
async fn a_frozen_container_or_app_is_killed_without_running_again() {
    let app = format!("thermidor.app.{}", "b".repeat(64));
    for (root, name) in
        roots("/sys/fs/cgroup/freezer").into_iter().flat_map(|it| [(it, "fence-loser"), (it, app.as_str())])
    {
        let dir = tempfile::tempdir().unwrap();
        let mut group = Group::new(root, name);
        let log = dir.path().join("log");
        let part = group.path.join("below");
        let written = || std::fs::metadata(&log).map_or(0, |it| it.len());

        std::fs::create_dir(&part).unwrap();
        let script = r#"echo $$ >"$1/cgroup.procs"; while :; do echo >>"$2"; done"#;
        group
            .children
            .push(Command::new("sh").args(["-c", script, "sh"]).arg(&part).arg(&log).spawn().unwrap());
        wait_until("its first line", || written() > 0).await;

        let keeper = keeper(dir.path(), halts(&group.path, Halt::Paused));
        wait_until("the freeze", || freezer::stands_still(&part)).await;
        let before = written();
        keeper.set(halts(&group.path, Halt::Dying));
        tokio::time::sleep(Duration::from_millis(200)).await;
        kill_its_process(&mut group);
        assert_eq!(written(), before);

        keeper.set(Halts::new());
        wait_until("the thaw for its next start", || !is_frozen(&group.path)).await;
    }
}
