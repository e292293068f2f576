//! Containers on a real Docker, and the errors when Docker itself fails.

#[expect(clippy::duplicate_mod, reason = "the same tests run on both engines")]
#[path = "containers/mod.rs"]
mod containers;

use crate::engine::AsService as _;
use crate::engine::{BASE, TIMEOUT, TestEngine, name, script};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{ContainerSpec, Engine, EngineConfig, EngineError, Limits};
use thermidor_services::recipe::image_context::{Asset, image};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;

/// Whether the engine always reports that a container was killed because memory ran out.
const REPORTS_OOM: bool = true;

async fn set_up() -> TestEngine {
    TestEngine::set_up().await
}

#[tokio::test]
async fn the_engine_names_the_folder_of_its_images() {
    let folders = set_up().await.engine.image_folders().await.unwrap();
    assert!(matches!(&folders[..], [only] if only.join("overlay2").is_dir()), "{folders:?}");
}

#[tokio::test]
async fn a_container_of_which_containerd_has_a_leftover_is_replaced() {
    let fixture = set_up().await;
    let plan = script("leftover", "sleep 600");
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);

    let id = fixture.engine.find_service(&plan.service).await.unwrap().unwrap().id;
    std::fs::create_dir_all(format!("/run/docker/containerd/daemon/io.containerd.runtime.v2.task/moby/{id}"))
        .unwrap();

    let refusal = fixture.engine.start_service(&plan.service, 1).await.unwrap_err();
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
    assert_ne!(fixture.engine.start_service(&plan.service, 1).await.unwrap().id, id, "{refusal}");
}

/// The guard freezes a container whose lease is paused, whatever the engine is doing with it.
#[tokio::test]
async fn a_container_that_is_frozen_in_the_middle_of_its_start_is_ended_and_replaced() {
    let fixture = set_up().await;
    let plan = script("frozen-start", "sleep 600");
    for _attempt in 0..20 {
        assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
        let id = fixture.engine.find_service(&plan.service).await.unwrap().unwrap().id;
        let freezer = std::thread::spawn({
            let id = id.clone();
            move || freeze_once_created(&id)
        });
        let started = fixture.engine.start_service(&plan.service, 1).await;
        freezer.join().unwrap();

        // The freezer may have come too early or too late.
        let Err(refusal) = started else {
            fixture.engine.remove(&plan.service).await.unwrap();
            continue;
        };
        assert!(thermidor_fence::FenceTarget::Container(id.clone()).is_empty().unwrap(), "{refusal}");
        assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
        assert_ne!(fixture.engine.start_service(&plan.service, 1).await.unwrap().id, id, "{refusal}");
        return;
    }
    panic!("no start was hit between its creation and its first instruction");
}

/// Freezes a container for two seconds, as soon as containerd has learned of its first process.
fn freeze_once_created(id: &str) {
    let pid_file = format!("/run/docker/containerd/daemon/io.containerd.runtime.v2.task/moby/{id}/init.pid");
    let began = std::time::Instant::now();
    let pid = loop {
        if let Some(pid) = std::fs::read_to_string(&pid_file).ok().and_then(|text| text.parse().ok()) {
            break pid;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "{pid_file} does not appear");
        std::thread::sleep(Duration::from_micros(200));
    };

    // The engine would only wait for the group above, and fails if it is the container's own.
    let whole = thermidor_services::docker::cgroup_of(pid).unwrap();
    let cgroup = whole.folder().join(id);
    let (file, frozen, thawed) = if cgroup.join("freezer.state").exists() {
        ("freezer.state", "FROZEN", "THAWED")
    } else {
        ("cgroup.freeze", "1", "0")
    };
    let file = cgroup.join(file);
    std::fs::write(&file, frozen).unwrap();
    std::thread::sleep(Duration::from_secs(2));
    if let Err(e) = std::fs::write(&file, thawed) {
        println!("the control group is gone: {e}");
    }
}

#[tokio::test]
async fn an_image_that_is_built_again_takes_no_step_from_the_cache() {
    let mut fixture = set_up().await;
    // Without a base image no registry is asked.
    let dockerfile =
        Asset { path: "Dockerfile", bytes: b"FROM scratch\nCOPY Dockerfile /\n", executable: false };
    let first = image(&format!("again-{}", std::process::id()), &[dockerfile]);

    fixture.engine.ensure_image(&first).await.unwrap();
    fixture.images.push(first.reference());
    let before_ms = fixture.engine.packages_installed_ms(&first.reference()).await.unwrap().unwrap();
    assert!(before_ms <= thermidor_host::clock::unix_ms());

    // The engine counts whole seconds.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let version = fixture.engine.get_newest(&first).await.unwrap();
    let second = first.at_version(Some(version)).reference();
    fixture.images.push(second.clone());
    let after_ms = fixture.engine.packages_installed_ms(&second).await.unwrap().unwrap();
    assert!(after_ms > before_ms, "{before_ms}, then {after_ms}");
}

#[tokio::test]
async fn a_dockerfile_of_today_is_built_by_buildkit() {
    let mut fixture = set_up().await;

    let script_of_programs = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/program");
    let found = std::process::Command::new(script_of_programs).arg("docker-buildx").output().unwrap();
    assert!(found.status.success(), "{found:?}");
    let plugin = String::from_utf8(found.stdout).unwrap();
    // The plugin is in the folder `cli-plugins` of these settings.
    let docker_settings = Path::new(plugin.trim_end()).ancestors().nth(2).unwrap().to_owned();
    let engine = Engine::connect(EngineConfig { docker_settings, ..fixture.config.clone() }).await.unwrap();

    let dockerfile = format!(
        "FROM {BASE}\nARG TARGETOS\nCOPY --chmod=750 Dockerfile /note\n\
         RUN --mount=type=cache,target=/cache touch /cache/gone && echo warm $TARGETOS >/note\n"
    );
    let asset = Asset { path: "Dockerfile", bytes: dockerfile.leak().as_bytes(), executable: false };
    let built = image(&format!("today-{}", std::process::id()), &[asset]);
    engine.ensure_image(&built).await.unwrap();
    fixture.images.push(built.reference());

    let checks =
        r#"[ "$(stat -c %a /note) $(xargs </note)" = "750 warm linux" ] && [ ! -e /cache/gone ] && exit 7"#;
    let plan = ContainerSpec { image: built, ..script("today", &format!("sleep 1; {checks}")) };
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
    fixture.engine.start_service(&name("today"), 1).await.unwrap();
    assert_eq!(fixture.until(&name("today"), "its end", |found| !found.running).await.exit_code, Some(7));
}

#[tokio::test]
async fn a_removal_waits_for_one_that_is_in_progress() {
    let fixture = set_up().await;
    let engine = &fixture.engine;
    let notes = name("notes");
    assert_eq!(engine.prepare_service(&script("notes", "sleep infinity")).await, Readiness::Ready);
    engine.start_service(&notes, 1).await.unwrap();

    let remove = async || {
        engine.remove(&notes).await.unwrap();
        assert_eq!(engine.find_service(&notes).await.unwrap(), None);
    };
    tokio::join!(remove(), remove());
}

/// Returns an engine on the test's own socket, with short timeouts.
fn engine_with_short_timeouts(socket: &Path, dir: &Path) -> Engine {
    let limit = Duration::from_millis(300);
    let limits = Limits { query: limit, action: limit, image: limit, image_silence: limit };
    let config = EngineConfig { socket: socket.to_owned(), limits, ..EngineConfig::new("t", dir) };
    Engine::new(config).unwrap()
}

#[tokio::test]
async fn a_docker_that_never_answers_causes_a_timeout_error() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("hung");
    let listener = UnixListener::bind(&socket).unwrap();
    let accepting = tokio::spawn(async move {
        let mut kept = vec![];
        while let Ok((stream, _)) = listener.accept().await {
            kept.push(stream);
        }
    });

    let engine = engine_with_short_timeouts(&socket, dir.path());
    let notes = name("notes");
    let all = async {
        vec![
            engine.ping().await.unwrap_err(),
            engine.list().await.unwrap_err(),
            engine.start_service(&notes, 1).await.unwrap_err(),
            engine.stop(&notes, Duration::from_millis(100)).await.unwrap_err(),
            engine.kill(&notes).await.unwrap_err(),
            engine.remove(&notes).await.unwrap_err(),
        ]
    };

    for error in tokio::time::timeout(TIMEOUT, all).await.expect("a hang") {
        assert!(matches!(error, EngineError::Slow { .. }) && error.is_temporary(), "{error}");
        assert!(error.to_string().contains("did not answer within 0.3 s"), "{error}");
    }

    let ready = engine.prepare_service(&script("notes", "true")).await;
    assert!(
        matches!(&ready, Readiness::Preparing(reason) if reason.contains("Docker did not answer")),
        "{ready:?}"
    );
    accepting.abort();
}

/// Plays an engine that agrees on a version, describes a running container, and responds to nothing else.
async fn serve_queries_only(listener: UnixListener) {
    let mut kept = vec![];
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut request = vec![0; 4096];
        let length = stream.read(&mut request).await.unwrap_or(0);
        let request = String::from_utf8_lossy(&request[..length]);
        let request = request.lines().next().unwrap_or_default().to_owned();

        let (status, body) = if request.contains("/version") {
            ("200 OK", r#"{"ApiVersion":"1.41"}"#)
        } else if request.contains("/containers/json") {
            ("200 OK", r#"[{"Id":"1","State":"running"}]"#)
        } else if request.contains("/json") {
            ("200 OK", r#"{"Id":"1","State":{"Running":true}}"#)
        } else {
            kept.push(stream);
            continue;
        };

        let head = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
        let response = format!("HTTP/1.1 {status}\r\n{head}\r\nConnection: close\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
async fn a_docker_that_hangs_during_a_stop_is_detected_before_the_grace_period_ends() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("hangs");
    let server = tokio::spawn(serve_queries_only(UnixListener::bind(&socket).unwrap()));
    let engine = engine_with_short_timeouts(&socket, dir.path());
    let notes = name("notes");

    let stopped = engine.stop(&notes, Duration::from_secs(3600));
    let error = tokio::time::timeout(TIMEOUT, stopped).await.expect("a hang").unwrap_err();
    assert!(matches!(error, EngineError::Slow { .. }), "{error}");
    server.abort();
}

/// Plays an engine that refuses every request until its version is queried, as Docker refuses a client that is too old.
async fn serve_after_version_query(listener: UnixListener, is_agreed: Arc<AtomicBool>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut request = vec![0; 4096];
        let length = stream.read(&mut request).await.unwrap_or(0);
        let request = String::from_utf8_lossy(&request[..length]).into_owned();

        let (status, body) = if request.lines().next().is_some_and(|line| line.contains("/version")) {
            is_agreed.store(true, Ordering::SeqCst);
            ("200 OK", r#"{"ApiVersion":"1.44"}"#)
        } else if is_agreed.load(Ordering::SeqCst) {
            ("200 OK", "OK")
        } else {
            ("400 Bad Request", r#"{"message":"client version 1.41 is too old"}"#)
        };

        let head = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
        let response = format!("HTTP/1.1 {status}\r\n{head}\r\nConnection: close\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
async fn the_api_version_is_agreed_on_again_after_an_upgrade_of_the_engine() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("upgraded");
    let is_agreed = Arc::new(AtomicBool::new(false));
    let start =
        || tokio::spawn(serve_after_version_query(UnixListener::bind(&socket).unwrap(), is_agreed.clone()));
    let engine = Engine::new(EngineConfig { socket: socket.clone(), ..EngineConfig::new("t", dir.path()) });
    let engine = engine.unwrap();

    let running = start();
    engine.ping().await.unwrap();

    // The engine is upgraded between two calls.
    is_agreed.store(false, Ordering::SeqCst);
    let error = engine.ping().await.unwrap_err();
    assert!(matches!(error, EngineError::Refused { status: 400, .. }), "{error}");
    engine.ping().await.unwrap();

    // The engine is upgraded, and a call notices that it is away.
    running.abort();
    assert!(running.await.unwrap_err().is_cancelled());
    std::fs::remove_file(&socket).unwrap();
    let error = engine.ping().await.unwrap_err();
    assert!(matches!(error, EngineError::Gone { .. }), "{error}");
    is_agreed.store(false, Ordering::SeqCst);
    let running = start();
    engine.ping().await.unwrap();
    running.abort();
}

#[tokio::test]
async fn an_unreachable_docker_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let nothing = engine_with_short_timeouts(&dir.path().join("none"), dir.path());
    let error = nothing.list().await.unwrap_err();
    assert!(matches!(error, EngineError::Gone { .. }), "{error}");

    // An engine that has not started yet says nothing about the service, so preparing continues.
    let ready = nothing.prepare_service(&script("notes", "true")).await;
    assert!(
        matches!(&ready, Readiness::Preparing(reason) if reason.contains("can't reach Docker")),
        "{ready:?}"
    );

    let socket = dir.path().join("deaf");
    drop(UnixListener::bind(&socket).unwrap());
    let error =
        engine_with_short_timeouts(&socket, dir.path()).start_service(&name("notes"), 1).await.unwrap_err();
    assert!(matches!(error, EngineError::Gone { .. }), "{error}");
}
