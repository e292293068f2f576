//! Which absolute paths belong to a machine's system, so that a copy of them would be useless.
//! An app's other paths on its radiator hold data: those that `host:` names.

use super::app_paths::below;
use crate::spec::{AppSpec, MountSource};
use std::collections::BTreeSet;

/// Paths that belong to the system, although what is below them does not.
const SYSTEM_PATHS: &str =
    "/ /etc /etc/docker /tmp /var /var/lib /usr/local /usr/share /var/lib/docker/volumes";

/// Paths that belong to the system with everything below them.
const SYSTEM_TREES: &str = "/bin /boot /dev /lib /lib32 /lib64 /proc /run /sbin /sys /tmp/.X11-unix /usr/bin /usr/lib \
    /usr/lib64 /usr/libexec /usr/sbin /usr/src /var/lock /var/run /var/lib/dbus /var/lib/docker/containers \
    /var/lib/kubelet /var/lib/systemd /var/log/journal /etc/asound.conf /etc/ca-certificates /etc/fstab /etc/group \
    /etc/gshadow /etc/hostname /etc/hosts /etc/lsb-release /etc/machine-id /etc/mtab /etc/nsswitch.conf /etc/os-release \
    /etc/passwd /etc/pki/ca-trust /etc/resolv.conf /etc/shadow /etc/ssl/certs /etc/sudoers /etc/sudoers.d /etc/systemd \
    /etc/udev /opt/vc /usr/local/bin /var/log/auth.log /var/log/kern.log /var/log/messages /var/log/secure \
    /var/log/syslog";

/// Paths that belong to the system. So does what is below them, unless the app writes to it.
const SHARED_TREES: &str = "/usr /var/lib/containerd /var/lib/containers /var/lib/docker /var/log";

/// Folders in or below which an engine has its socket.
const SOCKET_FOLDERS: &str =
    "/ /run /var/run /run/podman /var/run/podman /run/containerd /var/run/containerd";

const TIME_ZONE_PATHS: &str = "/etc/localtime /etc/timezone /etc/TZ /usr/share/zoneinfo";

#[derive(Clone, Copy, PartialEq)]
pub enum PathKind {
    Data,
    System,
    /// A path such as `/var/log/nginx`, which is the app's own if it writes there, and else belongs to a program on the
    /// machine.
    DataIfWritten,
    TimeZone,
    EngineSocket,
}

/// Classifies a path, which must be absolute and clean.
pub fn kind_of(path: &str) -> PathKind {
    let is_one_of = |list: &str| list.split(' ').any(|known| known == path);
    let is_in = |list: &str| list.split(' ').any(|tree| below(tree, path).is_some());

    if path.ends_with("/docker.sock") || path.ends_with("/podman.sock") || path.ends_with("/docker.sock.raw")
    {
        PathKind::EngineSocket
    } else if is_in(TIME_ZONE_PATHS) {
        PathKind::TimeZone
    } else if is_in("/run/media") {
        // Desktops mount disks there.
        PathKind::Data
    } else if is_one_of(SYSTEM_PATHS)
        || is_one_of(SHARED_TREES)
        || is_in(SYSTEM_TREES)
        || path.ends_with(".sock")
        || path.ends_with(".socket")
    {
        PathKind::System
    } else if is_in(SHARED_TREES) {
        PathKind::DataIfWritten
    } else {
        PathKind::Data
    }
}

pub fn has_engine_socket(path: &str) -> bool {
    SOCKET_FOLDERS.split(' ').any(|folder| folder == path)
}

impl AppSpec {
    /// Returns the folders with data that the app's parts mount from the radiator.
    pub fn host_folders(&self) -> BTreeSet<&str> {
        self.host_folder_mounts().map(|(path, _)| path).collect()
    }

    /// Returns a host folder to which the app may write, and which no other radiator sees.
    pub fn written_host_folder(&self) -> Option<&str> {
        let mut mounts = self.host_folder_mounts();
        mounts.find(|(path, read_only)| !read_only && !self.is_shared(path)).map(|(path, _)| path)
    }

    /// Whether home.yaml says that every radiator has the same files at this path.
    pub fn is_shared(&self, path: &str) -> bool {
        self.shared_paths.iter().any(|outer| below(outer, path).is_some())
    }

    /// Returns each mounted host folder with data, and whether the mount is read-only.
    fn host_folder_mounts(&self) -> impl Iterator<Item = (&str, bool)> {
        self.parts.values().flat_map(|part| &part.mounts).filter_map(|mount| {
            let MountSource::Host { path, .. } = &mount.source else { return None };
            let kind = kind_of(path);
            let has_data = kind == PathKind::Data || (kind == PathKind::DataIfWritten && !mount.read_only);
            has_data.then_some((path.as_str(), mount.read_only))
        })
    }
}
