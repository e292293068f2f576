//! This member's part in `thermidor upgrade`: it receives a package, starts the installer, and restarts what still runs
//! a replaced program.

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, getpid, kill_process};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use thermidor_api::upgrade::{Installation, InstallationStage, NO_ANSWER, Software, UpgradeStep};
use thermidor_api::{CommandError, EncodedAnswer};
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::durable_file::{make_dir, remove_if_there, sync_dir};
use thermidor_host::paths::{Paths, this_program};
use thermidor_machine::replaced_program::{
    QUIET_HOUR, outdated_process, running_process, runs_replaced_program, terminate,
};
use thermidor_machine::systemd;
use thermidor_machine::upgrade::dpkg::PackageFile;
use thermidor_machine::upgrade::record::InstallationRecord;
use thermidor_machine::upgrade::{dpkg, installer, record};
use thermidor_model::state::{FORMAT, Role, Weight};
use thermidor_model::telemetry::Readiness;
use thermidor_model::{Command, NodeId, RadiatorName, ServiceName};
use thermidor_radiator::command_support::{member, propose_command, restart_here};
use thermidor_radiator::containers::Containers;
use thermidor_radiator::member_call::{Body, BodyError, MemberCall, MemberError, call};
use thermidor_radiator::volumes::Volumes;
use thermidor_raft::{CallError, Node};
use tokio::task::spawn_blocking;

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
    /// Each step names the type that is in it.
    type Answer = EncodedAnswer;
}

/// How much of a package is sent at once, bytes.
const PART_BYTES: usize = 512 << 10;

/// Room that an installation needs on the disk of the state folder: both packages, and a copy of the installed files.
const ROOM_BYTES: u64 = 512 << 20;

const ANSWER_MAX: Duration = Duration::from_secs(50);

/// Time for the answer to get out before the daemon restarts.
const RESTART_AFTER: Duration = Duration::from_millis(200);

/// How often to check for an interrupted installation, and for the time to restart services.
const CHECK_EVERY: Duration = Duration::from_secs(120);

/// Services restart in the second half of the quiet hour, when every ingress has changed and can hold their clients.
const QUIET_MINUTE: i8 = 30;

/// What runs a replaced program.
enum OutdatedProcess {
    Daemon,
    Beside(&'static str, Pid),
    /// The process of one of its volumes, which can restart only while the service is stopped.
    Service(ServiceName),
}

#[derive(Clone)]
pub struct Upgrades {
    pub node: Node,
    pub paths: Paths,
    pub volumes: Volumes,
    pub containers: Containers,
}

/// Passes a step of the command on to a member; `None` is this one.
pub async fn forward(
    node: &Node,
    radiator: Option<RadiatorName>,
    step: UpgradeStep,
) -> Result<EncodedAnswer, CommandError> {
    let to = radiator.map_or(Ok(node.id()), |name| member(&node.state().borrow(), &name))?;
    let part = match &step {
        UpgradeStep::Receive { file, offset, .. } => read_part(file, *offset)
            .map_err(|e| CommandError::new(format!("can't read {}: {e}", file.display())))?,
        _ => Vec::new(),
    };
    match call(node, to, &UpgradeCall { step, part: part.into() }, ANSWER_MAX).await {
        Ok(answer) => Ok(answer),
        Err(MemberError::Call(CallError::Failed(why))) if why.contains("does not know the request") => {
            Err(CommandError::advised(
                "its version does not have `thermidor upgrade` yet",
                ": ",
                "install the package there with apt, this one time",
            ))
        }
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
    /// Answers a request of a member.
    pub async fn answer(
        &self,
        from: NodeId,
        UpgradeCall { step, part }: UpgradeCall,
    ) -> Result<EncodedAnswer> {
        let role = self.node.state().borrow().members.get(&from).map(|member| member.role);
        // A package runs as root.
        ensure!(
            from == self.node.id() || role == Some(Role::Radiator),
            "a witness upgrades only itself: run this on a radiator"
        );
        let paths = self.paths.clone();
        Ok(match step {
            UpgradeStep::Inspect(reply) => reply.with(self.inspect().await?)?,
            UpgradeStep::Receive { offset, reply, .. } => {
                reply.with(spawn_blocking(move || receive(&paths, offset, &part)).await??)?
            }
            UpgradeStep::Install { hash, patience_s, reply } => {
                spawn_blocking(move || record_installation(&paths, &hash, patience_s)).await??;
                self.start_installer().await.map(|()| reply.with(()))??
            }
            UpgradeStep::RestartOutdated(reply) => {
                self.restart_outdated().await.map(|()| reply.with(()))??
            }
            UpgradeStep::Report(reply) => self.report().await.map(|()| reply.with(()))??,
        })
    }

    async fn inspect(&self) -> Result<Software> {
        let is_packaged = this_program()? == Path::new(dpkg::PROGRAM);
        let name = |process| match process {
            OutdatedProcess::Daemon => "the daemon".into(),
            OutdatedProcess::Beside(verb, _) => format!("the {verb}"),
            OutdatedProcess::Service(service) => service.to_string(),
        };
        let beside = ["guard", "ingress"]
            .into_iter()
            .filter_map(|verb| Some((verb, running_process(&self.paths, verb)?)));
        let processes = beside.chain([("daemon", getpid())]);
        let (outdated, unready) = self.outdated().await;
        Ok(Software {
            package: spawn_blocking(dpkg::installed).await??.filter(|_| is_packaged),
            outdated: outdated.into_iter().map(name).collect(),
            unready: unready.into_iter().map(|(service, why)| (service.to_string(), why)).collect(),
            processes: processes.map(|(name, pid)| (name.to_owned(), pid.as_raw_nonzero().get())).collect(),
            installation: InstallationRecord::read(&self.paths)?.map(|record| record.installation),
        })
    }

    /// What can restart now, in order: the ingress must be there to hold a service's clients. Beside it the services
    /// whose replacement is not ready here, which are left running.
    async fn outdated(&self) -> (Vec<OutdatedProcess>, BTreeMap<ServiceName, Readiness>) {
        let daemon = runs_replaced_program("self").then_some(OutdatedProcess::Daemon);
        let beside = |verb| Some(OutdatedProcess::Beside(verb, outdated_process(&self.paths, verb)?));
        let mut services = self.volumes.services_with_outdated_process().await;
        let mut changing = services.clone();
        changing.extend(self.containers.services_with_own_images());
        let mut unready = BTreeMap::new();
        for service in changing {
            let ready = self.containers.replacement_readiness(&service).await;
            if ready != Readiness::Ready {
                services.remove(&service);
                unready.insert(service, ready);
            }
        }
        let all = [daemon, beside("guard"), beside("ingress")].into_iter().flatten();
        (all.chain(services.into_iter().map(OutdatedProcess::Service)).collect(), unready)
    }

    /// Asking again while a restart is under way does no harm.
    async fn restart_outdated(&self) -> Result<()> {
        let (outdated, _) = self.outdated().await;
        match outdated.into_iter().next() {
            None => {}
            Some(OutdatedProcess::Daemon) => drop(tokio::spawn(async {
                tokio::time::sleep(RESTART_AFTER).await;
                terminate();
            })),
            Some(OutdatedProcess::Beside(_, pid)) => kill_process(pid, Signal::HUP)?,
            Some(OutdatedProcess::Service(service)) => {
                let (state, here) = (self.node.state().borrow(), self.node.id());
                if let Some(stop) = restart_here(&state, here, &service, "for the new version of Thermidor") {
                    propose_command(&self.node, stop).await?;
                }
            }
        }
        Ok(())
    }

    async fn report(&self) -> Result<()> {
        let is_due = |record: &InstallationRecord| record.installation.is_over() && !record.reported;
        let Some(record) = InstallationRecord::read(&self.paths)?.filter(is_due) else { return Ok(()) };
        let (installation, name) = (&record.installation, self.name());
        let weight = if installation.stage == InstallationStage::Done { Weight::Note } else { Weight::Mail };
        let event =
            Command::Tell { weight, key: format!("upgrade/{name}"), text: installation.describe(&name) };
        propose_command(&self.node, event).await?;
        // The next installation may have begun meanwhile.
        if InstallationRecord::read(&self.paths)?.as_ref() == Some(&record) {
            InstallationRecord { reported: true, ..record }.write(&self.paths)?;
        }
        Ok(())
    }

    fn name(&self) -> String {
        self.node.state().borrow().name_of(self.node.id())
    }

    async fn start_installer(&self) -> Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(record::log(&self.paths))?;
        let mut words = systemd::in_own_unit("installer", "Thermidor, installing a package", &[]).await;
        // After a power cut this program is the one on trial. A data folder may be mounted with `noexec`.
        let kept = record::previous_program(&self.paths);
        let program = if access(&kept, Access::EXEC_OK).is_ok() { kept } else { this_program()? };
        words.extend([program.into(), "install-package".into(), self.name().into()]);
        let mut command = tokio::process::Command::new(&words[0]);
        command.args(&words[1..]).arg("--data").arg(&self.paths.data).env_remove("NOTIFY_SOCKET");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        command.spawn().map(drop).context("can't start the installer")
    }

    /// Goes on with an installation that a power cut or a crash has interrupted.
    async fn resume(&self) -> Result<()> {
        if record::installer_runs(&self.paths) {
            return Ok(());
        }
        match InstallationRecord::read(&self.paths)? {
            Some(record) if !record.installation.is_over() => self.start_installer().await,
            _ => {
                installer::clean_up(&self.paths)?;
                self.report().await
            }
        }
    }

    /// Runs for as long as the daemon does.
    pub async fn run(self) {
        loop {
            if let Err(e) = self.resume().await {
                tracing::warn!("can't go on with the last installation: {e:#}");
            }
            tokio::time::sleep(CHECK_EVERY).await;
            let now = jiff::Zoned::now();
            let is_night = now.hour() == QUIET_HOUR && now.minute() >= QUIET_MINUTE;
            // Whoever replaces the program restarts the daemon.
            if is_night
                && !runs_replaced_program("self")
                && !record::installer_runs(&self.paths)
                && let Err(e) = self.restart_outdated().await
            {
                tracing::warn!("can't restart what runs the previous version: {e:#}");
            }
        }
    }
}

fn ensure_no_installation(paths: &Paths) -> Result<()> {
    match InstallationRecord::read(paths)?.map(|record| record.installation) {
        Some(running) if !running.is_over() => bail!("it is still installing version {}", running.version),
        _ if record::installer_runs(paths) => bail!("it is still finishing the last installation"),
        _ => Ok(()),
    }
}

/// Stores a part of the new package, and returns the offset of the next one.
fn receive(paths: &Paths, offset: u64, part: &[u8]) -> Result<u64> {
    ensure_no_installation(paths)?;
    let (path, is_first) = (record::new_package(paths), offset == 0);
    if is_first {
        let (free, folder) = (DiskSpace::of(&paths.data)?.free >> 20, paths.data.display());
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
fn record_installation(paths: &Paths, hash: &str, patience_s: u64) -> Result<()> {
    ensure_no_installation(paths)?;
    let package =
        PackageFile::read(&record::new_package(paths)).context("the package did not arrive whole")?;
    ensure!(package.hash == hash, "another file has arrived: it was changed, or two upgrades run at once");
    let installed = dpkg::installed()?.context("its Thermidor does not come from the package")?;
    ensure!(!installed.held, "`apt-mark hold` keeps its version");
    File::open(&package.path)?.sync_all()?;
    sync_dir(&paths.data)?;
    remove_if_there(&record::log(paths))?;
    installer::clean_up(paths)?;
    let stage = InstallationStage::Installing;
    let installation = Installation { version: package.version, previous: installed.version, stage };
    InstallationRecord { installation, patience_s, feature_level: FORMAT, before: None, reported: false }
        .write(paths)
}
