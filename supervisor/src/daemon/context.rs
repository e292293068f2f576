//! The parts of the daemon, put together. Only what starts tasks or passes requests on sees all of them; each part has
//! what it uses.

use super::backups::{Backups, Holds};
use super::build_contexts::BuildContexts;
use super::image_handover::ImageHandover;
use super::leader::Leader;
use super::mail::MailParts;
use super::node::container_specs::ContainerSpecs;
use super::node::containers::Containers;
use super::node::guard_client::GuardConnection;
use super::node::lease_page::GuardLeasePage;
use super::node::observed::{AppRuns, SharedObserved};
use super::restores::Restores;
use super::updates::Updates;
use super::upgrade::Upgrades;
use super::volumes::Volumes;
use crate::paths::Paths;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use thermidor_raft::Node;
use thermidor_services::docker::{Engine, EngineConfig};

/// How a daemon runs.
#[derive(Debug, Clone)]
pub struct RunOptions {
    pub paths: Paths,
    /// Its IP is one of this machine's; other members reach this one at all of them.
    pub listen: SocketAddr,
    /// The address to tell the home, if a person has given one.
    pub advertise: Option<SocketAddr>,
    /// The container engine's socket.
    pub engine_socket: PathBuf,
}

/// The parts of the daemon. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// This member of the home.
    pub node: Node,
    pub leader: Leader,
    pub paths: Paths,
    pub engine: Engine,
    /// The observed state of this radiator.
    pub shared: SharedObserved,
    pub containers: Containers,
    pub volumes: Volumes,
    pub backups: Backups,
    pub restores: Restores,
    pub build_contexts: BuildContexts,
    pub images: Arc<ImageHandover>,
    pub updates: Updates,
}

impl Context {
    pub fn mail(&self) -> MailParts {
        let Self { node, paths, engine, shared, containers, .. } = self.clone();
        MailParts { node, paths, engine, shared, specs: containers.specs }
    }

    pub fn new(options: RunOptions, node: Node) -> anyhow::Result<Self> {
        let (leader, paths) = (Leader::new(node.clone()), options.paths);
        let config = EngineConfig::new(node.identity().own.home.to_string(), &paths.data);
        let engine = Engine::new(EngineConfig { socket: options.engine_socket, ..config })?;
        let shared = SharedObserved::default();
        shared.lock().apps = AppRuns::load(&paths.run);
        let build_contexts = BuildContexts::new(node.clone(), &paths);
        let specs = ContainerSpecs::new(node.clone(), paths.clone(), build_contexts.clone());
        let sealed = specs.sealed.clone();
        let engine = engine.with_mask(move || sealed.mask());
        let volumes = Volumes::new(node.id(), paths.clone(), shared.clone(), node.state());
        let containers = Containers {
            node: node.clone(),
            paths: paths.clone(),
            engine: engine.clone(),
            specs: specs.clone(),
            firewall: Arc::default(),
            listing: Arc::default(),
            guard: GuardConnection::new(paths.run.clone(), shared.clone()),
            page: Arc::new(GuardLeasePage::new(paths.lease_page())),
            shared: shared.clone(),
        };
        let backups = Backups {
            node: node.clone(),
            leader: leader.clone(),
            paths: paths.clone(),
            queue: Default::default(),
            refused: Arc::default(),
            engine: engine.clone(),
            specs,
            build_contexts: build_contexts.clone(),
            holds: Holds::new(node.clone(), paths.clone(), shared.clone()),
        };
        let restores = Restores {
            node: node.clone(),
            paths: paths.clone(),
            shared: shared.clone(),
            progress: Default::default(),
        };
        let images = ImageHandover::new(containers.clone());
        let updates =
            Updates { containers: containers.clone(), restores: restores.clone(), fetches: Arc::default() };
        Ok(Self {
            node,
            leader,
            paths,
            engine,
            shared,
            containers,
            volumes,
            backups,
            restores,
            build_contexts,
            images,
            updates,
        })
    }

    pub fn upgrades(&self) -> Upgrades {
        let Self { node, paths, volumes, containers, .. } = self.clone();
        Upgrades { node, paths, volumes, containers }
    }
}
