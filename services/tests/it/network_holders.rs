//! Network holders on a real Docker: ready before a start, used once, and no new way to fail.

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

fn docker(stage: &TestEngine, args: &[&str]) -> String {
    let host = format!("unix://{}", stage.config.socket.display());
    let done = Command::new("docker").args(["--host", &host]).args(args).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    String::from_utf8(done.stdout).unwrap().trim().to_owned()
}

fn holder(stage: &TestEngine) -> String {
    docker(stage, &["ps", "-aq", "-f", &format!("label=thermidor.network-holder={}", stage.config.home)])
}

/// 0 if it is stopped.
fn holder_pid(stage: &TestEngine) -> u32 {
    docker(stage, &["inspect", "-f", "{{.State.Pid}}", &holder(stage)]).parse().unwrap()
}

async fn found(stage: &TestEngine) -> ContainerStatus {
    stage.engine.find(&name("notes")).await.unwrap().unwrap()
}

async fn end(stage: &TestEngine) {
    stage.engine.kill(&name("notes")).await.unwrap();
    stage.until(&name("notes"), "its end", |found| !found.running).await;
}

async fn stand_by(engine: &Engine) {
    engine.allow_network_holders([plan().service]);
    assert_eq!(engine.prepare(&plan()).await, Readiness::Ready);
    engine.maintain_network_holders(|_| true, || false).await.unwrap();
}

#[tokio::test]
async fn each_start_joins_a_network_that_is_ready_and_unused() {
    let stage = TestEngine::set().await;
    let engine = &stage.engine;
    let notes = name("notes");
    stand_by(engine).await;
    let first = holder_pid(&stage);
    assert!(!found(&stage).await.running && engine.list().await.unwrap().len() == 1);

    let started = engine.start(&notes, 1).await.unwrap();
    let namespace = |pid: u32| std::fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
    assert_eq!(namespace(started.pid.unwrap()), namespace(first));
    let own = docker(&stage, &["exec", &started.id, "sh", "-c", "echo $(hostname) $(hostname -i)"]);
    assert_eq!(own, format!("{} {}", plan().hostname, started.address.unwrap()));
    let next_daemon = Engine::connect(stage.config.clone()).await.unwrap();
    next_daemon.maintain_network_holders(|_| true, || false).await.unwrap();
    assert_eq!(next_daemon.list().await.unwrap(), [started], "a running service keeps its network");

    end(&stage).await;
    assert!(engine.start(&notes, 2).await.unwrap().address.is_some());
    assert_ne!(holder_pid(&stage), first);
    end(&stage).await;
    engine.maintain_network_holders(|_| false, || false).await.unwrap();
    assert_eq!(holder_pid(&stage), 0);
    engine.remove(&notes).await.unwrap();
    assert_eq!(holder(&stage), "");
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
}

#[tokio::test]
async fn a_service_recovers_from_what_a_person_does_to_its_holder() {
    let stage = TestEngine::set().await;
    let engine = &stage.engine;
    let notes = name("notes");
    stand_by(engine).await;
    for (epoch, verb) in [(1, "restart"), (2, "stop")] {
        assert!(engine.start(&notes, epoch).await.unwrap().address.is_some());
        docker(&stage, &[verb, &holder(&stage)]);
        let cut_off = found(&stage).await;
        assert!(cut_off.address.is_none() && !engine.is_current(&cut_off, &plan()).await, "{verb}");
        end(&stage).await;
        assert!(engine.is_current(&found(&stage).await, &plan()).await);
    }

    docker(&stage, &["rm", &holder(&stage)]);
    engine.maintain_network_holders(|_| true, || false).await.unwrap_err();
    stand_by(engine).await;
    assert_ne!(holder_pid(&stage), 0);

    let without = EngineConfig { has_network_holders: false, ..stage.config.clone() };
    let without = Engine::connect(without).await.unwrap();
    without.maintain_network_holders(|_| true, || false).await.unwrap();
    stand_by(&without).await;
    assert_eq!(holder(&stage), "");

    engine.outdate_for_holder(&plan()).await.unwrap();
    stand_by(engine).await;
    assert_ne!(holder_pid(&stage), 0, "an older container that has never run gets one");
    docker(&stage, &["rm", &engine.container(&notes)]);
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
    assert_eq!(holder(&stage), "", "it would have kept its network");
}

#[tokio::test]
async fn a_container_that_starts_before_it_gains_a_holder_is_kept() {
    let stage = TestEngine::set().await;
    let engine = &stage.engine;
    let notes = name("notes");
    let plan = ContainerSpec { read_only_root: false, ..plan() };
    engine.allow_network_holders([]);
    assert_eq!(engine.prepare(&plan).await, Readiness::Ready);
    engine.allow_network_holders([name("notes")]);
    engine.outdate_for_holder(&plan).await.unwrap();
    assert!(!engine.is_current(&found(&stage).await, &plan).await);

    let started = engine.start(&notes, 1).await.unwrap();
    end(&stage).await;
    engine.outdate_for_holder(&plan).await.unwrap();
    assert_eq!(engine.prepare(&plan).await, Readiness::Ready);
    assert_eq!(found(&stage).await.id, started.id, "it may have written files");
    engine.remove(&notes).await.unwrap();
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
}

#[tokio::test]
async fn the_holders_of_standbys_wait_while_the_engine_is_busy() {
    let stage = TestEngine::set().await;
    let engine = &stage.engine;
    engine.allow_network_holders([plan().service]);
    assert_eq!(engine.prepare(&plan()).await, Readiness::Ready);
    for is_busy in [true, false] {
        engine.maintain_network_holders(|_| true, || is_busy).await.unwrap();
        assert_eq!(holder_pid(&stage) == 0, is_busy);
    }
    engine.remove(&name("notes")).await.unwrap();
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
}

#[tokio::test]
async fn a_holder_that_has_restarted_without_an_answer_serves_one_start() {
    let stage = TestEngine::set().await;
    let notes = name("notes");
    let engine = stage.behind_proxy(|request| request.contains("/restart").then(String::new)).await;
    engine.allow_network_holders([plan().service]);
    assert_eq!(engine.prepare(&plan()).await, Readiness::Ready);

    // The holder is stopped in the first epoch, and used in the second.
    for epoch in [1, 2] {
        for _try in 0..2 {
            assert!(engine.start(&notes, epoch).await.unwrap_err().is_temporary());
        }
        docker(&stage, &["restart", &holder(&stage)]);
        engine.maintain_network_holders(|_| false, || false).await.unwrap();
        assert!(engine.start(&notes, epoch).await.unwrap().address.is_some());
        end(&stage).await;
    }
    engine.remove(&notes).await.unwrap();
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
}
