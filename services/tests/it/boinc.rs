//! The BOINC image against a mock project, which listens inside its container.

use crate::engine::{TIMEOUT, TestEngine};
use std::time::{Duration, Instant};
use thermidor_services::docker::{ContainerSpec, cgroup_of};
use thermidor_services::recipe::boinc::{self, BoincAccount, BoincFolders};

const WITH_PROJECT: &str = "python3 -c \"$1\" & until [ -e /tmp/listening ]; do sleep 0.1; done; \
                            exec /usr/local/bin/entrypoint --skip_cpu_benchmarks";

/// Starts BOINC with this account key. Returns its folders and the id of its first process.
async fn start(fixture: &TestEngine, key: &str) -> (BoincFolders, u32) {
    let folders = BoincFolders { data: fixture.folder("data"), config: fixture.folder("config") };
    folders.prepare(&BoincAccount { project: "http://127.0.0.1:8000/".into(), key: key.into() }).unwrap();

    let entrypoint = ["sh", "-c", WITH_PROJECT, "sh", include_str!("boinc_project.py")];
    let plan = ContainerSpec { entrypoint: Some(entrypoint.map(String::from).to_vec()), ..folders.plan() };
    fixture.engine.ensure_image(&plan.image).await.unwrap();

    folders.renew(2 * TIMEOUT).unwrap();
    (folders, fixture.engine.start_filler(&plan).await.unwrap().unwrap())
}

async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let began = Instant::now();
    while !condition().await {
        assert!(began.elapsed() < TIMEOUT, "in vain: {what}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
async fn boinc_computes_for_its_project_until_its_lease_ends() {
    let fixture = TestEngine::set_up().await;
    let (folders, pid) = start(&fixture, "sesame").await;
    let cgroup = cgroup_of(pid).unwrap();

    until("a task runs", async || folders.data.join("beats").exists()).await;
    assert!(fixture.engine.list().await.unwrap().is_empty(), "it is no service");
    assert!(!serde_json::to_string(&folders.plan()).unwrap().contains("sesame"));

    folders.renew(Duration::ZERO).unwrap();
    until("all its processes end", async || cgroup.processes().unwrap().is_empty()).await;
    until("its container is removed", async || fixture.engine.filler_logs(&boinc::name(), 1).await.is_err())
        .await;
    assert!(!folders.data.join("account_127.0.0.1_8000.xml").exists(), "the key stays on the disk");
}

#[tokio::test]
async fn a_projects_refusal_is_found_in_boincs_log() {
    let fixture = TestEngine::set_up().await;
    start(&fixture, "wrong").await;
    until("the refusal is the last message", async || {
        let log = fixture.engine.filler_logs(&boinc::name(), 40).await.unwrap();
        boinc::last_project_message(&log).as_deref() == Some("Invalid or missing account key.")
    })
    .await;
}
