//! Data that a service's image keeps in a volume of the engine, until the home mounts one of its own there.

use super::{bind, built, set_up};
use crate::engine::{AsService as _, TestEngine, name, script};
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{CreateContainerOptionsBuilder, StartContainerOptions};
use std::collections::HashMap;
use thermidor_model::layer::LayerRules;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::attached::UserCommand;
use thermidor_services::docker::{BindMount, ContainerSpec};

/// A script that counts its runs in `/kept`, and exits with their number.
const COUNT_RUNS: &str = "echo >> /kept/runs; sleep 0.1; exit $(wc -l < /kept/runs)";

/// Returns a service whose image declares `/kept`. The home's name keeps the image apart from those of other tests.
fn counter(fixture: &mut TestEngine) -> ContainerSpec {
    let image = built(&format!("echo {}", fixture.config.home));
    fixture.images.push(image.reference());
    ContainerSpec { image, ..script("notes", COUNT_RUNS) }
}

fn with_volume(fixture: &TestEngine, plan: &ContainerSpec) -> ContainerSpec {
    let mount =
        BindMount { seed: true, subpath: Some("kept".into()), ..bind(&fixture.folder("data"), "/kept") };
    ContainerSpec { mounts: vec![mount], ..plan.clone() }
}

/// Runs the service to its end. Returns how many runs its data knows of.
async fn run(fixture: &TestEngine, plan: &ContainerSpec, epoch: u64) -> i64 {
    assert_eq!(fixture.engine.prepare_service(plan).await, Readiness::Ready);
    fixture.engine.start_service(&name("notes"), epoch).await.unwrap();
    fixture.until(&name("notes"), "ended", |found| !found.running).await.exit_code.unwrap()
}

/// Creates and starts the container as version 0.2.0 did, in epoch 3.
async fn run_as_released(fixture: &TestEngine, plan: &ContainerSpec) {
    fixture.engine.ensure_image(&plan.image).await.unwrap();
    let hash = plan.hash();
    let labels = [
        ("home", fixture.config.home.as_str()),
        ("service", "notes"),
        ("plan", &hash),
        ("mounts", "[]"),
        ("init", "false"),
        ("inherits", "false"),
    ];
    let labels: HashMap<_, _> =
        labels.map(|(name, value)| (format!("thermidor.{name}"), value.to_owned())).into();
    let body = ContainerCreateBody {
        image: Some(plan.image.reference()),
        cmd: plan.command.clone(),
        labels: Some(labels),
        host_config: Some(HostConfig {
            cgroup_parent: fixture.config.cgroup_parent.clone(),
            ..Default::default()
        }),
        ..Default::default()
    };

    let socket = fixture.config.socket.to_string_lossy().into_owned();
    let docker = bollard::Docker::connect_with_unix(&socket, 60, bollard::API_DEFAULT_VERSION).unwrap();
    let docker = docker.negotiate_version().await.unwrap();
    let options =
        CreateContainerOptionsBuilder::default().name(&fixture.engine.container(&plan.service)).build();
    let id = docker.create_container(Some(options), body).await.unwrap().id;
    std::fs::write(fixture.config.epochs.join("notes"), format!("1 3 {id}\n")).unwrap();
    docker.start_container(&id, None::<StartContainerOptions>).await.unwrap();

    let ended = fixture.until(&plan.service, "ended", |found| !found.running).await;
    assert_eq!((ended.exit_code, ended.epoch), (Some(1), 3));
}

#[tokio::test]
async fn a_released_container_stays_until_its_own_volume_is_carried_into_a_mount() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    run_as_released(&fixture, &plan).await;
    assert_eq!(run(&fixture, &plan, 4).await, 2);

    let whole = fixture.engine.find(&plan.service).await.unwrap().unwrap();
    assert_eq!(whole.id, whole.main().id, "the guard finds it by its own control group");
    let planned = crate::engine::planned(&plan);
    let one_off = fixture.engine.start_one_off(&planned, "", &UserCommand::default(), 4, || true).await;
    assert!(one_off.is_err_and(|e| e.to_string().contains("earlier version")));

    assert_eq!(run(&fixture, &with_volume(&fixture, &plan), 5).await, 3);
    assert_eq!(std::fs::read_to_string(fixture.folder("data").join("kept/runs")).unwrap(), "\n\n\n");
    assert_eq!(fixture.engine.maintain_set_aside().await.unwrap(), [], "nothing is left to a person");
}

#[tokio::test]
async fn an_own_volume_outlasts_a_removal_and_containers_that_never_start() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    assert_eq!(run(&fixture, &plan, 1).await, 1);

    let mounts = vec![bind(fixture.dir.path(), "not/absolute")];
    let refused = fixture.engine.prepare_service(&ContainerSpec { mounts, ..plan.clone() }).await;
    assert!(matches!(refused, Readiness::Failed(_)), "{refused:?}");
    assert_eq!(fixture.engine.prepare_service(&plan).await, Readiness::Ready);
    fixture.engine.remove(&plan.service).await.unwrap();

    assert_eq!(run(&fixture, &with_volume(&fixture, &plan), 2).await, 2);
}

#[tokio::test]
async fn an_own_volume_is_handed_on_while_the_home_has_no_volume_for_it() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    let changed =
        |value: &str| ContainerSpec { environment: [("A".into(), value.into())].into(), ..plan.clone() };
    run_as_released(&fixture, &plan).await;
    assert_eq!(run(&fixture, &changed("b"), 4).await, 2);

    // This container gets the files, but its lease ends before it starts.
    let planned = crate::engine::planned(&changed("c"));
    assert_eq!(fixture.engine.prepare(&planned).await, Readiness::Ready);
    fixture.engine.start_leased_part(&planned, "", 5, || false).await.unwrap_err();
    let one_off = fixture.engine.start_one_off(&planned, "", &UserCommand::default(), 5, || true).await;
    assert!(one_off.is_err_and(|e| e.to_string().contains("no volume for /kept yet")));

    assert_eq!(run(&fixture, &changed("d"), 6).await, 3);
    assert_eq!(run(&fixture, &with_volume(&fixture, &plan), 7).await, 4);
    assert_eq!(fixture.engine.maintain_set_aside().await.unwrap(), []);
}

#[tokio::test]
async fn an_own_volume_is_reported_and_waits_while_an_image_without_it_is_tried() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    run_as_released(&fixture, &plan).await;

    assert_eq!(run(&fixture, &script("notes", "exit 9"), 4).await, 9);
    assert!(fixture.engine.maintain_set_aside().await.unwrap()[0].is_passed_over);
    assert_eq!(run(&fixture, &plan, 5).await, 2);
}

#[tokio::test]
async fn an_own_volume_is_only_kept_once_the_service_has_run_elsewhere() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    run_as_released(&fixture, &plan).await;

    let rules = |_: &_| LayerRules { outdated_before: 4, ..LayerRules::default() };
    fixture.engine = fixture.engine.clone().with_layer_rules(rules);
    assert_eq!(run(&fixture, &with_volume(&fixture, &plan), 5).await, 1);

    let kept = fixture.engine.maintain_set_aside().await.unwrap();
    assert_eq!(std::fs::read_to_string(kept[0].path_of("/kept/runs")).unwrap(), "\n");
}
