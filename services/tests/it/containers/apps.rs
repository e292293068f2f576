//! Apps: parts that find each other, count as one container, and keep all their data in one volume.

use super::set_up;
use super::{FOREVER, Shared, built};
use crate::engine::{BASE, TIMEOUT, TestEngine, name};
use futures::StreamExt;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_fence::FenceTarget;
use thermidor_model::spec::{
    AppNetwork, AppSpec, AppSubnet, Arrival, Attachment, Condition, Content, Dependency, DeviceMapping,
    EnvValue, HealthSpec, Hook, LogDriver, MountSource, Origin, PartMount, PartNetwork, PartSpec,
};
use thermidor_model::telemetry::Readiness;
use thermidor_model::testing::{box_volume, service_on};
use thermidor_services::docker::attached::{CommandOutput, UserCommand};
use thermidor_services::docker::{AppPlan, ContainerStatus, Engine, EngineError, ImageSource, cgroup_of};
use thermidor_services::recipe::{self, ResolveInputs, VolumePlace};
use tokio::io::AsyncWriteExt;

fn joined(part: &str, networks: &[&str]) -> PartNetwork {
    let attachment = Attachment { names: [part.to_owned()].into(), ..Attachment::default() };
    PartNetwork::Joined(networks.iter().map(|key| (key.to_string(), attachment.clone())).collect())
}

fn mount(at: &str, path: &str) -> PartMount {
    PartMount {
        source: MountSource::Volume { at: at.into(), seed: false },
        path: path.into(),
        read_only: false,
    }
}

fn shell(text: &str) -> Vec<String> {
    ["bash", "-c", text].map(String::from).to_vec()
}

/// Returns an app whose parts run these scripts on one network, with the volume's `folder` at `/data`.
fn app(scripts: &[(&str, &str)]) -> AppSpec {
    let mut app = AppSpec::default();
    app.networks.insert("default".into(), AppNetwork::default());

    for (name, text) in scripts {
        let part = PartSpec {
            image: Some(BASE.into()),
            command: Some(shell(text)),
            network: joined(name, &["default"]),
            mounts: vec![mount("folder", "/data")],
            stop_grace_s: 30,
            ..PartSpec::default()
        };
        app.parts.insert(name.to_string(), part);
    }

    app
}

fn part<'a>(app: &'a mut AppSpec, name: &str) -> &'a mut PartSpec {
    app.parts.get_mut(name).unwrap()
}

fn plan_on(folder: PathBuf, mountpoint: Option<PathBuf>, app: &AppSpec) -> AppPlan {
    let volumes = BTreeMap::from([(box_volume(), VolumePlace { folder, mountpoint })]);
    let nowhere = Path::new("/nowhere");
    let inputs = ResolveInputs {
        volumes: &volumes,
        config: nowhere,
        run: nowhere,
        program: nowhere,
        secret: &|_| None,
        context: &|_| None,
    };
    recipe::app::resolve(&name("diary"), &service_on(box_volume()), app, &inputs, &|_, _| None).unwrap()
}

fn folder_of(plan: &AppPlan) -> PathBuf {
    plan.volume.clone().unwrap().folder
}

async fn prepared(fixture: &TestEngine, app: &AppSpec) -> (AppPlan, ContainerStatus) {
    let plan = plan_on(fixture.folder("volume"), None, app);
    assert_eq!(fixture.engine.prepare(&plan).await, Readiness::Ready);
    let found = fixture.engine.find(&plan.service).await.unwrap().unwrap();
    assert!(fixture.engine.is_current(&found, &plan).await && found.plan_hash == plan.hash(), "{found:?}");
    (plan, found)
}

async fn start_all(engine: &Engine, plan: &AppPlan, epoch: u64) -> ContainerStatus {
    try_join_all(plan.parts.keys().map(|part| engine.start_part(plan, part, epoch))).await.unwrap();
    engine.find(&plan.service).await.unwrap().unwrap()
}

/// Waits until a part has written a line to a file in `/data`.
async fn wait_for_file(plan: &AppPlan, file: &str) -> String {
    let began = Instant::now();
    loop {
        match fs::read_to_string(folder_of(plan).join("folder").join(file)) {
            Ok(text) if text.ends_with('\n') => return text.trim().to_owned(),
            _ => assert!(began.elapsed() < TIMEOUT, "{file} is never written"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns a script that writes the address of `db` to `/data/db`.
fn resolve_db_script() -> String {
    format!("until getent ahostsv4 db; do sleep 0.1; done | head -1 | cut -d' ' -f1 > /data/db; {FOREVER}")
}

#[tokio::test]
async fn parts_with_network_holders_keep_their_networks_and_names() {
    let fixture = set_up().await;
    fixture.engine.allow_network_holders([name("diary")]);
    let mut app = app(&[("db", FOREVER), ("web", resolve_db_script().as_str())]);
    app.networks.insert("rear".into(), AppNetwork::default());
    let container_name = format!("{}-db-1", fixture.config.home);
    part(&mut app, "db").network = joined("db", &["rear"]);
    part(&mut app, "db").options.container_name = Some(container_name.clone());
    let web = part(&mut app, "web");
    web.network = joined("web", &["default", "rear"]);
    web.depends_on.insert(
        "db".into(),
        Dependency { condition: Condition::Started, is_optional: false, restarts: false },
    );
    web.options.extra_hosts.push("nas:192.0.2.7".into());
    // Podman gets no holders, and has no name server here.
    let by_name =
        format!("[ -e /run/.containerenv ] || until getent hosts {container_name}; do sleep 0.1; done");
    web.command = Some(shell(&format!(
        "{by_name}; echo $HOSTNAME $(getent hosts nas) > /data/names; {}",
        resolve_db_script()
    )));

    let (plan, _) = prepared(&fixture, &app).await;
    fixture.engine.maintain_network_holders(|_| true, || false).await.unwrap();
    let started = start_all(&fixture.engine, &plan, 1).await;

    assert_eq!(wait_for_file(&plan, "names").await, "web 192.0.2.7 nas");
    assert_eq!(wait_for_file(&plan, "db").await, started.parts["db"].addresses[0].to_string());
    assert!(started.parts["web"].addresses.len() == 2 && fixture.engine.is_current(&started, &plan).await);
}

#[tokio::test]
async fn an_app_is_one_container_to_the_daemon_and_the_guard() {
    let fixture = set_up().await;
    let (plan, standby) =
        prepared(&fixture, &app(&[("db", FOREVER), ("web", resolve_db_script().as_str())])).await;
    let diary = &plan.service;
    let fence_target = FenceTarget::Container(standby.id.clone());
    assert!(!standby.running && standby.epoch == 0 && fence_target.is_empty().unwrap());

    let started = start_all(&fixture.engine, &plan, 7).await;
    assert_eq!(wait_for_file(&plan, "db").await, started.parts["db"].addresses[0].to_string());
    let restarted = Engine::connect(fixture.config.clone()).await.unwrap();
    assert_eq!(restarted.list().await.unwrap(), std::slice::from_ref(&started));

    let group = cgroup_of(started.pid.unwrap()).unwrap();
    for part in started.parts.values() {
        assert_eq!((part.epoch, &cgroup_of(part.pid.unwrap()).unwrap()), (7, &group));
    }
    assert!(
        fence_target.is_same(&FenceTarget::Cgroup(group.folder().to_owned())) && group.cpu_ns().unwrap() > 0
    );

    let stale = restarted.start_part(&plan, "db", 8).await.unwrap_err();
    assert!(matches!(stale, EngineError::OtherEpoch { running: 7, wanted: 8, .. }), "{stale}");

    // The guard kills all parts at once. A part starts again even if the control group was left frozen.
    fence_target.kill(TIMEOUT).unwrap();
    assert_eq!(fixture.until(diary, "seen as ended", |found| !found.running).await.exit_code, Some(137));
    let freezer = [("freezer.state", "FROZEN"), ("cgroup.freeze", "1")];
    // Podman's monitors may still be tidying up in there.
    if !fixture.config.socket.ends_with("podman.sock") {
        assert!(freezer.iter().any(|(file, value)| fs::write(group.folder().join(file), value).is_ok()));
    }

    let again = restarted.start_part(&plan, "db", 8).await.unwrap();
    assert_eq!((again.epoch, again.parts["db"].epoch, again.parts["web"].epoch), (8, 8, 7));
    restarted.kill(diary).await.unwrap();
    fixture.until(diary, "killed", |found| !found.running).await;

    restarted.remove(diary).await.unwrap();
    assert!(restarted.list().await.unwrap().is_empty() && !group.folder().exists());
}

#[tokio::test]
async fn a_command_has_the_mounts_and_networks_of_its_part() {
    let fixture = set_up().await;
    let (plan, _) = prepared(&fixture, &app(&[("db", FOREVER), ("web", FOREVER)])).await;
    let argv = shell("in=$(cat); echo $in > /data/in; sleep 0.2; getent hosts db >&2 && echo $in; exit 3");
    let engine = &fixture.engine;
    let command = UserCommand { argv, ..UserCommand::default() };

    let one_off = engine.start_one_off(&plan, "web", &command, 4, || true).await.unwrap();
    let found = engine.find(&plan.service).await.unwrap().unwrap();
    assert!(found.running && found.epoch == 4 && engine.is_current(&found, &plan).await);
    assert!(!FenceTarget::Container(found.id).is_empty().unwrap());

    start_all(engine, &plan, 4).await;
    let exec =
        engine.start_exec(&engine.part_container(&plan.service, "web"), &command).await.unwrap().unwrap();

    for mut attached in [one_off, exec] {
        attached.input.write_all(b"typed\n").await.unwrap();
        attached.input.shutdown().await.unwrap();
        let mut printed = Vec::new();
        while let Some(chunk) = attached.output.next().await {
            if let CommandOutput::Stdout(data) = chunk.unwrap() {
                printed.extend(data);
            }
        }
        assert_eq!((printed, engine.exit_code(&attached.id).await.unwrap()), (b"typed\n".to_vec(), 3));
        engine.end_command(&attached.id).await.unwrap();
    }
    assert_eq!(wait_for_file(&plan, "in").await, "typed");

    let unleased = engine.start_one_off(&plan, "web", &command, 4, || false).await;
    assert!(
        matches!(unleased, Err(EngineError::LeaseEnded { .. }))
            && engine.one_offs().await.unwrap().is_empty()
    );
}

#[tokio::test]
async fn only_changed_parts_and_those_on_their_network_are_created_again() {
    let fixture = set_up().await;
    let mut app = app(&[("db", FOREVER), ("old", FOREVER), ("torrent", FOREVER), ("vpn", FOREVER)]);
    part(&mut app, "old").network = PartNetwork::Off;
    part(&mut app, "torrent").network = PartNetwork::OfPart("vpn".into());
    let (first, before) = prepared(&fixture, &app).await;
    fixture.engine.start_part(&first, "db", 1).await.unwrap();

    app.parts.remove("old");
    part(&mut app, "vpn").environment.insert("A".into(), EnvValue::Plain("b".into()));
    let readiness = fixture.engine.prepare(&plan_on(folder_of(&first).clone(), None, &app)).await;
    assert!(
        matches!(&readiness, Readiness::Preparing(reason) if reason.contains("older settings")),
        "{readiness:?}"
    );
    fixture.engine.stop(&first.service, Duration::ZERO).await.unwrap();

    let (plan, after) = prepared(&fixture, &app).await;
    let kept: Vec<_> =
        after.parts.iter().map(|(name, part)| (name.as_str(), part.id == before.parts[name].id)).collect();
    assert_eq!(kept, [("db", true), ("torrent", false), ("vpn", false)]);

    fixture.engine.start_part(&plan, "vpn", 2).await.unwrap();
    let parts = fixture.engine.start_part(&plan, "torrent", 2).await.unwrap().parts;
    assert!(!parts["vpn"].addresses.is_empty() && parts["torrent"].addresses == parts["vpn"].addresses);
    fixture.engine.kill(&plan.service).await.unwrap();
}

#[tokio::test]
async fn hooks_and_health_tests_run_and_parts_stop_in_their_order() {
    let fixture = set_up().await;
    let script = |name: &str, signal: &str, delay: &str| {
        let end = format!("sleep {delay}; echo {name} >> /data/log; exit");
        format!("trap '{end}' {signal}; echo > /data/{name}; while :; do sleep 0.1; done")
    };

    let mut app =
        app(&[("db", script("db", "TERM", "0").as_str()), ("web", script("web", "USR1", "0.5").as_str())]);
    let test = ["CMD", "cat", "/data/well"].map(String::from).to_vec();
    part(&mut app, "db").healthcheck =
        Some(HealthSpec { test, interval_ms: 3_600_000, timeout_ms: 30_000, start_period_ms: 0, retries: 3 });
    let hook = |text: &str| vec![Hook { command: shell(text), ..Hook::default() }];
    let web = part(&mut app, "web");
    let dependency = Dependency { condition: Condition::Healthy, is_optional: false, restarts: false };
    web.depends_on.insert("db".into(), dependency);
    web.options.stop_signal = Some("SIGUSR1".into());
    web.post_start = hook("echo after >> /data/log; echo oops; exit 3");
    web.pre_stop = hook("echo before >> /data/log");

    let (plan, _) = prepared(&fixture, &app).await;
    let engine = &fixture.engine;
    let diary = &plan.service;

    engine.start_part(&plan, "db", 1).await.unwrap();
    assert_eq!(engine.is_part_healthy(diary, "db").await.unwrap(), Some(false));
    fs::write(folder_of(&plan).join("folder/well"), "").unwrap();
    assert_eq!(engine.is_part_healthy(diary, "db").await.unwrap(), Some(true));
    assert!(engine.has_filled_a_folder(diary, "db").await && !engine.has_filled_a_folder(diary, "web").await);

    let failed = engine.start_part(&plan, "web", 1).await.unwrap_err();
    assert_eq!(failed.to_string(), "`post_start` of diary/web failed: exit code 3; last output: oops");
    assert_eq!(engine.is_part_healthy(diary, "web").await.unwrap(), None);

    wait_for_file(&plan, "db").await;
    wait_for_file(&plan, "web").await;
    engine.stop_with_hooks(diary, Some(&app), Duration::MAX).await.unwrap();
    assert_eq!(wait_for_file(&plan, "log").await, "after\nbefore\nweb\ndb");
}

#[tokio::test]
async fn files_nested_folders_and_the_images_own_volumes_are_in_the_apps_volume() {
    let mut fixture = set_up().await;
    let image = built("mkdir /kept && echo from-image > /kept/file && chown -R 1234 /kept");
    fixture.engine.ensure_image(&image).await.unwrap();
    fixture.images.push(image.reference());

    let mut app = app(&[("db", "cat /app.conf >> /kept/file && echo nested > /data/sub/file")]);
    let settings =
        Content { origin: Origin::Path("app.conf".into()), read_only: true, arrival: Arrival::File };
    app.contents.insert("configs/app".into(), settings);
    part(&mut app, "db")
        .mounts
        .extend([mount("configs/app", "/app.conf"), mount("volumes/sub", "/data/sub")]);

    let _shared = Shared::new(fixture.folder("shared"));
    let volume = fixture.folder("shared/volume");
    let mut plan = plan_on(volume.clone(), Some(volume.clone()), &app);
    plan.parts.get_mut("db").unwrap().container.image = image;

    let mut when_locked = None;
    let lock = async { when_locked = Some(fixture.engine.find(&plan.service).await.unwrap()) };
    assert_eq!(fixture.engine.prepare_locked(&plan, lock).await, Readiness::Ready);
    assert_eq!(when_locked, Some(None), "its volumes are locked before a container is created");
    let unmounted = fixture.engine.start_part(&plan, "db", 1).await.unwrap_err();
    assert!(matches!(unmounted, EngineError::NotMounted { .. }), "{unmounted}");

    // Once the volume is mounted, the first start fills it from the image.
    let none = None::<&std::ffi::CStr>;
    rustix::mount::mount("none", &volume, "tmpfs", rustix::mount::MountFlags::empty(), none).unwrap();
    fs::create_dir(volume.join("configs")).unwrap();
    fs::write(volume.join("configs/app"), "setting\n").unwrap();

    let kept = volume.join("unnamed/db/kept");
    let until_filled = || !kept.join("file").exists();
    let late = fixture.engine.start_leased_part(&plan, "db", 1, until_filled).await.unwrap_err();
    assert!(matches!(late, EngineError::LeaseEnded { .. }), "{late}");

    for epoch in 2..=3 {
        fixture.engine.start_part(&plan, "db", epoch).await.unwrap();
        let ended = fixture.until(&plan.service, "ended", |found| !found.running).await;
        assert!(ended.exit_code == Some(0) && ended.unkept.is_empty(), "{ended:?}");
    }

    assert_eq!(fs::read_to_string(kept.join("file")).unwrap(), "from-image\nsetting\nsetting\n");
    assert_eq!(fs::metadata(kept).unwrap().uid(), 1234);
    assert!(volume.join("volumes/sub/file").exists());
}

#[tokio::test]
async fn an_app_is_ready_only_while_the_radiator_has_what_it_needs() {
    let fixture = set_up().await;
    let mut app = app(&[("hub", FOREVER)]);
    let films = fixture.folder("films");
    let source = MountSource::Host { path: films.display().to_string(), propagation: None };
    part(&mut app, "hub").mounts.push(PartMount { source, path: "/films".into(), read_only: true });
    let (plan, standby) = prepared(&fixture, &app).await;

    fs::remove_dir(&films).unwrap();
    assert!(!fixture.engine.is_current(&standby, &plan).await);
    fs::create_dir(&films).unwrap();

    let running = start_all(&fixture.engine, &plan, 1).await;
    fs::remove_dir(&films).unwrap();
    assert!(fixture.engine.is_current(&running, &plan).await);
    fixture.engine.kill(&plan.service).await.unwrap();

    let hub = part(&mut app, "hub");
    hub.mounts.clear();
    hub.options.runtime = Some("other".into());
    let stick = "/dev/no-such-stick";
    hub.options.devices.push(DeviceMapping {
        host: stick.into(),
        path: stick.into(),
        permissions: "rw".into(),
    });

    let mut plan = plan_on(folder_of(&plan), None, &app);
    plan.parts.get_mut("hub").unwrap().container.image = ImageSource::pull("localhost:1/never/pulled:1");
    let lacks = Readiness::Failed(thermidor_model::failure::Failure::lack(&[
        stick.to_string(),
        "runtime other".into(),
    ]));
    assert_eq!(fixture.engine.prepare(&plan).await, lacks);
}

#[tokio::test]
async fn parts_join_several_networks_and_a_restore_test_runs_beside_them() {
    let fixture = set_up().await;
    let mut app = app(&[("db", FOREVER), ("web", resolve_db_script().as_str())]);
    let subnets = vec![AppSubnet { subnet: "10.229.7.0/24".into(), ..AppSubnet::default() }];
    app.networks.insert("back".into(), AppNetwork { internal: true, subnets, ..AppNetwork::default() });
    let fixed = Attachment {
        names: ["db".to_owned()].into(),
        ipv4_address: Some([10, 229, 7, 2].into()),
        ipv6_address: None,
    };
    part(&mut app, "db").network = PartNetwork::Joined([("back".to_owned(), fixed)].into());
    part(&mut app, "web").network = joined("web", &["back", "default"]);

    let (plan, _) = prepared(&fixture, &app).await;
    let serving = start_all(&fixture.engine, &plan, 1).await;
    assert_eq!(wait_for_file(&plan, "db").await, "10.229.7.2");
    let addresses = &serving.parts["web"].addresses;
    assert!(
        addresses.len() == 2 && addresses[1].to_string() == "10.229.7.3",
        "the internal one is last: {addresses:?}"
    );

    let second = AppPlan { service: name("second"), ..plan.clone() };
    let taken = fixture.engine.prepare(&second).await;
    assert!(
        matches!(&taken, Readiness::Failed(reason) if reason.text.contains("10.229.7.0/24")),
        "{taken:?}"
    );

    let trial = fixture.engine.for_test_restores();
    let restored = fixture.folder("restored");
    let tested = plan_on(restored, None, &app).for_test_restore();
    assert_eq!(trial.prepare(&tested).await, Readiness::Ready);
    let beside = start_all(&trial, &tested, 5).await;
    assert_eq!(wait_for_file(&tested, "db").await, beside.parts["db"].addresses[0].to_string());
    assert_eq!(fixture.engine.list().await.unwrap(), std::slice::from_ref(&serving));

    trial.kill(&tested.service).await.unwrap();
    assert_eq!(fixture.engine.remove_test_restores().await.unwrap(), 2);
    assert_eq!(trial.find(&tested.service).await.unwrap(), None);
    assert_eq!(fixture.engine.list().await.unwrap(), [serving]);
    fixture.engine.kill(&plan.service).await.unwrap();
}

#[tokio::test]
async fn a_network_that_was_pruned_is_created_again_with_all_its_parts() {
    let fixture = set_up().await;
    let app = app(&[("db", FOREVER), ("web", FOREVER)]);
    let (plan, _) = prepared(&fixture, &app).await;

    let socket = fixture.config.socket.to_string_lossy();
    let docker = bollard::Docker::connect_with_unix(&socket, 60, bollard::API_DEFAULT_VERSION).unwrap();
    let docker = docker.negotiate_version().await.unwrap();
    // Docker removes the network of containers that don't run; Podman refuses.
    if docker.remove_network(&format!("{}_default", fixture.engine.container(&plan.service))).await.is_ok() {
        fixture.engine.start_part(&plan, "db", 1).await.unwrap_err();
        prepared(&fixture, &app).await;
    }

    let started = start_all(&fixture.engine, &plan, 1).await;
    assert!(started.parts.values().all(|part| !part.addresses.is_empty()), "{started:?}");
    fixture.engine.kill(&plan.service).await.unwrap();
}

#[tokio::test]
async fn parts_see_their_options_from_inside() {
    let fixture = set_up().await;
    let probes = [
        ("sysctls", "cat /proc/sys/net/ipv4/tcp_keepalive_time", "1234"),
        ("ulimits", "echo $(ulimit -Sn) $(ulimit -Hn)", "500 600"),
        ("shm_size", "echo $(($(stat -fc '%b * %S' /dev/shm)))", "8388608"),
        ("tmpfs", "echo $(stat -fc %T /scratch) $(($(stat -fc '%b * %S' /scratch)))", "tmpfs 1048576"),
        ("extra_hosts", "grep -c '^192.0.2.5[[:space:]].*nas.lan' /etc/hosts", "1"),
        // NET_ADMIN is bit 12.
        ("cap_add", "echo $((0x$(grep CapEff /proc/self/status | cut -f2) >> 12 & 1))", "1"),
        ("group_add", "id -G | grep -cw 4321", "1"),
    ];

    let script: Vec<_> = probes.iter().map(|(key, probe, _)| format!("{probe} > /data/{key}")).collect();
    let mut app = app(&[
        ("tuned", script.join("; ").as_str()),
        ("dns", "grep -c '^nameserver 192.0.2.53' /etc/resolv.conf > /data/dns"),
        ("host", "readlink /proc/self/ns/net > /data/host"),
    ]);
    for part in app.parts.values_mut() {
        part.command.as_mut().unwrap()[2].push_str(&format!("; {FOREVER}"));
    }

    let options = &mut part(&mut app, "tuned").options;
    options.sysctls.insert("net.ipv4.tcp_keepalive_time".into(), "1234".into());
    // Raising a hard limit may be refused, and Podman would raise that of processes.
    options.ulimits.insert("nproc".into(), (5000, 5000));
    options.ulimits.insert("nofile".into(), (500, 600));
    options.shm_size_bytes = Some(8 << 20);
    options.tmpfs.insert("/scratch".into(), "size=1m".into());
    options.extra_hosts.push("nas.lan:192.0.2.5".into());
    options.cap_add.push("NET_ADMIN".into());
    options.group_add.push("4321".into());
    // On a network of the app, resolv.conf names the engine's own name server, which asks this one.
    part(&mut app, "dns").network = PartNetwork::Host;
    part(&mut app, "dns").options.dns.push("192.0.2.53".into());
    part(&mut app, "host").network = PartNetwork::Host;

    let (plan, _) = prepared(&fixture, &app).await;
    let started = start_all(&fixture.engine, &plan, 1).await;
    assert!(started.parts.values().all(|part| part.running), "{started:?}");

    let expected = probes.iter().map(|(key, _, value)| (*key, *value));
    for (key, value) in expected.chain([("dns", "1")]) {
        assert_eq!(wait_for_file(&plan, key).await, value, "{key}");
    }

    let of_other = fs::read_link(format!("/proc/{}/ns/net", started.parts["dns"].pid.unwrap())).unwrap();
    assert_eq!(Path::new(&wait_for_file(&plan, "host").await), of_other, "both are on the host's network");
    fixture.engine.kill(&plan.service).await.unwrap();
}

#[tokio::test]
async fn a_part_is_paused_while_a_folder_within_its_own_is_mounted() {
    let fixture = set_up().await;
    let mut app = app(&[("outer", FOREVER), ("inner", "echo mounted > /data/file")]);
    part(&mut app, "inner").mounts = vec![mount("folder/sub", "/data")];
    let (plan, _) = prepared(&fixture, &app).await;
    let outer = fixture.engine.start_part(&plan, "outer", 1).await.unwrap();
    let groups = thermidor_host::cgroup::children(cgroup_of(outer.pid.unwrap()).unwrap().folder()).unwrap();

    let is_paused = || {
        let read = |file: &str| fs::read_to_string(groups[0].join(file));
        matches!(read("freezer.state").or_else(|_| read("cgroup.freeze")).unwrap().trim(), "FROZEN" | "1")
    };

    // The lease is checked right before the engine mounts.
    fixture.engine.start_leased_part(&plan, "inner", 1, is_paused).await.expect("the outer part is paused");
    assert!(!is_paused());
    assert_eq!(wait_for_file(&plan, "sub/file").await, "mounted");
}

#[tokio::test]
async fn a_taken_name_or_a_failing_log_driver_keeps_no_part_from_running() {
    let fixture = set_up().await;
    let engine = &fixture.engine;
    let script = format!("echo hello; {FOREVER}");
    let mut app = app(&[("db", FOREVER), ("web", script.as_str())]);
    let socket = fixture.folder("log").join("s");
    let server = tokio::net::UnixDatagram::bind(&socket).unwrap();
    let wanted = format!("diary-{}", std::process::id());

    // The engine rejects this option for `gelf`.
    for (name, driver) in [("db", "gelf"), ("web", "syslog")] {
        let options = [("syslog-address".to_owned(), format!("unixgram://{}", socket.display()))].into();
        part(&mut app, name).options.logging = Some(LogDriver { driver: driver.into(), options });
        part(&mut app, name).options.container_name = Some(wanted.clone());
    }
    let (plan, _) = prepared(&fixture, &app).await;

    let diary = &plan.service;
    for (name, container) in [("web", wanted), ("db", engine.part_container(diary, "db"))] {
        engine.start_part(&plan, name, 1).await.unwrap();
        assert_eq!(engine.present_name(diary, name).await.unwrap(), container);
    }

    let began = Instant::now();
    loop {
        let lines: Vec<_> = engine.part_logs(diary, "web", 9).await.unwrap().collect().await;
        if lines.iter().flatten().any(|line| line.text.ends_with("hello")) {
            break;
        }
        assert!(began.elapsed() < TIMEOUT, "{lines:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    engine.stop(diary, Duration::ZERO).await.unwrap();

    if fixture.config.socket.ends_with("podman.sock") {
        return;
    }

    let mut line = [0; 512];
    let length = tokio::time::timeout(TIMEOUT, server.recv(&mut line)).await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&line[..length]).contains("hello"));

    // Without the log server the start fails, until the app is prepared again.
    drop(server);
    engine.start_part(&plan, "web", 2).await.unwrap_err();
    prepared(&fixture, &app).await;
    assert!(engine.start_part(&plan, "web", 2).await.unwrap().running);
    engine.kill(diary).await.unwrap();
}

#[tokio::test]
async fn a_job_runs_once_although_its_start_gets_no_answer() {
    assert_eq!(runs_after_an_unanswered_start(0).await, 1);
}

#[tokio::test]
async fn a_part_that_was_killed_after_an_unanswered_start_runs_again() {
    assert_eq!(runs_after_an_unanswered_start(137).await, 2);
}

#[tokio::test]
async fn a_part_that_was_stopped_after_an_unanswered_start_runs_again() {
    let fixture = set_up().await;
    let script = format!("trap 'exit 0' TERM; echo ran >> /data/runs; {FOREVER}");
    let (engine, plan) = after_an_unanswered_start(&fixture, &script, &["start"]).await;

    wait_for_file(&plan, "runs").await;
    engine.stop_part(&plan.service, "job", None).await.unwrap();

    // The proxy swallows the answer to this start too.
    assert!(engine.start_part(&plan, "job", 1).await.unwrap_err().is_temporary());
    assert!(fixture.engine.find(&plan.service).await.unwrap().unwrap().running);
    fixture.engine.kill(&plan.service).await.unwrap();
}

async fn runs_after_an_unanswered_start(exit_code: u8) -> usize {
    let script = format!("echo ran >> /data/runs; exit {exit_code}");
    let fixture = set_up().await;
    let (engine, plan) = after_an_unanswered_start(&fixture, &script, &["start", "wait"]).await;
    assert_eq!(engine.start_part(&plan, "job", 1).await.is_ok(), exit_code == 0);
    wait_for_file(&plan, "runs").await.lines().count()
}

/// The returned client gets no answer to a start of the part `job`, for which Docker's `verbs` are run instead.
async fn after_an_unanswered_start(
    fixture: &TestEngine,
    script: &str,
    verbs: &'static [&'static str],
) -> (Engine, AppPlan) {
    let (plan, found) = prepared(fixture, &app(&[("job", script)])).await;

    let host = format!("--host=unix://{}", fixture.config.socket.display());
    let id = found.parts["job"].id.clone();
    let start_in_silence = move |request: &str| {
        if !request.contains(&format!("{id}/start")) {
            return None;
        }
        for &verb in verbs {
            let args = [host.as_str(), verb, id.as_str()];
            assert!(std::process::Command::new("docker").args(args).status().unwrap().success());
        }
        Some(String::new())
    };

    let engine = fixture.behind_proxy(start_in_silence).await;
    assert!(engine.start_part(&plan, "job", 1).await.unwrap_err().is_temporary());
    (engine, plan)
}

#[tokio::test]
async fn an_image_has_a_size_only_if_it_is_here() {
    let fixture = set_up().await;
    assert!(fixture.engine.image_bytes(BASE).await.unwrap() > 1 << 20);
    assert_eq!(fixture.engine.image_bytes("absent:1").await.unwrap(), 0);
}
