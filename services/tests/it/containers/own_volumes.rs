//! Data that an image keeps in a volume of its own, at a folder for which home.yaml has none.

use super::set_up;
use super::{bind, built};
use crate::engine::{TestEngine, name, script};
use bollard::query_parameters::RenameContainerOptionsBuilder;
use thermidor_model::telemetry::Readiness;
use thermidor_services::docker::{BindMount, ContainerSpec, SET_ASIDE};

/// A script that counts its runs in `/kept`, and exits with their number.
const COUNT_RUNS: &str = "echo >> /kept/runs; sleep 0.1; exit $(wc -l < /kept/runs)";

/// Returns a service whose image declares `/kept`. The home's name keeps the image apart from those of other tests.
fn counter(fixture: &mut TestEngine) -> ContainerSpec {
    let image = built(&format!("echo {}", fixture.config.home));
    fixture.images.push(image.reference());
    ContainerSpec { image, ..script("notes", COUNT_RUNS) }
}

fn changed(plan: &ContainerSpec, value: &str) -> ContainerSpec {
    ContainerSpec { environment: [("A".to_owned(), value.to_owned())].into(), ..plan.clone() }
}

/// Runs the service to its end. Returns how many runs its data knows of.
async fn run(fixture: &TestEngine, plan: &ContainerSpec) -> i64 {
    assert_eq!(fixture.engine.prepare(plan).await, Readiness::Ready);
    fixture.engine.start(&name("notes"), 1).await.unwrap();
    fixture.until(&name("notes"), "ended", |found| !found.running).await.exit_code.unwrap()
}

#[tokio::test]
async fn an_images_own_volume_is_kept_when_the_plan_changes() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    assert_eq!(run(&fixture, &plan).await, 1);
    let first = fixture.engine.find(&name("notes")).await.unwrap().unwrap();

    assert_eq!(run(&fixture, &changed(&plan, "b")).await, 2);
    let second = fixture.engine.find(&name("notes")).await.unwrap().unwrap();
    assert_ne!(first.id, second.id);
    assert_eq!((second.unkept.len(), &second.unkept), (1, &first.unkept));
}

#[tokio::test]
async fn an_own_volume_passes_through_a_container_that_never_starts() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    assert_eq!(run(&fixture, &plan).await, 1);
    assert_eq!(fixture.engine.prepare(&changed(&plan, "b")).await, Readiness::Ready);
    assert_eq!(run(&fixture, &changed(&plan, "c")).await, 2);
}

#[tokio::test]
async fn a_removed_service_finds_its_own_volume_again() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    assert_eq!(fixture.engine.prepare(&plan).await, Readiness::Ready);

    fixture.engine.remove_unless_it_has_data(&name("notes")).await.unwrap();
    assert_eq!(fixture.engine.list().await.unwrap(), [], "it never ran here");
    assert_eq!(run(&fixture, &plan).await, 1);

    fixture.engine.remove_unless_it_has_data(&name("notes")).await.unwrap();
    assert_eq!(run(&fixture, &plan).await, 2);
}

#[tokio::test]
async fn an_own_volume_outlasts_a_container_that_cannot_be_created() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    assert_eq!(run(&fixture, &plan).await, 1);

    let mounts = vec![bind(fixture.dir.path(), "not/absolute")];
    let refused = fixture.engine.prepare(&ContainerSpec { mounts, ..plan.clone() }).await;
    assert!(matches!(refused, Readiness::Failed(_)), "{refused:?}");
    assert_eq!(run(&fixture, &changed(&plan, "b")).await, 2);
}

#[tokio::test]
async fn an_interrupted_replacement_is_finished_with_the_own_volume() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    assert_eq!(run(&fixture, &plan).await, 1);

    // The old container is gone, and the new one does not have its name yet.
    let container = fixture.engine.container(&name("notes"));
    let socket = fixture.config.socket.to_string_lossy().into_owned();
    let docker = bollard::Docker::connect_with_unix(&socket, 60, bollard::API_DEFAULT_VERSION).unwrap();
    let docker = docker.negotiate_version().await.unwrap();
    let options = RenameContainerOptionsBuilder::default().name(&format!("{container}_next")).build();
    docker.rename_container(&container, options).await.unwrap();

    assert_eq!(run(&fixture, &plan).await, 2);
}

#[tokio::test]
async fn an_own_volume_can_be_copied_into_the_volume_that_takes_its_place() {
    let mut fixture = set_up().await;
    let plan = counter(&mut fixture);
    assert_eq!((run(&fixture, &plan).await, run(&fixture, &plan).await), (1, 2));

    let mounts = vec![BindMount { seed: true, ..bind(&fixture.folder("data"), "/kept") }];
    let with_volume = ContainerSpec { mounts, ..plan.clone() };
    assert_eq!(run(&fixture, &with_volume).await, 1, "the new volume starts empty");
    let unkept = fixture.engine.find(&name("notes")).await.unwrap().unwrap().unkept;
    assert!(matches!(&unkept[..], [own] if own.is_set_aside() && own.folder() == "/kept"), "{unkept:?}");

    let command = script("notes", &format!("cp -a {SET_ASIDE}/kept/. /kept; {COUNT_RUNS}")).command;
    assert_eq!(run(&fixture, &ContainerSpec { command, ..with_volume.clone() }).await, 3);
    assert_eq!(run(&fixture, &with_volume).await, 4);
    assert_eq!(run(&fixture, &plan).await, 3, "without the volume, the old data is in its place again");
}
