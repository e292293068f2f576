//! The BOINC image against a mock project, which listens inside its container.

use crate::engine::{PATIENCE, TestEngine};
use std::time::{Duration, Instant};
use thermidor_services::docker::{ContainerSpec, cgroup_of};
use thermidor_services::recipe::boinc::{self, BoincAccount, BoincFolders};

const WITH_PROJECT: &str = "python3 -c \"$1\" & until [ -e /tmp/listening ]; do sleep 0.1; done; \
                            exec /usr/local/bin/entrypoint --skip_cpu_benchmarks";

/// Returns its folders and its first process.
async fn start(stage: &TestEngine, key: &str) -> (BoincFolders, u32) {
    let folders = BoincFolders { data: stage.folder("data"), config: stage.folder("config") };
    folders.prepare(&BoincAccount { project: "http://127.0.0.1:8000/".into(), key: key.into() }).unwrap();
    let words = ["sh", "-c", WITH_PROJECT, "sh", include_str!("boinc_project.py")];
    let plan = ContainerSpec { entrypoint: Some(words.map(String::from).to_vec()), ..folders.plan() };
    stage.engine.ensure_image(&plan.image).await.unwrap();
    folders.renew(2 * PATIENCE).unwrap();
    (folders, stage.engine.start_filler(&plan).await.unwrap().unwrap())
}

async fn until(what: &str, is_so: impl AsyncFn() -> bool) {
    let began = Instant::now();
    while !is_so().await {
        assert!(began.elapsed() < PATIENCE, "in vain: {what}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
async fn boinc_computes_for_its_project_until_its_lease_ends() {
    let stage = TestEngine::set().await;
    let (folders, pid) = start(&stage, "sesame").await;
    let cgroup = cgroup_of(pid).unwrap();
    until("a task runs", async || folders.data.join("beats").exists()).await;
    assert!(stage.engine.list().await.unwrap().is_empty(), "it is no service");
    assert!(!serde_json::to_string(&folders.plan()).unwrap().contains("sesame"));

    folders.renew(Duration::ZERO).unwrap();
    until("all its processes end", async || cgroup.processes().unwrap().is_empty()).await;
    until("its container is removed", async || stage.engine.filler_logs(&boinc::name(), 1).await.is_err())
        .await;
    assert!(!folders.data.join("account_127.0.0.1_8000.xml").exists(), "the key stays on the disk");
}

#[tokio::test]
async fn a_projects_refusal_is_found_in_boincs_log() {
    let stage = TestEngine::set().await;
    start(&stage, "wrong").await;
    until("the refusal is the last message", async || {
        let log = stage.engine.filler_logs(&boinc::name(), 40).await.unwrap();
        boinc::last_project_message(&log).as_deref() == Some("Invalid or missing account key.")
    })
    .await;
}
