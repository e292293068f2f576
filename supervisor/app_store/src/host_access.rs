//! What a project gets of a radiator beyond an ordinary container. What is harmless is listed, and all else needs
//! consent.

use crate::error::{StoreError, printable};
use crate::json_format::{entries, items, text};
use serde_json::Value;
use std::collections::BTreeSet;
use thermidor_model::spec::app_paths::below;
use thermidor_model::spec::{AppSpec, MountSource, Origin};

/// The keys of a service that need no consent. `volumes` is judged once the project is read.
const HARMLESS_KEYS: &str = "cap_drop command container_name cpus depends_on dns dns_opt dns_search domainname entrypoint \
    environment expose extra_hosts group_add healthcheck hostname image init links mem_limit mem_reservation \
    networks platform ports pull_policy read_only restart shm_size stdin_open stop_grace_period stop_signal sysctls tmpfs \
    tty ulimits user volumes working_dir";

/// Docker's default capabilities, and `NET_ADMIN`, which ends at the container's own network.
const HARMLESS_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_ADMIN NET_BIND_SERVICE \
    NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";

/// The folder that a person offers an app for its media.
pub struct MediaChoice {
    /// The normalised path. For a shared folder it may be relative to home.yaml.
    pub path: String,
    /// Whether it lies in a shared folder of the home. Otherwise it is a path of the radiators.
    pub is_shared: bool,
}

#[derive(Default)]
pub(crate) struct HostAccess {
    /// A description of each thing that needs consent.
    pub demands: BTreeSet<String>,
    /// The paths that must be under `host:`. Otherwise `apply` would copy them from the user's machine.
    pub paths: BTreeSet<String>,
    pub uses_socket: bool,
    pub uses_media: bool,
}

impl HostAccess {
    /// Finds what a project gets of the radiator. `app` is the result of parsing `compose`.
    pub fn of(compose: &Value, app: &AppSpec, media: Option<&MediaChoice>) -> Result<Self, StoreError> {
        let mut access = Self::default();
        for (section, definitions) in entries(compose) {
            for (name, keys) in entries(definitions) {
                for (key, value) in entries(keys).filter(|(key, value)| !is_harmless(section, key, value)) {
                    access.demands.insert(format!("`{key}: {value}` in {section}.{name}"));
                }
            }
        }

        for content in app.contents.values() {
            let Origin::Path(path) = &content.origin else { continue };
            if let Some(media) = media.filter(|media| below(&media.path, path).is_some()) {
                access.uses_media = true;
                if !media.is_shared {
                    access.paths.insert(media.path.clone());
                }
                if !media.is_shared && is_in_written_mount(app, path) {
                    access.demands.insert(format!(
                        "{}, which it could replace with a link to any path of the radiator",
                        printable(path)
                    ));
                }
            } else if path.starts_with('/') {
                access.paths.insert(path.clone());
                access.demand_path(path);
            } else if below(&app.folder, path).is_none() {
                return Err(StoreError::Refused(format!("it mounts {path}, which is outside its folder")));
            }
        }

        for mount in app.all_parts().flat_map(|part| &part.mounts) {
            match &mount.source {
                MountSource::Volume { .. } => {}
                MountSource::HostIfThere(_) if mount.read_only => {}
                MountSource::Host { path, .. } | MountSource::HostIfThere(path) => access.demand_path(path),
                MountSource::EngineSocket => access.uses_socket = true,
                _ => drop(access.demands.insert(format!("the mount at {}", printable(&mount.path)))),
            }
        }

        if access.uses_socket {
            access.demands.insert("Docker's socket".to_owned());
        }
        Ok(access)
    }

    fn demand_path(&mut self, path: &str) {
        self.demands.insert(format!("the radiator's {}", printable(path)));
    }
}

/// Whether `path` lies below another path that the app mounts writable. The app could replace it with a link, and the
/// container engine follows links in the radiator's folders when it mounts them.
fn is_in_written_mount(app: &AppSpec, path: &str) -> bool {
    app.contents.values().any(|content| match &content.origin {
        Origin::Path(outer) => !content.read_only && outer != path && below(outer, path).is_some(),
        _ => false,
    })
}

fn is_harmless(section: &str, key: &str, value: &Value) -> bool {
    let is_in = |list: &str, word: &str| list.split(' ').any(|known| known == word);
    let all = |fits: &dyn Fn(&str) -> bool| value.is_array() && items(value).map(text).all(fits);
    match (section, key) {
        // The engine connects to a log server as root, also to a socket of the radiator.
        ("services", "logging") => {
            value["driver"].is_null() || is_in("json-file local none", text(&value["driver"]))
        }
        ("services", "privileged") => value == "false",
        ("services", "network_mode") => {
            is_in("bridge none", text(value)) || text(value).starts_with("service:")
        }
        ("services", "cap_add") => all(&|name| is_in(HARMLESS_CAPABILITIES, name.trim_start_matches("CAP_"))),
        ("services", "security_opt") => all(&|option| option.starts_with("no-new-privileges")),
        ("services", "deploy") => {
            value["resources"]["reservations"]["devices"].is_null() && value["labels"].is_null()
        }
        ("services", _) => is_in(HARMLESS_KEYS, key),
        (_, "driver") => is_in("bridge local", text(value)),
        _ => key == "internal",
    }
}
