//! What the parts of apps can do beyond their containers: become root on a radiator, or reach the LAN. `apply` says so
//! when it is new.

use super::{AppSpec, HomeSpec, MountSource, PartMount, PartName, PartNetwork, PartSpec, ServiceSpec};
use crate::app_data::is_within;
use std::collections::BTreeSet;

/// Each of these capabilities leads out of a container.
const ROOT_CAPABILITIES: [&str; 8] =
    ["ALL", "BPF", "DAC_READ_SEARCH", "MAC_ADMIN", "SYS_ADMIN", "SYS_BOOT", "SYS_MODULE", "SYS_RAWIO"];
/// Whoever reads or connects in these gets the home's keys, or commands its daemon, systemd or the engine.
const KEY_FOLDERS: &str =
    "/var/lib/thermidor /run/thermidor /run/systemd /run/dbus /run/containerd /run/podman";
/// Whoever writes in these decides what root runs.
const SYSTEM_FOLDERS: &str = "/bin /boot /etc /lib /lib64 /proc /root /sbin /sys /usr /var/lib/containerd /var/lib/docker /var/spool/cron";
/// The beginnings of the devices that are the radiator's memory or disks.
const ROOT_DEVICES: &str =
    "/dev/disk /dev/dm- /dev/mapper /dev/md /dev/mem /dev/mmcblk /dev/nvme /dev/sd /dev/vd";

impl HomeSpec {
    /// Warnings of the parts that become root or can reach the LAN, and could not in `old`.
    pub fn exposure_warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, service) in &self.services {
            let Some(app) = &service.app else { continue };
            let former = old.and_then(|old| old.services.get(name));
            for (part, spec) in app.parts.iter().chain(&app.on_demand) {
                let is_active = app.parts.contains_key(part);
                let before = former.and_then(|former| {
                    let former = former.app.as_ref()?;
                    if is_active { former.parts.get(part) } else { former.any_part(part) }
                });
                let keys = ways_to_root(spec);
                if !keys.is_subset(&before.map(ways_to_root).unwrap_or_default()) {
                    warnings.push(format!(
                        "{name}: the part {part} can become root on every radiator that runs it, and read the home's \
                         keys there, because of {}",
                        listed(&keys)
                    ));
                }
            }
            for (network, remedy) in [
                (LanAccess::Allowed, "`lan: false` in the app's entry in home.yaml closes that"),
                (LanAccess::HostNetwork, "`lan: false` does not apply to `network_mode: host`"),
            ] {
                let known = former.map(|former| parts_in_lan(former, network)).unwrap_or_default();
                let new = &parts_in_lan(service, network) - &known;
                if !new.is_empty() {
                    let parts = if new.len() == 1 { "part" } else { "parts" };
                    let names = listed(&new);
                    warnings.push(format!(
                        "{name}: the {parts} {names} can reach the LAN and the radiators; {remedy}"
                    ));
                }
            }
        }
        warnings
    }
}

fn listed(words: &BTreeSet<String>) -> String {
    words.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

/// The settings by which a part can become root on its radiator, as they are written in Compose.
fn ways_to_root(part: &PartSpec) -> BTreeSet<String> {
    let options = &part.options;
    let has_privileged_hook = part.post_start.iter().chain(&part.pre_stop).any(|hook| hook.privileged);
    let flags = [
        (options.privileged || has_privileged_hook, "`privileged: true`"),
        (options.pid.as_deref() == Some("host"), "`pid: host`"),
        (options.security_opt.iter().any(|it| it.starts_with("systempaths")), "`security_opt: systempaths`"),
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
    let disks =
        options.devices.iter().filter(|it| is_disk(&it.host)).map(|it| format!("the device {}", it.host));
    flags.chain(capabilities).chain(disks).chain(part.mounts.iter().filter_map(mount_to_root)).collect()
}

fn mount_to_root(mount: &PartMount) -> Option<String> {
    match &mount.source {
        MountSource::EngineSocket => Some("the engine's socket".into()),
        MountSource::Host { path, .. } => {
            let real = path.strip_prefix("/var").filter(|rest| is_within(rest, "/run")).unwrap_or(path);
            let overlaps = |folder: &str| is_within(real, folder) || is_within(folder, real);
            let is_way = KEY_FOLDERS.split(' ').any(overlaps)
                || (!mount.read_only && SYSTEM_FOLDERS.split(' ').any(overlaps));
            is_way.then(|| format!("the mount of {path}"))
        }
        _ => None,
    }
}

#[derive(Clone, Copy, PartialEq)]
enum LanAccess {
    /// By `lan:`, which is true for apps unless it is written.
    Allowed,
    HostNetwork,
}

fn parts_in_lan(service: &ServiceSpec, access: LanAccess) -> BTreeSet<PartName> {
    let Some(app) = service.app.as_deref() else { return BTreeSet::new() };
    let has_it = |name: &&PartName| lan_access(app, name, service.reaches_lan()) == Some(access);
    app.parts.keys().filter(has_it).cloned().collect()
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
