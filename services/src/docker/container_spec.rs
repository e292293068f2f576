//! Everything the engine needs to create a container, decided beforehand by a recipe.

use super::image_supply::ImageVariant;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use thermidor_model::ServiceName;
use thermidor_model::spec::{HealthSpec, PortSpec};
use thermidor_model::update::FIRST_BUILD;

/// The capabilities of Docker's default set that every container keeps. A recipe may name fewer or others. These are
/// left out: NET_RAW (forged packets on the bridge), MKNOD, SETPCAP, SETFCAP and AUDIT_WRITE.
pub const CAPABILITIES: [&str; 9] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "SETGID",
    "SETUID",
    "SYS_CHROOT",
];

/// Limit of processes and threads per container, unless its recipe sets another.
pub const PIDS_MAX: i64 = 2048;

/// Where an image comes from.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub enum ImageSource {
    /// From a registry, or already on this machine.
    Pull {
        /// `name:tag` as in Compose.
        reference: String,
        /// The digest of the version that the home runs, or `None` for the one that the tag means on this radiator. It
        /// is no part of a container's plan, so agreeing on the version that runs replaces no container.
        #[serde(skip)]
        version: Option<String>,
        /// The platform, as in [`ImageVariant`].
        #[serde(skip)]
        platform: Option<String>,
    },
    /// Built here from a packed context.
    Build {
        name: String,
        /// The BLAKE3 hash of the context and of everything else that changes the result, in hex.
        hash: String,
        /// The Dockerfile's path in the context.
        dockerfile: String,
        args: BTreeMap<String, String>,
        /// A mark of when a new build was last requested, or `None` if none ever was.
        #[serde(skip)]
        version: Option<String>,
        /// The stage and the platform. They are covered by `hash`.
        #[serde(skip)]
        variant: ImageVariant,
        /// The context, an uncompressed tar.
        #[serde(skip)]
        context: Bytes,
    },
}

impl ImageSource {
    /// An image from a registry, in the version that its tag means.
    pub fn pull(reference: impl Into<String>) -> Self {
        Self::Pull { reference: reference.into(), version: None, platform: None }
    }

    /// The name under which Docker knows the image, version included.
    pub fn reference(&self) -> String {
        match self {
            Self::Pull { reference, version: Some(digest), .. } => with_digest(reference, digest),
            Self::Pull { reference, version: None, .. } => {
                let name = reference.rsplit('/').next().unwrap_or(reference);
                if name.contains(':') || name.contains('@') {
                    reference.clone()
                } else {
                    format!("{reference}:latest")
                }
            }
            Self::Build { version: Some(version), .. } if version != FIRST_BUILD => {
                format!("{}-{version}", self.name())
            }
            Self::Build { .. } => self.name(),
        }
    }

    /// The name that all versions have in common: as in home.yaml, or that of an image that is built.
    pub fn name(&self) -> String {
        match self {
            Self::Pull { reference, .. } => reference.clone(),
            Self::Build { name, hash, .. } => {
                format!("thermidor/{name}:{}", hash.get(..16).unwrap_or(hash))
            }
        }
    }

    pub fn version(&self) -> Option<&str> {
        match self {
            Self::Pull { version, .. } | Self::Build { version, .. } => version.as_deref(),
        }
    }

    /// The same image in another version.
    pub fn at_version(mut self, wanted: Option<String>) -> Self {
        match &mut self {
            Self::Pull { version, .. } | Self::Build { version, .. } => *version = wanted,
        }
        self
    }
}

/// The name of one version of an image: `nextcloud@sha256:...` for `nextcloud:30`.
pub(super) fn with_digest(reference: &str, digest: &str) -> String {
    format!("{}@{digest}", without_tag(reference))
}

/// The repository of a reference, without tag and digest.
pub(super) fn without_tag(reference: &str) -> &str {
    let reference = reference.split('@').next().unwrap_or(reference);
    match reference.rsplit_once(':') {
        // A colon before a slash belongs to the registry's port.
        Some((name, tag)) if !tag.contains('/') => name,
        _ => reference,
    }
}

impl fmt::Debug for ImageSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reference())
    }
}

/// A folder of the radiator that is visible in the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindMount {
    /// Path on the radiator; must exist when the container is created.
    pub host: PathBuf,
    /// The folder below `host` that is mounted instead of it; it is created if it is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    /// Absolute path in the container.
    pub path: String,
    pub read_only: bool,
    /// The mountpoint (`host` or a folder above it) that must be mounted before a start, or `None` if none must be.
    pub mountpoint: Option<PathBuf>,
    /// Whether an empty folder is filled from the image, owners included, at the first start, as Docker does with named
    /// volumes.
    pub seed: bool,
}

impl BindMount {
    /// A mount of all of `host`, which waits for no mountpoint and is not filled from the image.
    pub(crate) fn plain(host: &Path, path: &str, read_only: bool) -> Self {
        Self { host: host.into(), subpath: None, path: path.into(), read_only, mountpoint: None, seed: false }
    }

    /// What is mounted: `host`, or the folder below it.
    pub fn source(&self) -> PathBuf {
        match &self.subpath {
            Some(below) => self.host.join(below),
            None => self.host.clone(),
        }
    }
}

/// What a container may reach. The firewall enforces it. It is a part of the plan, so a change ends the open
/// connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Reach {
    /// The container is on the engine's default bridge, as in earlier versions.
    Everything,
    /// The container has its own network, and reaches the internet, DNS and published ports.
    Internet,
    /// The container also reaches its radiator and private addresses.
    Lan,
}

impl Reach {
    pub(super) fn is_default_bridge(&self) -> bool {
        *self == Self::Everything
    }
}

#[derive(Clone, PartialEq, Serialize)]
pub struct ContainerSpec {
    pub service: ServiceName,
    pub image: ImageSource,
    /// Replaces the image's command.
    pub command: Option<Vec<String>>,
    /// Replaces the image's entrypoint.
    pub entrypoint: Option<Vec<String>>,
    /// In clear text, with secrets decrypted.
    pub environment: BTreeMap<String, String>,
    /// The ports that the ingress publishes; Docker itself publishes none.
    pub ports: Vec<PortSpec>,
    pub mounts: Vec<BindMount>,
    /// In-memory folders with their mount options.
    pub tmpfs: BTreeMap<String, String>,
    /// Docker's own health check.
    pub healthcheck: Option<HealthSpec>,
    /// The value of `user:`.
    pub user: Option<String>,
    /// The value of `working_dir:`.
    pub working_dir: Option<String>,
    /// Whether the engine's own init is the first process; it reaps orphans. Images that bring their own init don't
    /// start with it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub init: bool,
    /// Host name in the container. It is the same on every radiator, because file names contain it.
    pub hostname: String,
    pub memory_max_bytes: Option<u64>,
    pub cpus_max: Option<f64>,
    pub pids_max: i64,
    pub capabilities: Vec<String>,
    pub read_only_root: bool,
    /// How long a planned stop may take.
    pub stop_grace_s: u64,
    #[serde(skip_serializing_if = "Reach::is_default_bridge")]
    pub reach: Reach,
}

impl ContainerSpec {
    /// The BLAKE3 hash of everything that a container is created from, for the label `thermidor.plan`.
    ///
    /// Ports are left out: Docker does not publish them, so changing them needs no new container. The image's version
    /// is left out too, and [`Engine::is_current`](super::Engine::is_current) compares it. In a health check, what is
    /// not given counts as Docker's default, because earlier versions stored that and an upgrade must not restart
    /// services.
    pub fn hash(&self) -> String {
        let healthcheck = self.healthcheck.as_ref().map(HealthSpec::with_defaults);
        let created_from = Self { ports: Vec::new(), healthcheck, ..self.clone() };
        let bytes = serde_json::to_vec(&created_from).unwrap_or_default();
        blake3::hash(&bytes).to_hex()[..32].to_owned()
    }
}

/// Omits the environment's values, which may be secrets.
impl fmt::Debug for ContainerSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContainerPlan")
            .field("service", &self.service)
            .field("image", &self.image)
            .field("environment", &self.environment.keys().collect::<Vec<_>>())
            .field("mounts", &self.mounts)
            .field("hash", &self.hash())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn plan() -> ContainerSpec {
        ContainerSpec {
            service: ServiceName::new("notes").unwrap(),
            image: ImageSource::pull("example/notes:1"),
            command: None,
            entrypoint: None,
            environment: BTreeMap::from([("KEY".to_owned(), "sesame".to_owned())]),
            ports: vec![],
            mounts: vec![],
            tmpfs: BTreeMap::new(),
            healthcheck: None,
            user: None,
            working_dir: None,
            init: false,
            hostname: "notes".into(),
            memory_max_bytes: None,
            cpus_max: None,
            pids_max: PIDS_MAX,
            capabilities: CAPABILITIES.map(String::from).to_vec(),
            read_only_root: false,
            stop_grace_s: 10,
            reach: Reach::Everything,
        }
    }

    #[test]
    fn the_hash_depends_only_on_what_the_container_is_created_from() {
        let one = plan();
        assert_eq!(one.hash(), plan().hash());
        assert_eq!(one.hash().len(), 32);

        let port = PortSpec { published: 80, target: 80, proxy_protocol: false };
        assert_eq!(ContainerSpec { ports: vec![port], ..plan() }.hash(), one.hash());
        let image = plan().image.at_version(Some("sha256:abc".into()));
        assert_eq!(ContainerSpec { image, ..plan() }.hash(), one.hash(), "what runs was agreed on");

        for other in [
            ContainerSpec { command: Some(vec![]), ..plan() },
            ContainerSpec { environment: BTreeMap::new(), ..plan() },
            ContainerSpec { stop_grace_s: 11, ..plan() },
            ContainerSpec { reach: Reach::Internet, ..plan() },
        ] {
            assert_ne!(other.hash(), one.hash());
        }
        assert!(!serde_json::to_string(&one).unwrap().contains("reach"), "an upgrade restarts nothing");
    }

    #[test]
    fn explicit_default_health_check_values_do_not_change_the_hash() {
        let hash = |interval_ms, retries| {
            let health =
                HealthSpec { test: vec![], interval_ms, timeout_ms: 30_000, start_period_ms: 0, retries };
            ContainerSpec { healthcheck: Some(health), ..plan() }.hash()
        };
        assert_eq!(hash(0, 0), hash(30_000, 3));
        assert_ne!(hash(0, 0), hash(0, 5));
    }

    #[test]
    fn a_plan_is_printed_without_the_values_of_its_environment() {
        let printed = format!("{:?}", plan());
        assert!(printed.contains("KEY") && !printed.contains("sesame"), "{printed}");
    }

    #[test]
    fn a_reference_without_a_tag_means_latest() {
        let of = |r: &str| ImageSource::pull(r).reference();
        assert_eq!(of("nginx"), "nginx:latest");
        assert_eq!(of("host:5000/nginx"), "host:5000/nginx:latest");
        assert_eq!(of("nginx:1"), "nginx:1");
        assert_eq!(of("nginx@sha256:abc"), "nginx@sha256:abc");
    }

    #[test]
    fn each_version_of_an_image_has_a_name_of_its_own() {
        let of = |r: &str| ImageSource::pull(r).at_version(Some("sha256:abc".into())).reference();
        assert_eq!(of("nginx"), "nginx@sha256:abc");
        assert_eq!(of("host:5000/nginx"), "host:5000/nginx@sha256:abc");
        assert_eq!(of("host:5000/nginx:1"), "host:5000/nginx@sha256:abc");

        let mail = crate::recipe::mail::mail_image();
        let newer = mail.clone().at_version(Some("7".into()));
        assert_eq!(newer.reference(), format!("{}-7", mail.reference()));
        assert_eq!(newer.name(), mail.reference());
    }
}
