//! The container engine of this radiator: Docker, or Podman behind Docker's API.
//!
//! Every call has a time limit, so that a hung engine causes an error and never a hang. A restarted daemon finds and
//! adopts containers by their labels. The epoch in which a container was started is kept in a small file beside the
//! daemon's data.

mod app;
mod build_context;
mod cgroup;
pub mod compose_project;
mod container_spec;
mod create;
mod dockerfile;
mod dockerignore;
mod engine_socket;
mod epoch_file;
mod error;
mod filler;
mod filling;
mod image;
mod image_build;
mod image_facts;
mod image_file;
mod image_owners;
mod image_program;
mod image_sizes;
mod image_supply;
mod image_transfer;
mod image_version;
mod inspect;
mod layer;
mod lifecycle;
mod log_history;
mod logs_and_events;
mod network;
mod network_holder;
mod previous_image;
mod registries;
pub mod sandbox;
mod subpath;
mod test_restore;

pub use app::job_inputs::JobInputs;
pub use app::plan::{AppPlan, PartPlan};
pub use app::{attached, trust};
pub use build_context::pack_context;
pub use cgroup::{Cgroup, cgroup_of};
pub use container_spec::{BindMount, CAPABILITIES, ContainerSpec, ImageSource, PIDS_MAX, Reach};
pub use create::{memory_of_machine, total_memory};
pub use engine_socket::{has_engine, podman_socket, usual_socket};
pub use error::{EngineError, ExecError};
pub use image_sizes::ImageSize;
pub use image_supply::{Fetching, ImageSupply, ImageVariant, OfferedImage, RegistryLogin, WantedImage};
pub use inspect::ignores_sigterm;
pub use layer::{LayerFindings, LooseData, OwnVolume, SetAside};
pub use lifecycle::ContainerStatus;
pub use log_history::{LogFilter, LogHistory, StampedLine};
pub use logs_and_events::{ContainerEvent, LogLine};
pub use test_restore::TEST_RESTORE_EPOCH;

use app::memory::AppMemory;
use bollard::{API_DEFAULT_VERSION, Docker};
use epoch_file::Epochs;
use network_holder::HolderMemory;
use registries::Registries;
use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::slowness;
use thermidor_model::spec::ValueMask;
use thermidor_model::update::WHOLE_SERVICE;
use tokio::sync::Mutex;

/// The label with the home that a container belongs to, and where radiators share an engine also the radiator.
pub const LABEL_HOME: &str = "thermidor.home";
/// The label with the name of a container's service.
pub const LABEL_SERVICE: &str = "thermidor.service";
/// The label that says which part of its app a container is. The container of a service has none.
pub const LABEL_PART: &str = "thermidor.part";

/// The label that marks a restore test and names its home. It replaces the labels by which services are found.
pub const LABEL_TEST_RESTORE: &str = "thermidor.trial";
/// The label with the app of a restore test.
const LABEL_TESTED_APP: &str = "thermidor.trial-app";

/// The label with [`ContainerSpec::hash`].
pub const LABEL_PLAN: &str = "thermidor.plan";
/// The label that says whether a container has the engine's init. An earlier version always used it, and set no label.
const LABEL_INIT: &str = "thermidor.init";
/// The label that says whether a container of version 0.2.0 took over the volumes that its image declares from its
/// predecessor.
const LABEL_INHERITS: &str = "thermidor.inherits";
/// The label with the version of the image for which a container was created; empty if none was agreed.
const LABEL_IMAGE_VERSION: &str = "thermidor.image-version";
/// The label with the ids of a container's own networks, separated by commas. There are none on the default bridge.
const LABEL_NETWORK: &str = "thermidor.network";
/// The label with a container's mounts as JSON, which are read again at a start.
const LABEL_MOUNTS: &str = "thermidor.mounts";

/// The version of a recipe's image that stands for the image from before an upgrade. It is never built.
pub const PREVIOUS_IMAGE: &str = "previous";

/// The prefix of the names of restore tests' containers. No service's container has it.
const TRIAL_PREFIX: &str = "thermidor-trial";

/// The timeout inside the client library. The shorter timeouts in [`Limits`] are those that matter.
const CLIENT_TIMEOUT_S: u64 = 24 * 3600;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Time limits by kind of call.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub query: Duration,
    /// The limit for creating, starting, killing and removing; for a stop, the time on top of its grace period.
    pub action: Duration,
    /// The limit for building or pulling an image, in total.
    pub image: Duration,
    /// The longest silence within a build or pull.
    pub image_silence: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            query: slowness::stretched(Duration::from_secs(5)),
            action: slowness::stretched(Duration::from_secs(20)),
            image: Duration::from_secs(3600),
            image_silence: Duration::from_secs(600),
        }
    }
}

/// Which engine to use, and for which home.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// The engine's Unix socket.
    pub socket: PathBuf,
    /// The value of [`LABEL_HOME`], also part of container names: the home's name, and where several radiators share an
    /// engine also the radiator's. Characters: `a-z0-9.-`.
    pub home: String,
    /// The folder, in the daemon's data, that stores the epochs.
    pub epochs: PathBuf,
    /// The folder, in the daemon's data, with the records of containers' layers and the files that were set aside.
    pub layers: PathBuf,
    /// The folder, in the daemon's data, with the logs of former containers.
    pub logs: PathBuf,
    /// The run folder of the guard, which pauses containers; `None` if no guard watches them.
    pub guard_dir: Option<PathBuf>,
    /// The network for builds (`host` where containers cannot reach the internet); `None` for the engine's default.
    pub build_network: Option<String>,
    /// The parent control group for containers. `None` means the engine's default, and for apps the root.
    pub cgroup_parent: Option<String>,
    /// The folder of Docker's settings, which has the logins at registries.
    pub docker_settings: PathBuf,
    /// Whether the radiator's owner lets containers have network holders.
    pub has_network_holders: bool,
    pub limits: Limits,
}

impl EngineConfig {
    /// Returns a configuration with the usual socket and limits, whose folders are in `data`.
    pub fn new(home: impl Into<String>, data: &Path) -> Self {
        Self {
            socket: usual_socket(),
            home: home.into(),
            epochs: data.join("epochs"),
            layers: data.join("layers"),
            logs: data.join("logs"),
            guard_dir: None,
            build_network: None,
            cgroup_parent: std::env::var("THERMIDOR_CGROUP_PARENT").ok().filter(|parent| !parent.is_empty()),
            docker_settings: registries::settings_folder(),
            has_network_holders: !std::env::var("THERMIDOR_NO_NETWORK_HOLDERS")
                .is_ok_and(|value| !value.is_empty()),
            limits: Limits::default(),
        }
    }
}

/// The radiator's container engine. Cheap to clone; survives the engine's own restarts.
#[derive(Clone)]
pub struct Engine {
    config: Arc<EngineConfig>,
    epochs: Epochs,
    client: Arc<parking_lot::Mutex<Option<Docker>>>,
    building: Arc<Mutex<()>>,
    /// A lock for each image that is being fetched, by the image's name.
    image_locks: Arc<parking_lot::Mutex<HashMap<String, Arc<Mutex<()>>>>>,
    /// Held while a subnet is chosen or networks are removed.
    networking: Arc<Mutex<()>>,
    /// The ids of containers whose network or network holder is lost, or of which the engine has a leftover.
    unstartable: Arc<parking_lot::Mutex<HashSet<String>>>,
    holders: Arc<HolderMemory>,
    registries: Arc<Registries>,
    /// Digests that images on this machine are known to have, by the images' ids.
    digests: Arc<parking_lot::Mutex<HashMap<String, String>>>,
    /// What is known about images, by their ids.
    images: Arc<parking_lot::Mutex<HashMap<String, Arc<image_facts::ImageFacts>>>>,
    apps: Arc<AppMemory>,
    /// Whether this client handles the apps of restore tests instead of the real ones.
    is_trial: bool,
    mask: Arc<dyn Fn() -> Arc<ValueMask> + Send + Sync>,
    layer_rules: layer::RulesOf,
}

impl Engine {
    /// Stores the configuration without connecting, so that a daemon can start while Docker is down.
    pub fn new(config: EngineConfig) -> Result<Self, EngineError> {
        let epochs = Epochs::open(&config.epochs)?;
        let registries = Arc::new(Registries::new(config.docker_settings.clone()));
        Ok(Self {
            config: Arc::new(config),
            epochs,
            client: Arc::default(),
            building: Arc::default(),
            image_locks: Arc::default(),
            networking: Arc::default(),
            unstartable: Arc::default(),
            holders: Arc::default(),
            registries,

            digests: Arc::default(),
            images: Arc::default(),
            apps: Arc::default(),
            is_trial: false,
            mask: Arc::new(Arc::default),
            layer_rules: Arc::new(|_| Default::default()),
        })
    }

    /// Like [`Engine::new`], but fails unless the engine answers.
    pub async fn connect(config: EngineConfig) -> Result<Self, EngineError> {
        let engine = Self::new(config)?;
        engine.client().await?;
        Ok(engine)
    }

    /// Whether the engine answers now.
    pub async fn ping(&self) -> Result<(), EngineError> {
        let client = self.client().await?;
        self.call("ping", self.config.limits.query, client.ping()).await.map(drop)
    }

    /// The name of a service's container.
    pub fn container(&self, service: &impl std::fmt::Display) -> String {
        let prefix = if self.is_trial { TRIAL_PREFIX } else { "thermidor" };
        format!("{prefix}.{}.{service}", self.config.home)
    }

    /// The name of a part's container. That of a service has the name of the service alone.
    pub fn part_container(&self, service: &impl std::fmt::Display, part: &str) -> String {
        let whole = self.container(service);
        if part == WHOLE_SERVICE { whole } else { format!("{whole}.{part}") }
    }

    /// The labels that name the home and the service.
    fn owner_labels(&self) -> [&'static str; 2] {
        if self.is_trial { [LABEL_TEST_RESTORE, LABEL_TESTED_APP] } else { [LABEL_HOME, LABEL_SERVICE] }
    }

    /// The labels by which a service's containers and networks are found.
    fn labels_of(&self, service: &impl std::fmt::Display) -> HashMap<String, String> {
        let [home, name] = self.owner_labels().map(String::from);
        HashMap::from([(home, self.config.home.clone()), (name, service.to_string())])
    }

    /// Returns the client. The first call agrees with the engine on an API version (1.41 or newer).
    async fn client(&self) -> Result<Docker, EngineError> {
        if let Some(client) = &*self.client.lock() {
            return Ok(client.clone());
        }

        // Several callers may get here at once; each waits for its own limit, not for another's.
        let what = "ask for its version";
        let path = self.config.socket.to_string_lossy().into_owned();
        let raw = Docker::connect_with_unix(&path, CLIENT_TIMEOUT_S, API_DEFAULT_VERSION)
            .map_err(|e| EngineError::from_bollard(what, e))?;
        let client = self.call(what, self.config.limits.query, raw.negotiate_version()).await?;
        *self.client.lock() = Some(client.clone());
        Ok(client)
    }

    /// Drops the client if the error suggests that the engine was replaced, so that the API version is agreed again.
    fn reset_client_after(&self, error: &EngineError) {
        if matches!(error, EngineError::Gone { .. }) || error.is_status(400) {
            *self.client.lock() = None;
        }
    }

    /// Waits for the engine's response, but no longer than `limit`.
    async fn call<T>(
        &self,
        what: &str,
        limit: Duration,
        response: impl Future<Output = Result<T, bollard::errors::Error>>,
    ) -> Result<T, EngineError> {
        match tokio::time::timeout(limit, response).await {
            Err(_) => Err(EngineError::Slow { what: what.to_owned(), limit }),
            Ok(response) => response
                .map_err(|e| self.masked_error(EngineError::from_bollard(what, e)))
                .inspect_err(|e| self.reset_client_after(e)),
        }
    }

    /// [`Self::call`] for a request that lists or inspects containers.
    async fn query_containers<T, F: Future<Output = Result<T, bollard::errors::Error>>>(
        &self,
        what: &str,
        limit: Duration,
        request: impl Fn() -> F,
    ) -> Result<T, EngineError> {
        retry_while(EngineError::is_podmans_ended_process, limit, || self.call(what, limit, request())).await
    }

    /// The same engine, which also masks the values that `mask` gives at the time.
    pub fn with_mask(self, mask: impl Fn() -> Arc<ValueMask> + Send + Sync + 'static) -> Self {
        Self { mask: Arc::new(mask), ..self }
    }

    /// Hides secrets in a text from the engine. The engine repeats what it was given, such as the password among a
    /// mount's options, and so do builds and health tests. Their messages end in `status`, in events and in mail, so
    /// they are masked as they arrive.
    fn masked(&self, text: &str) -> String {
        if text.is_empty() { String::new() } else { (self.mask)().apply(text) }
    }

    fn masked_error(&self, mut error: EngineError) -> EngineError {
        if let EngineError::Refused { reason, .. }
        | EngineError::Garbled { reason, .. }
        | EngineError::Image { reason, .. } = &mut error
        {
            *reason = self.masked(reason);
        }
        error
    }
}

/// Repeats a request while its error `is_transient`, that is, while the engine refuses it only because of what it is
/// doing at that moment. Returns that error once `limit` has passed.
async fn retry_while<T, F: Future<Output = Result<T, EngineError>>>(
    is_transient: fn(&EngineError) -> bool,
    limit: Duration,
    request: impl Fn() -> F,
) -> Result<T, EngineError> {
    let started_at = Instant::now();
    loop {
        match request().await {
            Err(e) if is_transient(&e) && started_at.elapsed() < limit => {}
            response => return response,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
