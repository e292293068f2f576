//! Which absolute paths belong to a machine's system, so that a copy of them would be useless.
//! An app's other paths on its radiator hold data: those that `host:` names.

use super::app_paths::below;
use crate::spec::{AppSpec, MountSource};
use std::collections::BTreeSet;

/// These, but not what is below them.
const EXACTLY: &str = "/ /etc /etc/docker /tmp /var /var/lib /usr/local /usr/share /var/lib/docker/volumes";

/// These and all below them.
const TREES: &str = "/bin /boot /dev /lib /lib32 /lib64 /proc /run /sbin /sys /tmp/.X11-unix /usr/bin /usr/lib \
    /usr/lib64 /usr/libexec /usr/sbin /usr/src /var/lock /var/run /var/lib/dbus /var/lib/docker/containers \
    /var/lib/kubelet /var/lib/systemd /var/log/journal /etc/asound.conf /etc/ca-certificates /etc/fstab /etc/group \
    /etc/gshadow /etc/hostname /etc/hosts /etc/lsb-release /etc/machine-id /etc/mtab /etc/nsswitch.conf /etc/os-release \
    /etc/passwd /etc/pki/ca-trust /etc/resolv.conf /etc/shadow /etc/ssl/certs /etc/sudoers /etc/sudoers.d /etc/systemd \
    /etc/udev /opt/vc /usr/local/bin /var/log/auth.log /var/log/kern.log /var/log/messages /var/log/secure \
    /var/log/syslog";

/// These; and what is below them, unless the app writes to it.
const SHARED_TREES: &str = "/usr /var/lib/containerd /var/lib/containers /var/lib/docker /var/log";

const TIME_ZONE: &str = "/etc/localtime /etc/timezone /etc/TZ /usr/share/zoneinfo";

#[derive(Clone, Copy, PartialEq)]
pub enum PathKind {
    Data,
    System,
    /// Such as `/var/log/nginx`: the app's own if it writes there, else that of a program on the machine.
    DataIfWritten,
    TimeZone,
    EngineSocket,
}

/// `path` is absolute and clean.
pub fn kind_of(path: &str) -> PathKind {
    let is_one_of = |list: &str| list.split(' ').any(|known| known == path);
    let is_in = |list: &str| list.split(' ').any(|tree| below(tree, path).is_some());
    if path.ends_with("/docker.sock") || path.ends_with("/podman.sock") || path.ends_with("/docker.sock.raw")
    {
        PathKind::EngineSocket
    } else if is_in(TIME_ZONE) {
        PathKind::TimeZone
    } else if is_in("/run/media") {
        // Where desktops mount disks.
        PathKind::Data
    } else if is_one_of(EXACTLY)
        || is_one_of(SHARED_TREES)
        || is_in(TREES)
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

impl AppSpec {
    /// The folders with data that its parts mount from the radiator.
    pub fn host_folders(&self) -> BTreeSet<&str> {
        self.host_folder_mounts().map(|(path, _)| path).collect()
    }

    /// Each with whether it is read-only.
    fn host_folder_mounts(&self) -> impl Iterator<Item = (&str, bool)> {
        self.parts.values().flat_map(|part| &part.mounts).filter_map(|mount| {
            let MountSource::Host { path, .. } = &mount.source else { return None };
            let kind = kind_of(path);
            let has_data = kind == PathKind::Data || (kind == PathKind::DataIfWritten && !mount.read_only);
            has_data.then_some((path.as_str(), mount.read_only))
        })
    }
}
