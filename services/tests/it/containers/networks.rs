//! The networks of services: one each, created again if somebody removes it, and gone with the service.

use super::FOREVER;
use super::set_up;
use crate::engine::AsService as _;
use crate::engine::{name, script};
use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{ContainerSpec, Reach};

fn plan(service: &str) -> ContainerSpec {
    ContainerSpec { reach: Reach::Internet, ..script(service, FOREVER) }
}

#[tokio::test]
async fn each_service_has_a_network_for_as_long_as_it_needs_one() {
    let fixture = set_up().await;
    let engine = &fixture.engine;
    let notes = name("notes");
    let wiki = name("wiki");

    let mut subnets = BTreeSet::new();
    for service in [&notes, &wiki] {
        assert_eq!(engine.prepare_service(&plan(service.as_str())).await, Readiness::Ready);
        let Some(IpAddr::V4(ip)) = engine.start_service(service, 1).await.unwrap().address else {
            panic!("no IPv4")
        };
        subnets.insert(ip.to_bits() >> 3);
        let routes = std::fs::read_to_string("/proc/net/route").unwrap();
        assert!(routes.contains(&engine.bridge(service)), "the firewall knows it by that name: {routes}");
    }
    assert_eq!(subnets.len(), 2);

    let socket = fixture.config.socket.to_string_lossy();
    let docker = bollard::Docker::connect_with_unix(&socket, 60, bollard::API_DEFAULT_VERSION).unwrap();
    let docker = docker.negotiate_version().await.unwrap();

    engine.remove(&wiki).await.unwrap();
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
    let gone = docker.remove_network(&engine.container(&wiki)).await.unwrap_err();
    assert!(
        matches!(gone, bollard::errors::Error::DockerResponseServerError { status_code: 404, .. }),
        "{gone}"
    );

    engine.kill(&notes).await.unwrap();
    fixture.until(&notes, "killed", |found| !found.running).await;
    // Docker removes the network of a container that does not run; Podman refuses.
    if docker.remove_network(&engine.container(&notes)).await.is_ok() {
        engine.start_service(&notes, 2).await.unwrap_err();
        assert_eq!(engine.prepare_service(&plan("notes")).await, Readiness::Ready);
    }

    assert!(engine.start_service(&notes, 2).await.unwrap().address.is_some());
    engine.remove(&notes).await.unwrap();
    engine.remove_networks_except(&BTreeSet::new()).await.unwrap();
}
