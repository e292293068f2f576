//! Whether the container engine runs, answers, and runs containers in a way that works with volumes.

use crate::arguments::runtime;
use hyper::header::HOST;
use hyper::{Request, StatusCode, Version};
use serde::Deserialize;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_services::http_client;
use tokio::net::UnixStream;

/// How long the engine may take to respond. An engine that systemd starts for this request needs some seconds.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

const RESPONSE_MAX_BYTES: usize = 1 << 20;

/// The part of the engine's `/info` that matters here.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EngineInfo {
    /// The engine's security options, such as `name=seccomp,profile=builtin`.
    #[serde(default)]
    security_options: Option<Vec<String>>,
    #[serde(default)]
    docker_root_dir: PathBuf,
}

/// Why the container engine at this socket can't be used. `podman` is Podman's socket, if there is one.
pub fn problem(socket: &Path, podman: Option<PathBuf>, timeout: Duration) -> Option<String> {
    let at = socket.display();
    let restart = if socket.ends_with("podman.sock") {
        "run `systemctl restart podman.socket podman.service`"
    } else {
        "run `systemctl restart docker`"
    };

    let query = async {
        let stream = match UnixStream::connect(socket).await {
            Ok(stream) => stream,
            // So many connections wait that the kernel takes no more.
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => std::future::pending().await,
            Err(e) => return Some(not_running(socket, podman, &e)),
        };
        match info(stream).await {
            Ok(info) => unsuitable(info),
            Err(e) => Some(format!("{at} gives no usable answer: {e}; {restart}")),
        }
    };

    let hangs =
        |_| Some(format!("it hangs: {at} has not answered within {} s; {restart}", timeout.as_secs()));
    match runtime() {
        Ok(runtime) => {
            runtime.block_on(async { tokio::time::timeout(timeout, query).await }).unwrap_or_else(hangs)
        }
        Err(e) => Some(e.to_string()),
    }
}

async fn info(stream: UnixStream) -> anyhow::Result<EngineInfo> {
    let head = Request::get("/info").version(Version::HTTP_10).header(HOST, "localhost");
    let response = http_client::send(stream, head.body(Default::default())?, RESPONSE_MAX_BYTES).await?;
    anyhow::ensure!(response.status() == StatusCode::OK, "it answers {}", response.status());
    Ok(serde_json::from_slice(response.body())?)
}

fn not_running(socket: &Path, podman: Option<PathBuf>, error: &io::Error) -> String {
    let failure = format!("can't connect to {}: {error}", socket.display());
    match podman.filter(|podman| podman != socket) {
        Some(podman) => format!(
            "{failure}; run `systemctl enable --now docker`, or use Podman by setting THERMIDOR_DOCKER=unix://{} for the daemon",
            podman.display()
        ),
        None => format!(
            "{failure}; run `apt-get install docker.io && systemctl enable --now docker`, \
             or `apt-get install podman catatonit && systemctl enable --now podman.socket`"
        ),
    }
}

/// Explains why an engine that responds is of no use. Containers whose root is another user can't read their
/// configuration, and their volumes get the wrong owners.
fn unsuitable(info: EngineInfo) -> Option<String> {
    // The snap's AppArmor profile starts no container with `no-new-privileges`.
    if info.docker_root_dir.starts_with("/var/snap") {
        return Some(
            "it is Docker from a snap, which can't start the containers of services; run `snap disable docker`, which \
             stops its containers and keeps their data, and then `apt-get install docker.io && systemctl enable docker \
             && systemctl restart docker.socket docker`"
                .into(),
        );
    }

    let options = info.security_options.unwrap_or_default();
    let has = |name: &str| options.iter().any(|option| option.split(',').any(|part| part == name));
    if has("name=rootless") {
        return Some(
            "it runs without root, so its containers can't use volumes; start the system's engine with `systemctl \
             enable --now docker` or `systemctl enable --now podman.socket`, and let THERMIDOR_DOCKER name no other"
                .into(),
        );
    }
    has("name=userns").then(|| {
        "it remaps users, so its containers can't read their configuration and their volumes; remove `userns-remap` \
         from /etc/docker/daemon.json, and run `systemctl restart docker`"
            .into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::net::UnixListener;

    #[test]
    fn an_engine_that_does_not_run_or_hangs_is_reported_with_the_commands_that_fix_it() {
        let dir = tempfile::tempdir().unwrap();
        let docker = dir.path().join("docker.sock");
        let podman = dir.path().join("podman.sock");
        let message = problem(&docker, None, RESPONSE_TIMEOUT).unwrap();
        assert!(message.contains("docker.io") && message.contains("enable --now podman.socket"), "{message}");

        let frozen = UnixListener::bind(&podman).unwrap();
        let message = problem(&docker, Some(podman.clone()), RESPONSE_TIMEOUT).unwrap();
        assert!(message.contains(&format!("THERMIDOR_DOCKER=unix://{}", podman.display())), "{message}");

        let message = problem(&podman, Some(podman.clone()), Duration::from_millis(50)).unwrap();
        assert!(message.contains("it hangs") && message.contains("systemctl restart podman"), "{message}");
        drop(frozen);
    }

    fn problem_with(response: &str) -> Option<String> {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (stream, _) = listener.accept().unwrap();
                assert!(BufReader::new(&stream).lines().any(|line| line.unwrap().is_empty()));
                (&stream).write_all(response.as_bytes()).unwrap();
            });
            problem(&socket, None, RESPONSE_TIMEOUT)
        })
    }

    #[test]
    fn an_engine_whose_containers_have_another_root_is_reported() {
        let with = |options: &str| {
            problem_with(&format!("HTTP/1.0 200 OK\r\n\r\n{{\"SecurityOptions\":{options}}}\n"))
        };
        assert_eq!(with(r#"["name=seccomp,profile=builtin","name=cgroupns"]"#), None);
        assert_eq!(with("null"), None);
        assert!(with(r#"["name=apparmor","name=userns"]"#).unwrap().contains("userns-remap"));
        assert!(with(r#"["name=rootless"]"#).unwrap().contains("without root"));
        assert!(
            with(r#"null,"DockerRootDir":"/var/snap/docker/common/var-lib-docker""#)
                .unwrap()
                .contains("snap")
        );
        assert!(problem_with("HTTP/1.0 500 Internal Server Error\r\n\r\n").unwrap().contains("500 Internal"));
    }
}
