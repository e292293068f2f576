//! What a container writes outside its volumes.

use super::{bind, set_up};
use crate::engine::AsService as _;
use crate::engine::{TestEngine, name, script};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use thermidor_model::layer::{LayerRules, LayerTie};
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{ContainerSpec, EngineError};

/// A script that counts its runs in its layer, and exits with their number.
const COUNT_RUNS: &str = "mkdir -p /app/data; echo >> /app/data/runs; chown -R 7:7 /app/data; echo x > /tmp/x; \
                      sleep 0.1; exit $(wc -l < /app/data/runs)";

async fn run(fixture: &TestEngine, plan: &ContainerSpec, epoch: u64) -> i64 {
    assert_eq!(fixture.engine.prepare_service(plan).await, Readiness::Ready);
    fixture.engine.start_service(&name("notes"), epoch).await.unwrap();
    fixture.until(&name("notes"), "ended", |found| !found.running).await.exit_code.unwrap()
}

/// The folder of the only layer that was set aside.
fn set_aside(fixture: &TestEngine) -> PathBuf {
    let mut all = fs::read_dir(fixture.config.layers.join("set-aside/notes")).unwrap();
    let only = all.next().unwrap().unwrap().path();
    assert!(all.next().is_none());
    only
}

#[tokio::test]
async fn a_layer_outlasts_a_restart_but_is_set_aside_once_its_service_has_run_elsewhere() {
    let mut fixture = set_up().await;
    let elsewhere = Arc::new(AtomicU64::new(0));
    let epoch = elsewhere.clone();
    fixture.engine = fixture.engine.clone().with_layer_rules(move |_| LayerRules {
        outdated_before: epoch.load(Ordering::Relaxed),
        ..LayerRules::default()
    });

    let plan = script("notes", COUNT_RUNS);
    assert_eq!([run(&fixture, &plan, 1).await, run(&fixture, &plan, 2).await], [1, 2]);

    let found = fixture.engine.find(&name("notes")).await.unwrap().unwrap();
    let findings = fixture.engine.check_layers(&found).await.unwrap();
    assert_eq!(findings.tie(), Some(LayerTie::Unchecked), "no check has seen it run, as after an upgrade");

    elsewhere.store(3, Ordering::Relaxed);
    let refused = fixture.engine.start_service(&name("notes"), 4).await.unwrap_err();
    assert!(matches!(refused, EngineError::NotPrepared { .. }), "{refused}");

    assert_eq!(run(&fixture, &plan, 4).await, 1);
    let files = set_aside(&fixture).join("files");
    assert_eq!(fs::read_to_string(files.join("app/data/runs")).unwrap(), "\n\n");
    assert!(!files.join("tmp").exists());
    assert!(
        fixture.engine.maintain_set_aside().await.unwrap().is_empty(),
        "its starts have written all of it"
    );
}

#[tokio::test]
async fn a_new_volume_of_a_service_gets_the_data_of_its_former_container() {
    use std::os::unix::fs::MetadataExt;
    let fixture = set_up().await;
    let plan = script("notes", COUNT_RUNS);
    assert_eq!(run(&fixture, &plan, 1).await, 1);

    // A check writes such a record when it finds a late file.
    let id = fixture.engine.find_service(&name("notes")).await.unwrap().unwrap().id;
    let records = fixture.config.layers.join("records");
    fs::create_dir_all(&records).unwrap();
    fs::write(records.join("notes.json"), format!(r#"{{"container":"{id}","data":["/app/data/runs"]}}"#))
        .unwrap();

    let volume = fixture.folder("data");
    let with_volume = ContainerSpec { mounts: vec![bind(&volume, "/app/data")], ..script("notes", "exit 0") };
    assert_eq!(fixture.engine.prepare_service(&with_volume).await, Readiness::Ready);
    assert_eq!(fixture.engine.maintain_set_aside().await.unwrap().len(), 1);

    assert_eq!(run(&fixture, &with_volume, 2).await, 0);
    assert_eq!(fs::read_to_string(volume.join("runs")).unwrap(), "\n");
    assert_eq!([volume.join("runs"), volume].map(|path| path.metadata().unwrap().uid()), [7, 7]);
    assert!(fixture.engine.maintain_set_aside().await.unwrap().is_empty());
}
