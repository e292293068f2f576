//! A Podman for the tests alone: service, store and configuration are in one folder on the machine's memory file system
//! and end with the lab's machine.

use super::BASE;
use futures::StreamExt;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const FOLDER: &str = "/run/podman-test";
/// How long the service may take to start listening.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the socket of this machine's Podman service, with the base image in its store.
pub async fn socket() -> PathBuf {
    let docker = super::docker_socket();
    // The tests run one at a time, and the first one starts the service.
    let socket = Path::new(FOLDER).join("podman.sock");
    if !socket.exists() {
        start_service(&docker, &socket).await;
    }
    socket
}

/// The parent of its containers' control groups, below this machine's own, with which they end.
pub fn cgroup_parent() -> String {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
    let own = groups.lines().find_map(|line| line.strip_prefix("0::")).expect("a cgroup of version 2");
    format!("{}/podman", own.trim_end_matches('/'))
}

async fn start_service(docker: &Path, socket: &Path) {
    let dir = PathBuf::from(FOLDER);
    fs::create_dir_all(&dir).unwrap();

    // The network plugin records its addresses there, whichever store is used.
    let cni_state = Path::new("/var/lib/cni");
    fs::create_dir_all(cni_state).unwrap();
    let none = None::<&std::ffi::CStr>;
    rustix::mount::mount("none", cni_state, "tmpfs", rustix::mount::MountFlags::empty(), none).unwrap();

    configure(&dir);
    let log = File::create(dir.join("log")).unwrap();
    let mut service = podman(&dir);
    service.args(["system", "service", "--time=0"]).arg(format!("unix://{}", socket.display()));
    // Its monitors write files into the folder in which it was started.
    service.current_dir(&dir).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);

    // The service is never reaped: it serves all later tests and ends with the machine.
    #[expect(clippy::zombie_processes, reason = "see above")]
    let mut service = service.spawn().expect("podman is missing: run scripts/setup");

    let begun = Instant::now();
    while std::os::unix::net::UnixStream::connect(socket).is_err() {
        let ended = service.try_wait().unwrap();
        let log = fs::read_to_string(dir.join("log")).unwrap();
        assert!(
            ended.is_none() && begun.elapsed() < START_TIMEOUT,
            "podman does not serve: {ended:?}\n{log}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    copy_base(docker, socket).await;
}

/// Podman requests the highest limits of open files and processes; on a machine that may not raise its limits, the
/// present ones are set instead.
fn configure(dir: &Path) {
    let limit = |resource| rustix::process::getrlimit(resource).maximum.unwrap_or(1 << 20).min(1 << 20);
    let files = limit(rustix::process::Resource::Nofile);
    let processes = limit(rustix::process::Resource::Nproc).min(8192);
    let text = format!(
        "[containers]\ndefault_ulimits = [\"nofile={files}:{files}\", \"nproc={processes}:{processes}\"]\n\
         [network]\nnetwork_config_dir = {:?}\n",
        dir.join("networks")
    );
    fs::write(dir.join("containers.conf"), text).unwrap();
}

fn podman(dir: &Path) -> Command {
    let mut command = Command::new("podman");
    command.arg("--root").arg(dir.join("store")).arg("--runroot").arg(dir.join("run"));
    command.arg("--tmpdir").arg(dir.join("tmp"));
    command.args(["--cgroup-manager=cgroupfs", "--storage-driver=overlay", "--events-backend=file"]);
    command.env("CONTAINERS_CONF", dir.join("containers.conf"));
    command
}

/// There is no registry, so the base image comes from the lab's Docker.
async fn copy_base(docker: &Path, podman: &Path) {
    let client = async |socket: &Path| {
        let path = socket.to_string_lossy();
        let raw = bollard::Docker::connect_with_unix(&path, 120, bollard::API_DEFAULT_VERSION).unwrap();
        raw.negotiate_version().await.unwrap()
    };

    let from = client(docker).await;
    let mut image = from.export_image(BASE, None::<bollard::query_parameters::ExportImageOptions>);
    let mut archive = Vec::new();
    while let Some(part) = image.next().await {
        archive.extend_from_slice(&part.unwrap());
    }

    let to = client(podman).await;
    let options = bollard::query_parameters::ImportImageOptions::default();
    let mut loaded = to.import_image(options, bollard::body_full(archive.into()), None);
    while let Some(progress) = loaded.next().await {
        progress.unwrap();
    }
}
