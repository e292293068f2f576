//! What ties an app to a radiator: its devices, its paths and its address.

use crate::name::ServiceName;
use crate::spec::{AppSpec, MountSource};
use std::collections::BTreeSet;

/// Devices that are plugged into one radiator. Another one may have a different device of that name.
const PLUGGED: [&str; 3] = ["/dev/tty", "/dev/serial", "/dev/bus/usb"];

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

/// Why a radiator without these is not ready for an app.
pub fn lack_words(missing: &[String]) -> String {
    format!("this radiator has no {}", missing.join(" and no "))
}

/// The way out for a person whose app waits for a folder under `host:` that is as it should be.
pub fn accept_hint(app: &ServiceName) -> String {
    format!(
        "If a folder is meant to be empty or unmounted, run `thermidor service accept-folders {app}` on its radiator"
    )
}

/// Why an app does not move for heat: "uses /dev/ttyUSB0".
pub fn tie(app: &AppSpec) -> Option<String> {
    if app.uses_host_network() {
        return Some("is on its radiator's network".into());
    }
    let plugged = host_paths(app).into_iter().find(|path| PLUGGED.iter().any(|kind| path.starts_with(kind)));
    let is_privileged = app.parts.values().any(|part| part.options.privileged);
    let written = |path| format!("writes to {path}, which `host:` does not declare as shared");
    plugged
        .map(|path| format!("uses {path}"))
        .or_else(|| is_privileged.then(|| "is privileged".into()))
        .or_else(|| app.written_host_folder().map(written))
        .or_else(|| memory_store(app).map(|part| format!("may keep its data in the memory of {part}")))
}

/// Whether it has parts, and none of them mounts anything to write to.
pub fn mounts_no_storage(app: &AppSpec) -> bool {
    let mut mounts = app.parts.values().flat_map(|part| &part.mounts);
    !app.parts.is_empty()
        && mounts.all(|it| {
            it.read_only || matches!(it.source, MountSource::HostIfThere(_) | MountSource::EngineSocket)
        })
}

/// The in-memory database of an app that has no other storage. Beside other storage it is usually just a cache.
pub fn memory_store(app: &AppSpec) -> Option<&str> {
    let found = app.parts.iter().find(|(_, part)| {
        let mut words = part.image.as_deref().unwrap_or_default().split(['/', ':', '@']);
        words.any(|word| MEMORY_STORES.contains(&word))
    });
    found.filter(|_| mounts_no_storage(app)).map(|(name, _)| name.as_str())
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
