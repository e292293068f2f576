//! What ties an app to a radiator: its devices, its paths and its address.

use crate::name::ServiceName;
use crate::spec::{AppSpec, MountSource};
use std::collections::BTreeSet;

/// The prefixes of devices that are plugged into one radiator. Another radiator may have a different device of the
/// same name.
const PLUGGED_DEVICE_PREFIXES: [&str; 3] = ["/dev/tty", "/dev/serial", "/dev/bus/usb"];

/// Images of in-memory databases.
const MEMORY_STORES: [&str; 5] = ["dragonfly", "keydb", "memcached", "redis", "valkey"];

/// The devices and paths that a radiator must have to run the app.
pub fn host_paths(app: &AppSpec) -> BTreeSet<&str> {
    let devices =
        app.parts.values().flat_map(|part| &part.options.devices).map(|device| device.host.as_str());
    let mounts = app.parts.values().flat_map(|part| &part.mounts).filter_map(|mount| match &mount.source {
        MountSource::Host { path, .. } => Some(path.as_str()),
        _ => None,
    });
    // A device may also be given by a name that only the engine knows.
    devices.chain(mounts).filter(|path| path.starts_with('/')).collect()
}

/// Whether only some radiators may have what the app needs.
pub fn has_needs(app: &AppSpec) -> bool {
    let mut options = app.parts.values().map(|part| &part.options);
    !host_paths(app).is_empty()
        || options.any(|options| options.runtime.is_some() || !options.device_requests.is_empty())
}

/// Returns the text that says why a radiator without these devices or paths is not ready for an app.
pub fn lack_message(missing: &[String]) -> String {
    format!("this radiator has no {}", missing.join(" and no "))
}

/// Returns the hint for a person whose app waits for a folder under `host:`, although that folder is as it should be.
pub fn accept_hint(app: &ServiceName) -> String {
    format!(
        "If a folder is meant to be empty or unmounted, run `thermidor service accept-folders {app}` on its radiator"
    )
}

/// Returns why an app does not move for heat, such as "uses /dev/ttyUSB0".
pub fn tie_reason(app: &AppSpec) -> Option<String> {
    if app.uses_host_network() {
        return Some("is on its radiator's network".into());
    }
    let is_plugged = |path: &&str| PLUGGED_DEVICE_PREFIXES.iter().any(|prefix| path.starts_with(prefix));
    if let Some(path) = host_paths(app).into_iter().find(is_plugged) {
        return Some(format!("uses {path}"));
    }
    if app.parts.values().any(|part| part.options.privileged) {
        return Some("is privileged".into());
    }
    if let Some(path) = app.written_host_folder() {
        return Some(format!("writes to {path}, which `host:` does not declare as shared"));
    }
    memory_store(app).map(|part| format!("may keep its data in the memory of {part}"))
}

/// Whether the app has parts, and none of them mounts anything to write to.
pub fn mounts_no_storage(app: &AppSpec) -> bool {
    let mut mounts = app.parts.values().flat_map(|part| &part.mounts);
    !app.parts.is_empty()
        && mounts.all(|it| {
            it.read_only || matches!(it.source, MountSource::HostIfThere(_) | MountSource::EngineSocket)
        })
}

/// The in-memory database of an app that has no other storage. Beside other storage it is usually just a cache.
pub fn memory_store(app: &AppSpec) -> Option<&str> {
    let (name, _) = app.parts.iter().find(|(_, part)| {
        let mut segments = part.image.as_deref().unwrap_or_default().split(['/', ':', '@']);
        segments.any(|segment| MEMORY_STORES.contains(&segment))
    })?;
    mounts_no_storage(app).then_some(name.as_str())
}

/// Whether an app could reach more than its own volume and networks, so that a second copy must not run beside it.
pub fn reaches_host(app: &AppSpec) -> bool {
    app.uses_host_network()
        || app.parts.values().any(|part| {
            let options = &part.options;
            let is_own = |source: &MountSource| {
                matches!(source, MountSource::Volume { .. } | MountSource::HostIfThere(_))
            };
            options.privileged
                || !options.devices.is_empty()
                || !options.device_requests.is_empty()
                || !options.device_cgroup_rules.is_empty()
                || [&options.pid, &options.ipc].iter().any(|mode| mode.as_deref() == Some("host"))
                || !part.mounts.iter().all(|mount| is_own(&mount.source))
        })
}
