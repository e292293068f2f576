//! What may be in a radiator's way, and the command that fixes it. `doctor` lists these checks; `init`, `join` and
//! `add` show them as their steps.

pub mod clock;
mod engine;
pub mod firewall;

use crate::apps::compose_project::engine_socket;
use serde::Serialize;
use std::path::{Path, PathBuf};
use thermidor_api::format::bytes;
use thermidor_api::peers::PeerReport;
use thermidor_api::{client, request};
use thermidor_host::disk_space::{DiskSpace, FILES_LOW};
use thermidor_host::memory_cgroup;
use thermidor_host::paths::Paths;
use thermidor_model::state::Role;
use thermidor_network::PortHolder;
use thermidor_raft::Identity;
use thermidor_services::docker::podman_socket;

/// The result of one check.
#[derive(Debug, Serialize)]
pub struct Finding {
    pub what: &'static str,
    /// The problem and the command that fixes it, or `None` if there is no problem.
    #[serde(rename = "wrong")]
    pub problem: Option<String>,
    /// The line that a step prints if there is no problem, or `None` if the check is too small for a line.
    #[serde(skip)]
    step: Option<String>,
}

impl Finding {
    pub fn new(what: &'static str, problem: Option<String>) -> Self {
        Self { what, problem, step: None }
    }

    fn with_step(self, step: impl Into<String>) -> Self {
        Self { step: Some(step.into()), ..self }
    }

    /// Prints the finding as a step of a command, which goes on in any case.
    pub fn print(&self) {
        match (&self.problem, &self.step) {
            (Some(message), _) => print_obstacle(&format!("{}: {message}", self.what)),
            (None, Some(step)) => print_step(step),
            (None, None) => {}
        }
    }
}

/// Shows a step that is done.
pub fn print_step(message: &str) {
    eprintln!("✓ {message}");
}

/// Shows what is in the way.
pub fn print_obstacle(message: &str) {
    eprintln!("! {message}");
}

/// The socket of the engine that the daemon would use.
pub fn own_engine() -> PathBuf {
    engine_socket(std::env::var("THERMIDOR_DOCKER").ok().as_deref())
}

pub fn is_witness(paths: &Paths) -> bool {
    Identity::load(&paths.data).is_ok_and(|identity| identity.own.role == Role::Witness)
}

/// Runs the checks that need no home. `engine` is the container engine's socket; a witness has none.
pub fn machine(paths: &Paths, engine: Option<&Path>) -> Vec<Finding> {
    let root = rustix::process::geteuid().is_root();
    let mut findings = vec![Finding::new(
        "root",
        (!root).then(|| "volumes need root; run this as root or with sudo".into()),
    )];
    findings.extend(engine.map(needs_of_services).unwrap_or_default());
    findings.push(disk(&paths.data));
    findings
}

/// Checks what services need. A witness does without, because it runs no services.
fn needs_of_services(engine: &Path) -> Vec<Finding> {
    let program = |name: &str, package: &str| {
        find_program(name).is_none().then(|| format!("{name} is missing; run `apt-get install {package}`"))
    };
    let missing = |device: &str, message: &str| {
        (!Path::new(device).exists()).then(|| format!("{device} is missing; {message}"))
    };

    vec![
        Finding::new("container engine", engine::problem(engine, podman_socket(), engine::RESPONSE_TIMEOUT))
            .with_step("the container engine answers"),
        Finding::new(
            "FUSE",
            missing("/dev/fuse", "run `modprobe fuse`, or use `replication: none` for all volumes"),
        ),
        Finding::new("loop devices", missing("/dev/loop-control", "run `modprobe loop`")),
        Finding::new("ext4 tools", program("mkfs.ext4", "e2fsprogs")),
        Finding::new("losetup", program("losetup", "util-linux")),
        Finding::new(
            "nftables",
            program("nft", "nftables")
                .map(|missing| format!("services can't be kept out of the LAN: {missing}")),
        ),
        Finding::new(
            "memory control groups",
            memory_cgroup::why_unavailable()
                .map(|reason| format!("{reason}; a service that runs out of memory may block its volume, and friends' jobs can't run")),
        ),
        Finding::new(
            "restic",
            program("restic", "restic")
                .map(|missing| format!("backups at friends can't be made or restored: {missing}")),
        ),
    ]
}

fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    dirs.map(|dir| dir.join(name)).find(|program| program.is_file())
}

/// Checks the disk on which the data folder is, or will be.
fn disk(data: &Path) -> Finding {
    let dir = data.ancestors().find(|dir| dir.exists()).unwrap_or(data);
    match DiskSpace::of(dir) {
        Ok(space) => Finding::new("disk space", too_little_room(space, dir)).with_step(format!(
            "{} are free under {}",
            bytes(space.free),
            dir.display()
        )),
        Err(e) => Finding::new("disk space", Some(format!("can't read it for {}: {e}", dir.display()))),
    }
}

fn too_little_room(space: DiskSpace, dir: &Path) -> Option<String> {
    let dir = dir.display();
    if space.is_nearly_full() {
        return Some(format!(
            "only {} are free under {dir}; make room on that disk (`du -xh --max-depth=2 /` shows what fills it), or \
             mount a larger one there",
            bytes(space.free)
        ));
    }

    let files = space.free_files.filter(|files| *files < FILES_LOW)?;
    Some(format!(
        "there is room for only {files} more files under {dir}; delete some (`du -x --inodes --max-depth=2 /` shows \
         where many are)"
    ))
}

/// The program that has a port, unless it is one of this radiator's own processes.
pub fn other_holder(port: u16) -> Option<PortHolder> {
    PortHolder::find(port).filter(|holder| holder.program != "thermidor")
}

/// Has the other members compare their clocks and try these ports. Returns `None` if no daemon of this version
/// responds.
pub fn query_peers(paths: &Paths, ports: &[u16]) -> Option<PeerReport> {
    client::call(paths, request::CheckPeers { ports: ports.to_vec() }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_room_is_reported_with_the_command_that_shows_why() {
        let message = |free, size, free_files| {
            too_little_room(DiskSpace { used: 0, free, size, free_files }, Path::new("/srv"))
        };
        assert_eq!(message(2 << 30, 500 << 30, None), None);
        assert_eq!(message(400 << 20, 480 << 20, Some(FILES_LOW)), None, "a small disk that is empty");
        assert!(message(900 << 20, 500 << 30, None).unwrap().contains("only 900.0 MiB are free under /srv"));
        assert!(message(40 << 20, 100 << 20, None).unwrap().contains("du -xh"), "the log needs more");
        assert!(message(9 << 30, 10 << 30, Some(5)).unwrap().contains("only 5 more files"));
    }

    #[test]
    fn a_witness_needs_neither_an_engine_nor_restic() {
        let dir = tempfile::tempdir().unwrap();
        let checked = |engine: Option<&Path>| -> Vec<_> {
            machine(&Paths::of(dir.path()), engine).into_iter().map(|finding| finding.what).collect()
        };
        let radiators = checked(Some(&dir.path().join("docker.sock")));
        assert!(["container engine", "restic"].iter().all(|need| radiators.contains(need)));
        assert_eq!(checked(None), ["root", "disk space"]);
    }
}
