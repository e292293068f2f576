//! One radiator pulls or builds an image and hands it on. Whoever lacks one asks the others of its architecture first, waits
//! while one of them is getting it, and pulls or builds it only if none has it.

use crate::containers::Containers;
use crate::home_keys;
use crate::member_call::{Acknowledged, MemberCall, MemberError, RawBytes, call};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::env::consts::ARCH;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::Node;
use thermidor_services::docker::{
    AppPlan, Engine, EngineError, Fetching, ImageSupply, OfferedImage, RegistryLogin, WantedImage,
};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::{info, warn};

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const QUERY_INTERVAL: Duration = Duration::from_millis(300);

/// How often an image that waits for its turn checks whether a service is down without it.
const URGENCY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long another radiator's download or build is waited for.
const PEER_FETCH_TIMEOUT: Duration = Duration::from_secs(600);

/// How long after it has arrived an image is handed on by its tag. An older one may not be what the tag means.
const FRESH_AGE_MAX: Duration = Duration::from_secs(3600);

/// A chunk is sent once it has this many bytes, or after this time. Other responses wait behind one chunk at most.
const CHUNK_BYTES: usize = 256 << 10;
const CHUNK_FILL_TIMEOUT: Duration = Duration::from_secs(5);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

/// How long an export waits for the next request.
const EXPORT_IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// How many of the engine's own chunks are kept ready.
const EXPORT_AHEAD: usize = 4;

/// The values of a chunk's first byte, which says whether more chunks follow.
const MORE: u8 = 0;
const LAST: u8 = 1;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HasImage {
    Has { image: WantedImage, architecture: String },
}

impl MemberCall for HasImage {
    const NAME: &'static str = "image";
    type Response = Holding;
}

/// Begins an export, in place of an earlier one of that image for this member.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExportImage {
    Export { id: String, ticket: u64 },
}

impl MemberCall for ExportImage {
    const NAME: &'static str = "image";
    type Response = Acknowledged;
}

/// Requests the next chunk of an export. The response is `MORE` or `LAST`, followed by the next bytes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NextChunk {
    #[serde(rename = "piece")]
    Chunk { ticket: u64 },
}

impl MemberCall for NextChunk {
    const NAME: &'static str = "image";
    type Response = RawBytes;
}

#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("that export has ended")]
    Ended,
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Holding {
    Nothing,
    /// The radiator lacks the image too, and asks the others.
    Asking,
    /// The radiator pulls or builds the image.
    Downloading,
    Here(OfferedImage),
}

#[derive(Debug, PartialEq, Eq)]
enum NextSource {
    Member(NodeId, OfferedImage),
    Wait,
    Registry,
}

/// Decides where an image comes from. Of several radiators that lack it, the one with the lowest number downloads it.
/// In the first [`QUERY_TIMEOUT`] (`is_early`) that one waits too: another may have asked just before the image was
/// wanted here, and be about to download it.
fn next_source(me: NodeId, responses: Vec<(NodeId, Holding)>, is_early: bool) -> NextSource {
    let mut next = NextSource::Registry;
    for (member, holding) in responses {
        match holding {
            Holding::Here(offered) => return NextSource::Member(member, offered),
            Holding::Downloading => next = NextSource::Wait,
            Holding::Asking if is_early || member < me => next = NextSource::Wait,
            Holding::Asking | Holding::Nothing => {}
        }
    }
    next
}

struct ImageExport {
    image: String,
    requested_at: Instant,
    chunks: mpsc::Receiver<Bytes>,
    task: JoinHandle<Result<(), EngineError>>,
}

pub struct ImageHandover {
    node: Node,
    engine: Engine,
    containers: Containers,
    /// What this radiator is getting.
    wanted: Mutex<BTreeMap<WantedImage, Holding>>,
    /// When images have arrived here.
    arrived: Mutex<BTreeMap<WantedImage, Instant>>,
    /// The open exports, by member and ticket. An export is taken out while a chunk is read.
    exports: Mutex<BTreeMap<(NodeId, u64), ImageExport>>,
}

/// Tells the others that an image is wanted here, until it is dropped.
struct WantedHere<'a>(&'a ImageHandover, &'a WantedImage);

impl WantedHere<'_> {
    fn set(&self, holding: Holding) {
        self.0.wanted.lock().insert(self.1.clone(), holding);
    }
}

impl Drop for WantedHere<'_> {
    fn drop(&mut self) {
        self.0.wanted.lock().remove(self.1);
    }
}

/// The next bytes of an export, and whether more follow.
async fn next_chunk(node: &Node, from: NodeId, ticket: u64) -> io::Result<(Bytes, bool)> {
    let RawBytes(chunk) =
        call(node, from, &NextChunk::Chunk { ticket }, CHUNK_TIMEOUT).await.map_err(io::Error::other)?;
    let has_more = *chunk.first().ok_or(io::ErrorKind::UnexpectedEof)? == MORE;
    Ok((chunk.slice(1..), has_more))
}

impl ImageHandover {
    pub fn new(containers: Containers) -> Arc<Self> {
        Arc::new(Self {
            node: containers.node.clone(),
            engine: containers.engine.clone(),
            containers,
            wanted: Mutex::default(),
            arrived: Mutex::default(),
            exports: Mutex::default(),
        })
    }

    async fn get(&self, image: &WantedImage, otherwise: Fetching<'_>) -> Result<(), EngineError> {
        let wanted = WantedHere(self, image);
        wanted.set(Holding::Asking);
        if !self.get_from_members(image).await {
            wanted.set(Holding::Downloading);
            otherwise.await?;
        }

        let mut arrived = self.arrived.lock();
        arrived.retain(|_, at| at.elapsed() < FRESH_AGE_MAX);
        arrived.insert(image.clone(), Instant::now());
        Ok(())
    }

    /// Returns whether the image is here now.
    async fn get_from_members(&self, image: &WantedImage) -> bool {
        let state = self.node.state().borrow();
        let me = self.node.id();
        let radiators = state.radiators().filter(|(id, _)| **id != me);
        let mut others: BTreeSet<NodeId> = radiators.map(|(id, _)| *id).collect();

        let began = Instant::now();
        while began.elapsed() < PEER_FETCH_TIMEOUT {
            let is_early = began.elapsed() < QUERY_TIMEOUT;
            let queries: Vec<_> = others.iter().map(|member| self.holding_of(*member, image)).collect();
            match next_source(me, join_all(queries).await, is_early) {
                NextSource::Registry => break,
                NextSource::Wait => tokio::time::sleep(QUERY_INTERVAL).await,
                NextSource::Member(member, offered) => {
                    let from = state.name_of(member);
                    info!(image = %image.name, "getting the image from {from}");
                    match self.load(member, image, &offered).await {
                        Ok(()) => return true,
                        Err(e) => warn!(image = %image.name, "can't get the image from {from}: {e:#}"),
                    }
                    others.remove(&member);
                }
            }
        }
        false
    }

    /// A member that does not answer has nothing to give.
    async fn holding_of(&self, member: NodeId, image: &WantedImage) -> (NodeId, Holding) {
        let request = HasImage::Has { image: image.clone(), architecture: ARCH.into() };
        (member, call(&self.node, member, &request, QUERY_TIMEOUT).await.unwrap_or(Holding::Nothing))
    }

    /// Whether a service that has this image is down.
    async fn is_urgent(&self, image: &str) -> bool {
        let plans = self.containers.specs.plans();
        let has_image =
            |plan: &&AppPlan| plan.parts.values().any(|part| part.container.image.reference() == image);
        let users: Vec<ServiceName> =
            plans.values().flatten().filter(has_image).map(|plan| plan.service.clone()).collect();

        let state = self.node.state().borrow();
        for service in &users {
            if self.is_down(&state, service, image).await {
                return true;
            }
        }
        false
    }

    /// Whether a service is down; one that has never run is not. The state names a lost active until a standby is
    /// ready, so the active is asked.
    async fn is_down(&self, state: &State, service: &ServiceName, image: &str) -> bool {
        let Some(placed) = state.services.get(service) else { return false };
        if placed.epoch == 0 || state.overrides.stopped.contains(service) {
            return false;
        }

        match placed.active {
            None => true,
            Some(active) if active == self.node.id() => !self.containers.shared.lock().is_running(service),
            Some(active) => {
                let image = WantedImage { name: image.to_owned(), platform: None };
                let request = HasImage::Has { image, architecture: ARCH.into() };
                matches!(call(&self.node, active, &request, QUERY_TIMEOUT).await, Err(MemberError::Call(_)))
            }
        }
    }

    async fn load(&self, from: NodeId, image: &WantedImage, offered: &OfferedImage) -> anyhow::Result<()> {
        let node = self.node.clone();
        let ticket = rand::random::<u64>();
        call(&node, from, &ExportImage::Export { id: offered.id.clone(), ticket }, QUERY_TIMEOUT).await?;
        let archive = futures::stream::unfold(Some(node), move |node: Option<Node>| async move {
            let node = node?;
            Some(match next_chunk(&node, from, ticket).await {
                Ok((chunk, has_more)) => (Ok(chunk), has_more.then_some(node)),
                Err(e) => (Err(e), None),
            })
        });
        Ok(self.engine.load_image(image, offered, archive).await?)
    }

    /// Tells another radiator whether an image is here.
    pub async fn handle_has_image(&self, request: HasImage) -> Result<Holding, EngineError> {
        let HasImage::Has { image, architecture } = request;
        if architecture == ARCH { self.holding(&image).await } else { Ok(Holding::Nothing) }
    }

    pub fn begin_export(&self, from: NodeId, request: ExportImage) -> Acknowledged {
        let ExportImage::Export { id, ticket } = request;
        let (sender, chunks) = mpsc::channel(EXPORT_AHEAD);
        let engine = self.engine.clone();
        let image = id.clone();
        let task =
            thermidor_worker::spawn(
                async move { engine.export_image(&id, &sender, EXPORT_IDLE_TIMEOUT).await },
            );

        let mut exports = self.exports.lock();
        exports.retain(|(to, _), earlier| {
            earlier.requested_at.elapsed() < EXPORT_IDLE_TIMEOUT && (*to != from || earlier.image != image)
        });
        exports.insert((from, ticket), ImageExport { image, requested_at: Instant::now(), chunks, task });
        Acknowledged
    }

    async fn holding(&self, image: &WantedImage) -> Result<Holding, EngineError> {
        let wanted = self.wanted.lock().get(image).cloned();
        if let Some(holding) = wanted {
            return Ok(holding);
        }

        let is_fresh = self.arrived.lock().get(image).is_some_and(|at| at.elapsed() < FRESH_AGE_MAX);
        if !is_fresh && !image.names_its_version() {
            return Ok(Holding::Nothing);
        }
        let offered = self.engine.offer_image(image).await?;
        Ok(offered.map_or(Holding::Nothing, Holding::Here))
    }

    pub async fn handle_next_chunk(&self, to: NodeId, request: NextChunk) -> Result<RawBytes, ExportError> {
        let NextChunk::Chunk { ticket } = request;
        let mut export = self.exports.lock().remove(&(to, ticket)).ok_or(ExportError::Ended)?;

        let mut chunk = vec![MORE];
        let deadline = tokio::time::Instant::now() + CHUNK_FILL_TIMEOUT;
        while chunk.len() < CHUNK_BYTES {
            let Ok(next) = tokio::time::timeout_at(deadline, export.chunks.recv()).await else { break };
            let Some(bytes) = next else {
                export.task.await??;
                chunk[0] = LAST;
                return Ok(RawBytes(chunk.into()));
            };
            chunk.extend_from_slice(&bytes);
        }

        export.requested_at = Instant::now();
        self.exports.lock().insert((to, ticket), export);
        Ok(RawBytes(chunk.into()))
    }
}

impl ImageSupply for ImageHandover {
    fn logins(&self) -> BTreeMap<String, RegistryLogin> {
        let state = self.node.state().borrow();
        let mut logins = BTreeMap::new();
        for (registry, login) in state.spec().into_iter().flat_map(|spec| &spec.registries) {
            match home_keys::open_named(&self.node, &state, &login.password) {
                Ok(password) => drop(logins.insert(registry.clone(), (login.user.clone(), password))),
                Err(e) => warn!(%registry, "can't use the login of home.yaml: {e:#}"),
            }
        }
        logins
    }

    fn fetch<'a>(&'a self, image: &'a WantedImage, otherwise: Fetching<'a>) -> Fetching<'a> {
        Box::pin(self.get(image, otherwise))
    }

    fn until_urgent<'a>(&'a self, image: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            while !self.is_urgent(image).await {
                tokio::time::sleep(URGENCY_CHECK_INTERVAL).await;
            }
        })
    }

    fn may_go_back(&self, service: &ServiceName) -> bool {
        let state = self.node.state().borrow();
        state.keeps_replaced_images(service)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_all_that_lack_an_image_one_downloads_it_and_the_others_get_it_from_there() {
        let all_ask =
            |me| next_source(me, (1..=3).filter(|n| *n != me).map(|n| (n, Holding::Asking)).collect(), false);
        assert_eq!([1, 2, 3].map(all_ask), [NextSource::Registry, NextSource::Wait, NextSource::Wait]);
        assert_eq!(
            next_source(1, vec![(2, Holding::Nothing), (3, Holding::Downloading)], false),
            NextSource::Wait
        );
        assert_eq!(next_source(1, vec![(2, Holding::Asking)], true), NextSource::Wait);
        assert_eq!(next_source(3, vec![(1, Holding::Nothing)], true), NextSource::Registry);
        let offered = OfferedImage { id: "sha256:1".into(), layers: vec![], digests: vec![] };
        let responses = vec![(2, Holding::Downloading), (3, Holding::Here(offered.clone()))];
        assert_eq!(next_source(1, responses, true), NextSource::Member(3, offered));
    }
}
