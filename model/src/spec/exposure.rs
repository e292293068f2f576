//! What the parts of apps can do beyond their containers: become root on a radiator, or reach the LAN. `apply` warns of
//! either when it is new.

use super::{AppSpec, HomeSpec, MountSource, PartMount, PartName, PartNetwork, PartSpec, ServiceSpec};
use crate::app_data::is_within;
use crate::name::ServiceName;
use std::collections::BTreeSet;

/// Each of these capabilities leads out of a container.
const ROOT_CAPABILITIES: [&str; 8] =
    ["ALL", "BPF", "DAC_READ_SEARCH", "MAC_ADMIN", "SYS_ADMIN", "SYS_BOOT", "SYS_MODULE", "SYS_RAWIO"];

/// Whoever reads or connects in these folders gets the home's keys, or commands its daemon, systemd or the engine.
const KEY_FOLDERS: &str =
    "/var/lib/thermidor /run/thermidor /run/systemd /run/dbus /run/containerd /run/podman";

/// Whoever writes in these folders decides what root runs.
const SYSTEM_FOLDERS: &str = "/bin /boot /etc /lib /lib64 /proc /root /sbin /sys /usr /var/lib/containerd /var/lib/docker /var/spool/cron";

/// The path prefixes of the devices that are the radiator's memory or disks.
const ROOT_DEVICES: &str =
    "/dev/disk /dev/dm- /dev/mapper /dev/md /dev/mem /dev/mmcblk /dev/nvme /dev/sd /dev/vd";

impl HomeSpec {
    /// Returns warnings of the parts that can become root or reach the LAN, and could not in `old`.
    pub fn exposure_warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, service) in &self.services {
            let Some(app) = &service.app else { continue };
            let former = old.and_then(|old| old.services.get(name));
            warnings.extend(root_warnings(name, app, former.and_then(|former| former.app.as_deref())));
            warnings.extend(lan_warnings(name, service, former));
        }
        warnings
    }
}

/// Returns a warning for each part that has a way to become root which it did not have in `former`.
fn root_warnings(name: &ServiceName, app: &AppSpec, former: Option<&AppSpec>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (part, spec) in app.parts.iter().chain(&app.on_demand) {
        let is_active = app.parts.contains_key(part);
        let before =
            former.and_then(|former| if is_active { former.parts.get(part) } else { former.any_part(part) });
        let keys = ways_to_root(spec);
        if !keys.is_subset(&before.map(ways_to_root).unwrap_or_default()) {
            warnings.push(format!(
                "{name}: the part {part} can become root on every radiator that runs it, and read the home's \
                 keys there, because of {}",
                comma_list(&keys)
            ));
        }
    }
    warnings
}

/// Returns a warning for each kind of access to the LAN that some part has, and did not have in `former`.
fn lan_warnings(name: &ServiceName, service: &ServiceSpec, former: Option<&ServiceSpec>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (access, remedy) in [
        (LanAccess::Allowed, "`lan: false` in the app's entry in home.yaml closes that"),
        (LanAccess::HostNetwork, "`lan: false` does not apply to `network_mode: host`"),
    ] {
        let known = former.map(|former| parts_in_lan(former, access)).unwrap_or_default();
        let new = &parts_in_lan(service, access) - &known;
        if !new.is_empty() {
            let parts = if new.len() == 1 { "part" } else { "parts" };
            let names = comma_list(&new);
            warnings
                .push(format!("{name}: the {parts} {names} can reach the LAN and the radiators; {remedy}"));
        }
    }
    warnings
}

fn comma_list(items: &BTreeSet<String>) -> String {
    items.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

/// The settings by which a part can become root on its radiator, as they are written in Compose.
fn ways_to_root(part: &PartSpec) -> BTreeSet<String> {
    let options = &part.options;
    let has_privileged_hook = part.post_start.iter().chain(&part.pre_stop).any(|hook| hook.privileged);
    let flags = [
        (options.privileged || has_privileged_hook, "`privileged: true`"),
        (options.pid.as_deref() == Some("host"), "`pid: host`"),
        (
            options.security_opt.iter().any(|option| option.starts_with("systempaths")),
            "`security_opt: systempaths`",
        ),
        (
            options.device_cgroup_rules.iter().any(|rule| rule.starts_with(['a', 'b'])),
            "`device_cgroup_rules`",
        ),
    ];
    let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, key)| key.to_owned());

    let capabilities = options
        .cap_add
        .iter()
        .filter(|name| ROOT_CAPABILITIES.contains(&name.to_ascii_uppercase().trim_start_matches("CAP_")))
        .map(|name| format!("`cap_add: {name}`"));

    let is_disk = |path: &str| path == "/dev" || ROOT_DEVICES.split(' ').any(|start| path.starts_with(start));
    let disks = options
        .devices
        .iter()
        .filter(|device| is_disk(&device.host))
        .map(|device| format!("the device {}", device.host));
    flags.chain(capabilities).chain(disks).chain(part.mounts.iter().filter_map(mount_to_root)).collect()
}

/// Describes a mount, if a part can become root through it.
fn mount_to_root(mount: &PartMount) -> Option<String> {
    match &mount.source {
        MountSource::EngineSocket => Some("the engine's socket".into()),
        MountSource::Host { path, .. } => {
            let real = path.strip_prefix("/var").filter(|rest| is_within(rest, "/run")).unwrap_or(path);
            let overlaps = |folder: &str| is_within(real, folder) || is_within(folder, real);
            let leads_to_root = KEY_FOLDERS.split(' ').any(overlaps)
                || (!mount.read_only && SYSTEM_FOLDERS.split(' ').any(overlaps));
            leads_to_root.then(|| format!("the mount of {path}"))
        }
        _ => None,
    }
}

#[derive(Clone, Copy, PartialEq)]
enum LanAccess {
    /// The part has access through `lan:`, which is true for apps unless it is written.
    Allowed,
    HostNetwork,
}

fn parts_in_lan(service: &ServiceSpec, access: LanAccess) -> BTreeSet<PartName> {
    let Some(app) = service.app.as_deref() else { return BTreeSet::new() };
    let has_access = |name: &&PartName| lan_access(app, name, service.reaches_lan()) == Some(access);
    app.parts.keys().filter(has_access).cloned().collect()
}

fn lan_access(app: &AppSpec, part: &PartName, is_allowed: bool) -> Option<LanAccess> {
    match &app.parts.get(app.network_owner(part))?.network {
        PartNetwork::Host => Some(LanAccess::HostNetwork),
        PartNetwork::Joined(networks) => {
            let leads_out = |name: &String| app.networks.get(name).is_none_or(|network| !network.internal);
            (is_allowed && networks.keys().any(leads_out)).then_some(LanAccess::Allowed)
        }
        PartNetwork::OfPart(_) | PartNetwork::Off => None,
    }
}
