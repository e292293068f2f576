//! What every container engine, Docker or Podman, must do: prepare, start, adopt, stop and kill containers, and keep
//! their limits. The including test chooses the engine with `set_up`.

mod apps;
mod filler;
mod layers;
mod networks;
mod own_volumes;
mod races;

use super::{REPORTS_OOM, set_up};
use crate::engine;
use crate::engine::AsService as _;
use crate::engine::{TIMEOUT, name, script};
use bytes::Bytes;
use futures::StreamExt;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use thermidor_fence::FenceTarget;
use thermidor_host::container_netns::ContainerNetns;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{
    BindMount, ContainerSpec, Engine, EngineConfig, EngineError, ImageSource, cgroup_of,
};
use thermidor_services::probe::page;
use tokio::net::{UnixListener, UnixStream};

const FOREVER: &str = "trap 'exit 0' TERM; while :; do sleep 0.1; done";

fn bind(host: &Path, path: &str) -> BindMount {
    BindMount {
        host: host.to_owned(),
        subpath: None,
        path: path.into(),
        read_only: false,
        mountpoint: None,
        seed: false,
    }
}

#[tokio::test]
async fn a_prepared_container_is_started_adopted_and_stopped() {
    let fixture = set_up().await;
    let notes = name("notes");
    let plan = script("notes", FOREVER);

    let unprepared = fixture.engine.start_service(&notes, 1).await.unwrap_err();
    assert!(matches!(unprepared, EngineError::NotPrepared { .. }), "{unprepared}");

    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready, "again: nothing to do");
    let standby = fixture.engine.find_service(&notes).await.unwrap().unwrap();
    assert!(!standby.running && standby.epoch == 0 && standby.exit_code.is_none());

    let started = fixture.engine.start_service(&notes, 7).await.unwrap();
    assert!(started.running && started.epoch == 7 && started.address.is_some() && started.pid.is_some());

    let restarted = Engine::connect(fixture.config.clone()).await.unwrap();
    assert_eq!(
        restarted.list_services().await.unwrap(),
        std::slice::from_ref(&started),
        "adopted after a restart of the daemon"
    );
    assert_eq!(restarted.start_service(&notes, 7).await.unwrap(), started, "it runs already: well");
    let stale = restarted.start_service(&notes, 8).await.unwrap_err();
    assert!(matches!(stale, EngineError::OtherEpoch { running: 7, wanted: 8, .. }), "{stale}");

    restarted.stop(&notes, Duration::from_secs(30)).await.unwrap();
    let stopped = restarted.find_service(&notes).await.unwrap().unwrap();
    assert_eq!((stopped.running, stopped.exit_code), (false, Some(0)));
    restarted.stop(&notes, Duration::from_secs(30)).await.unwrap();
    restarted.kill(&notes).await.unwrap();

    assert_eq!(restarted.start_service(&notes, 8).await.unwrap().epoch, 8);
    restarted.kill(&notes).await.unwrap();
    fixture.until(&notes, "killed", |found| found.exit_code == Some(137)).await;

    restarted.remove(&notes).await.unwrap();
    restarted.remove(&notes).await.unwrap();
    restarted.stop(&notes, Duration::ZERO).await.unwrap();
    assert_eq!(restarted.list_services().await.unwrap(), []);
}

#[tokio::test]
async fn a_changed_plan_recreates_only_a_stopped_container() {
    let fixture = set_up().await;
    let notes = name("notes");
    let old = script("notes", FOREVER);
    let new = ContainerSpec { environment: BTreeMap::from([("A".into(), "b".into())]), ..old.clone() };
    fixture.engine.prepare_service(&old).await;
    let first = fixture.engine.start_service(&notes, 1).await.unwrap();

    let readiness = fixture.engine.prepare_service(&new).await;
    assert!(
        matches!(&readiness, Readiness::Preparing(reason) if reason.contains("older settings")),
        "{readiness:?}"
    );
    assert_eq!(fixture.engine.find_service(&notes).await.unwrap().unwrap(), first, "it runs on, untouched");

    fixture.engine.stop(&notes, Duration::from_secs(30)).await.unwrap();
    assert_eq!(fixture.engine.prepare_service(&new).await, Readiness::Ready);
    let second = fixture.engine.find_service(&notes).await.unwrap().unwrap();
    assert!(second.id != first.id && second.plan_hash == new.hash() && second.epoch == 0);
}

/// A script that counts the lines of its routing table (only the header is there), then serves a page on loopback.
const ISOLATED_SERVER: &str = r#"wc -l < /proc/net/route > /data/routes; echo "up at last"
exec perl -MIO::Socket::INET -e '
  my $s = IO::Socket::INET->new(LocalAddr => "127.0.0.1", LocalPort => 8090, Listen => 5) or die;
  while (my $c = $s->accept) {
    while (my $line = <$c>) { last if $line =~ /^\r?\n$/ }
    print $c "HTTP/1.0 200 OK\r\n\r\n"; close $c
  }'"#;

#[tokio::test]
async fn a_test_restore_is_isolated_and_removed_after_its_daemon_was_killed() {
    let fixture = set_up().await;
    let notes = name("notes");
    fixture.engine.prepare_service(&script("notes", FOREVER)).await;
    let serving = fixture.engine.start_service(&notes, 7).await.unwrap();

    let data = fixture.folder("restored");
    let plan = ContainerSpec { mounts: vec![bind(&data, "/data")], ..script("notes", ISOLATED_SERVER) };
    let trial = fixture.engine.start_test_restore(&crate::engine::planned(&plan)).await.unwrap();
    assert!(trial.running && trial.id != serving.id, "{trial:?}");
    assert_eq!(trial.address, None);

    let inside = ContainerNetns::of(trial.pid.unwrap()).unwrap();
    let begun = std::time::Instant::now();
    loop {
        let request = async {
            let stream = inside.connect(8090).await.map_err(|e| e.to_string())?;
            page(stream, &"the trial", "/").await.map_err(|e| e.to_string())
        };
        match request.await {
            Ok(()) => break,
            Err(reason) => assert!(begun.elapsed() < TIMEOUT, "it never answers: {reason}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    assert_eq!(std::fs::read_to_string(data.join("routes")).unwrap().trim(), "1", "no way to anywhere");
    assert_eq!(fixture.engine.test_restore_logs(&notes, 3).await.unwrap(), ["up at last"]);
    // A search for the home's services finds one instance, the one that serves.
    assert_eq!(fixture.engine.list_services().await.unwrap(), std::slice::from_ref(&serving));

    // The daemon that started it is gone; the next one only knows the home's name.
    let next = Engine::connect(fixture.config.clone()).await.unwrap();
    assert_eq!(next.remove_test_restores().await.unwrap(), 1);
    assert_eq!(next.find_test_restore(&notes).await.unwrap(), None);
    assert_eq!(next.remove_test_restores().await.unwrap(), 0);
    assert_eq!(next.list_services().await.unwrap(), [serving]);
}

#[tokio::test]
async fn a_test_restore_that_ends_at_once_is_reported_with_exit_code_and_output() {
    let fixture = set_up().await;
    let notes = name("notes");
    let text = "echo first; echo 'no such folder' >&2; exit 3";
    fixture.engine.start_test_restore(&crate::engine::planned(&script("notes", text))).await.unwrap();

    let begun = std::time::Instant::now();
    let ended = loop {
        let found = fixture.engine.find_test_restore(&notes).await.unwrap().unwrap();
        if !found.running {
            break found;
        }
        assert!(begun.elapsed() < TIMEOUT, "it never ends");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };

    assert_eq!(ended.exit_code, Some(3));
    let mut log_lines = fixture.engine.test_restore_logs(&notes, 5).await.unwrap();
    log_lines.sort();
    assert_eq!(log_lines, ["first", "no such folder"]);
    assert_eq!(fixture.engine.list_services().await.unwrap(), []);
}

#[tokio::test]
async fn a_stop_waits_for_the_grace_period_and_no_longer() {
    let fixture = set_up().await;
    let data = fixture.folder("data");
    let slow =
        "trap 'sleep 3; echo saved > /data/saved; exit 0' TERM; echo > /data/up; while :; do sleep 0.1; done";
    let plan = ContainerSpec { mounts: vec![bind(&data, "/data")], ..script("slow", slow) };
    fixture.engine.prepare_service(&plan).await;
    let service = name("slow");

    for (budget, code, saved) in [(30, 0, true), (1, 137, false)] {
        fixture.engine.start_service(&service, budget).await.unwrap();
        while !data.join("up").exists() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        fixture.engine.stop(&service, Duration::from_secs(budget)).await.unwrap();
        let ended = fixture.engine.find_service(&service).await.unwrap().unwrap();
        assert_eq!((ended.exit_code, data.join("saved").exists()), (Some(code), saved), "budget {budget} s");
        for file in ["up", "saved"] {
            std::fs::remove_file(data.join(file)).ok();
        }
    }
}

#[tokio::test]
async fn a_program_stops_promptly_with_and_without_an_init() {
    let fixture = set_up().await;
    let data = fixture.folder("data");
    let service = name("own");
    // Like images whose own init must be the first process; after `exec` no process handles SIGTERM.
    let text = "echo $$ > /data/number; exec sleep 600";
    for (epoch, init) in [(1, false), (2, true)] {
        let plan = ContainerSpec { init, mounts: vec![bind(&data, "/data")], ..script("own", text) };
        assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
        let found = fixture.engine.start_service(&service, epoch).await.unwrap();

        let sleeps = || {
            let group = cgroup_of(found.pid.unwrap()).unwrap().processes().unwrap();
            group.iter().any(|pid| {
                let comm = std::fs::read_to_string(format!("/proc/{}/comm", pid.as_raw_nonzero()));
                comm.is_ok_and(|comm| comm.trim() == "sleep")
            })
        };
        while !sleeps() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        let number = std::fs::read_to_string(data.join("number")).unwrap();
        assert_eq!(number.trim() == "1", !init, "{number}");

        let begun = std::time::Instant::now();
        fixture.engine.stop(&service, TIMEOUT).await.unwrap();
        assert!(begun.elapsed() < TIMEOUT / 2, "its whole budget was waited for");
        assert!(!fixture.engine.find_service(&service).await.unwrap().unwrap().running);
    }
}

#[tokio::test]
async fn a_control_group_is_killed_and_measured_without_docker() {
    let fixture = set_up().await;
    let busy = name("busy");
    let many = "for i in 1 2 3 4; do (trap '' TERM; while :; do :; done) & done; wait";
    fixture.engine.prepare_service(&ContainerSpec { cpus_max: Some(0.5), ..script("busy", many) }).await;
    let found = fixture.engine.start_service(&busy, 1).await.unwrap();

    let group = cgroup_of(found.pid.unwrap()).unwrap();
    while group.cpu_ns().unwrap() < 50_000_000 || group.processes().unwrap().len() < 5 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    thermidor_fence::kill(group.folder(), TIMEOUT).unwrap();
    assert_eq!(group.processes().unwrap(), []);
    let ended = fixture.until(&busy, "seen as ended", |found| !found.running).await;
    assert_eq!((ended.exit_code, ended.pid), (Some(137), None));
}

#[tokio::test]
async fn a_container_is_killed_by_its_id_without_knowing_its_control_group() {
    let fixture = set_up().await;
    let busy = name("busy");
    fixture.engine.prepare_service(&script("busy", "trap '' TERM; while :; do sleep 0.1; done")).await;
    let standby = fixture.engine.find(&busy).await.unwrap().unwrap();
    let fence_target = FenceTarget::Container(standby.id);
    assert!(fence_target.is_empty().unwrap(), "created, not started");

    let found = fixture.engine.start_service(&busy, 1).await.unwrap();
    assert!(!fence_target.is_empty().unwrap());
    let group = cgroup_of(found.pid.unwrap()).unwrap();
    assert!(fence_target.is_same(&FenceTarget::Cgroup(group.folder().to_owned())), "{group:?}");

    fence_target.kill(TIMEOUT).unwrap();
    assert_eq!(group.processes().unwrap(), []);
    let ended = fixture.until(&busy, "seen as ended", |found| !found.running).await;
    assert_eq!(ended.exit_code, Some(137), "its engine hears of it");
    assert!(fence_target.is_empty().unwrap());
}

#[tokio::test]
async fn limits_of_memory_and_processes_are_in_force_and_nothing_is_restarted_by_the_engine() {
    let fixture = set_up().await;
    let many = "my $n = 0; for (1..100) { my $p = fork; last unless defined $p; if (!$p) { sleep 5; exit } $n++ } \
                print $n < 100 ? 'refused' : 'forked', qq(\\n); kill 9, -1";
    let perl = |text: &str| Some(["perl", "-e", text].map(String::from).to_vec());
    let forks = ContainerSpec { command: perl(many), pids_max: 30, ..script("forks", "") };
    assert_eq!(fixture.engine.prepare_service(&forks).await, Readiness::Ready);
    fixture.engine.start_service(&name("forks"), 1).await.unwrap();
    fixture.until(&name("forks"), "ended", |found| !found.running).await;
    let lines = fixture.engine.logs(&name("forks"), false, None).await.unwrap();
    let lines: Vec<_> = lines.map(|l| l.unwrap().text).collect().await;
    assert_eq!(lines, ["refused"]);

    let eats = "my $x = 'x' x (256 << 20); sleep 1; print length $x";
    let eats = ContainerSpec { command: perl(eats), memory_max_bytes: Some(64 << 20), ..script("eats", "") };
    assert_eq!(fixture.engine.prepare_service(&eats).await, Readiness::Ready);
    fixture.engine.start_service(&name("eats"), 1).await.unwrap();
    let ended = fixture.until(&name("eats"), "ended", |found| !found.running).await;
    assert!(ended.exit_code == Some(137) && (ended.oom || !REPORTS_OOM), "{ended:?}");

    tokio::time::sleep(Duration::from_secs(2)).await;
    for found in fixture.engine.list_services().await.unwrap() {
        assert!(!found.running, "restarted: {found:?}");
    }
}

#[tokio::test]
async fn a_container_without_its_volume_is_not_started() {
    let fixture = set_up().await;
    let data = fixture.folder("data");
    let mount = BindMount { mountpoint: Some(data.clone()), ..bind(&data, "/data") };
    fixture.engine.prepare_service(&ContainerSpec { mounts: vec![mount], ..script("notes", FOREVER) }).await;

    let error = fixture.engine.start_service(&name("notes"), 1).await.unwrap_err();
    assert!(matches!(error, EngineError::NotMounted { .. }), "{error}");
    assert!(!fixture.engine.find_service(&name("notes")).await.unwrap().unwrap().running);
}

#[tokio::test]
async fn a_container_that_dies_at_once_is_reported_with_exit_code_output_and_event() {
    let fixture = set_up().await;
    let mut events = Box::pin(fixture.engine.events(0).await.unwrap());
    let script = script("frail", "echo to out; echo to err >&2; sleep 0.2; exit 3");
    fixture.engine.prepare_service(&script).await;
    let frail = name("frail");

    fixture.engine.start_service(&frail, 1).await.unwrap();
    let next = async {
        loop {
            let event = events.next().await.unwrap().unwrap();
            if event.action == "die" {
                return event;
            }
        }
    };
    let died = tokio::time::timeout(TIMEOUT, next).await.unwrap();
    assert_eq!((died.service, died.exit_code), (frail.clone(), Some(3)));

    let ended = fixture.until(&frail, "ended", |found| !found.running).await;
    assert_eq!(ended.exit_code, Some(3));
    let lines = fixture.engine.logs(&frail, false, Some(10)).await.unwrap();
    let mut lines: Vec<_> = lines.map(|l| l.unwrap()).map(|l| (l.stderr, l.text)).collect().await;
    lines.sort();
    assert_eq!(lines, [(false, "to out".to_owned()), (true, "to err".to_owned())]);
}

/// Returns an image that is built with this shell line, and declares a volume at `/kept`.
fn built(line: &str) -> ImageSource {
    let text = format!("FROM {}\nRUN {line}\nVOLUME /kept\n", engine::BASE);

    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(text.len() as u64);
    header.set_mode(0o644);
    tar.append_data(&mut header, "Dockerfile", text.as_bytes()).unwrap();
    let context = Bytes::from(tar.into_inner().unwrap());

    let hash = blake3::hash(format!("{}{text}", std::process::id()).as_bytes()).to_hex().to_string();
    ImageSource::Build {
        name: "test".into(),
        hash,
        dockerfile: "Dockerfile".into(),
        args: BTreeMap::new(),
        version: None,
        variant: Default::default(),
        context,
    }
}

#[tokio::test]
async fn an_image_is_built_from_its_context_and_a_failed_build_shows_its_last_output() {
    let mut fixture = set_up().await;
    let broken = ContainerSpec { image: built("echo so far; exit 9"), ..script("notes", "true") };
    let failed = fixture.engine.prepare_service(&broken).await;
    let Readiness::Failed(reason) = failed else { panic!("{failed:?}") };
    let code = ["returned a non-zero code: 9", "exit status 9"];
    assert!(code.iter().any(|code| reason.text.contains(code)), "{reason}");
    assert!(reason.output.as_ref().is_some_and(|output| output.contains("so far")), "{reason:?}");

    // An empty volume is filled from the image, owners included, and only once.
    let image = built("mkdir -p /data/sub && echo from-image > /data/sub/file && chown -R 1234:1235 /data");
    fixture.images.push(image.reference());
    let data = fixture.folder("data");
    let mount = BindMount { seed: true, ..bind(&data, "/data") };
    let text = "id -u; echo mine >> /data/sub/file && cat /data/sub/file; sleep 0.1";
    let plan =
        ContainerSpec { image, mounts: vec![mount], user: Some("1234".into()), ..script("notes", text) };
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);

    let until_filled = || !data.join("sub/file").exists();
    let late = fixture
        .engine
        .start_leased_part(&crate::engine::planned(&script("notes", "")), "", 1, until_filled)
        .await
        .unwrap_err();
    assert!(matches!(late, EngineError::LeaseEnded { .. }), "{late}");

    for epoch in 2..=3 {
        let started = fixture.engine.start_service(&name("notes"), epoch).await.unwrap();
        let unkept: Vec<&str> = started.unkept.iter().map(|own| own.path.as_str()).collect();
        assert_eq!(unkept, ["/kept"], "the image declares it, and nothing is mounted there");
        let ended = fixture.until(&name("notes"), "ended", |found| !found.running).await;
        assert_eq!(ended.exit_code, Some(0), "{ended:?}");
    }

    let text = std::fs::read_to_string(data.join("sub/file")).unwrap();
    assert_eq!(text, "from-image\nmine\nmine\n");
}

#[tokio::test]
async fn an_unavailable_image_is_reported() {
    let fixture = set_up().await;
    let image = ImageSource::pull("localhost:1/never/there:1");
    let failed = fixture.engine.prepare_service(&ContainerSpec { image, ..script("notes", "true") }).await;
    assert!(
        matches!(&failed, Readiness::Failed(reason) if reason.text.contains("localhost:1")),
        "{failed:?}"
    );
    assert_eq!(fixture.engine.list_services().await.unwrap(), []);
}

#[tokio::test]
async fn a_container_has_few_privileges_and_cannot_gain_more() {
    let fixture = set_up().await;
    let text = "grep -E '^(CapBnd|NoNewPrivs)' /proc/self/status; touch /x || echo read-only; hostname";
    fixture.engine.prepare_service(&ContainerSpec { read_only_root: true, ..script("notes", text) }).await;

    fixture.engine.start_service(&name("notes"), 1).await.unwrap();
    fixture.until(&name("notes"), "ended", |found| !found.running).await;

    let lines = fixture.engine.logs(&name("notes"), false, None).await.unwrap();
    let lines: Vec<_> = lines.map(|l| l.unwrap().text).collect().await;
    let all = lines.join("\n");
    assert!(all.contains("NoNewPrivs:\t1") && all.contains("read-only") && all.contains("\nnotes"), "{all}");

    let bounding = lines.iter().find_map(|l| l.strip_prefix("CapBnd:\t")).unwrap();
    let bounding = u64::from_str_radix(bounding, 16).unwrap();
    const NET_RAW: u64 = 1 << 13;
    const SYS_ADMIN: u64 = 1 << 21;
    assert_eq!(bounding & (NET_RAW | SYS_ADMIN), 0);
}

/// Forwards a socket of the test to the real one until the returned task is aborted.
fn bridge(from: &Path, to: &Path) -> tokio::task::JoinHandle<()> {
    let listener = UnixListener::bind(from).unwrap();
    let to = to.to_owned();
    tokio::spawn(async move {
        let mut connections = tokio::task::JoinSet::new();
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = UnixStream::connect(&to).await.unwrap();
            connections.spawn(async move {
                tokio::io::copy_bidirectional(&mut near, &mut far).await.ok();
            });
        }
    })
}

#[tokio::test]
async fn after_a_restart_docker_is_used_again_and_its_containers_are_found() {
    let fixture = set_up().await;
    let socket = fixture.dir.path().join("bridge");
    let up = bridge(&socket, &fixture.config.socket);
    let engine = Engine::new(EngineConfig { socket: socket.clone(), ..fixture.config.clone() }).unwrap();
    engine.prepare_service(&script("notes", FOREVER)).await;
    let started = engine.start_service(&name("notes"), 1).await.unwrap();

    up.abort();
    assert!(up.await.unwrap_err().is_cancelled());
    std::fs::remove_file(&socket).unwrap();
    let error = engine.list_services().await.unwrap_err();
    assert!(error.is_temporary() && matches!(error, EngineError::Gone { .. }), "{error}");

    let up = bridge(&socket, &fixture.config.socket);
    assert_eq!(engine.list_services().await.unwrap(), [started]);
    up.abort();
}

/// A shared mount that is removed at the end with everything below it.
struct Shared(std::path::PathBuf);

impl Shared {
    fn new(folder: std::path::PathBuf) -> Self {
        use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
        mount_bind(&folder, &folder).unwrap();
        mount_change(&folder, MountPropagationFlags::SHARED).unwrap();
        Self(folder)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let unmounted = rustix::mount::unmount(&self.0, rustix::mount::UnmountFlags::DETACH);
        if !std::thread::panicking() {
            unmounted.unwrap();
        }
    }
}

/// An unmount propagates to mounts *below* a shared mount. A container's volume is a separate mount of the same file
/// system below the container's root, which propagation does not reach. So the container always ends first, and writes
/// that must no longer happen are made to fail instead.
#[tokio::test]
async fn a_running_container_keeps_a_volume_that_is_unmounted() {
    let fixture = set_up().await;
    let shared = Shared::new(fixture.folder("shared"));
    let volume = fixture.folder("shared/volume");
    let mount = BindMount { mountpoint: Some(volume.clone()), ..bind(&volume, "/data") };
    let text = "[ -e /data/file ] || exit 9; while [ -e /data/file ]; do sleep 0.1; done; exit 8";
    let text = format!("trap 'exit 0' TERM; {text}");
    fixture.engine.prepare_service(&ContainerSpec { mounts: vec![mount], ..script("notes", &text) }).await;

    // The container is created before its volume is mounted, as on a radiator to which the service fails over.
    let none = None::<&std::ffi::CStr>;
    rustix::mount::mount("none", &volume, "tmpfs", rustix::mount::MountFlags::empty(), none).unwrap();
    std::fs::write(volume.join("file"), "").unwrap();
    fixture.engine.start_service(&name("notes"), 1).await.unwrap();

    rustix::mount::unmount(&volume, rustix::mount::UnmountFlags::empty()).unwrap();
    assert!(!volume.join("file").exists(), "gone on the radiator");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let found = fixture.engine.find_service(&name("notes")).await.unwrap().unwrap();
    assert!(found.running, "and still there in the container: {found:?}");

    fixture.engine.stop(&name("notes"), TIMEOUT).await.unwrap();
    assert_eq!(fixture.engine.find_service(&name("notes")).await.unwrap().unwrap().exit_code, Some(0));
    let again = fixture.engine.start_service(&name("notes"), 2).await.unwrap_err();
    assert!(matches!(again, EngineError::NotMounted { .. }), "it is not started without: {again}");
    drop(shared);
}

#[tokio::test]
async fn two_folders_of_a_volume_are_two_in_the_container() {
    let fixture = set_up().await;
    let shared = Shared::new(fixture.folder("shared"));
    let volume = fixture.folder("shared/volume");
    let below = |subpath: &str, path: &str| BindMount {
        subpath: Some(subpath.into()),
        mountpoint: Some(volume.clone()),
        ..bind(&volume, path)
    };
    let mounts = vec![below("one", "/a"), below("two/2", "/b")];
    let plan = ContainerSpec { mounts, ..script("notes", "echo a > /a/file; [ ! -e /b/file ]") };

    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);

    // The container is created before its volume is mounted, and the new volume does not have the folders yet.
    let none = None::<&std::ffi::CStr>;
    rustix::mount::mount("none", &volume, "tmpfs", rustix::mount::MountFlags::empty(), none).unwrap();
    fixture.engine.start_service(&name("notes"), 1).await.unwrap();
    let ended = fixture.until(&name("notes"), "ended", |found| !found.running).await;

    let written = (volume.join("one/file").exists(), volume.join("two/2").is_dir());
    rustix::mount::unmount(&volume, rustix::mount::UnmountFlags::DETACH).unwrap();
    assert_eq!((ended.exit_code, written), (Some(0), (true, true)));
    drop(shared);
}
