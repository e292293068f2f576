//! Chooses the engine's socket where none is configured.

use std::path::{Path, PathBuf};

const DOCKER: &str = "var/run/docker.sock";
/// Podman's socket, which exists once `podman.socket` is enabled.
const PODMAN: &str = "run/podman/podman.sock";

/// Paths at which Docker's engine may be installed.
const DOCKERD: [&str; 4] =
    ["usr/bin/dockerd", "usr/sbin/dockerd", "usr/local/bin/dockerd", "snap/bin/docker"];

/// The socket of this radiator's engine: Docker's, or Podman's if that exists and Docker is not installed. If Docker is
/// installed but not running yet, its socket is still chosen: its containers must not be lost because the radiator
/// started first.
pub fn usual_socket() -> PathBuf {
    usual_socket_below(Path::new("/"))
}

/// Podman's socket, if it exists.
pub fn podman_socket() -> Option<PathBuf> {
    Some(Path::new("/").join(PODMAN)).filter(|path| path.exists())
}

/// Whether there is an engine behind this socket, even if it is down. Docker removes its socket when it stops.
pub fn has_engine(socket: &Path) -> bool {
    has_engine_below(Path::new("/"), socket)
}

fn has_engine_below(root: &Path, socket: &Path) -> bool {
    socket.exists() || (socket == root.join(DOCKER) && is_docker_installed(root))
}

fn is_docker_installed(root: &Path) -> bool {
    DOCKERD.iter().any(|program| root.join(program).exists())
}

fn usual_socket_below(root: &Path) -> PathBuf {
    let docker = root.join(DOCKER);
    let podman = root.join(PODMAN);
    let has_docker = docker.exists() || is_docker_installed(root);
    if !has_docker && podman.exists() { podman } else { docker }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_docker_that_has_stopped_is_still_an_engine() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        assert!(!has_engine_below(root, &root.join(DOCKER)));

        fs::create_dir_all(root.join("usr/bin")).unwrap();
        fs::write(root.join("usr/bin/dockerd"), "").unwrap();
        assert!(has_engine_below(root, &root.join(DOCKER)));
        assert!(!has_engine_below(root, &root.join("another.sock")));
    }

    #[test]
    fn podman_is_used_only_without_docker() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let touch = |path: &str| {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), "").unwrap();
        };

        assert_eq!(usual_socket_below(root), root.join(DOCKER), "neither: Docker's is chosen");
        touch(PODMAN);
        assert_eq!(usual_socket_below(root), root.join(PODMAN));
        touch("usr/sbin/dockerd");
        assert_eq!(usual_socket_below(root), root.join(DOCKER), "installed, but not running yet");
        fs::remove_file(root.join("usr/sbin/dockerd")).unwrap();
        touch(DOCKER);
        assert_eq!(usual_socket_below(root), root.join(DOCKER), "both listen");
    }
}
