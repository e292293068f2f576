//! Network holders on a real Docker: ready before a start, used once, and no new way to fail.

use crate::engine::AsService as _;
use crate::engine::{TestEngine, name, script};
use std::collections::BTreeSet;
use std::process::Command;
use thermidor_model::spec::PortSpec;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{ContainerSpec, ContainerStatus, Engine, EngineConfig, Reach};

fn plan() -> ContainerSpec {
    let ports = vec![PortSpec { published: 80, target: 80, proxy_protocol: false }];
    ContainerSpec { reach: Reach::Internet, ports, ..script("notes", "exec sleep infinity") }
}

fn docker(fixture: &TestEngine, args: &[&str]) -> String {
    let host = format!("unix://{}", fixture.config.socket.display());
    let done = Command::new("docker").args(["--host", &host]).args(args).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    String::from_utf8(done.stdout).unwrap().trim().to_owned()
}

fn holder(fixture: &TestEngine) -> String {
    docker(fixture, &["ps", "-aq", "-f", &format!("label=thermidor.network-holder={}", fixture.config.home)])
}

/// Returns the id of the holder's process, or 0 if the holder is stopped.
fn holder_pid(fixture: &TestEngine) -> u32 {
    docker(fixture, &["inspect", "-f", "{{.State.Pid}}", &holder(fixture)]).parse().unwrap()
}

async fn service_status(fixture: &TestEngine) -> ContainerStatus {
    fixture.engine.find_service(&name("notes")).await.unwrap().unwrap()
}

async fn kill_service(fixture: &TestEngine) {
    fixture.engine.kill(&name("notes")).await.unwrap();
    fixture.until(&name("notes"), "its end", |found| !found.running).await;
}

async fn stand_by(engine: &Engine) {
    engine.allow_network_holders([plan().service]);
    assert_eq!(engine.prepare_service(&plan()).await, Readiness::Ready);
    engine.maintain_network_holders(|_| true, || false).await.unwrap();
}

#[tokio::test]
async fn each_start_joins_a_network_that_is_ready_and_unused() {
    let fixture = TestEngine::set_up().await;
    let engine = &fixture.engine;
    let notes = name("notes");

    stand_by(engine).await;
    let first = holder_pid(&fixture);
    assert!(!service_status(&fixture).await.running && engine.list_services().await.unwrap().len() == 1);

    let started = engine.start_service(&notes, 1).await.unwrap();
    let namespace = |pid: u32| std::fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
    assert_eq!(namespace(started.pid.unwrap()), namespace(first));
    let own = docker(&fixture, &["exec", &started.id, "sh", "-c", "echo $(hostname) $(hostname -i)"]);
    assert_eq!(own, format!("{} {}", plan().hostname, started.address.unwrap()));

    let next_daemon = Engine::connect(fixture.config.clone()).await.unwrap();
    next_daemon.maintain_network_holders(|_| true, || false).await.unwrap();
    assert_eq!(next_daemon.list_services().await.unwrap(), [started], "a running service keeps its network");

    kill_service(&fixture).await;
    assert!(engine.start_service(&notes, 2).await.unwrap().address.is_some());
    assert_ne!(holder_pid(&fixture), first);

    kill_service(&fixture).await;
    engine.maintain_network_holders(|_| false, || false).await.unwrap();
    assert_eq!(holder_pid(&fixture), 0);

    engine.remove(&notes).await.unwrap();
    assert_eq!(holder(&fixture), "");
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
}

#[tokio::test]
async fn a_service_recovers_from_what_a_person_does_to_its_holder() {
    let fixture = TestEngine::set_up().await;
    let engine = &fixture.engine;
    let notes = name("notes");
    stand_by(engine).await;

    for (epoch, verb) in [(1, "restart"), (2, "stop")] {
        assert!(engine.start_service(&notes, epoch).await.unwrap().address.is_some());
        docker(&fixture, &[verb, &holder(&fixture)]);
        let cut_off = service_status(&fixture).await;
        assert!(cut_off.address.is_none() && !engine.is_service_current(&plan()).await, "{verb}");
        kill_service(&fixture).await;
        assert!(engine.is_service_current(&plan()).await);
    }

    docker(&fixture, &["rm", &holder(&fixture)]);
    engine.maintain_network_holders(|_| true, || false).await.unwrap_err();
    stand_by(engine).await;
    assert_ne!(holder_pid(&fixture), 0);

    let without = EngineConfig { has_network_holders: false, ..fixture.config.clone() };
    let without = Engine::connect(without).await.unwrap();
    without.maintain_network_holders(|_| true, || false).await.unwrap();
    stand_by(&without).await;
    assert_eq!(holder(&fixture), "");

    engine.outdate_for_holder(&plan()).await.unwrap();
    stand_by(engine).await;
    assert_ne!(holder_pid(&fixture), 0, "an older container that has never run gets one");

    docker(&fixture, &["rm", &engine.container(&notes)]);
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
    assert_eq!(holder(&fixture), "", "it would have kept its network");
}

#[tokio::test]
async fn a_container_that_starts_before_it_gains_a_holder_is_kept() {
    let fixture = TestEngine::set_up().await;
    let engine = &fixture.engine;
    let notes = name("notes");
    let plan = ContainerSpec { read_only_root: false, ..plan() };
    engine.allow_network_holders([]);
    assert_eq!(engine.prepare_service(&plan).await, Readiness::Ready);

    engine.allow_network_holders([name("notes")]);
    engine.outdate_for_holder(&plan).await.unwrap();
    assert!(!engine.is_service_current(&plan).await);

    let started = engine.start_service(&notes, 1).await.unwrap();
    kill_service(&fixture).await;
    engine.outdate_for_holder(&plan).await.unwrap();
    assert_eq!(engine.prepare_service(&plan).await, Readiness::Ready);
    assert_eq!(service_status(&fixture).await.id, started.id, "it may have written files");

    engine.remove(&notes).await.unwrap();
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
}

#[tokio::test]
async fn the_holders_of_standbys_wait_while_the_engine_is_busy() {
    let fixture = TestEngine::set_up().await;
    let engine = &fixture.engine;
    engine.allow_network_holders([plan().service]);
    assert_eq!(engine.prepare_service(&plan()).await, Readiness::Ready);

    for is_busy in [true, false] {
        engine.maintain_network_holders(|_| true, || is_busy).await.unwrap();
        assert_eq!(holder_pid(&fixture) == 0, is_busy);
    }

    engine.remove(&name("notes")).await.unwrap();
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
}

#[tokio::test]
async fn a_holder_that_has_restarted_without_an_answer_serves_one_start() {
    let fixture = TestEngine::set_up().await;
    let notes = name("notes");
    let engine = fixture.behind_proxy(|request| request.contains("/restart").then(String::new)).await;
    engine.allow_network_holders([plan().service]);
    assert_eq!(engine.prepare_service(&plan()).await, Readiness::Ready);

    // The holder is stopped in the first epoch, and used in the second.
    for epoch in [1, 2] {
        for _try in 0..2 {
            assert!(engine.start_service(&notes, epoch).await.unwrap_err().is_temporary());
        }
        docker(&fixture, &["restart", &holder(&fixture)]);
        engine.maintain_network_holders(|_| false, || false).await.unwrap();
        assert!(engine.start_service(&notes, epoch).await.unwrap().address.is_some());
        kill_service(&fixture).await;
    }

    engine.remove(&notes).await.unwrap();
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
}
