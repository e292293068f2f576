//! An engine refuses some requests only because of what it is doing at that moment. That is no failure of a service.

use super::{FOREVER, bind, set_up};
use crate::engine::AsService as _;
use crate::engine::{BASE, name, script};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{BindMount, ContainerSpec};

#[tokio::test]
async fn a_volume_is_filled_although_an_earlier_try_creates_its_container_late() {
    let fixture = set_up().await;
    let notes = name("notes");

    let tries = Arc::new(AtomicU32::new(0));
    let temporary = format!("{}_seed", fixture.engine.container(&notes));
    let counted = tries.clone();
    let host = format!("--host=unix://{}", fixture.config.socket.display());
    let create_first = move |request: &str| {
        if request.contains("/containers/create") && counted.fetch_add(1, Ordering::SeqCst) == 0 {
            let args = [&host, "create", "--network=none", "--name", &temporary, BASE, "true"];
            assert!(Command::new("docker").args(args).status().unwrap().success());
        }
        None
    };

    let data = fixture.folder("data");
    let mounts = vec![BindMount { seed: true, ..bind(&data, "/etc/skel") }];
    let plan = ContainerSpec { mounts, ..script("notes", FOREVER) };
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);

    fixture.behind_proxy(create_first).await.start_service(&notes, 1).await.unwrap();
    assert!(data.join(".profile").exists());
    assert_eq!(tries.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_container_is_described_although_a_process_ends_while_podman_reads_it() {
    let fixture = set_up().await;
    assert_eq!(fixture.engine.prepare_service(&script("notes", FOREVER)).await, Readiness::Ready);

    let query_count = AtomicU32::new(0);
    let refuse_every_other = move |request: &str| {
        let is_query = request.starts_with("GET") && request.contains("/containers/");
        // The message is that of Podman 4.3.
        let refusal = "HTTP/1.0 500 Error\r\n\r\n{\"message\":\"read /proc/21465/cgroup: no such process\"}";
        if is_query && query_count.fetch_add(1, Ordering::SeqCst).is_multiple_of(2) {
            Some(refusal.to_owned())
        } else {
            None
        }
    };

    let engine = fixture.behind_proxy(refuse_every_other).await;
    assert_eq!(engine.list().await.unwrap().len(), 1);
    assert!(engine.compose_project("none", None, [].into()).await.unwrap().containers.is_empty());
}
