//! The daemon's part in an upgrade: receiving and installing a package, running the switcher, and reporting the result.

pub mod push;
pub mod trial;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::upgrade::{
    Installation, InstallationStage, NO_ANSWER, Obstacle, Phase, Release, Software, UpgradeStep,
    ensure_not_switching,
};
use thermidor_api::{CommandError, EncodedResponse};
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::durable_file::{make_dir, remove_if_there, sync_dir};
use thermidor_host::paths::{Paths, this_program};
use thermidor_host::slowness::stretched;
use thermidor_machine::upgrade::dpkg::PackageFile;
use thermidor_machine::upgrade::record::{InstallOrder, ProgramLocations, SwitchRecord};
use thermidor_machine::upgrade::staging::Arrival;
use thermidor_machine::upgrade::{dpkg, programs, record, staging, switcher};
use thermidor_model::state::Role;
use thermidor_model::{Command, NodeId, Problem, ProblemCode, RadiatorName};
use thermidor_radiator::command_support::{member, propose_command};
use thermidor_radiator::leader::Leader;
use thermidor_radiator::member_call::{Body, BodyError, MemberCall, MemberError, call};
use thermidor_raft::version::kept_program;
use thermidor_raft::{CallError, Node};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tracing::warn;

/// A step for a member. It travels as one line, followed by the bytes of a part of the package.
#[derive(Debug)]
pub struct UpgradeCall {
    step: UpgradeStep,
    part: Bytes,
}

impl Body for UpgradeCall {
    fn to_bytes(&self) -> Result<Bytes, BodyError> {
        Ok([&self.step.to_bytes()?[..], b"\n", &self.part[..]].concat().into())
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, BodyError> {
        let end = bytes.iter().position(|byte| *byte == b'\n').ok_or(BodyError::Incomplete)?;
        Ok(Self { step: Body::from_bytes(bytes.slice(..end))?, part: bytes.slice(end + 1..) })
    }
}

impl MemberCall for UpgradeCall {
    const NAME: &'static str = "upgrade";
    /// Each step names the type that its response is decoded to.
    type Response = EncodedResponse;
}

/// How much of a package is sent at once.
const PART_BYTES: usize = 512 << 10;

/// The room that an upgrade needs on the disk of the data folder, for the package and copies of the installed files.
const ROOM_BYTES: u64 = 512 << 20;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(50);

/// How often to check for a switcher that is missing, and for a result to report.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// How long an announcement counts. A switcher that waits repeats it every few seconds.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(20);

/// Where installed programs are. A program that runs from a build folder is large, and changes all the time.
const INSTALLED_BELOW: [&str; 2] = ["/usr", "/opt"];

/// A switcher's message that a version waits on its member.
#[derive(Clone)]
struct Announcement {
    release: Release,
    obstacle: Obstacle,
    received: Instant,
}

/// This member's part in upgrades. Cheap to clone.
#[derive(Clone)]
pub struct Upgrades {
    node: Node,
    leader: Leader,
    paths: Paths,
    /// Wakes the [`UpgradeRunner`].
    wake: Arc<Notify>,
    announced: Arc<Mutex<Option<Announcement>>>,
    /// This is held while a result is reported, so that it is reported once.
    reporting: Arc<tokio::sync::Mutex<()>>,
}

/// Passes a step of the command on to a member, or to this member if `radiator` is `None`.
pub async fn forward(
    node: &Node,
    radiator: Option<RadiatorName>,
    step: UpgradeStep,
) -> Result<EncodedResponse, CommandError> {
    let to = match radiator {
        Some(name) => member(&node.state().borrow(), &name)?,
        None => node.id(),
    };
    send(node, to, step).await
}

async fn send(node: &Node, to: NodeId, step: UpgradeStep) -> Result<EncodedResponse, CommandError> {
    let part = match &step {
        UpgradeStep::Receive { file, offset, .. } => read_part(file, *offset)
            .map_err(|e| CommandError::new(format!("can't read {}: {e}", file.display())))?,
        _ => Vec::new(),
    };

    let timeout = if matches!(step, UpgradeStep::Inspect(_)) {
        stretched(RESPONSE_TIMEOUT / 10)
    } else {
        RESPONSE_TIMEOUT
    };
    match call(node, to, &UpgradeCall { step, part: part.into() }, timeout).await {
        Ok(response) => Ok(response),
        Err(MemberError::Call(CallError::Unreachable(_) | CallError::Lost(_))) => {
            Err(CommandError::new(NO_ANSWER))
        }
        Err(e) => Err(CommandError::new(e.to_string())),
    }
}

fn read_part(file: &Path, offset: u64) -> std::io::Result<Vec<u8>> {
    let mut part = vec![0; PART_BYTES];
    let length = File::open(file)?.read_at(&mut part, offset)?;
    part.truncate(length);
    Ok(part)
}

impl Upgrades {
    pub fn new(node: Node, leader: Leader, paths: Paths) -> Self {
        Self {
            node,
            leader,
            paths,
            wake: Arc::default(),
            announced: Arc::default(),
            reporting: Arc::default(),
        }
    }

    /// Handles a step that a member has sent.
    pub async fn handle(
        &self,
        from: NodeId,
        UpgradeCall { step, part }: UpgradeCall,
    ) -> Result<EncodedResponse> {
        let role = self.node.state().borrow().members.get(&from).map(|member| member.role);
        // A package runs as root, so only a radiator may send one to another member.
        ensure!(
            from == self.node.id() || role == Some(Role::Radiator) || matches!(step, UpgradeStep::Inspect(_)),
            "a witness upgrades only itself: run this on a radiator"
        );

        let this = self.clone();
        Ok(match step {
            UpgradeStep::Inspect(reply) => reply.with(spawn_blocking(move || this.inspect()).await??)?,
            UpgradeStep::Receive { offset, reply, .. } => {
                reply.with(spawn_blocking(move || receive(&this.paths, offset, &part)).await??)?
            }
            UpgradeStep::Install { hash, stop_timeout_s, left_out, reply } => {
                spawn_blocking(move || order_installation(&this.paths, &hash, stop_timeout_s, left_out))
                    .await??;
                self.wake.notify_one();
                reply.with(())?
            }
            UpgradeStep::Announce { release, obstacle, reply } => {
                *self.announced.lock() = Some(Announcement { release, obstacle, received: Instant::now() });
                reply.with(())?
            }
            UpgradeStep::Report(reply) => {
                self.report().await?;
                reply.with(())?
            }
        })
    }

    /// Returns, for `status`, why the home does not switch to a version that some member has staged.
    pub fn problem(&self) -> Option<Problem> {
        if let Err(switching) = ensure_not_switching(&self.paths) {
            return Some(Problem::new(ProblemCode::OlderMember, switching.text));
        }

        let announced = self.announced.lock().clone();
        let Announcement { release, obstacle, .. } =
            announced.filter(|it| it.received.elapsed() < stretched(ANNOUNCEMENT_TTL))?;
        let problem =
            Problem::new(ProblemCode::OlderMember, format!("version {release} waits, because {obstacle}"));
        Some(match obstacle {
            Obstacle::NotStaged(_) | Obstacle::FailedOn(_) => {
                problem.advise(": ", "`thermidor upgrade FILE` installs it on every member")
            }
            _ => problem,
        })
    }

    /// Reads the record of the last switch, and passes its phase on to the leader's loop. The switcher inspects this
    /// member at each of its steps, so that loop need not poll.
    fn read_record(&self) -> Result<Option<SwitchRecord>> {
        let record = SwitchRecord::read(&self.paths)?;
        self.leader.set_upgrading(record.as_ref().is_some_and(SwitchRecord::disarms_tie_breaker));
        Ok(record)
    }

    /// Describes the installed and the running software. It blocks.
    fn inspect(&self) -> Result<Software> {
        let is_packaged = this_program()? == Path::new(dpkg::PROGRAM);
        let package = if is_packaged { dpkg::installed()? } else { None };

        // The order is read first, because the record is written before the order is removed.
        let order = InstallOrder::read(&self.paths)?;
        let record = self.read_record()?;
        let running = match &record {
            Some(record) => record.package_at(self.node.version()).cloned(),
            None => package.as_ref().map(|package| package.version.clone()),
        };

        let installation = order.map(|order| Installation {
            version: order.version,
            previous: running.clone().unwrap_or_default(),
            stage: InstallationStage::Installing,
        });
        Ok(Software {
            package,
            running: Some(Release { commit: env!("THERMIDOR_COMMIT").into(), package: running }),
            installation,
            switch: record.map(|record| record.progress),
        })
    }

    /// Records the result of the last switch in the home, unless that was done.
    async fn report(&self) -> Result<()> {
        let _lock = self.reporting.lock().await;
        let Some(record) = self.read_record()?.filter(|record| !record.reported) else {
            return Ok(());
        };

        let error = match &record.progress.phase {
            Phase::Done => None,
            Phase::Failed { reason } => Some(reason.clone()),
            _ => return Ok(()),
        };

        let release = record.progress.release.to_string();
        propose_command(&self.node, Command::RecordUpgrade { node: self.node.id(), release, error }).await?;

        // The next program may have been staged meanwhile.
        if SwitchRecord::read(&self.paths)?.as_ref() == Some(&record) {
            SwitchRecord { reported: true, ..record }.write(&self.paths)?;
        }
        Ok(())
    }

    /// Goes on with what a power cut or a crash has interrupted. Returns whether the program is kept. It blocks.
    fn resume_interrupted(&self, is_program_kept: bool) -> Result<bool> {
        let paths = &self.paths;
        if let Some(order) = InstallOrder::read(paths)? {
            if let Err(e) = dpkg::install(&record::new_package(paths)) {
                self.reject(&order, &e)
                    .unwrap_or_else(|reason| warn!("can't record that apt has failed ({e:#}): {reason:#}"));
            }
            remove_if_there(&InstallOrder::path(paths))?;
            remove_if_there(&record::new_package(paths))?;
        }

        let unfinished = SwitchRecord::read(paths)?.filter(|record| !record.progress.phase.is_over());
        if let Some(record) = &unfinished
            && !switcher::runs(paths)
        {
            staging::start_switcher(paths, &record.locations.staged)?;
        }

        // After a power cut in a switch, the new program may run for a moment as the old version.
        let may_go_back =
            unfinished.is_some_and(|it| it.progress.phase.is_under_way() && self.node.version() < it.to);
        if is_program_kept || may_go_back || !self.node.has_begun() {
            return Ok(is_program_kept);
        }

        let program = this_program()?;
        if INSTALLED_BELOW.iter().any(|folder| program.starts_with(folder)) {
            programs::copy(Path::new("/proc/self/exe"), &kept_program(&paths.data))?;
        }
        Ok(true)
    }

    fn reject(&self, order: &InstallOrder, error: &anyhow::Error) -> Result<()> {
        let arrival = Arrival {
            release: Release { commit: String::new(), package: Some(order.version.clone()) },
            locations: ProgramLocations::of_package(Path::new("")),
            replaced_package: self.inspect()?.running.and_then(|running| running.package),
        };
        staging::reject(&self.paths, arrival, format!("apt can't install it: {error:#}"))
    }
}

/// Installs an ordered package, keeps the switcher running, and reports the result. It also runs during a trial.
pub struct UpgradeRunner {
    upgrades: Upgrades,
    is_program_kept: bool,
}

impl UpgradeRunner {
    pub fn new(upgrades: Upgrades) -> Self {
        Self { upgrades, is_program_kept: false }
    }
}

impl Worker for UpgradeRunner {
    fn name(&self) -> &'static str {
        "upgrade"
    }

    fn interval(&self) -> Option<Duration> {
        Some(CHECK_INTERVAL)
    }

    async fn work(&mut self) -> Result<()> {
        let upgrades = self.upgrades.clone();
        let is_program_kept = self.is_program_kept;
        match spawn_blocking(move || upgrades.resume_interrupted(is_program_kept))
            .await
            .unwrap_or_else(|e| Err(e.into()))
        {
            Ok(is_kept) => self.is_program_kept = is_kept,
            Err(e) => warn!("can't go on with the upgrade: {e:#}"),
        }

        if self.upgrades.node.has_begun() {
            self.upgrades.report().await.context("can't report the result of the upgrade yet")?;
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.upgrades.wake.notified().await;
        Ok(())
    }
}

fn ensure_no_installation(paths: &Paths) -> Result<()> {
    match InstallOrder::read(paths)? {
        Some(order) => anyhow::bail!("it is still installing version {}", order.version),
        None => Ok(()),
    }
}

/// Stores a part of the new package, and returns the offset of the next one.
fn receive(paths: &Paths, offset: u64, part: &[u8]) -> Result<u64> {
    ensure_no_installation(paths)?;
    let path = record::new_package(paths);
    let is_first = offset == 0;
    if is_first {
        let free = DiskSpace::of(&paths.data)?.free >> 20;
        let folder = paths.data.display();
        let needed = ROOM_BYTES >> 20;
        ensure!(
            free >= needed,
            "the disk of {folder} has {free} MiB free, and an upgrade needs {needed} MiB"
        );
        make_dir(&record::folder(paths))?;
    }

    let file = OpenOptions::new().write(true).create(is_first).truncate(is_first).open(&path);
    file.and_then(|file| file.write_all_at(part, offset))
        .with_context(|| format!("can't write {}", path.display()))?;
    Ok(offset + part.len() as u64)
}

/// Checks the received package, and records that it is to be installed.
fn order_installation(
    paths: &Paths,
    hash: &str,
    stop_timeout_s: u64,
    left_out: BTreeSet<String>,
) -> Result<()> {
    ensure_no_installation(paths)?;
    let package =
        PackageFile::read(&record::new_package(paths)).context("the package did not arrive whole")?;
    ensure!(package.hash == hash, "another file has arrived: it was changed, or two upgrades run at once");
    let installed = dpkg::installed()?.context("its Thermidor does not come from the package")?;
    ensure!(!installed.held, "`apt-mark hold` keeps its version");

    File::open(&package.path)?.sync_all()?;
    sync_dir(&paths.data)?;
    InstallOrder { version: package.version, stop_timeout_s, left_out }.write(paths)
}
