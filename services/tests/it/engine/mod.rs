//! A test environment: an engine with its own home on the Docker that `THERMIDOR_TEST_DOCKER` names. It is cleaned when
//! it goes out of scope.

mod as_service;
pub mod mail_fixture;
pub mod podman;
mod proxy;

pub use as_service::{AsService, planned};

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_services::docker::{
    CAPABILITIES, ContainerSpec, ContainerStatus, Engine, EngineConfig, ImageSource, PIDS_MAX, Reach,
};

/// The timeout of every wait, long enough for a loaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The base image, built with `debootstrap` where no registry can be reached.
pub const BASE: &str = "debian:trixie-slim";

static NUMBER: AtomicU32 = AtomicU32::new(0);

pub struct TestEngine {
    pub engine: Engine,
    pub config: EngineConfig,
    pub dir: tempfile::TempDir,
    /// Images to delete at the end.
    pub images: Vec<String>,
}

/// Returns the socket of the lab's Docker. Outside the lab the tests would change this computer's own network.
fn docker_socket() -> PathBuf {
    std::env::var_os("THERMIDOR_TEST_DOCKER").expect("run this test by `make test TIER=engine`").into()
}

impl TestEngine {
    /// Creates the environment on the Docker of a machine of the lab.
    pub async fn set_up() -> Self {
        Self::on(docker_socket(), None).await
    }

    /// Creates the environment on the engine at this socket, with its containers below this control group.
    pub async fn on(socket: PathBuf, cgroup_parent: Option<String>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let home = format!("test-{}-{number}", std::process::id());

        let defaults = EngineConfig::new(home, dir.path());
        let config = EngineConfig {
            socket,
            cgroup_parent: cgroup_parent.or(defaults.cgroup_parent.clone()),
            build_network: Some("host".into()),
            // The daemon repeats a request after a timeout, which a test does not.
            limits: thermidor_services::docker::Limits { query: TIMEOUT, action: TIMEOUT, ..defaults.limits },
            ..defaults
        };

        let engine = Engine::connect(config.clone()).await.unwrap();
        Self { engine, config, dir, images: vec![] }
    }

    /// A folder that a container may mount.
    pub fn folder(&self, name: &str) -> PathBuf {
        let folder = self.dir.path().join(name);
        std::fs::create_dir_all(&folder).unwrap();
        folder
    }

    /// Waits until a container is in the wanted state.
    pub async fn until(
        &self,
        service: &ServiceName,
        what: &str,
        wanted: impl Fn(&ContainerStatus) -> bool,
    ) -> ContainerStatus {
        let begun = Instant::now();
        loop {
            let found = self.engine.find_service(service).await.unwrap();
            if let Some(found) = found.filter(&wanted) {
                return found;
            }
            assert!(begun.elapsed() < TIMEOUT, "{service} is never {what}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Drop for TestEngine {
    fn drop(&mut self) {
        let engine = self.engine.clone();
        let socket = self.config.socket.clone();
        let images = std::mem::take(&mut self.images);

        // The cleanup needs a separate runtime, because a panicked test unwinds within its own.
        let cleanup = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                engine.remove_test_restores().await.unwrap();
                engine.remove_filler(&thermidor_services::recipe::boinc::name()).await.unwrap();
                for found in engine.list().await.unwrap() {
                    engine.remove(&found.service).await.unwrap();
                }

                let path = socket.to_string_lossy().into_owned();
                let docker =
                    bollard::Docker::connect_with_unix(&path, 60, bollard::API_DEFAULT_VERSION).unwrap();
                let docker = docker.negotiate_version().await.unwrap();
                for image in images {
                    let options =
                        bollard::query_parameters::RemoveImageOptionsBuilder::default().force(true).build();
                    docker.remove_image(&image, Some(options), None).await.unwrap();
                }
            });
        })
        .join();

        if cleanup.is_err() && !std::thread::panicking() {
            panic!("the stage could not be swept");
        }
    }
}

pub fn name(text: &str) -> ServiceName {
    ServiceName::new(text).unwrap()
}

/// A container of the base image that runs a shell script.
pub fn script(service: &str, text: &str) -> ContainerSpec {
    ContainerSpec {
        service: name(service),
        image: ImageSource::pull(BASE),
        command: Some(["bash", "-c", text].map(String::from).to_vec()),
        entrypoint: None,
        environment: BTreeMap::new(),
        ports: vec![],
        mounts: vec![],
        tmpfs: BTreeMap::new(),
        healthcheck: None,
        user: None,
        working_dir: None,
        init: false,
        hostname: service.into(),
        memory_max_bytes: None,
        cpus_max: None,
        pids_max: PIDS_MAX,
        capabilities: CAPABILITIES.map(String::from).to_vec(),
        read_only_root: false,
        stop_grace_s: 10,
        reach: Reach::Everything,
    }
}
